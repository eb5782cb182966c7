"""A plan says what then happens: each forecast is compared with the scheduler's own doing."""

from collections import Counter

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.decoding.decode import admit
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.store.api import Apply
from edgek.cluster.store.preview import applied
from edgek.status.behaviours.registry import simulate_scheduling
from edgek.status.explain import dry_run
from tests.support.benches.controllerkit import Bench, deployment_yaml, facts
from tests.support.objects.apikit import obj
from tests.support.objects.memberkit import node


def hungry(name="web", *, cpu="1", replicas=1, of="", strategy=""):
    text = deployment_yaml(name, replicas=replicas)
    text = text.replace("name: c,", f"name: c, resources: {{requests: {{cpu: '{cpu}'}}}},")
    text = text.replace("\nspec:\n", f"\nspec:\n  strategy: {strategy}\n", 1) if strategy else text
    return text + (f"      priorityClassName: {of}\n" if of else "")


@pytest.fixture
def bench():
    made = Bench(host=facts(cpu="4"))
    made.commit(node("n2", cpu="4"), node("n3", cpu="2"))
    made.settle()
    return made


def plan(bench, *texts, more=()):
    import yaml

    objects = list(more)
    for text in texts:
        doc = yaml.safe_load(text)
        doc["metadata"]["namespace"] = "default"
        key = ObjectKey(doc["kind"], "default", doc["metadata"]["name"])
        old = bench.store.get(key)
        said = admit(doc, create=old is None, old=old, stated_replicas=False)
        objects.append(structure_lenient(applied(old, said)))
    before = bench.store.revision()
    result = [o for o in simulate_scheduling(objects, bench.snapshot, bench.now) if o is not None]
    assert bench.store.revision() == before
    return result


def nodes(bench, name="web"):
    pods = [p for p in bench.live() if p.metadata.labels["app"] == name]
    return Counter(p.spec.node_name for p in pods if p.spec.node_name)


def test_new_pods_go_where_it_said(bench):
    text = hungry(replicas=5)
    (result,) = plan(bench, text)
    bench.apply(text)
    bench.settle()
    assert sum(result.placed.values()) == 5
    assert result.placed == nodes(bench)
    assert not result.waiting
    assert (result.stay, result.go) == (0, 0)


def test_what_does_not_fit_is_said_with_the_schedulers_reason(bench):
    text = hungry(cpu="3", replicas=4)
    (result,) = plan(bench, text)
    assert result.placed == Counter(n1=1, n2=1)
    assert result.waiting == {"0/3 nodes are available: 3 Insufficient cpu.": 2}
    bench.apply(text)
    bench.settle()
    assert nodes(bench) == result.placed
    (again,) = plan(bench, text)
    assert again.waiting == result.waiting, "those that wait already are not counted twice"
    assert again.stay == 2


def test_a_new_template_takes_the_room_of_the_old_one(bench):
    bench.apply(hungry(cpu="3", replicas=2))
    bench.run_all()
    (result,) = plan(bench, hungry(cpu="4", replicas=2))
    assert (result.go, result.placed, result.waiting) == (2, Counter(n1=1, n2=1), {})
    assert "Insufficient cpu" in result.stalls, "with 2 replicas 25% rounds down to none"
    (result,) = plan(bench, hungry(cpu="4", replicas=2, strategy="{type: Recreate}"))
    assert result.stalls == ""


def test_scaling_leaves_the_rest_alone(bench):
    bench.apply(hungry(replicas=3))
    bench.run_all()
    (more,) = plan(bench, hungry(replicas=4))
    assert (more.stay, more.go, sum(more.placed.values())) == (3, 0, 1)
    (fewer,) = plan(bench, hungry(replicas=1))
    assert (fewer.stay, fewer.go, fewer.placed) == (1, 2, {})
    (same,) = plan(bench, hungry(replicas=3).replace("  replicas: 3\n", ""))
    assert (same.stay, same.go, same.placed) == (3, 0, {})


def test_objects_of_one_apply_share_the_room_and_priority_counts(bench):
    bench.apply(hungry("old", replicas=10))
    bench.run_all()
    doc = admit(obj("PriorityClass", "high", value=1000), create=True)
    web, db = plan(bench, hungry(), hungry("db", cpu="2", of="high"), more=[structure_lenient(doc)])
    assert sum(web.waiting.values()) == 1
    assert sum(db.placed.values()) == 1
    assert len(db.evicted) == 2
    bench.commit(Apply(ObjectKey("PriorityClass", "", "high"), doc))
    bench.apply(hungry("db", cpu="2", of="high"))
    bench.settle()
    gone = [p for p in bench.pods() if p.metadata.deletion_timestamp is not None]
    assert len(gone) == len(db.evicted)


def test_a_plan_ends(bench, monkeypatch):
    monkeypatch.setattr(dry_run, "PODS_MAX", 3)
    (result,) = plan(bench, hungry(cpu="1m", replicas=10_000))
    assert sum(result.placed.values()) == 3
    assert result.waiting == {dry_run.TOO_MANY: 9_997}


def test_a_pod_that_lives_stays(bench):
    bench.apply(hungry())
    bench.run_all()
    (pod,) = bench.live()
    (result,) = (o for o in simulate_scheduling([pod], bench.snapshot, bench.now) if o)
    assert (result.stay, result.placed) == (1, {})
    assert isinstance(pod, Pod)
