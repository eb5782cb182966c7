"""Priority and preemption: who is placed first, who must go, and who is spared."""

import pytest

from edgek.api.decoding.decode import admit
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import ObjectKey, get_condition
from edgek.api.pod import Pod
from edgek.api.policies import PodDisruptionBudget
from edgek.cluster.store.api import Apply
from edgek.controllers.scheduler.placement import Placer
from edgek.controllers.scheduler.priority import refusal_of
from edgek.status.behaviours import registry as behaviours
from tests.support.benches.controllerkit import Bench, deployment_yaml, facts
from tests.support.objects.apikit import obj, one_refusal
from tests.support.objects.apikit import pod as document
from tests.support.objects.memberkit import node


def hungry(name, *, cpu="1", replicas=1, of=None, extra=""):
    text = deployment_yaml(name, replicas=replicas)
    asks = f"name: c, resources: {{requests: {{cpu: '{cpu}'}}}},"
    text = text.replace("name: c,", asks)
    return text + (f"      priorityClassName: {of}\n" if of else "") + extra


@pytest.fixture
def bench():
    made = Bench(host=facts(cpu="4"))
    for name, value in (("high", 1000), ("low", -10)):
        apply(made, name, value)
    return made


def apply(bench, name, value, **more):
    doc = obj("PriorityClass", name, value=value, **more)
    bench.commit(Apply(ObjectKey("PriorityClass", "", name), admit(doc, create=True)))


def running(bench, name):
    return [p for p in bench.live() if p.metadata.labels["app"] == name and p.spec.node_name]


def test_a_pod_that_matters_more_takes_the_place_of_one_that_matters_less(bench):
    bench.apply(hungry("web", replicas=4))
    bench.run_all()
    bench.apply(hungry("db", cpu="2", of="high"))
    bench.settle()
    gone = [p for p in bench.pods() if podstate.is_deleting(p)]
    assert len(gone) == 2, "as many as must, and no more"
    waiting = next(p for p in bench.live() if p.metadata.labels["app"] == "db")
    condition = get_condition(waiting.status.conditions, "PodScheduled")
    assert condition.message == (
        "0/1 nodes are available: 1 Insufficient cpu. Waiting for pods on n1 to terminate."
    )
    message = f"Preempted by default/{waiting.metadata.name} on node n1"
    assert bench.events().count(("Preempted", message)) == 2
    bench.run_all()
    assert len(running(bench, "db")) == 1
    assert len(running(bench, "web")) == 2, "their replacements do not take the room back"


def test_while_victims_are_leaving_nobody_else_is_sent_away(bench):
    bench.apply(hungry("web", replicas=4))
    bench.run_all()
    bench.apply(hungry("db", of="high"))
    bench.settle()
    bench.advance(20)
    assert sum(podstate.is_deleting(p) for p in bench.pods()) == 1


def test_equals_and_betters_are_never_sent_away(bench):
    bench.apply(hungry("web", replicas=4, of="high"))
    bench.run_all()
    for name, of in (("db", "high"), ("job", None)):
        bench.apply(hungry(name, of=of))
    bench.settle()
    assert not any(podstate.is_deleting(p) for p in bench.pods())
    assert not running(bench, "db")


def test_the_least_important_go_first(bench):
    bench.apply(hungry("batch", replicas=1, of="low"), hungry("web", replicas=3))
    bench.run_all()
    bench.apply(hungry("db", of="high"))
    bench.settle()
    (gone,) = (p for p in bench.pods() if podstate.is_deleting(p))
    assert gone.metadata.labels["app"] == "batch"


def test_the_node_whose_victims_matter_least_is_chosen(bench):
    bench.commit(node("n2", cpu="4"))
    bench.apply(hungry("web", replicas=4, cpu="2"))
    bench.run_all()
    apply(bench, "mid", 500)
    bench.delete(Pod, running(bench, "web")[0].metadata.name)
    bench.scale("web", 3)
    bench.apply(hungry("batch", cpu="2", of="low"))
    bench.run_all()
    (least,) = running(bench, "batch")
    bench.apply(hungry("db", cpu="2", of="mid"))
    bench.run_all()
    (db,) = running(bench, "db")
    assert db.spec.node_name == least.spec.node_name
    assert len(running(bench, "web")) == 3


PDB = """\
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {maxUnavailable: 0, selector: {matchLabels: {app: web}}}
"""


def test_pods_that_may_not_be_disrupted_are_no_victims(bench):
    bench.apply(hungry("web", replicas=4), PDB)
    bench.run_all()
    bench.apply(hungry("db", of="high"))
    bench.settle()
    assert not any(podstate.is_deleting(p) for p in bench.pods())


def test_as_many_go_as_a_budget_allows_and_no_more(bench):
    budget = PDB.replace("maxUnavailable: 0", "maxUnavailable: 1")
    bench.apply(hungry("web", replicas=4), budget)
    bench.run_all()
    bench.apply(hungry("db", cpu="3", of="high"))
    bench.settle()
    assert not any(podstate.is_deleting(p) for p in bench.pods()), "one would not be enough"
    bench.apply(hungry("job", cpu="1", of="high"))
    bench.settle()
    assert sum(podstate.is_deleting(p) for p in bench.pods()) == 1
    pdb = bench.snapshot.get(PodDisruptionBudget, "default", "web")
    assert pdb.status.disruptions_allowed == 0


@pytest.mark.parametrize(
    ("more", "cpu"), [(1, "3"), (4, "2")]
)  # of which four together would do, too
def test_a_budget_is_spent_on_who_makes_enough_room(bench, more, cpu):
    everybody = PDB.replace("maxUnavailable: 0", "maxUnavailable: 1")
    some = "{matchExpressions: [{key: app, operator: In, values: [a-small, b-large]}]}"
    everybody = everybody.replace("{matchLabels: {app: web}}", some)
    small = hungry("a-small", cpu="500m", replicas=more)
    bench.apply(small, hungry("b-large", cpu=cpu), everybody)
    bench.run_all()
    bench.apply(hungry("db", cpu="2", of="high"))
    bench.settle()
    gone = [p.metadata.labels["app"] for p in bench.pods() if podstate.is_deleting(p)]
    assert gone == ["b-large"]


def test_those_who_come_together_send_away_one_each(bench):
    text = hungry("web", replicas=4, extra="      terminationGracePeriodSeconds: 0\n")
    bench.apply(text)
    bench.run_all()
    bench.apply(hungry("db", replicas=2, of="high"))
    bench.run_all()
    assert (len(running(bench, "db")), len(running(bench, "web"))) == (2, 2)


def test_room_is_counted_once_for_who_is_placed_and_who_waits(bench):
    """The lesser pod's turn comes first; it holds room for the greater, placed with it."""
    bench.apply(hungry("web"))
    bench.run_all()
    bench.apply(hungry("batch", cpu="100m", of="low"), hungry("db", cpu="2", of="high"))
    bench.settle()
    assert not any(podstate.is_deleting(p) for p in bench.pods())
    assert running(bench, "db")
    assert running(bench, "batch")


def test_nobody_takes_the_room_that_is_being_made(bench):
    bench.apply(hungry("web", replicas=3))
    bench.run_all()
    bench.apply(hungry("db", cpu="2", of="high"))
    bench.settle()
    assert sum(podstate.is_deleting(p) for p in bench.pods()) == 1
    bench.apply(hungry("late", cpu="1"))
    bench.settle()
    assert not running(bench, "late"), "one cpu is free, but reserved"


@pytest.mark.parametrize("where", ["pod", "class"])
def test_a_pod_may_matter_and_still_not_preempt(bench, where):
    bench.apply(hungry("web", replicas=4))
    bench.run_all()
    if where == "class":
        apply(bench, "gentle", 1000, preemptionPolicy="Never")
        bench.apply(hungry("db", of="gentle"))
    else:
        bench.apply(hungry("db", of="high", extra="      preemptionPolicy: Never\n"))
    bench.settle()
    assert not any(podstate.is_deleting(p) for p in bench.pods())


def test_a_pod_that_no_room_would_help_sends_nobody_away(bench):
    bench.apply(hungry("web", replicas=4))
    bench.run_all()
    bench.apply(hungry("db", cpu="9", of="high"))
    bench.settle()
    assert not any(podstate.is_deleting(p) for p in bench.pods())


def test_a_class_that_is_not_there_counts_as_nothing_and_is_named(bench):
    bench.apply(hungry("web", replicas=4))
    bench.run_all()
    bench.apply(hungry("db", of="nope"))
    bench.settle()
    assert not any(podstate.is_deleting(p) for p in bench.pods())
    waiting = next(p for p in bench.live() if p.metadata.labels["app"] == "db")
    explanation = behaviours.explain(waiting, bench.snapshot, bench.now)
    assert "PriorityClass nope does not exist, so the priority is 0" in explanation
    apply(bench, "nope", 7)
    bench.settle()
    assert any(podstate.is_deleting(p) for p in bench.pods())


def test_the_default_class_and_kubernetes_own(bench):
    apply(bench, "usual", 5, globalDefault=True)
    bench.apply(hungry("web", replicas=4))
    bench.run_all()
    bench.apply(hungry("batch", of="low"))
    bench.settle()
    assert not any(podstate.is_deleting(p) for p in bench.pods())
    bench.apply(hungry("sys", of="system-cluster-critical"))
    bench.settle()
    assert any(podstate.is_deleting(p) for p in bench.pods())


def test_what_is_refused():
    one_refusal(obj("PriorityClass", value=10**9 + 1), "value", "at most 1000000000")
    one_refusal(obj("PriorityClass", "system-x", value=1), "metadata.name", "system-")
    one_refusal(obj("PriorityClass", preemptionPolicy="Maybe"), "preemptionPolicy", "expected one")
    one_refusal(document(priority=7), "spec.priority", "use priorityClassName")
    one_refusal(document(priorityClassName="A b"), "spec.priorityClassName", "expected")


def test_a_victim_does_not_learn_the_name_of_another_namespaces_pod(bench):
    bench.apply(hungry("web", replicas=4))
    bench.run_all()
    spec = {"priorityClassName": "high", "containers": [
        {"name": "c", "image": "a:1", "resources": {"requests": {"cpu": "1"}}}]}  # fmt: skip
    meta = {"name": "ledger", "namespace": "kube-system"}
    doc = {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec}
    bench.commit(Apply(ObjectKey("Pod", "kube-system", "ledger"), admit(doc, create=True)))
    bench.settle()
    assert ("Preempted", "Preempted by another namespace's Pod on node n1") in bench.events()


def test_a_pod_that_fits_nowhere_does_not_try_all_the_earlier_ones(bench, monkeypatch):
    tried, reserve = [], Placer.reserve
    monkeypatch.setattr(Placer, "reserve", lambda *args: tried.append(args) or reserve(*args))
    for number in range(10):
        bench.apply(hungry(f"large{number}", cpu="8"))
        bench.settle()
    assert sum(bool(refusal_of(pod)) for pod in bench.live()) == 10
    assert not tried
