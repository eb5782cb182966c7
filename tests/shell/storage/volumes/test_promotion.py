"""One node's part of a promotion: as the source whose disk dies or that shuts down, and as the
node that has the copy."""

import shutil
import time
from contextlib import nullcontext
from unittest.mock import AsyncMock

import pytest
import trio
from attrs import evolve

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.pod_state import LEASED
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.replication.copies import Copies
from edgek.cluster.store.api import Apply, Bind, Create, Delete, PutStatus
from edgek.controllers.claims import replicas
from edgek.controllers.storage import losses, stops
from edgek.controllers.storage.stops import Stop
from edgek.errors import Conflict, Unavailable
from edgek.storage.copies.interface import Located
from edgek.storage.volumes import mover  # noqa: F401  (An import would let virtual time pass.)
from tests.support.benches.replicated_claims import ask_to_stop
from tests.support.objects.memberkit import member
from tests.support.objects.memberkit import node as other_node
from tests.support.objects.storagekit import storage
from tests.support.pods.podman_rig import NODE, pod_document
from tests.support.storage.replica_tasks import (  # noqa: F401
    CLAIM,
    KEY,
    copies,
    holding,
    in_use,
    runs,
    set_spec,
    status,
)

pytestmark = pytest.mark.usefixtures("copies")


@pytest.fixture
def fake(request):
    return request.getfixturevalue("copies")


def hear(rig, *names):
    rig.cache.snapshot.copies = lambda _: Copies(confirmed=frozenset(names))


@pytest.mark.parametrize(("spec", "within_s"), [({}, 65), ({"autoPromote": {"maxAge": "1h"}}, 12)])
async def test_containers_on_a_removed_directory_stop_before_the_node_says_so(
    node, autojump_clock, fake, spec, within_s
):
    async with node() as rig:
        await in_use(rig, **spec)
        (rig.directory / "pvc-data").rename(rig.directory / "aside")
        with trio.fail_after(within_s):
            while not stops.of(rig.volume()):  # noqa: ASYNC110
                await trio.sleep(0.01)
        assert "is missing" in stops.of(rig.volume()).problem
        assert not runs(rig)
        passes = len(fake.sent)
        await rig.restart()
        await trio.sleep(120)
        assert (runs(rig), len(fake.sent)) == (False, passes)
        (rig.directory / "aside").rename(rig.directory / "pvc-data")
        await trio.sleep(60)
        assert (stops.of(rig.volume()), runs(rig)) == (None, False)
        hear(rig, "other")
        await trio.sleep(60)
        assert runs(rig)


@pytest.mark.parametrize("automatic", [False, True])
async def test_a_disk_that_is_not_mounted_gets_time(node, autojump_clock, automatic):
    async with node() as rig:
        await in_use(rig, **({"autoPromote": {"maxAge": "1h"}} if automatic else {}))
        shutil.rmtree(rig.directory / ".edgek")
        await trio.sleep(stops.DISK_S - 5)
        assert (stops.of(rig.volume()), runs(rig)) == (None, True)
        await trio.sleep(60)
        assert runs(rig) != automatic
        rig.store.commit_now(ask_to_stop(rig.volume()))
        await rig.until(lambda: stops.of(rig.volume()))
        assert not runs(rig)


async def test_a_node_that_can_use_its_volume_declines_to_stop(node, autojump_clock):
    async with node() as rig:
        await in_use(rig)
        rig.root.free = 0
        rig.store.commit_now(ask_to_stop(rig.volume()))
        await rig.until(lambda: pv.STOP_ASKED not in rig.volume().metadata.annotations)
        assert (stops.of(rig.volume()), runs(rig)) == (None, True)


async def test_the_last_pass_is_final_until_the_boot_has_been_heard(
    node, autojump_clock, fake, monkeypatch
):
    async with node() as rig:
        await in_use(rig)
        send, running = fake.send, []
        monkeypatch.setattr(
            fake, "send", lambda *a, **k: running.append(runs(rig)) or send(*a, **k)
        )
        await rig.pods.storage.replicas.get().shut_down(30)
        await trio.sleep(200)
        name = replicas.copy_name(rig.cache.snapshot.find(KEY), rig.cache.snapshot)
        assert running == [False]
        assert stops.of(rig.volume()) == Stop(final={name: status(rig).copy.time.timestamp()})
        await rig.restart()
        # The other node has everything but the end of the stop.
        rig.cache.snapshot.copies = lambda v: Copies(frozenset({"other"} if stops.of(v) else ()))
        await trio.sleep(60)
        assert (stops.of(rig.volume()), runs(rig)) == (None, False)
        hear(rig, "other")
        await rig.until(lambda: runs(rig))


@pytest.mark.parametrize("hangs", [False, True])
async def test_a_shutdown_is_announced_although_its_pass_fails(
    node, autojump_clock, fake, monkeypatch, hangs
):
    async with node() as rig:
        await in_use(rig)
        fake.failure, began = "no room", trio.current_time()
        if hangs:
            monkeypatch.setattr(fake, "send", lambda *_, **__: trio.Event().wait())
        await rig.pods.storage.replicas.get().shut_down(30)
        assert trio.current_time() - began <= 30
        assert stops.of(rig.volume()) == Stop()


async def test_a_stop_ends_although_the_replica_was_deleted_meanwhile(node, autojump_clock):
    async with node() as rig:
        await in_use(rig)
        await rig.pods.storage.replicas.get().shut_down(30)
        rig.store.commit_now([Delete(KEY)])
        await rig.restart()
        await trio.sleep(60)
        assert (stops.of(rig.volume()), runs(rig)) == (None, True)


async def heir(rig, fake):
    """This node has the copy. Return the function that promotes it."""
    await holding(rig, fake)
    report = {"storage": [{**storage(), "path": str(rig.directory)}]}
    if rig.store.get(key := ObjectKey("Node", "", NODE)) is None:
        rig.store.commit_now([other_node(NODE)])
    rig.store.commit_now([PutStatus(key, report)])
    await trio.sleep(1)
    task, replica = rig.pods.storage.replicas.get(), rig.cache.snapshot.find(KEY)
    return lambda force=False: task.promote(replica, force=force)


@pytest.mark.parametrize("stop", [None, Stop(problem="gone")])
async def test_a_source_that_is_back_is_replaced_only_if_it_has_given_up(
    node, autojump_clock, fake, stop
):
    async with node() as rig:
        promote = await heir(rig, fake)
        if stop is None:
            with pytest.raises(Conflict, match="which is reachable"):
                await promote(force=True)
        else:
            rig.store.commit_now(stops.tell(rig.volume(), stop))
            await rig.cache.wait_revision(rig.store.revision())
            assert await promote() == {"risk": "", "final": False}
        assert len(losses.of(rig.cache.snapshot.find(CLAIM))) == (stop is not None)


@pytest.mark.parametrize("acknowledged", [False, True])
async def test_a_promotion_that_no_majority_acknowledges_says_so(
    node, autojump_clock, fake, acknowledged
):
    async with node() as rig:
        promote, third = await heir(rig, fake), frozenset({"third"})
        rig.store.commit_now([member("third")])
        rig.cache.present(NodeLiveness(away={"other": Away(time.time())}))
        at = trio.current_time() + (1 if acknowledged else 60)
        rig.cache.snapshot.copies = lambda _: (
            Copies(confirmed=third) if trio.current_time() > at else Copies(awaited=third)
        )
        done = await promote(force=True)
        assert ("only 1 of 3 members know" in done["risk"]) != acknowledged
        (loss,) = losses.of(rig.cache.snapshot.find(CLAIM))
        assert (loss.copy, loss.node) == ("pvc-data", "other")


async def test_an_automatic_promotion_begins_when_the_leases_are_held(node, autojump_clock, fake):
    class Leases:
        """The lease of the other node's pod ends after 12 s, although it could last for an hour."""

        def __init__(self):
            self.asked, self.ends_at = [], 0.0

        def outlook(self):
            return 3600.0

        def seize(self, owner, identities):
            self.asked.append(set(identities))
            return max(0.0, self.ends_at - trio.current_time())

    async with node() as rig:
        await heir(rig, fake)
        task, leases = rig.pods.storage.replicas.get(), Leases()
        task._context = evolve(task._context, leases=leases)
        policy = {"targets": {"selector": {}}, "onPartition": "witness"}
        meta = {"name": "once", "namespace": "default"}
        document = {"apiVersion": "edgek.dev/v1", "kind": "WorkloadPolicy", "metadata": meta}
        key = ObjectKey("WorkloadPolicy", "default", "once")
        rig.store.commit_now([Apply(key, {**document, "spec": policy})])
        volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
        pod, key = pod_document("web", volumes=volumes), ObjectKey("Pod", "default", "web")
        leased = {"conditions": [{"type": LEASED, "status": "True"}]}
        rig.store.commit_now([Create(key, pod), Bind(key, "other"), PutStatus(key, leased)])
        set_spec(rig, autoPromote={"maxAge": "900000h"})
        leases.ends_at = trio.current_time() + 12
        rig.cache.present(NodeLiveness(away={"other": Away(time.time() - 2)}))
        await trio.sleep(11)
        assert losses.of(rig.cache.snapshot.find(CLAIM)) == []
        await trio.sleep(2)
        assert len(losses.of(rig.cache.snapshot.find(CLAIM))) == 1
        assert leases.asked[-2:] == [{"Pod/default/web"}, set()]


async def test_a_conflict_of_one_promotion_does_not_end_the_round(node, autojump_clock, fake):
    async with node() as rig:
        await heir(rig, fake)
        task = rig.pods.storage.replicas.get()
        set_spec(rig, autoPromote={"maxAge": "1h"})
        await trio.sleep(1)
        task._group_due_in_s = lambda *_: 0.0
        task._promote_alone = AsyncMock(side_effect=Conflict("its volume has changed"))
        rig.cache.present(NodeLiveness(away={"other": Away(time.time())}))
        assert 0 < await task._promote_due() < 3600
        task._promote_alone.assert_awaited()


@pytest.mark.parametrize("is_beside", [False, True])
async def test_the_node_with_the_copies_checks_the_room_on_another_disk(
    node, autojump_clock, fake, is_beside
):
    async with node() as rig:
        await heir(rig, fake)
        ((name, (copy, path)),) = fake.here.items()
        located = Located(copy, str(path / "1") if is_beside else "/elsewhere/1")
        fake.located = AsyncMock(return_value={name: located})
        fake.kept, fake.spec_of = lambda _: nullcontext(), AsyncMock(return_value={})
        fake.require_room = AsyncMock(side_effect=Unavailable("it needs 1Gi"))
        failovers = rig.pods.storage.replicas.get()._failovers
        with nullcontext() if is_beside else pytest.raises(Unavailable, match="1Gi"):
            async with failovers.found("default", "other", ["data"]):
                pass
