"""The monitor tells of each cause that begins or ends, also when only time passes."""

import json
import random

import attrs
import pytest
import trio

from edgek.api.core import Node
from edgek.api.kinds.node import NodeVolume
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.history import QUIET_MIN_S
from edgek.cluster.store.api import Apply, Create, Delete
from edgek.controllers.runtime.writes import put_status
from edgek.controllers.settled import (
    PATIENCE_S,
    SETTLED,
    SETTLING,
    UNSETTLED,
    WARNING,
    Caution,
    Verdict,
)
from edgek.status.behaviours import registry
from edgek.status.settledness.monitor import REVIEW_S, Monitor
from tests.fakes.store import MemoryStore
from tests.support.benches.controllerkit import Bench, deployment_yaml, service_yaml
from tests.support.objects.jobkit import active, end, job_doc
from tests.support.objects.verdicts import INGRESS, container

START = 1_800_000_000.0
SETTINGS = ObjectKey("ConfigMap", "default", "settings")


def clock():
    return START + trio.current_time()


def put(key, value):
    meta = {"name": key.name, "namespace": key.namespace}
    return Apply(
        key, {"apiVersion": "v1", "kind": key.kind, "metadata": meta, "data": {"k": value}}
    )


def node(name):
    status = {"conditions": [{"type": "Ready", "status": "True"}]}
    return Create(ObjectKey("Node", "", name), {"metadata": {"name": name}, "status": status})


def pod(name, **status):
    spec = {"nodeName": "a", "containers": [{"name": "c", "image": "i"}]}
    return Create(
        ObjectKey("Pod", "default", name), {"metadata": {}, "spec": spec, "status": status}
    )


class MonitoredNode:
    async def start(self, nursery, name="a"):
        self.store, cache = MemoryStore(clock=clock), Cache()
        await self.store.commit([node("a"), node("b")])
        await nursery.start(cache.run, self.store)
        self.monitor, self.told = Monitor(cache, self.store, name, clock), []
        self.monitor.listen(self.told.append)
        nursery.start_soon(self.monitor.run)
        await trio.sleep(5)
        return self

    async def fight(self):
        for value in "0121212":
            await self.store.commit([put(SETTINGS, value)])
            await trio.sleep(2)

    def states(self):
        return [summary.state for summary in self.told]

    def events(self):
        return sorted(doc["reason"] for doc in self.store.list("Event").docs)


@pytest.fixture
def judged(monkeypatch):
    keys, real = [], registry.settled
    monkeypatch.setattr(registry, "settled", lambda o, *rest: keys.append(o.key) or real(o, *rest))
    return keys


@pytest.mark.parametrize(("name", "events"), [("a", ["NoLongerUnsettled", "Unsettled"]), ("b", [])])
async def test_every_node_tells_of_an_oscillation_and_one_records_events(
    nursery, autojump_clock, name, events
):
    world = await MonitoredNode().start(nursery, name)
    await world.fight()
    assert world.states() == [UNSETTLED]
    late = []
    world.monitor.listen(late.append)
    assert late[0].objects[0][0] == SETTINGS
    await trio.sleep(QUIET_MIN_S + 2)
    assert world.states() == [UNSETTLED, SETTLED]
    assert world.monitor.summary.causes == ()
    assert world.events() == events


async def test_the_end_of_patience_is_noticed_and_so_is_a_deletion(nursery, autojump_clock):
    world = await MonitoredNode().start(nursery)
    await world.store.commit([pod("slow")])
    await trio.sleep(PATIENCE_S - 5)
    assert world.states() == []
    await trio.sleep(10)
    assert world.states() == [UNSETTLED]
    await world.store.commit([Delete(ObjectKey("Pod", "default", "slow"))])
    await trio.sleep(5)
    assert world.states() == [UNSETTLED, SETTLED]
    assert world.events() == ["NoLongerUnsettled", "Unsettled"]


async def test_it_judges_only_what_changed_and_nothing_at_rest(nursery, autojump_clock, judged):
    world = await MonitoredNode().start(nursery)
    await world.store.commit([pod(f"p{n}", phase="Succeeded") for n in range(1000)])
    await world.store.commit([pod("failed", phase="Failed")])
    await trio.sleep(5)
    judged.clear()
    await trio.sleep(86400)
    assert judged == []
    await world.store.commit([pod("more", phase="Succeeded")])
    await trio.sleep(5)
    assert sorted(key.name for key in judged) == ["a", "failed", "more"], "a is its node"


async def test_a_node_and_a_member_without_status_are_judged(nursery, autojump_clock, caplog):
    world = await MonitoredNode().start(nursery)
    keys = [ObjectKey(kind, "", "c") for kind in ("Member", "Node")]
    await world.store.commit([Create(key, {"metadata": {"name": "c"}}) for key in keys])
    await trio.sleep(5)
    cordoned = {"metadata": {"name": "c"}, "spec": {"unschedulable": True}}
    await world.store.commit([Apply(keys[1], {"apiVersion": "v1", "kind": "Node", **cordoned})])
    await trio.sleep(5)
    await world.fight()
    assert world.states() == [UNSETTLED]
    assert "settledness.bug" not in caplog.text


async def test_a_cause_is_told_beside_another_and_a_further_pod_is_no_news(nursery, autojump_clock):
    world = await MonitoredNode().start(nursery)
    first = ObjectKey("Pod", "default", "first")
    for write in (
        *(pod(n, phase="Failed") for n in ("first", "second")),
        pod("new"),
        Delete(first),
    ):
        await world.store.commit([write])
        await trio.sleep(3)
    told = [[c.key.name for c in s.causes if c.state == UNSETTLED] for s in world.told]
    assert told == [["first"], ["first", "second"], ["second"]]


async def test_time_alone_raises_a_warning(nursery, autojump_clock, monkeypatch):
    def judge(obj, _snapshot, now, _of_kind):
        left_s = START + 86400 - now
        if obj.key.name != "a":
            return Verdict(SETTLED)
        if left_s > 0:
            return Verdict(SETTLED, changes_in_s=left_s)
        return Verdict(SETTLED, warnings=(Caution("it expires soon"),))

    monkeypatch.setattr(registry, "judge", judge)
    world = await MonitoredNode().start(nursery)
    await trio.sleep_until(86399)
    assert world.told == []
    await trio.sleep(4)
    assert [(s.state, s.causes[0].state) for s in world.told] == [(SETTLED, WARNING)]


@pytest.mark.parametrize("seed", range(3))
async def test_it_always_agrees_with_judging_everything(nursery, autojump_clock, seed, caplog):
    rng, bench = random.Random(seed), Bench()
    monitor = Monitor(bench.cache, bench.store, "elsewhere", lambda: bench.now)
    nursery.start_soon(monitor.run)

    def on_a_pod(change):
        return lambda: bench.live() and change(rng.choice(bench.live()))

    def delete():
        kinds = ("Deployment", "Service", "Ingress", "Pod")
        if keys := [obj.key for obj in bench.snapshot.all() if obj.KIND in kinds]:
            bench.commit(Delete(rng.choice(sorted(keys))))

    steps = (
        lambda: bench.apply(deployment_yaml(replicas=rng.randrange(3), image=rng.choice("ab"))),
        lambda: bench.apply(deployment_yaml(replicas=1).replace("{name: web}", "{name: twin}", 1)),
        lambda: bench.apply(service_yaml()),
        lambda: bench.apply(INGRESS),
        on_a_pod(lambda pod: container(bench, pod, waiting="ErrImagePull")),
        on_a_pod(lambda pod: bench.run_pod(pod, ready=rng.random() < 0.7)),
        bench.settle,
        bench.run_all,
        delete,
    )
    for _ in range(60):
        rng.choice(steps)()
        await trio.sleep(8)
        expected = registry.summary(bench.snapshot, bench.now)
        assert (monitor.summary.objects, monitor.summary.causes) == (
            expected.objects, expected.causes,
        )  # fmt: skip
    assert "settledness.bug" not in caplog.text


async def queue_of(count, nursery):
    """Return a bench whose hosts each run one of that many Jobs, and its monitor."""
    bench = Bench()
    monitor = Monitor(bench.cache, bench.store, "elsewhere", lambda: bench.now)
    nursery.start_soon(monitor.run)
    cpu = str(bench.snapshot.list(Node)[0].status.allocatable["cpu"])
    for number in range(count):
        doc = job_doc()
        doc["metadata"]["name"] = f"job{number}"
        doc["spec"]["template"]["spec"]["containers"][0]["resources"] = {"requests": {"cpu": cpu}}
        bench.apply(json.dumps(doc))
    bench.run_all()
    await trio.sleep(2 * REVIEW_S)
    return bench, monitor


async def test_a_queue_that_moves_is_judged_only_now_and_then(nursery, autojump_clock, judged):
    bench, monitor = await queue_of(40, nursery)
    judged.clear()
    for _ in range(5):
        end(bench, next(pod for pod in active(bench) if pod.spec.node_name))
        await trio.sleep(7)
    assert len(judged) < 50, "Each of the five changes concerns two Jobs, their pods and a node."
    await trio.sleep(REVIEW_S)
    assert monitor.summary.objects == registry.summary(bench.snapshot, bench.now).objects


async def test_pods_that_fit_nowhere_are_judged_again_only_when_a_host_changes(
    nursery, autojump_clock, judged
):
    bench = Bench()
    monitor = Monitor(bench.cache, bench.store, "elsewhere", lambda: bench.now)
    nursery.start_soon(monitor.run)

    async def submit(*numbers):
        for number in numbers:
            doc = job_doc()
            doc["metadata"]["name"] = f"job{number}"
            doc["spec"]["template"]["spec"]["nodeSelector"] = {"disk": "ssd"}
            bench.apply(json.dumps(doc))
        bench.settle()
        await trio.sleep(7)

    await submit(*range(30))
    judged.clear()
    await submit(30)
    assert len(judged) < 10
    assert monitor.summary.objects == registry.summary(bench.snapshot, bench.now).objects
    bench.edit(Node, "n1", lambda doc: doc["metadata"]["labels"].update(disk="ssd"), "")
    bench.run_all()
    await trio.sleep(7)
    assert not monitor.summary.alarms()


async def test_a_queue_that_loses_its_hosts_is_told_at_once(nursery, autojump_clock):
    bench, monitor = await queue_of(8, nursery)
    assert not monitor.summary.alarms()
    for each in bench.snapshot.list(Node):
        bench.edit(Node, each.key.name, lambda doc: doc.update(spec={"unschedulable": True}), "")
    await trio.sleep(7)
    expected = registry.summary(bench.snapshot, bench.now)
    assert any(cause.key.kind == "Job" and cause.state == UNSETTLED for cause in expected.causes)
    assert monitor.summary.alarms() == expected.alarms()


@pytest.mark.parametrize("has_failure", [False, True])
async def test_a_report_on_volumes_judges_a_starting_route_only_beside_a_failure(
    nursery, autojump_clock, judged, has_failure
):
    bench = Bench()
    monitor = Monitor(bench.cache, bench.store, "elsewhere", lambda: bench.now)
    nursery.start_soon(monitor.run)
    bench.apply(deployment_yaml(replicas=1), service_yaml(), INGRESS)
    bench.settle()
    if has_failure:
        bench.commit(pod("failed", phase="Failed"))
    await trio.sleep(7)
    assert {key.kind: it.state for key, it in monitor.summary.objects}["Ingress"] == SETTLING
    judged.clear()
    host = bench.snapshot.list(Node)[0]
    volumes = (NodeVolume(name="data", path="/data"),)
    bench.commit(*put_status(host, attrs.evolve(host.status, volumes=volumes)))
    await trio.sleep(7)
    assert host.key in judged
    assert any(key.kind == "Ingress" for key in judged) == has_failure
