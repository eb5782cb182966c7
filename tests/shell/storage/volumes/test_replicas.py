"""One node's replica tasks: the passes, the reported age, freeing, and the wait after a boot."""

import time
from contextlib import nullcontext

import pytest
import trio
from attrs import evolve

from edgek.api.codec import structure_lenient
from edgek.api.kinds import persistentvolume as pv
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.replication.copies import Copies
from edgek.cluster.store.api import Create, Delete, PutStatus
from edgek.controllers.claims import known_copies, replicas
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import Unavailable
from edgek.status.behaviours import registry
from edgek.storage.copies.interface import Copy
from edgek.storage.layout import records
from edgek.storage.replicas import task  # noqa: F401  (An import would let virtual time pass.)
from edgek.storage.replicas.sender import Costs
from edgek.storage.volumes.volumes import NodeVolumes
from tests.support.memberkit import member
from tests.support.memberkit import node as other_node
from tests.support.podman_rig import NODE
from tests.support.storagekit import storage

KEY = ObjectKey("VolumeReplica", "default", "spare")
CLAIM = ObjectKey("PersistentVolumeClaim", "default", "data")


class FakeCopies:
    """Keeps each copy as a directory, and counts the calls that would start a process."""

    def __init__(self):
        self.here, self.sent, self.listings, self.failure = {}, [], 0, ""
        self.trashed, self.freeze_s = [], 0.25

    async def send(self, volume, node, name, *, pause):
        self.sent.append(trio.current_time())
        async with pause():
            await trio.sleep(self.freeze_s)
        await trio.sleep(1 - self.freeze_s)
        if self.failure:
            raise Unavailable(self.failure)
        return copy_of(volume, node, name, time.time() + len(self.sent))

    def freeze(self, volume, limit_s):
        return nullcontext()

    async def list(self):
        self.listings += 1
        return [copy for copy, _ in self.here.values()]

    async def path(self, name):
        return self.here[name][1]

    async def require_room(self, name, volume):
        pass

    async def activate(self, name, volume):
        self.here.pop(name)[1].rename(volume.spec.host_path.path)

    async def discard(self, name, former):
        if self.here.pop(name, None):
            self.trashed.append(records.claim_in(former).key)


def copy_of(volume, node, name, taken_at):
    return Copy(
        name=name, node=node, claim_uid=volume.claim_uid(), epoch=1, taken_at=taken_at,
        atomic=True, size_bytes=1, written_bytes=1000,
    )  # fmt: skip


@pytest.fixture
def copies(monkeypatch):
    fake = FakeCopies()
    shared = property(lambda _: fake, lambda *_: None)
    monkeypatch.setattr(NodeVolumes, "copies", shared, raising=False)
    return fake


async def replicated(rig, on=NODE):
    """Create a used claim on a node, the node `other`, and a replica on the second of the two."""
    rig.store.commit_now([member(NODE), member("other"), other_node("other")])
    rig.store.commit_now([PutStatus(ObjectKey("Node", "", "other"), {"storage": [storage()]})])
    rig.claim()
    await rig.use()
    if on != NODE:
        rig.store.commit_now(edit(rig.volume(), with_annotations(rig.volume(), {pv.NODE: on})))
    classed = evolve(rig.volume().spec, storage_class_name="local")
    rig.store.commit_now(edit(rig.volume(), evolve(rig.volume(), spec=classed)))
    spec = {"claimName": "data", "interval": "1m"}
    meta = {"name": KEY.name, "namespace": KEY.namespace}
    replica = {"apiVersion": "edgek.dev/v1", "kind": KEY.kind, "metadata": meta, "spec": spec}
    rig.store.commit_now([Create(KEY, replica)])


def status(rig):
    return structure_lenient(rig.store.get(KEY)).status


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


def test_costs_are_forgotten_after_a_day():
    costs = Costs()
    costs.froze(9.0, 0)
    for hour in range(30):
        costs.passed(10**9 if hour < 3 else 100, hour * 3600)
    assert costs.status(29 * 3600) == {"written_bytes_per_day": 2400, "longest_freeze": None}


@pytest.mark.slow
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


@pytest.mark.slow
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


async def holding(rig, copies):
    """This node has a copy of which the status knows nothing, and starts again."""
    await replicated(rig, on="other")
    rig.store.commit_now([PutStatus(KEY, {"node": NODE})])
    await trio.sleep(5)
    name = replicas.copy_name(rig.cache.snapshot.find(KEY), rig.cache.snapshot)
    path = rig.directory / ".edgek" / "copies" / name
    path.mkdir(parents=True)
    (path / "rows").write_text("42")
    copies.here[name] = copy_of(rig.volume(), NODE, name, 1_700_000_000), path
    await rig.restart()
    await rig.until(lambda: status(rig).copy)


async def test_the_holder_reports_the_age_from_its_own_disk(node, autojump_clock, copies):
    async with node() as rig:
        await holding(rig, copies)
        assert status(rig).copy.time.timestamp() == 1_700_000_000
        await trio.sleep(5)
        listings = copies.listings
        await trio.sleep(600)
        assert copies.listings == listings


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
