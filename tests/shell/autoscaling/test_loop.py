"""The loops over a store, in virtual time, with a queue whose reader the test controls."""

import sys
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from edgek.api.autoscalers import AUTOSCALERS
from edgek.api.decoding.decode import admit
from edgek.api.kinds.autoscaler import PAUSED
from edgek.api.meta import ObjectKey
from edgek.autoscaling import status
from edgek.autoscaling.demand import Demand
from edgek.autoscaling.environment import ClusterEnvironment
from edgek.autoscaling.overload import Overload
from edgek.autoscaling.policy import policy_of
from edgek.autoscaling.sensors.interface import Reading, SensorError
from edgek.autoscaling.task import Loops
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Apply, Replace, Scale
from edgek.controllers.runtime.writes import put_status
from edgek.status.behaviours.registry import settled
from edgek.status.printers.autoscalers import lines
from tests.fakes.store import MemoryStore
from tests.support.benches.controllerkit import config

WEB = ObjectKey("Deployment", "default", "web")
SCALER = ObjectKey("Autoscaler", "default", "web")
QUEUE = {"queueDepth": {"redis": {"service": "redis", "list": "jobs"}, "perReplica": 16}}


def now():
    return 1_800_000_000 + trio.current_time()


class ScaledWorkload:
    def __init__(self):
        self.store, self.cache, self.depth = MemoryStore(clock=now), Cache(), 0
        agent = SimpleNamespace(config=config(), cache=self.cache)
        self.loops = Loops(agent, self.store, None, now)

    async def read(self):
        if self.depth == "slow":
            await trio.sleep_forever()
        if isinstance(self.depth, Exception):
            raise self.depth
        if self.depth is None or isinstance(self.depth, Reading):
            return self.depth
        return Reading(self.depth)

    async def aclose(self):
        pass

    async def put(self, version, key, spec):
        meta = {"name": key.name, "namespace": key.namespace}
        doc = {"apiVersion": version, "kind": key.kind, "metadata": meta, "spec": spec}
        await self.store.commit([Apply(key, admit(doc, create=True))])

    async def autoscale(self, key=SCALER, **more):
        spec = {"target": {"kind": "Deployment", "name": "web"}, "sensors": [QUEUE]}
        await self.put("edgek.dev/v1", key, {**spec, "minReplicas": 0, "maxReplicas": 20, **more})

    async def pause(self, value):
        doc = self.store.get(SCALER)
        meta = {**doc["metadata"], "annotations": {PAUSED: value}}
        await self.store.commit([Replace(SCALER, {**doc, "metadata": meta})])

    async def after(self, seconds):
        await trio.sleep(seconds)
        return self.store.get(WEB)["spec"]["replicas"]

    def verdict(self):
        return settled(self.cache.snapshot.find(SCALER), self.cache.snapshot, now())


@asynccontextmanager
async def running(monkeypatch, **spec):
    world = ScaledWorkload()
    module = SimpleNamespace(reader=lambda spec, environment: world)
    monkeypatch.setitem(sys.modules, "edgek.autoscaling.sensors.redis", module)
    labels, pod = {"app": "web"}, {"containers": [{"name": "web", "image": "web"}]}
    template = {"metadata": {"labels": labels}, "spec": pod}
    deployment = {"replicas": 3, "selector": {"matchLabels": labels}, "template": template}
    await world.put("apps/v1", WEB, deployment)
    await world.autoscale(**spec)
    async with trio.open_nursery() as nursery:
        await nursery.start(world.cache.run, world.store)
        nursery.start_soon(world.loops.run)
        yield world
        nursery.cancel_scope.cancel()


async def test_it_follows_a_queue_up_and_down_to_zero(monkeypatch, autojump_clock):
    async with running(monkeypatch) as world:
        assert await world.after(58.5) == 3  # A new owner waits for a whole window.
        world.depth = 160
        assert await world.after(1) == 10
        shown = "\n".join(lines(world.loops.reports()[0], now()))
        assert "160 items / 16 per replica = 10, so it asks for 10" in shown
        world.depth = 0
        assert [await world.after(58), await world.after(3)] == [10, 0]
        await world.store.commit([Scale(WEB, 1)])  # A connection wakes it.
        assert [await world.after(100), await world.after(300)] == [1, 0]
        assert "from 3 to 10" in str(world.store.list("Event").docs)


async def test_readings_that_change_no_decision_write_nothing(monkeypatch, autojump_clock):
    async with running(monkeypatch) as world:
        world.depth = 40
        await world.after(5)
        revision = world.store.revision()
        for second in range(200):
            world.depth = 20 + second % 30
            await world.after(1)
        assert (world.store.revision(), world.verdict().state) == (revision, "Settled")


@pytest.mark.parametrize(
    ("depth", "cause"),
    [
        (SensorError("refused"), "refused"),
        (KeyError(), "KeyError"),
        ("slow", "did not answer"),
        (float("nan"), "not a number"),
        (1e30, "too large"),
        (-1, "negative"),
    ],
)
async def test_a_bad_sensor_holds_the_replicas(monkeypatch, autojump_clock, depth, cause):
    async with running(monkeypatch) as world:
        world.depth = depth
        assert await world.after(200) == 3
        assert world.verdict().state == "Unsettled"
        assert cause in world.verdict().reason
        world.depth = 0
        assert [await world.after(55), await world.after(15)] == [3, 0]
        assert world.verdict().state == "Settled"


async def test_only_a_single_owned_real_autoscaler_acts(monkeypatch, autojump_clock):
    async with running(monkeypatch, dryRun=True) as world:
        world.depth = 160
        assert await world.after(5) == 3
        assert world.store.get(SCALER)["status"]["desiredReplicas"] == 10
        world.cache.snapshot.owns = lambda obj: False
        await world.autoscale()
        assert await world.after(5) == 3
        await world.autoscale(SCALER._replace(name="second"))
        world.cache.snapshot.owns = lambda obj: True
        world.cache.remind(AUTOSCALERS)
        assert await world.after(5) == 3
        assert "Autoscaler second also scales" in world.verdict().reason
        await world.autoscale(SCALER._replace(name="second"), dryRun=True)
        assert await world.after(2) == 10


async def test_a_missing_target_is_unsettled_until_it_exists(monkeypatch, autojump_clock):
    async with running(monkeypatch, target={"kind": "Deployment", "name": "late"}) as world:
        world.depth = 160
        assert await world.after(5) == 3
        assert world.verdict().state == "Unsettled"
        assert world.verdict().reason == "its target, Deployment late, does not exist"
        late = WEB._replace(name="late")
        await world.put("apps/v1", late, dict(world.store.get(WEB)["spec"]))
        await world.after(5)
        assert world.verdict().state == "Settled"
        assert world.store.get(late)["spec"]["replicas"] == 10


async def test_a_paused_autoscaler_reads_but_sets_nothing(monkeypatch, autojump_clock):
    async with running(monkeypatch) as world:
        await world.after(1.5)
        await world.pause("true")
        await world.store.commit([Scale(WEB, 30)])
        world.depth = 160
        await world.autoscale()  # Applying its manifest again does not resume it.
        assert await world.after(70) == 30
        assert "would set 10 (it has 30" in "\n".join(lines(world.loops.reports()[0], now()))
        assert not world.store.list("Event").docs
        await world.pause("false")
        assert await world.after(2) == 10


@pytest.mark.parametrize(
    ("spec", "depth", "ready", "after_s"),
    [
        ({}, 9 * 48, 3, 40),
        ({}, 60, 3, 300),
        ({}, 56, 3, None),
        ({}, 9 * 48, 2, None),
        ({"minReplicas": 3}, 9 * 48, 3, None),
        ({"dryRun": True}, 9 * 48, 3, None),
    ],
)
async def test_only_a_lasting_overload_is_unsettled(
    monkeypatch, autojump_clock, spec, depth, ready, after_s
):
    monkeypatch.setattr(ClusterEnvironment, "pods", lambda _: (None,) * ready)
    async with running(monkeypatch, maxReplicas=3, **spec) as world:

        async def state(depth, seconds):
            world.depth = depth
            await world.after(seconds)
            return world.verdict().state

        assert [await state(depth, 30.5), await state(0, 2)] == ["Settled"] * 2  # a burst
        assert await state(depth, (after_s or 310) - 2) == "Settled"
        if after_s is None:
            return
        assert await state(depth, 4) == "Unsettled"
        revision = world.store.revision()
        assert [await state(0, 5), await state(depth, 1)] == ["Unsettled"] * 2
        world.cache.snapshot.owns = lambda obj: False
        await world.after(2)
        world.cache.snapshot.owns = lambda obj: True  # A new loop knows only the status.
        world.cache.remind(AUTOSCALERS)
        assert (await state(depth, 20), world.store.revision()) == ("Unsettled", revision)
        await world.autoscale(maxReplicas=30)
        assert await state(depth, 2) == "Settled"


def is_held(store):
    return "maxReplicas is 3, and" in str(store.get(SCALER).get("status"))


@pytest.mark.parametrize("unknown", [None, SensorError("refused"), Reading(0, partial="one of 3")])
async def test_only_readings_end_an_overload_after_a_handover(monkeypatch, autojump_clock, unknown):
    monkeypatch.setattr(ClusterEnvironment, "pods", lambda _: (None,) * 3)
    async with running(monkeypatch, maxReplicas=3) as world:
        world.depth = 9 * 48
        await world.after(42.5)
        assert is_held(MemoryStore(disk=world.store.disk)), "after a power cut"
        world.cache.snapshot.owns = lambda obj: False
        await world.after(2)
        world.depth, world.cache.snapshot.owns = unknown, lambda obj: True
        world.cache.remind(AUTOSCALERS)
        await world.after(20)
        assert is_held(world.store)
        world.depth = 0
        await world.after(13)
        assert is_held(world.store)
        await world.after(4)
        assert not is_held(world.store)
        assert not is_held(MemoryStore(disk=world.store.disk)), "after a power cut"


async def test_a_loop_keeps_an_overload_that_it_learns_of_late(monkeypatch, autojump_clock):
    monkeypatch.setattr(ClusterEnvironment, "pods", lambda _: (None,) * 3)
    async with running(monkeypatch, maxReplicas=3) as world:
        world.depth = 9 * 48
        await world.after(2.5)
        autoscaler = world.cache.snapshot.find(SCALER)
        held = [status.overloaded(policy_of(autoscaler))]
        theirs = status.with_conditions(autoscaler.status, held, now())
        await world.store.commit(put_status(autoscaler, theirs))
        await world.after(20)
        assert world.verdict().state == "Unsettled"


@pytest.mark.parametrize(("value", "stays"), [(2.8, True), (1.5, False)])
def test_the_pods_that_a_failure_left_end_an_overload_only_if_they_cope(value, stays):
    cpu = SimpleNamespace(of_pods=True, rate_spec=None)
    policy = SimpleNamespace(min_replicas=1, max_replicas=3, sources=[cpu])
    of_two = Demand(3, "", value, pods=2, target=1.0)
    assert Overload(0).see(policy, [of_two], 3, 2, 20, held=True) == stays
