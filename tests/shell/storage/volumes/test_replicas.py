"""One node's replica tasks: the passes, the reported age, freeing, and the wait after a boot."""

import time

import pytest
import trio
from attrs import evolve

from edgek.api.codec import structure_lenient
from edgek.api.duration import Duration
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.replication.copies import Copies
from edgek.cluster.store.api import Delete, PutStatus
from edgek.controllers.claims import known_copies
from edgek.controllers.runtime.writes import edit
from edgek.status.behaviours import registry
from edgek.status.behaviours.volumereplica import VOLUME_REPLICA
from edgek.storage.replicas import task  # noqa: F401  (An import would let virtual time pass.)
from edgek.storage.replicas.sender import Costs
from tests.support.objects.storagekit import storage
from tests.support.pods.podman_rig import NODE
from tests.support.storage.replica_tasks import CLAIM, KEY, copies, holding, replicated, status

__all__ = ["copies"]


async def test_passes_follow_the_interval_and_only_the_first_is_synced(
    node, autojump_clock, copies, monkeypatch
):
    async with node() as rig:
        await replicated(rig)
        await rig.until(lambda: status(rig).copy)
        first, writes, commit = status(rig).copy, [], rig.store.commit
        monkeypatch.setattr(rig.store, "commit", lambda w: (writes.extend(w), commit(w))[1])
        listings = copies.listings
        await trio.sleep(200)
        assert [round(at - copies.sent[0]) for at in copies.sent] == [0, 60, 120, 180]
        assert status(rig).copy.time > first.time
        assert {(type(w), w.durable) for w in writes} == {(PutStatus, False)}
        assert copies.listings == listings


async def test_the_status_has_the_bytes_a_day_and_the_longest_freeze(node, autojump_clock, copies):
    async with node() as rig:
        await replicated(rig)
        await rig.until(lambda: status(rig).copy)
        assert status(rig).written_bytes_per_day is None
        await trio.sleep(130)
        assert status(rig).written_bytes_per_day == pytest.approx(1000 * 24 * 60, rel=0.02)
        assert status(rig).longest_freeze.ms == pytest.approx(250, abs=1)
        copies.freeze_s, copies.failure = 0.75, "the freeze ran out"
        await trio.sleep(60)
        assert status(rig).longest_freeze.ms == pytest.approx(750, abs=1)


async def test_why_says_that_the_files_cannot_be_watched_for_as_long_as_that_holds(
    node, autojump_clock, copies
):
    copies.unwatched = "they are on a pool"
    async with node() as rig:
        await replicated(rig)
        await rig.until(lambda: status(rig).copy)
        replica = structure_lenient(rig.store.get(KEY))
        lines = "\n".join(VOLUME_REPLICA.why(replica, rig.cache.snapshot, 0))
        assert "cannot be watched, because they are on a pool" in lines
        assert "longest freeze of the last day took 25" in lines
        copies.unwatched = ""
        await rig.until(lambda: not status(rig).unwatched)


def test_costs_are_forgotten_after_a_day():
    costs = Costs()
    costs.froze(9.0, 0)
    for hour in range(30):
        costs.passed(10**9 if hour < 3 else 100, hour * 3600)
    assert costs.status(29 * 3600) == {"written_bytes_per_day": 2400, "longest_freeze": None}


def test_a_long_freeze_is_told_in_seconds():
    costs = Costs()
    costs.froze(29.555, 0)
    assert str(costs.status(0)["longest_freeze"]) == "30s"


async def test_a_failed_pass_keeps_the_copy_and_is_repeated(node, autojump_clock, copies):
    async with node() as rig:
        await replicated(rig)
        await rig.until(lambda: status(rig).copy)
        before, copies.failure = status(rig).copy, "the freeze ran out"
        await trio.sleep(61)
        assert status(rig).problem == "the last pass failed: the freeze ran out"
        assert status(rig).copy == before
        copies.failure = ""
        await rig.until(lambda: not status(rig).problem)
        assert copies.sent[2] - copies.sent[1] < 60


async def test_a_raised_limit_takes_the_failure_back_before_a_slow_pass_ends(
    node, autojump_clock, copies, monkeypatch
):
    async def never_ends(*_, **__):
        await trio.sleep_forever()

    async with node() as rig:
        copies.failure = "the freeze ran out"
        await replicated(rig)
        await rig.until(lambda: status(rig).problem)
        monkeypatch.setattr(copies, "send", never_ends)
        await trio.sleep(120)
        assert status(rig).problem
        replica = structure_lenient(rig.store.get(KEY))
        spec = evolve(replica.spec, freeze_limit=Duration.parse("2m"))
        rig.store.commit_now(edit(replica, evolve(replica, spec=spec)))
        await rig.until(lambda: not status(rig).problem)


@pytest.mark.parametrize("word", ["peer", "person", "deletion"])
async def test_after_a_boot_the_pod_waits_for_word(node, autojump_clock, copies, word):
    async with node() as rig:
        await replicated(rig)
        await rig.until(lambda: status(rig).copy)
        await rig.restart()
        rig.user()
        await rig.until_waiting("waiting to hear from other")
        await trio.sleep(120)
        assert (rig.status("web").phase, len(copies.sent)) == ("Pending", 1)
        if word == "peer":
            rig.cache.snapshot.copies = lambda _: Copies(confirmed=frozenset({"other"}))
        elif word == "person":
            rig.pods.storage.replicas.get().boot.open(CLAIM)
        else:
            rig.store.commit_now([Delete(KEY)])
        await rig.until_phase("web", "Running")


async def test_the_holder_reports_the_age_from_its_own_disk(node, autojump_clock, copies):
    async with node() as rig:
        await holding(rig, copies)
        assert status(rig).copy.time.timestamp() == 1_700_000_000
        await trio.sleep(5)
        listings = copies.listings
        await trio.sleep(600)
        assert copies.listings == listings


async def test_a_restart_keeps_the_time_of_a_lost_sources_last_pass(node, autojump_clock, copies):
    async with node() as rig:
        await holding(rig, copies)
        ((name, (stored, path)),) = copies.here.items()
        stored = evolve(stored, point="p1")
        # A pass without a change has confirmed the copy, and has not written its record.
        copies.here[name] = evolve(stored, taken_at=stored.taken_at + 60), path
        rig.cache.present(NodeLiveness(away={"other": Away(time.time())}))
        await trio.sleep(5)
        copies.here[name] = stored, path
        rig.store.commit_now([PutStatus(KEY, {"node": NODE})])
        await rig.restart()
        await rig.until(lambda: status(rig).copy)
        assert status(rig).copy.time.timestamp() == stored.taken_at + 60

        copies.here[name] = evolve(stored, point="p2"), path
        rig.store.commit_now([PutStatus(KEY, {"node": NODE})])
        await rig.restart()
        await rig.until(lambda: status(rig).copy)
        assert status(rig).copy.time.timestamp() == stored.taken_at


@pytest.mark.parametrize("lost", [False, True])
async def test_a_deletion_moves_the_copy_to_the_trash(node, autojump_clock, copies, lost):
    async with node() as rig:
        await holding(rig, copies)
        rig.cache.present(NodeLiveness(away={"other": Away(time.time())} if lost else {}))
        rig.store.commit_now([Delete(KEY)])
        await rig.until(lambda: not (rig.config.state_dir / "replicas.json").exists())
        assert not copies.here
        assert copies.trashed == [CLAIM]


async def test_a_copy_on_a_missing_disk_stays_in_the_status(node, autojump_clock, copies):
    async with node() as rig:
        await holding(rig, copies)
        before = status(rig).copy
        (rig.directory / ".edgek").rename(rig.directory / "unmounted")
        copies.here.clear()
        await rig.restart()
        await trio.sleep(120)
        assert status(rig).copy == before  # The node has not reported the problem yet.
        me, snapshot = ObjectKey("Node", "", NODE), rig.cache.snapshot
        rig.store.commit_now([PutStatus(me, {"storage": [storage(problem="it is not mounted")]})])
        await trio.sleep(5)
        told = registry.settled(snapshot.find(KEY), snapshot, time.time())
        assert (told.state, known_copies.NO_DISK in told.reason) == ("Unsettled", True)
        advice = known_copies.advice(snapshot.find(CLAIM), snapshot)
        assert f"2023-11-14T22:13:20Z, but {known_copies.NO_DISK}" in advice
        (rig.directory / "unmounted").rename(rig.directory / ".edgek")  # It has no copy.
        rig.store.commit_now([PutStatus(me, {"storage": [storage()]})])
        await trio.sleep(120)
        assert status(rig).copy is None
