"""The work for many waiting pods, counted, and the decisions beside those of the last release."""

import json
import random

import pytest

from edgek.api.core import Node
from edgek.api.kinds.job import NAME_LABELS, ORDER, Job
from edgek.api.pod import Pod
from edgek.cluster.store.api import Delete
from edgek.controllers.scheduler import placement, waiting
from edgek.controllers.scheduler.priority import refusal_of
from tests.simulation.cluster import released
from tests.support import release
from tests.support.benches.controllerkit import NODE, Bench, facts
from tests.support.objects.memberkit import node

NOWHERE = {"nodeSelector": {"disk": "none"}}


def spec(cpu="2", **more):
    container = {"name": "c", "image": "a", "resources": {"requests": {"cpu": cpu}}}
    return {"containers": [container], **more}


def manifest(version, kind, name, body):
    return json.dumps({"apiVersion": version, "kind": kind, "metadata": {"name": name}, **body})


def job(name, pod, count=1):
    template = {"spec": {"restartPolicy": "Never", **pod}}
    fields = {"template": template, "parallelism": count, "completions": count}
    return manifest("batch/v1", "Job", name, {"spec": fields})


def replicas(name, pod, count):
    template = {"metadata": {"labels": {"app": name}}, "spec": pod}
    fields = {"replicas": count, "selector": {"matchLabels": {"app": name}}, "template": template}
    return manifest("apps/v1", "ReplicaSet", name, {"spec": fields})


def bare(name, pod, _count=1):
    return manifest("v1", "Pod", name, {"spec": pod})


SITES = {
    "Jobs that fit nowhere": lambda n: [job(f"j{i}", spec(**NOWHERE)) for i in range(n)],
    "Jobs that wait for room": lambda n: [job(f"j{i}", spec()) for i in range(n)],
    "Jobs that all differ": lambda n: [job(f"j{i}", spec(str(3 + i))) for i in range(n)],
    "one parallel Job": lambda n: [job("j", spec(**NOWHERE), n)],
    "replicas that fit nowhere": lambda n: [replicas("r", spec(**NOWHERE), n)],
    "replicas that wait for room": lambda n: [replicas("r", spec(), n)],
    "bare pods": lambda n: [bare(f"p{i}", spec(**NOWHERE)) for i in range(n)],
}
COUNT = 120


@pytest.fixture
def bench():
    return Bench(host=facts(cpu="2"))


@pytest.fixture
def calls(monkeypatch):
    """Return a function that counts the calls of another from now on."""

    def count(owner, name):
        seen, real = [], getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *a, **k: seen.append(1) or real(*a, **k))
        return seen

    return count


def fill(bench, site):
    bench.apply(*SITES[site](COUNT))
    bench.settle(["job", "replicaset"])


def rounds(bench):
    return bench.settle(["scheduler"])


@pytest.mark.parametrize("site", SITES)
def test_many_new_pods_take_a_few_rounds(bench, calls, site):
    fill(bench, site)
    tried = calls(placement, "decide")
    assert rounds(bench) <= 8
    assert len(tried) <= 10 * COUNT
    assert all(refusal_of(pod) or pod.spec.node_name for pod in bench.pods())


@pytest.mark.parametrize("site", SITES)
def test_a_new_host_corrects_every_message_in_a_few_rounds(bench, site):
    fill(bench, site)
    bench.settle()
    bench.commit(node("n2"))
    bench.edit(Node, "n2", lambda doc: doc.update(spec={"unschedulable": True}), "")
    assert rounds(bench) <= 4
    messages = {refusal_of(pod).message for pod in bench.snapshot.on_node("")}
    assert all(text.startswith(("0/2 nodes", "It waits its turn")) for text in messages)


@pytest.mark.parametrize("site", ["Jobs that wait for room", "replicas that wait for room"])
def test_a_queue_moves_on_with_work_that_is_not_for_each_pod(bench, calls, site):
    fill(bench, site)
    bench.run_all()
    (first,) = bench.snapshot.on_node(NODE)
    tried, looked_at = calls(placement, "decide"), calls(waiting.Waiting, "__init__")
    bench._status(first, phase="Succeeded", ready=False)
    assert rounds(bench) <= 8
    assert len(bench.snapshot.on_node(NODE)) == 2
    assert len(tried) < COUNT / 3
    assert len(looked_at) < 5


def test_deleting_waiting_pods_lists_the_others_once(bench, calls):
    fill(bench, "bare pods")
    bench.settle()
    queued = calls(bench.loops["scheduler"].queue, "add")
    for pod in bench.pods()[: COUNT // 2]:
        bench.commit(Delete(pod.key))
    assert rounds(bench) == 1
    assert len(queued) <= COUNT


def test_pods_that_have_ended_without_a_node_are_not_gone_through(bench, calls):
    fill(bench, "bare pods")
    for pod in bench.pods():
        bench.fail_pod(pod)
    looked_at = calls(waiting.Waiting, "__init__")
    rounds(bench)
    assert not looked_at


@pytest.mark.parametrize("site", ["one parallel Job", "replicas that fit nowhere"])
def test_a_refusal_does_not_wake_the_pods_owner(bench, site):
    fill(bench, site)
    rounds(bench)
    assert bench.settle(["job", "replicaset"]) == 0


def test_jobs_of_one_shape_are_told_apart_if_a_pod_repels_one_by_name(bench):
    selector = {"matchLabels": {NAME_LABELS[0]: "a"}}
    term = {"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"}
    rule = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    bench.apply(bare("guard", spec("0", affinity=rule)))
    bench.settle()
    bench.edit(Node, NODE, lambda doc: doc.update(spec={"unschedulable": True}), "")
    bench.apply(job("0", spec("9")), job("a", spec("1")), job("b", spec("1")))
    bench.settle()
    bench.edit(Node, NODE, lambda doc: doc.update(spec={}), "")
    bench.settle()
    assert {pod.key.name.split("-")[0] for pod in bench.snapshot.on_node(NODE)} == {"guard", "b"}
    assert sum("affinity" in message for _, message in bench.events()) == 1


def test_a_round_refuses_no_pod_of_another_host(bench):
    fill(bench, "bare pods")
    bench.snapshot.owns = lambda pod: pod.key.name != "p99"
    assert bench.step(["scheduler"])
    assert [pod.key.name for pod in bench.pods() if not refusal_of(pod)] == ["p99"]


def test_a_pod_follows_its_jobs_new_place(bench):
    bench.apply(job("a", spec(**NOWHERE)), job("b", spec(**NOWHERE)))
    bench.settle()

    def order():
        pods = bench.snapshot.derived(waiting.WaitingPods).in_order()
        return [each.key.name[0] for _, each in pods]

    assert order() == ["a", "b"]
    bench.edit(Job, "a", lambda doc: doc["metadata"].update(annotations={ORDER: "5"}))
    assert order() == ["b", "a"]


def life(seed, bench):
    """Return which pods wait and run after each of some random steps."""
    rng, story = random.Random(seed), []
    for name, value in (("high", 10), ("low", -10)):
        bench.apply(manifest("scheduling.k8s.io/v1", "PriorityClass", name, {"value": value}))
    for step in range(14):
        for number in range(rng.randrange(3)):
            more = rng.choice(({}, {}, {}, NOWHERE))
            more = more | rng.choice(({}, {}, *({"priorityClassName": n} for n in ("high", "low"))))
            make, pod = rng.choice((job, job, replicas, bare)), spec(rng.choice("01123"), **more)
            bench.apply(make(f"w{step}x{number}", pod, rng.randrange(1, 4)))
        running = [pod for pod in bench.live() if pod.status.phase == "Running"]
        for pod in rng.sample(running, min(len(running), rng.randrange(3))):
            bench._status(pod, phase="Succeeded", ready=False)
        bench.run_all()
        bench.advance(2)
        bench.run_all()
        pods = bench.snapshot.list(Pod)
        story.append({p.key.name: (p.spec.node_name, bool(refusal_of(p))) for p in pods})
    return story


@pytest.mark.skipif(not release.is_available(), reason="it needs git's history")
@pytest.mark.parametrize("seed", range(3))
def test_it_binds_what_the_last_release_binds(seed):
    ours, theirs = Bench(), Bench()
    scheduler = released.module(release.LAST, "controllers.scheduler.controller")
    theirs.loops["scheduler"].__init__(scheduler.make(NODE), theirs.snapshot)
    assert life(seed, ours) == life(seed, theirs)
