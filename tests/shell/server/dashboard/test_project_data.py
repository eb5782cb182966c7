"""What the project's page is told about the protection of its data."""

from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.cluster.store.api import PutStatus, Replace
from edgek.controllers.storage.losses import Loss, marks
from tests.shell.server.documents import projects
from tests.support.server.rolekit import NATIVE, SIZE, binding, cluster, doc, rule, workload

CLAIM = "PersistentVolumeClaim"


async def backup_row(it, user=""):
    shop = (await projects(it, user, "?namespace=shop"))["shop"]
    return next(row for row in shop["data"]["protection"] if row["title"] == "Backup")


async def test_a_project_that_is_down_is_listed_for_whoever_may_list_its_claims():
    async with cluster() as it:
        role = doc("Role", "claims", rules=[rule("list", "persistentvolumeclaims")])
        await it.put(doc(CLAIM, spec=SIZE), doc(CLAIM, namespace="bank", spec=SIZE))
        await it.put(role, binding("cleo", "claims", of="Role"))
        listed = await projects(it, "vera")
        assert {name: item["state"] for name, item in listed.items()} == {"shop": "Down"}
        assert not listed["shop"]["compose"]
        assert await projects(it, "vera", "?namespace=bank") == {}
        assert (await projects(it, "cleo", "?namespace=shop"))["shop"]["data"] is None


async def test_a_project_that_is_down_is_still_known_to_be_of_compose():
    claim = doc(CLAIM, spec=SIZE)
    claim["metadata"]["labels"] = {COMPOSE_PROJECT: "shop"}
    async with cluster() as it:
        await it.put(claim)
        shop = (await projects(it, "vera"))["shop"]
        assert (shop["state"], shop["compose"], shop["start"]) == ("Down", True, [])


async def test_a_backup_counts_only_for_what_a_successful_run_has_saved():
    async def report(**status):
        key = ObjectKey("BackupSchedule", "", "nightly")
        await it.world.store.commit([PutStatus(key, {"observedGeneration": 1, **status})])

    async with cluster() as it:
        await it.put(doc(CLAIM, "db", meta={"labels": {"keep": "yes"}}, spec=SIZE))
        assert "protect --to" in (await backup_row(it))["command"]
        spec = {
            "repository": "/mnt/private",
            "secretRef": {"name": "backup"},
            "schedule": "0 3 1 1 *",
            "selector": {"matchLabels": {"keep": "yes"}},
        }
        await it.put(doc("BackupSchedule", "nightly", spec=spec))
        assert (await backup_row(it))["state"] == "Not yet"
        await report(lastSuccessTime="2020-01-01T00:00:00Z")
        assert "The next run is the first to save db." in (await backup_row(it))["text"]
        await report(lastSuccessTime="2099-01-01T00:00:00Z")
        assert (await backup_row(it))["state"] == "Protected"
        assert (await projects(it, "vera"))["shop"]["backup"]["time"] == "2099-01-01T00:00:00Z"

        await it.put(doc(CLAIM, "uploads", spec=SIZE))
        row = await backup_row(it)
        assert (row["state"], "It leaves out uploads." in row["text"]) == ("Partial", True)
        await report(problems=["/mnt/private is full"])
        assert "/mnt/private is full" in (await backup_row(it))["text"]
        row = await backup_row(it, "vera")
        assert (row["state"], "private" in row["text"]) == ("Failing", False)


async def test_a_project_is_protected_only_if_the_list_of_a_backup_has_its_claim():
    async def state(**status):
        key = ObjectKey("BackupSchedule", "", "nightly")
        ended = {"observedGeneration": 1, "lastSuccessTime": "2099-01-01T00:00:00Z"}
        await it.world.store.commit([PutStatus(key, ended | status)])
        data = (await it.ask("", "GET", f"{NATIVE}/status")).json()["data"]
        return (await backup_row(it))["state"], data.get("notYetSaved")

    async with cluster() as it:
        spec = {"repository": "/mnt/b", "secretRef": {"name": "backup"}, "schedule": "0 3 1 1 *"}
        await it.put(doc(CLAIM, "db", spec=SIZE | {"volumeName": "pvc-db"}))
        await it.put(doc("BackupSchedule", "nightly", spec=spec))
        uid = it.world.store.get(ObjectKey(CLAIM, "shop", "db"))["metadata"]["uid"]
        assert await state(facts={"saved": "4070908800 another"}) == ("Not yet", 1)
        assert await state(facts={"saved": f"4070908800 another {uid}"}) == ("Protected", None)
        # An older member has made the point, in a run that began before the claim was made.
        by_release = {"startTime": "2020-01-01T00:00:00Z", "facts": {"saved": f"1 {uid}"}}
        assert (await state(**by_release))[1] == 1


async def test_a_dismissal_accepts_only_the_losses_of_its_plan():
    async def lose(since):
        key = ObjectKey(CLAIM, "shop", "db")
        old = it.world.store.get(key)
        notes = old["metadata"].get("annotations", {}) | marks(Loss("any", since, since + 60))
        metadata = {**old["metadata"], "annotations": notes}
        await it.world.store.commit([Replace(key, {**old, "metadata": metadata})])

    async def plan(user):
        return (await it.ask(user, "GET", f"{NATIVE}/dashboard/projects/shop/dismissal")).json()

    async def send(planned):
        (request,) = planned["requests"]
        merge = {"content-type": "application/merge-patch+json"}
        return await it.code("ed", "PATCH", request["path"], request["patch"], **merge)

    async with cluster() as it:
        await it.put(doc(CLAIM, "db", spec=SIZE))
        await lose(1.7e9)
        assert await plan("vera") == {"lines": [], "requests": []}
        outdated = await plan("ed")
        await lose(1.71e9)
        assert await send(outdated) == 409
        current = await plan("ed")
        assert len(current["lines"]) == 2
        assert await send(current) == 200
        assert await plan("ed") == {"lines": [], "requests": []}


async def test_an_editor_gets_no_plan_with_a_step_that_needs_an_administrator():
    web = workload("Deployment", "web")
    web["spec"]["template"]["spec"]["containers"][0]["ports"] = [
        {"containerPort": 80, "hostPort": 8080}
    ]
    async with cluster() as it:
        await it.put(workload("Deployment", "db"), web)
        assert len((await projects(it, ""))["shop"]["stop"]) == 2
        shop = (await projects(it, "ed"))["shop"]
        assert shop["stop"] == []
        assert [member["name"] for member in shop["members"] if member["stop"]] == ["db"]
