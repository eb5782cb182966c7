"""What --since learns from before its window, and from the objects as they are now."""

from edgek.api import event_facts as facts
from edgek.api.answers.timeline import PATH
from edgek.api.meta import ObjectKey
from edgek.cluster.journal.occurrence import Subject
from edgek.controllers.workloads.deployment import REVISION, REVISION_HISTORY
from tests.support.occurrences import Night, at
from tests.support.server.rolekit import cluster, pod, workload


def site(night):
    return cluster(past=night.gather, now=lambda: at("09:00"))


async def last_hour(it, part=""):
    told = (await it.ask("", "GET", f"{PATH}{part}?sinceSeconds=3600")).json()
    return [(entry["time"][11:16], entry["text"]) for entry in told["entries"]]


def subject(it, kind, name):
    uid = it.world.store.get(ObjectKey(kind, "shop", name))["metadata"]["uid"]
    return Subject(kind, "shop", name, uid)


async def test_an_absence_that_a_restarted_agent_reports_anew_has_its_true_beginning():
    night = Night()
    night.of_host("01:00", "roof", facts.HOST_GONE, "attic")
    night.of_host("02:00", "roof", facts.HOST_BACK, "attic")
    night.of_host("02:30", "shed", facts.HOST_GONE, "attic")
    night.of_host("03:00", "roof", facts.HOST_GONE, "attic")
    for clock, by in (("07:00", "attic"), ("08:10", "cellar"), ("08:20", "attic")):
        night.of_host(clock, "roof", facts.HOST_GONE, by, unseen=facts.TRUE)
    night.of_host("08:30", "roof", facts.HOST_BACK, "attic")
    night.of_host("08:40", "barn", facts.HOST_GONE, "attic", unseen=facts.TRUE)
    async with site(night) as it:
        await it.put(pod("solo", nodeName="roof"))
        absence = [("03:00", "The host went silent"), ("08:30", "The host is back")]
        assert await last_hour(it, "/pods/shop/solo") == absence
        assert await last_hour(it) == [*absence, ("08:40", "The host went silent, perhaps earlier")]


async def test_an_undo_to_a_revision_from_before_the_window_is_a_rollback():
    night = Night()
    async with site(night) as it:
        await it.put(workload("Deployment", "web"))
        web = subject(it, "Deployment", "web")
        night.change("08:10", web, image="app:2")
        night.change("08:20", web, image="app:1")
        owner = {"apiVersion": "apps/v1", "kind": web.kind, "name": "web", "uid": web.uid}
        for name, notes, last in (
            ("b", {REVISION: "2"}, "root changed the image of web to app:1"),
            (
                "a",
                {REVISION: "3", REVISION_HISTORY: "1"},
                "root rolled back web to the image app:1",
            ),
        ):
            made = workload("ReplicaSet", name)
            made["metadata"]["annotations"] = notes
            made["metadata"]["ownerReferences"] = [owner | {"controller": True}]
            await it.put(made)
            assert await last_hour(it, "/deployments/shop/web") == [
                ("08:10", "root changed the image of web to app:2"),
                ("08:20", last),
            ]


async def test_a_failed_probe_of_a_pod_that_is_not_ready_yet_is_told():
    night = Night()
    async with site(night) as it:
        await it.put(pod("solo", nodeName="n1"))
        solo = subject(it, "Pod", "solo")
        night.add("08:59", "n1", solo, "Started")
        night.add("08:59", "n1", solo, "Unhealthy", message="refused", warning=True)
        assert await last_hour(it, "/pods/shop/solo") == [("08:59", "Pod solo: refused")]
