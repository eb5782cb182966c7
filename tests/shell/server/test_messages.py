"""The causes in `status` have a message for those who may read all that it is made from."""

from edgek.api.podspec.options import COMPOSE_PROJECT, COMPOSE_SERVICE
from tests.support.server.rolekit import NATIVE, binding, cluster, doc, rule, workload


async def test_a_message_needs_a_role_that_covers_the_project():
    async with cluster() as it:
        for project in ("shop", "bank"):
            service = workload("Deployment", "web", project)
            service["metadata"]["labels"] = {COMPOSE_PROJECT: project, COMPOSE_SERVICE: "web"}
            await it.put(service)
        narrow = doc("Role", "narrow", rules=[rule("get list", "deployments", "apps")])
        await it.put(narrow, binding("nora", "narrow", of="Role"))
        for user, projects in (("", ["bank", "shop"]), ("vera", ["shop"]), ("nora", [])):
            answer = await it.ask(user, "GET", f"{NATIVE}/status")
            told = [c["message"]["happened"] for c in answer.json()["causes"] if "message" in c]
            assert told == [f"Service web of {name} is not ready yet." for name in projects]
            assert (b"bank" in answer.body) == ("bank" in projects)
