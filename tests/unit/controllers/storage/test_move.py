"""Moves with the real movers and controllers, on disks that are dictionaries."""

import random
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace

import pytest
import trio

from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.cluster.cache import claims
from edgek.controllers.storage import move, move_checks, switch
from edgek.errors import Unavailable
from edgek.storage.copies.interface import Progress
from edgek.storage.obstacles import find
from edgek.storage.operations.status import report as volume_status
from edgek.storage.volumes.mover import FAILURES_MAX, Mover
from tests.support.objects.storagekit import (
    GI,
    claim,
    claim_yaml,
    on,
    pod_yaml,
    report,
    state,
    storage,
    three_nodes,
    volume_yaml,
    volumes,
    why,
    workload_yaml,
)
from tests.support.storage.replica_tasks import copy_of

NAMES = ("data", "logs")


def bound(bench, *names):
    return [claims.volume_of(claim(bench, name), bench.snapshot) for name in names]


def cluster(*manifests, names=("data",)):
    bench = three_nodes(n2=500)
    bench.apply(*map(claim_yaml, names), *manifests)
    bench.run_all()
    return bench


class MovingPod:
    """A pod on n2 counts up in two volumes, which move to n3. `faults` maps steps to functions."""

    def __init__(self, faults=None, bench=None):
        self.bench = bench or cluster(workload_yaml(claims=NAMES), names=NAMES)
        self.disks = {v.metadata.name: 0 for v in volumes(self.bench)}
        self.copies, self.written, self.steps = {}, 0, 0
        self.faults, self.broken, self.holds = faults or {}, "", 0
        self.movers, self.scopes = {}, {}
        self.move = move.Move(id="1", node="n3", volumes=tuple(self.disks))
        self.bench.cache.observe(lambda *_: self.wake())

    def wake(self):
        for mover in self.movers.values():
            mover.wake()

    async def run(self, seconds=200):
        self.bench.commit(*move.request(self.move, bound(self.bench, *NAMES)))
        async with trio.open_nursery() as self.nursery:
            for node in ("n2", "n3"):
                self.nursery.start_soon(self.agent, node, 0)
            await trio.sleep(seconds)
            self.nursery.cancel_scope.cancel()
        self.check()

    async def agent(self, node, down_s):
        await trio.sleep(down_s)
        self.bench.back(node)
        bench, nothing = self.bench, lambda *_: None
        life = self.scopes[node] = trio.CancelScope()

        async def commit(writes):
            await self.step()
            if life.cancel_called:
                raise Unavailable("the host is off")
            bench.commit(*writes)
            await self.step()

        context = SimpleNamespace(
            config=SimpleNamespace(node_name=node), snapshot=bench.snapshot,
            store=SimpleNamespace(commit=commit, revision=lambda: 0),
            cache=SimpleNamespace(
                attending=nullcontext,
                wait_revision=trio.sleep,
                wait_current=trio.lowlevel.checkpoint,
            ),
            emit=nothing,
        )  # fmt: skip
        disks = SimpleNamespace(
            copies=self,
            ledger=self,
            folder_restore=self,
            ensure=self.step,
            wait_stopped=self.step,
        )
        self.movers[node] = Mover(context, disks)
        self.wake()
        with life:
            await self.movers[node].run()

    def power_cut(self, node, down_s=30):
        if not self.scopes[node].cancel_called:
            self.scopes[node].cancel()
            self.bench.away(node)
            self.wake()
            self.nursery.start_soon(self.agent, node, down_s)

    def cancel(self):
        self.bench.commit(*move.cancel(self.move, self.bench.snapshot))

    async def step(self, *_):
        self.steps += 1
        self.faults.get(self.steps, lambda _: None)(self)
        self.check()
        await trio.sleep(0.01)

    def check(self):
        """The bound volumes have all writes, and a pod that may run adds one."""
        bench = self.bench
        bench.settle()
        now = bound(bench, *NAMES)
        assert now[0].node() == now[1].node()
        for volume in now:
            copy = volume.metadata.annotations.get(pv.FROM_COPY)
            assert self.disks.get(volume.metadata.name, self.copies.get(copy)) == self.written
        if self.runs_on():
            self.written += 1
            self.disks |= {volume.metadata.name: self.written for volume in now}

    def runs_on(self):
        placed = ((pod, pod.spec.node_name) for pod in self.bench.live() if pod.spec.node_name)
        return [
            node for pod, node in placed if not find(pod, (), self.bench.snapshot, node).message
        ]

    async def send(self, volume, node, name, *, pause, verify, bytes_per_s, progress, folder):
        async def transfer():
            await self.step()
            if node in self.bench.snapshot.presence.away:
                await trio.sleep_forever()

        progress(Progress(phase="Copying", done_bytes=GI, total_bytes=2 * GI))
        await transfer()
        async with pause() if pause else asynccontextmanager(_nothing)():
            content = self.disks[volume.metadata.name]
            await transfer()
            if pause and self.broken:
                self.holds += 1
                raise Unavailable(self.broken)
            self.copies[name] = content
        await self.step()
        return copy_of(volume, node, name, taken_at=0)

    async def activate(self, name, volume):
        await self.step()
        if volume.metadata.name not in self.disks:
            self.disks[volume.metadata.name] = self.copies.pop(name)
        await self.step()

    async def note(self, name, uid):
        pass

    async def discard_draft(self, name):
        pass

    async def discard(self, name):
        self.copies.pop(name, None)

    def outcome(self):
        """Return the node that has everything, after checking that nothing else is left."""
        (node,) = self.runs_on()
        assert [v.node() for v in volumes(self.bench)] == [node, node]
        assert not self.copies
        assert state(self.bench, claim(self.bench)).startswith("Settled")
        return node


async def _nothing():
    yield


@pytest.mark.parametrize("node", ["n2", "n3"])
async def test_a_power_cut_at_any_step_loses_no_write(node, autojump_clock):
    calm = MovingPod()
    await calm.run()
    assert calm.outcome() == "n3"
    for step in range(1, calm.steps + 1):
        world = MovingPod({step: lambda w: w.power_cut(node)})
        await world.run()
        assert world.outcome() == "n3", step


@pytest.mark.parametrize("seed", range(20))
async def test_cuts_and_a_cancellation_leave_one_good_copy(seed, autojump_clock):
    rng = random.Random(seed)
    faults = [MovingPod.cancel, lambda w: w.power_cut("n2", 5), lambda w: w.power_cut("n3", 15)]
    world = MovingPod({rng.randrange(1, 40): rng.choice(faults) for _ in range(4)})
    await world.run()
    assert world.outcome() == "n3" or "it was cancelled" in why(world.bench, claim(world.bench))


async def test_the_pod_runs_again_while_the_target_is_gone(autojump_clock):
    def cut_if_held(world):
        if move.is_held(bound(world.bench, "data")[0]):
            world.power_cut("n3", down_s=1000)

    world = MovingPod(dict.fromkeys(range(100), cut_if_held))
    await world.run(seconds=2)
    assert world.runs_on() == ["n2"]
    assert state(world.bench, claim(world.bench)) == (
        "Unsettled: moving from node n2 to node n3: waiting for node n3, which is unreachable"
    )


async def test_a_move_that_keeps_failing_is_given_up(autojump_clock):
    world = MovingPod()
    world.broken = "the disk is full"
    await world.run()
    assert (world.outcome(), world.holds) == ("n2", FAILURES_MAX)
    assert "to node n3, was given up: the disk is full" in why(world.bench, claim(world.bench))


async def test_a_target_that_was_cordoned_meanwhile_gets_nothing(autojump_clock):
    def cordon(world):
        world.bench.edit(Node, "n3", lambda d: d.update(spec={"unschedulable": True}), "")

    world = MovingPod({18: cordon})
    await world.run()
    assert world.outcome() == "n2"


async def test_a_request_that_reaches_its_volumes_one_by_one_is_carried_out(autojump_clock):
    world = MovingPod()
    first, second = bound(world.bench, *NAMES)
    world.bench.commit(*move.request(world.move, [first]))
    async with trio.open_nursery() as world.nursery:
        for node in ("n2", "n3"):
            world.nursery.start_soon(world.agent, node, 0)
        await trio.sleep(1)
        world.bench.commit(*move.request(world.move, [second]))
        await trio.sleep(200)
        world.nursery.cancel_scope.cancel()
    assert [volume.node() for volume in bound(world.bench, *NAMES)] == ["n3", "n3"]


async def test_a_claim_that_is_deleted_ends_its_move(autojump_clock):
    world = MovingPod({8: lambda w: w.bench.delete(PersistentVolumeClaim, "logs")})
    await world.run()
    assert world.outcome() == "n2"


CPU = {"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "3"}}}]}


@pytest.mark.parametrize(
    ("manifests", "problem"),
    [
        ([workload_yaml(**on("n2"))], "cannot run on node n3: didn't match Pod's node affinity"),
        ([workload_yaml(nodeName="n2")], "cannot run on node n3: didn't match"),
        ([pod_yaml(**CPU), pod_yaml("busy", (), **CPU, **on("n3"))], "Insufficient cpu"),
        ([claim_yaml("logs"), pod_yaml(claims=NAMES)], "edgek volume move data logs NODE"),
        (
            [
                volume_yaml(on=["n2"]),
                claim_yaml("logs", volumeName="disk"),
                pod_yaml(claims=NAMES),
                volume_yaml("inner", on=["n2"], hostPath={"path": "/srv/disk/inner"}),
                claim_yaml("inner", volumeName="inner"),
                pod_yaml("other", ["inner"]),
            ],
            "claim logs, which its pod also uses, cannot move: the claim default/inner also uses",
        ),
    ],
)
def test_what_cannot_work_is_refused(manifests, problem):
    bench = cluster(*manifests)
    asked, snapshot = bound(bench, "data"), bench.snapshot
    found = move_checks.why_immovable(asked, snapshot)
    assert problem in (found or move_checks.why_refused(asked, "n3", snapshot))


def test_a_claim_can_follow_the_other_claim_of_its_pod():
    bench = cluster(workload_yaml(claims=NAMES), names=NAMES)
    apart = switch.successor(*bound(bench, "logs"), "n3", bench.snapshot)
    bench.commit(*switch.switch([apart], bench.snapshot, keep=True))
    bench.settle()
    assert move_checks.why_immovable(bound(bench, "data"), bench.snapshot) == ""
    assert move_checks.why_refused(bound(bench, "data"), "n3", bench.snapshot) == ""


def test_the_target_needs_room_beside_the_volumes_on_their_way():
    bench = cluster(pod_yaml(), pod_yaml("other", ["logs"]), names=NAMES)
    report(bench, "n1", storage=[storage(free=GI)])
    report(bench, "n3", storage=[storage(free=3 * GI // 2)])
    data, logs = bound(bench, *NAMES)
    assert move_checks.best_target([data], bench.snapshot) == ("n3", [])
    bench.commit(*move.request(move.Move(id="1", node="n3", volumes=(logs.key.name,)), [logs]))
    found = move_checks.best_target([data], bench.snapshot)
    assert found == ("n1", ["node n3 lacks 512 MiB of disk space"])
    report(bench, data.node(), volumes=[{"name": data.key.name, "usedBytes": GI // 4}])
    assert move_checks.why_refused([data], "n3", bench.snapshot) == ""


async def test_a_folder_records_the_second_in_which_its_pods_stopped(monkeypatch, autojump_clock):
    clock = SimpleNamespace(time=lambda: 1000 + trio.current_time())
    monkeypatch.setattr("edgek.storage.volumes.mover.time", clock)
    bench = three_nodes()
    folder = volume_yaml(on=["n2"]), claim_yaml(volumeName="disk")
    bench.apply(*folder, claim_yaml("logs"), workload_yaml(claims=NAMES))
    bench.run_all()
    world = MovingPod(bench=bench)
    send, final_passes = world.send, []

    async def slow_send(*args, pause, **more):
        copy = await send(*args, pause=pause, **more)
        if pause:
            final_passes.append(clock.time())
            await trio.sleep(5)
        return copy

    world.send = slow_send
    await world.run()
    assert bound(bench, "data")[0].node() == "n3"
    left = bench.snapshot.get(pv.PersistentVolume, "", "disk")
    assert pv.DISCARD not in left.metadata.annotations
    assert left.time(pv.WRITTEN_AT) == int(final_passes[0]) - 1


async def test_the_status_gives_the_progress_in_bytes(autojump_clock):
    async def stall(*_, progress, **__):
        progress(Progress(phase="Copying", done_bytes=GI, total_bytes=2 * GI))
        await trio.sleep_forever()

    world = MovingPod()
    world.send = stall
    await world.run(seconds=3)
    item = volume_status(world.bench.snapshot)["items"][0]
    assert item["moveProgress"] == {"doneBytes": GI, "totalBytes": 2 * GI}
