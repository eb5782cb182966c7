"""The sensors that combine the answers of all nodes."""

import subprocess
from types import SimpleNamespace

import pytest
import trio

from edgek.api.codec import structure_lenient
from edgek.api.duration import Duration
from edgek.api.quantity import Quantity
from edgek.api.sensors import OpenConnectionsSensor, RequestRateSensor, ResponseLatencySensor
from edgek.autoscaling import nodes as rounds
from edgek.autoscaling.sensors import connections, ingress, resources
from edgek.autoscaling.sensors.interface import Reading, SensorError
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Event, EventType
from edgek.host.facts.usage import Sample

ONE = Quantity.parse("1")
RATE = RequestRateSensor(ingress="web", per_replica=ONE)
LATENCY = ResponseLatencySensor(ingress="web", below=Duration.parse("1s"))


def obj(api_version, kind, name, labels=None, **spec):
    meta = {"name": name, "namespace": "d", "uid": name, "labels": labels or {}}
    return {"apiVersion": api_version, "kind": kind, "metadata": meta, "spec": spec}


def cache_of(*docs):
    cache = Cache()
    cache.apply(
        Event(n, EventType.ADDED, structure_lenient(doc).key, doc, None)
        for n, doc in enumerate(docs, 1)
    )
    return cache


class Nodes:
    namespace = "d"

    def __init__(self, *pods):
        self.snapshot = cache_of(
            obj("v1", "Service", "web", clusterIP="10.43.0.7"),
            obj("v1", "Service", "headless", clusterIP="None"),
            obj("networking.k8s.io/v1", "Ingress", "web"),
        ).snapshot
        self.pods = lambda: tuple(structure_lenient(pod) for pod in pods)

    async def ask_nodes(self, topic):
        answered = {node: a for node, a in self.answers.items() if a is not None}
        return answered, tuple(self.answers.keys() - answered.keys())

    async def read(self, reader, **answers):
        """One second later. A node whose answer is None is silent."""
        self.answers = answers
        await trio.sleep(1)
        return await reader.read()


def web(counts):
    return {"d/web": counts, "other/web": {"requests": 7}}


async def test_connections_are_added_up_and_a_silent_node_makes_them_partial(autojump_clock):
    nodes = Nodes()
    reader = connections.reader(OpenConnectionsSensor(service="web", per_replica=ONE), nodes)
    assert await nodes.read(reader, a={"d/web": 2, "e/web": 9}, b={"d/web": 3}, c={}) == Reading(5)
    assert await nodes.read(reader, a={"d/web": 2}, b=None) == Reading(
        2, "no answer from b", silent=("b",)
    )


@pytest.mark.parametrize(("name", "message"), [("wbe", "no Service"), ("headless", "cluster IP")])
async def test_connections_that_cannot_be_counted_are_not_zero(name, message):
    reader = connections.reader(OpenConnectionsSensor(service=name, per_replica=ONE), Nodes())
    with pytest.raises(SensorError, match=message):
        await reader.read()


async def test_the_request_rate_survives_a_reload_and_a_silence(autojump_clock):
    nodes = Nodes()
    reader = ingress.reader(RATE, nodes)

    async def read(**totals):
        answers = {node: n and web({"requests": n}) for node, n in totals.items()}
        return await nodes.read(reader, **answers)

    assert await read(a=1000, b=500) is None
    assert await read(a=1010, b=520) == Reading(30)
    assert await read(a=10, b=540) == Reading(30)
    assert await read(a=40, b=None) == Reading(30, "no answer from b", silent=("b",))
    assert await read(a=70, b=9000) == Reading(30)
    for _ in range(10):
        last = await read(a=70, b=9000)
    assert last == Reading(0)


async def test_the_quantile_is_that_of_all_nodes_together(autojump_clock):
    nodes = Nodes()
    reader = ingress.reader(LATENCY, nodes)
    await nodes.read(reader, a={}, b={})
    assert await nodes.read(reader, a={}, b={}) == Reading(0)
    assert await nodes.read(reader, a=web({"requests": 80}), b={}) is None
    fast, slow = web({"requests": 80, "10": 80}), web({"requests": 20, "500": 20})
    assert (await nodes.read(reader, a=fast, b=slow)).value == pytest.approx(0.45)


async def test_resources_are_added_up_over_the_ready_pods(autojump_clock):
    nodes = Nodes(obj("v1", "Pod", "p", nodeName="a"), obj("v1", "Pod", "q", nodeName="b"))
    reader = resources.reader("cpu", nodes)
    a = {"p": {"cpu": 0.5}, "unready": {"cpu": 9}}
    assert await nodes.read(reader, a=a, b={"q": {"cpu": 0.25}}) == Reading(0.75, "", 2)
    assert await nodes.read(reader, a=a, b=None) == Reading(0.5, "no answer from b", 1, ("b",))
    assert "pod q" in (await nodes.read(reader, a=a, b={"q": {"memory": 1}})).partial
    assert await nodes.read(reader, a={}, b={}) is None


async def test_nodes_are_asked_again_when_a_sample_is_due_or_the_pods_change(autojump_clock):
    nodes = Nodes(obj("v1", "Pod", "p", nodeName="a"))
    reader = resources.reader("cpu", nodes)
    seen = [await nodes.read(reader, a={"p": {"cpu": n, "holds": 3}}) for n in range(7)]
    assert [reading.value for reading in seen] == [0, 0, 0, 3, 3, 3, 6]
    nodes.pods = Nodes(obj("v1", "Pod", "q", nodeName="a")).pods
    assert await nodes.read(reader, a={"q": {"cpu": 9}}) == Reading(9, "", 1)


def pod(name, labels, ready="True", since="2027-01-01T00:00:00Z"):
    condition = {"type": "Ready", "status": ready, "lastTransitionTime": since}
    return {**obj("v1", "Pod", name, labels), "status": {"conditions": [condition]}}


def watched(*pods):
    target = {"kind": "Deployment", "name": "web"}
    return cache_of(
        obj("edgek.dev/v1", "Autoscaler", "web", target=target, sensors=[{"cpu": {}}]),
        obj("apps/v1", "Deployment", "web", selector={"matchLabels": {"app": "web"}}),
        *pods,
    )


async def test_a_node_samples_only_watched_pods_and_not_every_second(autojump_clock, monkeypatch):
    cache = watched(pod("p", {"app": "web"}), pod("other", {}))
    sampled, read = [], resources.read_container
    monkeypatch.setattr(resources, "read_container", lambda pid: sampled.append(pid) or read(pid))
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:  # noqa: ASYNC220

        class Pods:
            def processes(self):
                return {"p": {"c": process.pid}, "other": {"c": 1}}

        agent = SimpleNamespace(cache=cache, report=SimpleNamespace(pods=Pods()))
        assert (await resources.measure(agent))["p"].keys() == {"memory", "holds"}
        for _ in range(8):
            await trio.sleep(1)
            usage = await resources.measure(agent)
    assert usage.keys() == {"p"}
    assert usage["p"].keys() == {"memory", "cpu", "holds"}
    assert usage["p"]["holds"] == 2
    assert sampled == [process.pid] * 2


async def test_what_a_pod_used_before_it_was_ready_does_not_count(autojump_clock, monkeypatch):
    class Pods:
        def processes(self):
            return {"p": {"c": 7}}

    agent, used_s = SimpleNamespace(report=SimpleNamespace(pods=Pods())), 0.0
    monkeypatch.setattr(resources, "read_container", lambda pid: Sample(used_s, 1))

    async def readings(seconds, cores, **ready):
        nonlocal used_s
        agent.cache, seen = watched(pod("p", {"app": "web"}, **ready)), []
        for _ in range(seconds):
            seen.append((await resources.measure(agent)).get("p", {}).get("cpu"))
            await trio.sleep(1)
            used_s += cores
        return seen

    assert await readings(12, 4, ready="False") == [None] * 12
    assert await readings(7, 0.25) == [None] * 5 + [0.25] * 2
    await readings(1, 4)  # It is unready, and ready again, between two questions.
    assert await readings(6, 0.5, since="2027-01-01T00:00:20Z") == [None] * 5 + [0.5]


async def test_only_the_nodes_of_watched_pods_are_asked_what_those_use(nursery):
    near, far = ({**pod(name, {"app": name}), "spec": {"nodeName": name}} for name in ("web", "db"))
    hosts = ({"apiVersion": "v1", "kind": "Node", "metadata": {"name": n}} for n in ("web", "db"))
    agent = SimpleNamespace(cache=watched(near, far, *hosts), config=SimpleNamespace(node_name="a"))
    assert await rounds.Nodes(agent, None, nursery).ask("resources") == ({}, ("web",))
