"""What the dashboard is told about projects, and who may carry out its steps."""

from edgek.api.podspec.options import COMPOSE_PROJECT, DEPENDS_ON
from tests.shell.server.documents import projects
from tests.support.server.rolekit import HOST_PATH, binding, cluster, doc, path, rule, workload

MERGE = {"content-type": "application/merge-patch+json"}


def states(project):
    return {member["name"]: member["state"] for member in project["members"]}


async def press(it, user, verb):
    """Send the patches of the project shop as the page does. Return each name and status code."""
    shop = (await projects(it, user))["shop"]
    names = {member["uid"]: member["name"] for member in shop["members"]}
    answers = []
    for step in shop[verb]:
        name = names[step["uid"]]
        target = path(doc("Deployment", name))
        answers.append((name, await it.code(user, "PATCH", target, step["patch"], **MERGE)))
    return answers


async def test_a_project_has_the_workloads_of_its_namespace_that_the_client_may_list():
    async with cluster() as it:
        vault = workload("Deployment", "vault", "bank")
        vault["metadata"]["labels"] = {COMPOSE_PROJECT: "bank"}
        kinds = ("Deployment", "StatefulSet", "DaemonSet", "Job", "ReplicationController")
        await it.put(vault, *(workload(kind, kind.lower()) for kind in kinds))
        uid = (await it.create("", workload("CronJob", "nightly"))).json()["metadata"]["uid"]
        run = workload("Job", "nightly-1")
        owner = {"apiVersion": "batch/v1", "kind": "CronJob", "name": "nightly", "uid": uid}
        run["metadata"]["ownerReferences"] = [owner | {"controller": True}]
        assert (await it.create("", run)).status == 201
        role = doc("Role", "jobs", rules=[rule("list", "jobs", "batch")])
        await it.put(role, binding("jo", "jobs", of="Role"))

        bank, shop = (await projects(it, "")).values()
        assert (bank["compose"], shop["compose"]) == (True, False)
        assert set(states(shop)) == {"nightly", *map(str.lower, kinds)}
        assert len(shop["stop"]) == 3
        assert await projects(it, "vera") == {"shop": shop}
        assert await projects(it, "vera", "?namespace=bank") == {}
        assert states((await projects(it, "jo"))["shop"]) == {"job": "Running"}


async def test_an_editor_stops_and_starts_in_order_and_a_viewer_does_not():
    async with cluster() as it:
        web = workload("Deployment", "web")
        web["spec"]["template"]["metadata"]["annotations"] = {DEPENDS_ON: "c:db=started"}
        await it.put(web, workload("Deployment", "db", container={"name": "db"}))
        assert await press(it, "vera", "stop") == [("web", 403), ("db", 403)]
        assert await press(it, "ed", "stop") == [("web", 200), ("db", 200)]
        assert (await projects(it, "vera"))["shop"]["state"] == "Stopped"
        assert await press(it, "vera", "start") == [("db", 403), ("web", 403)]
        assert await press(it, "ed", "start") == [("db", 200), ("web", 200)]
        assert (await projects(it, "vera"))["shop"]["state"] == "Starting"


async def test_what_a_release_stopped_is_started_but_not_past_admission():
    async with cluster() as it:
        web = workload("Deployment", "web", **HOST_PATH)
        web["metadata"]["annotations"] = {"edgek.dev/replicas-before-stop": "3"}
        web["spec"]["replicas"] = 0
        await it.put(web)
        assert await press(it, "ed", "start") == []
        (step,) = (await projects(it, ""))["shop"]["start"]
        assert await it.code("ed", "PATCH", path(web), step["patch"], **MERGE) == 403
        assert await press(it, "", "start") == [("web", 200)]
        assert (await it.ask("", "GET", path(web))).json()["spec"]["replicas"] == 3


async def test_an_exited_service_can_be_started_and_pods_are_named_only_to_who_may_list_them():
    async with cluster() as it:
        web = workload("Deployment", "web", "default")
        role = doc("Role", "apps", "default", rules=[rule("list", "deployments", "apps")])
        await it.put(web, role, binding("dan", "apps", "default", of="Role"))
        status = {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": "False", "reason": "PodCompleted"}],
            "containerStatuses": [{"name": "c", "state": {"terminated": {"exitCode": 0}}}],
        }
        await it.world.put_pod("exited", status=status, labels={"app": "web"})
        project = (await projects(it, ""))["default"]
        assert project["state"] == "Ended"
        assert [step["podsToDelete"] for step in project["start"]] == [["exited"]]
        assert "exited" not in str((await projects(it, "dan"))["default"])
        await it.ask("", "PATCH", path(web), project["stop"][0]["patch"], **MERGE)
        assert (await projects(it, ""))["default"]["state"] == "Stopping"
