"""Namespaces take turns: the order by use, nominations, bare pods, and who is ahead."""

import json

import pytest
from attrs import evolve

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.job import Job
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod
from edgek.cluster.cache.node_liveness import Away
from edgek.controllers.runtime.writes import create, put_status
from edgek.controllers.scheduler.fairness import use_by_namespace
from edgek.controllers.scheduler.queue import Queue
from edgek.status.behaviours import registry
from edgek.status.explain.ahead import ahead_of
from tests.support.benches.controllerkit import Bench, facts
from tests.support.objects.memberkit import node


def lab(cpu):
    bench = Bench(host=facts(cpu=cpu))
    for name in ("ann", "bob", "cy"):
        apply(bench, "v1", "Namespace", {"name": name})
    return bench


def apply(bench, version, kind, meta, **body):
    bench.apply(json.dumps({"apiVersion": version, "kind": kind, "metadata": meta, **body}))
    settle(bench)
    bench.advance(2)
    settle(bench)


def settle(bench):
    bench.settle()
    for pod in bench.snapshot.list(Pod):
        if pod.spec.node_name and pod.status.phase == "Pending":
            bench._status(pod, phase="Running", ready=True)
    bench.settle()


def spec(cpu="1", memory="0", **more):
    asks = {"name": "c", "image": "a", "resources": {"requests": {"cpu": cpu, "memory": memory}}}
    return {"restartPolicy": "Never", "containers": [asks], **more}


def submit(bench, namespace, name, count=1, **pod):
    fields = {"template": {"spec": spec(**pod)}, "parallelism": count, "completions": count}
    apply(bench, "batch/v1", "Job", {"name": name, "namespace": namespace}, spec=fields)


def bare(bench, namespace, name, **pod):
    apply(bench, "v1", "Pod", {"name": name, "namespace": namespace}, spec=spec(**pod))


def name_of(pod):
    return pod.key.name.split("-")[0]


def active(bench):
    return [pod for pod in bench.snapshot.list(Pod) if pod.status.phase == "Running"]


def running(bench):
    return sorted(map(name_of, active(bench)))


def finish(bench, name, count=1, host=None):
    pods = [p for p in active(bench) if name_of(p) == name and host in (None, p.spec.node_name)]
    assert len(pods) >= count
    for pod in pods[:count]:
        bench._status(pod, phase="Succeeded", ready=False)
    settle(bench)


def nominated(bench):
    pods = (pod for pod in bench.snapshot.list(Pod) if pod.status.nominated_node_name)
    return sorted((name_of(pod), pod.status.nominated_node_name) for pod in pods)


def add_member(bench, level):
    meta = ObjectMeta(name="other", annotations={levels.ANNOTATION: str(level)})
    bench.commit(create(Member(metadata=meta)))


@pytest.mark.parametrize("slots", [1, 4])
def test_a_short_job_gets_the_next_slot_behind_a_sweep_and_preempts_nothing(slots):
    bench = lab(str(slots))
    submit(bench, "ann", "sweep", 20)
    assert not nominated(bench)
    submit(bench, "bob", "short")
    assert running(bench) == ["sweep"] * slots
    assert nominated(bench) == [("short", "n1")]
    finish(bench, "sweep")
    assert running(bench) == ["short", *["sweep"] * (slots - 1)]
    assert not nominated(bench)


@pytest.mark.parametrize("host", ["n1", "n2"])
def test_the_next_slot_may_be_on_any_host(host):
    bench = lab("2")
    bench.commit(node("n2", cpu="2"))
    submit(bench, "ann", "sweep", 20)
    submit(bench, "bob", "short")
    finish(bench, "sweep", host=host)
    assert [pod.spec.node_name for pod in active(bench) if name_of(pod) == "short"] == [host]


def test_use_is_counted_anew_after_each_binding():
    bench = lab("6")
    submit(bench, "cy", "whole", cpu="6")
    submit(bench, "ann", "a", 20)
    submit(bench, "bob", "b", 20, cpu="500m")
    finish(bench, "whole")
    assert running(bench) == ["a"] * 3 + ["b"] * 6


def test_use_is_the_largest_share_of_one_resource_of_the_pods_that_will_end():
    bench = lab("8")
    submit(bench, "ann", "a", 2, memory="3Gi")
    submit(bench, "bob", "b", 3, memory="256Mi")
    bare(bench, "bob", "once")
    bare(bench, "cy", "service", restartPolicy="Always")
    submit(bench, "cy", "waits", cpu="4")
    finish(bench, "b")
    assert use_by_namespace(bench.snapshot) == {"ann": 6 / 8, "bob": 3 / 8}
    bench.snapshot.presence = evolve(bench.snapshot.presence, away={"n1": Away(bench.now)})
    assert use_by_namespace(bench.snapshot) == {}


def test_priority_goes_before_use_and_before_a_nomination():
    bench = lab("2")
    high = {"value": 9, "preemptionPolicy": "Never"}
    apply(bench, "scheduling.k8s.io/v1", "PriorityClass", {"name": "high"}, **high)
    submit(bench, "ann", "sweep", 5)
    submit(bench, "bob", "short")
    submit(bench, "ann", "urgent", priorityClassName="high")
    finish(bench, "sweep")
    assert running(bench) == ["sweep", "urgent"]
    finish(bench, "urgent")
    assert running(bench) == ["short", "sweep"]


def large_job_that_was_first():
    """Ann's use stays at a quarter, and Bob's falls below that when his last pod has ended."""
    bench = lab("3")
    bench.commit(node("n2", cpu="1"))
    submit(bench, "ann", "long", nodeSelector={"kubernetes.io/hostname": "n2"})
    submit(bench, "bob", "small", 20)
    submit(bench, "ann", "large", 2, cpu="3")
    assert nominated(bench) == [("large", "n1")]
    return bench


def test_a_large_job_keeps_its_host_when_the_order_flips():
    bench = large_job_that_was_first()
    finish(bench, "small", 2)
    assert running(bench) == ["long", "small"]
    finish(bench, "small")
    assert running(bench) == ["large", "long"]
    assert nominated(bench) == [("small", "n1")]


def test_a_nomination_ends_when_its_host_is_away():
    bench = lab("2")
    bench.commit(node("n2", cpu="2"))
    submit(bench, "ann", "whole", cpu="2", nodeSelector={"kubernetes.io/hostname": "n1"})
    submit(bench, "ann", "half")
    submit(bench, "bob", "large", cpu="2")
    (key,) = (pod.key for pod in bench.snapshot.list(Pod, "bob"))
    assert not nominated(bench)
    submit(bench, "ann", "sweep", 3)
    assert nominated(bench) == [("large", "n2")]
    bench.snapshot.presence = evolve(bench.snapshot.presence, away={"n2": Away(bench.now)})
    queue = Queue(bench.snapshot)
    assert not any(turn.barred or turn.nominated for turn in queue.turns.values())
    assert queue.nominations_due == {key: "n1"}


def test_a_nomination_ends_when_the_pod_could_never_start_there():
    bench = large_job_that_was_first()
    finish(bench, "small")
    bare(bench, "cy", "service", cpu="500m", restartPolicy="Always")
    finish(bench, "small")
    assert ("large", "n1") not in nominated(bench)
    assert running(bench) == ["long", "service", "small", "small"]


def test_a_namespace_has_one_nomination_also_if_two_were_written():
    bench = lab("2")
    bench.commit(node("n2", cpu="2"))
    submit(bench, "ann", "sweep", 9)
    for host in ("n1", "n2"):
        submit(bench, "bob", f"on{host}", cpu="2", nodeSelector={"kubernetes.io/hostname": host})
    assert nominated(bench) == [("onn1", "n1")]
    second = bench.snapshot.list(Pod, "bob")[1]
    bench.commit(*put_status(second, evolve(second.status, nominated_node_name="n2")))
    bench.settle()
    assert nominated(bench) == [("onn1", "n1")]


def test_a_pod_that_waits_for_one_host_does_not_hold_up_its_namespace():
    bench = lab("3")
    bench.commit(node("n2", cpu="1"))
    submit(bench, "bob", "special", 9, nodeSelector={"kubernetes.io/hostname": "n2"})
    submit(bench, "ann", "sweep", 9)
    submit(bench, "bob", "short", cpu="500m")
    finish(bench, "sweep")
    assert running(bench) == ["short", "special", "sweep", "sweep"]


@pytest.mark.parametrize(("policy", "is_next"), [("Never", 0), ("OnFailure", 0), ("Always", 1)])
def test_a_bare_pod_that_runs_to_an_end_waits_its_turn(policy, is_next):
    bench = lab("1")
    submit(bench, "ann", "sweep", 2)
    bare(bench, "ann", "pod", restartPolicy=policy)
    assert {c.state for c in registry.summary(bench.snapshot, bench.now).causes} == {"Settling"}
    finish(bench, "sweep")
    assert running(bench) == [["sweep", "pod"][is_next]]
    finish(bench, *running(bench))
    assert running(bench) == [["pod", "sweep"][is_next]]


def test_bare_pods_count_as_use():
    bench = lab("2")
    for number in range(4):
        bare(bench, "ann", f"pod-{number}")
    bare(bench, "bob", "short")
    finish(bench, "pod")
    assert running(bench) == ["pod", "short"]


def test_beside_the_previous_release_all_go_by_age_until_it_is_upgraded():
    bench = lab("2")
    add_member(bench, levels.LEVEL_MIN)
    submit(bench, "ann", "sweep", 9)
    submit(bench, "bob", "short")
    finish(bench, "sweep")
    bare(bench, "ann", "pod")
    finish(bench, "sweep")
    assert (running(bench), nominated(bench)) == (["pod", "sweep"], [])
    upgraded = {levels.ANNOTATION: "8"}
    bench.edit(Member, "other", lambda doc: doc["metadata"].update(annotations=upgraded), "")
    bench.settle()
    assert nominated(bench) == [("short", "n1")]


def test_two_sweeps_move_on_in_a_few_rounds():
    bench = lab("2")
    submit(bench, "ann", "a", 100)
    submit(bench, "bob", "b", 100)
    bench.log.clear()
    bench._status(active(bench)[0], phase="Succeeded", ready=False)
    assert bench.settle(["scheduler"]) <= 10
    assert len(bench.log) < 10
    bench.edit(Node, "n1", lambda doc: doc["metadata"]["labels"].update(a="b"), "")
    bench.log.clear()
    assert bench.settle(["scheduler"]) <= 4
    assert not bench.log


@pytest.mark.parametrize(
    ("readable", "text"),
    [
        ({"ann", "bob"}, "Job bob/hidden0, Pod bob/hidden1, Job bob/hidden2 and 2 more"),
        ({"ann"}, "Job ann/sweep and 4 more"),
        (set(), "5 Jobs that you may not list"),
    ],
)
def test_those_ahead_are_named_only_to_a_reader_who_may_list_them(readable, text):
    bench = lab("1")
    submit(bench, "ann", "sweep", 3)
    submit(bench, "ann", "last")
    for number, make in enumerate((submit, bare, submit, submit)):
        make(bench, "bob", f"hidden{number}")
    uid = bench.snapshot.get(Job, "ann", "last").metadata.uid
    assert ahead_of(uid, bench.snapshot, lambda _, key: key.namespace in readable) == text


def test_nothing_that_is_stored_or_judged_names_another_namespace():
    bench = large_job_that_was_first()
    finish(bench, "small", 2)
    apply(bench, "scheduling.k8s.io/v1", "PriorityClass", {"name": "high"}, value=9)
    said = []
    for step in range(2):
        for obj in (*bench.snapshot.list(Job, "bob"), *bench.snapshot.list(Pod, "bob")):
            said += registry.explain(obj, bench.snapshot, bench.now)
            said.append(registry.settled(obj, bench.snapshot, bench.now).reason)
        said += (str(bench.store.list(kind, "bob").docs) for kind in ("Event", "Pod", "Job"))
        submit(bench, "ann", f"large{step}", cpu="3", priorityClassName="high")
    text = "\n".join(said)
    assert "another namespace's Job has reserved node n1" in text
    assert "Preempted by another namespace's Pod" in text
    assert "large" not in text
    assert "ann/" not in text
