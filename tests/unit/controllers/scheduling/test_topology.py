"""Node affinity, affinity between pods, spread constraints: who may go where, who wants to."""

import attrs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from edgek.api.codec import structure, structure_as
from edgek.api.core import Node, NodeStatus
from edgek.api.decoding.decode import admit
from edgek.api.meta import Condition, ObjectMeta, get_condition
from edgek.api.pod import Pod, PodSpec
from edgek.api.quantity import Quantity
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.controllers.scheduler.placement import decide
from edgek.controllers.scheduling.demand import room
from edgek.controllers.scheduling.topology import AFFINITY, ANTI_AFFINITY, EXISTING, MISSING, SPREAD
from edgek.status.behaviours import registry as behaviours
from tests.support.benches.controllerkit import Bench, deployment_yaml
from tests.support.objects.apikit import one_refusal
from tests.support.objects.apikit import pod as document
from tests.support.objects.memberkit import node as other_node

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
ZONE = "topology.kubernetes.io/zone"
HOST = "kubernetes.io/hostname"
SELECTION = "node(s) didn't match Pod's node affinity/selector"


def pod(name="p", *, labels=None, namespace="d", affinity=None, spread=(), leaving=False):
    said = {"containers": [{"name": "c", "image": "i"}], "topologySpreadConstraints": list(spread)}
    if affinity:
        said["affinity"] = affinity
    made = Pod(
        metadata=ObjectMeta(name=name, namespace=namespace, uid=name, labels=labels or {}),
        spec=structure_as(PodSpec, said),
    )
    if leaving:
        meta = attrs.evolve(made.metadata, deletion_timestamp=0)
        made = attrs.evolve(made, metadata=meta)
    return made


def host(name, *pods, zone=None, status="True", **labels):
    said = {HOST: name, **({ZONE: zone} if zone else {}), **labels}
    have = {k: Quantity.parse(v) for k, v in (("cpu", "4"), ("memory", "4Gi"), ("pods", "50"))}
    ready = Condition(type="Ready", status=status)
    made = Node(
        metadata=ObjectMeta(name=name, labels=said),
        status=NodeStatus(allocatable=have, conditions=(ready,)),
    )
    return room(made, pods)


def placed(p, *rooms, namespaces=None):
    """(nodes that can take it, node -> the reason of the others)."""
    found = decide(p, rooms, namespaces or {})
    return {s.node for s in found.scores}, {n: r[0] for n, r in found.refused.items()}


# --- nodes -----------------------------------------------------------------------------------


def expression(key, operator, *values):
    return {"key": key, "operator": operator, "values": list(values)}


def on_nodes(*terms):
    said = [{"matchExpressions": list(term)} for term in terms]
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": said}}}


@pytest.mark.parametrize(
    ("term", "where"),
    [
        ([expression("disk", "In", "ssd", "nvme")], {"a"}),
        ([expression("disk", "NotIn", "ssd")], {"b", "c"}),
        ([expression("disk", "Exists")], {"a", "b"}),
        ([expression("disk", "DoesNotExist")], {"c"}),
        ([expression("cores", "Gt", "4")], {"a"}),
        ([expression("cores", "Lt", "4")], {"b"}),
        ([expression("disk", "Exists"), expression("cores", "Lt", "4")], {"b"}),
        ([], set()),
    ],
)
def test_required_node_affinity(term, where):
    rooms = (host("a", disk="ssd", cores="8"), host("b", disk="hdd", cores="2"), host("c"))
    can, refused = placed(pod(affinity=on_nodes(term)), *rooms)
    assert can == where
    assert set(refused.values()) <= {SELECTION}


def test_one_term_is_enough_and_a_field_names_the_node():
    rooms = (host("a", disk="ssd"), host("b"), host("c"))
    terms = on_nodes([expression("disk", "Exists")])
    terms["nodeAffinity"][REQUIRED]["nodeSelectorTerms"].append(
        {"matchFields": [expression("metadata.name", "In", "b")]}
    )
    assert placed(pod(affinity=terms), *rooms)[0] == {"a", "b"}


def test_preferred_node_affinity_outweighs_what_is_usual():
    crowd = [pod(f"x{n}") for n in range(20)]
    rooms = (host("a", *crowd, disk="ssd"), host("b"))
    term = {"weight": 1, "preference": {"matchExpressions": [expression("disk", "Exists")]}}
    found = decide(pod(affinity={"nodeAffinity": {PREFERRED: [term]}}), rooms, {})
    assert found.node == "a"
    assert found.scores[0].preference == 100
    assert "preference" not in str(decide(pod(), rooms, {}).scores[0])


# --- pods beside pods ------------------------------------------------------------------------


def term(key=ZONE, *, labels=None, **more):
    return {"topologyKey": key, "labelSelector": {"matchLabels": labels or {"app": "db"}}, **more}


def near(*terms):
    return {"podAffinity": {REQUIRED: list(terms)}}


def apart(*terms):
    return {"podAntiAffinity": {REQUIRED: list(terms)}}


DB = {"app": "db"}


def three(*, a=(), b=(), c=()):
    return (host("a", *a, zone="z1"), host("b", *b, zone="z1"), host("c", *c, zone="z2"))


def test_a_pod_goes_where_its_friends_are():
    rooms = three(a=[pod("db", labels=DB)])
    assert placed(pod(affinity=near(term())), *rooms) == ({"a", "b"}, {"c": AFFINITY})
    assert placed(pod(affinity=near(term(HOST))), *rooms)[0] == {"a"}


def test_without_friends_it_waits_unless_it_is_the_first_of_them():
    assert placed(pod(affinity=near(term())), *three())[0] == set()
    first = pod(labels=DB, affinity=near(term()))
    assert placed(first, *three())[0] == {"a", "b", "c"}
    assert placed(first, *three(c=[pod("db", labels=DB)]))[0] == {"c"}
    assert placed(first, host("bare"))[0] == set(), "a node without the label is no place"


def test_a_friend_must_fit_every_term():
    rooms = three(a=[pod("db", labels=DB)], c=[pod("both", labels={**DB, "tier": "x"})])
    both = near(term(), term(labels={"tier": "x"}))
    assert placed(pod(affinity=both), *rooms)[0] == {"c"}


def test_a_pod_keeps_away_from_its_foes_and_they_from_it():
    rooms = three(a=[pod("db", labels=DB)])
    can, refused = placed(pod(affinity=apart(term())), *rooms)
    assert (can, refused) == ({"c"}, {"a": ANTI_AFFINITY, "b": ANTI_AFFINITY})
    shy = pod("shy", affinity=apart(term(HOST, labels={"app": "loud"})))
    can, refused = placed(pod(labels={"app": "loud"}), *three(a=[shy]))
    assert (can, refused) == ({"b", "c"}, {"a": EXISTING})


def test_anti_affinity_to_ones_own_kind_is_one_a_node():
    mine = {"app": "db"}
    lonely = apart(term(HOST))
    rooms = three(a=[pod("db-1", labels=mine, affinity=lonely)])
    assert placed(pod("db-2", labels=mine, affinity=lonely), *rooms)[0] == {"b", "c"}
    assert placed(pod("db-1", labels=mine, affinity=lonely), *rooms)[0] == {"a", "b", "c"}, "itself"


@pytest.mark.parametrize(
    ("more", "where"),
    [
        ({}, set()),
        ({"namespaces": ["e"]}, {"a", "b"}),
        ({"namespaceSelector": {"matchLabels": {"team": "x"}}}, {"a", "b"}),
        ({"namespaceSelector": {"matchLabels": {"team": "y"}}}, set()),
        ({"namespaceSelector": {}}, {"a", "b"}),
    ],
)
def test_friends_in_other_namespaces(more, where):
    rooms = three(a=[pod("db", labels=DB, namespace="e")])
    namespaces = {"d": {}, "e": {"team": "x"}}
    found = placed(pod(affinity=near(term(**more))), *rooms, namespaces=namespaces)
    assert found[0] == where


def test_pods_of_a_node_that_is_away_neither_attract_nor_repel():
    gone = host("a", pod("db", labels=DB), zone="z1", status="Unknown")
    rest = (host("b", zone="z1"), host("c", zone="z2"))
    assert placed(pod(affinity=near(term())), gone, *rest)[0] == set()
    assert placed(pod(affinity=apart(term())), gone, *rest)[0] == {"b", "c"}


def test_preferred_pods_draw_and_repel():
    rooms = three(a=[pod("db", labels=DB)])
    weighted = [{"weight": 50, "podAffinityTerm": term(HOST)}]
    assert decide(pod(affinity={"podAffinity": {PREFERRED: weighted}}), rooms, {}).node == "a"
    zoned = [{"weight": 50, "podAffinityTerm": term()}]
    assert decide(pod(affinity={"podAntiAffinity": {PREFERRED: zoned}}), rooms, {}).node == "c"


# --- spread ----------------------------------------------------------------------------------


def even(key=ZONE, *, skew=1, hard=True, **more):
    return {
        "maxSkew": skew, "topologyKey": key, "labelSelector": {"matchLabels": {"app": "db"}},
        "whenUnsatisfiable": "DoNotSchedule" if hard else "ScheduleAnyway", **more,
    }  # fmt: skip


def dbs(*names):
    return [pod(n, labels=DB) for n in names]


def test_no_domain_gets_further_ahead_than_the_skew():
    rooms = three(a=dbs("1"))
    new = pod("new", labels=DB, spread=[even()])
    assert placed(new, *rooms) == ({"c"}, {"a": SPREAD, "b": SPREAD})
    assert placed(pod("new", labels=DB, spread=[even(skew=2)]), *rooms)[0] == {"a", "b", "c"}
    other = pod("new", labels={"app": "web"}, spread=[even()])
    assert placed(other, *rooms)[0] == {"a", "b", "c"}, "it does not count itself"


def test_what_does_not_count_for_the_spread():
    elsewhere = pod("e", labels=DB, namespace="e")
    rooms = three(a=[elsewhere, pod("leaving", labels=DB, leaving=True)])
    assert placed(pod("new", labels=DB, spread=[even()]), *rooms)[0] == {"a", "b", "c"}


def test_nodes_without_the_label_nodes_that_are_no_choice_and_nodes_that_are_away():
    rooms = three(a=dbs("1"))
    new = pod("new", labels=DB, spread=[even()])
    assert placed(new, *rooms, host("d"))[1]["d"] == SPREAD + MISSING
    picky = pod(
        "new", labels=DB, spread=[even()], affinity=on_nodes([expression(ZONE, "In", "z1")])
    )
    assert placed(picky, *rooms)[0] == {"a", "b"}, "z2 is no domain for it"
    away = (*rooms[:2], host("c", zone="z2", status="Unknown"))
    assert placed(new, *away)[0] == {"a", "b"}, "what a lost zone ran may run again"


def test_too_few_domains():
    rooms = three(a=dbs("1"), c=dbs("2"))
    new = pod("new", labels=DB, spread=[even(minDomains=3)])
    assert placed(new, *rooms)[0] == set()
    assert placed(new, *rooms, host("d", zone="z3"))[0] == {"d"}


def test_a_soft_constraint_only_prefers():
    rooms = three(a=dbs("1"))
    found = decide(pod("new", labels=DB, spread=[even(hard=False)]), rooms, {})
    assert found.node == "c"
    assert len(found.scores) == 3


@settings(deadline=None)
@given(
    st.lists(st.sampled_from("abcd"), max_size=12), st.integers(1, 3), st.sampled_from((ZONE, HOST))
)
def test_placing_one_by_one_never_exceeds_the_skew(already, skew, key):
    zones = dict(zip("abcd", ("z1", "z1", "z2", "z3"), strict=True))
    bound = {n: [] for n in zones}
    for number in range(8):
        rooms = [host(n, *bound[n], zone=zones[n]) for n in zones]
        new = pod(f"p{number}", labels=DB, spread=[even(key, skew=skew)])
        chosen = decide(new, rooms, {}).node
        assert chosen is not None
        bound[chosen].append(new)
        counts = {}
        for n, pods in bound.items():
            value = n if key == HOST else zones[n]
            counts[value] = counts.get(value, 0) + len(pods)
        assert max(counts.values()) - min(counts.values()) <= skew


# --- in the cluster --------------------------------------------------------------------------


def test_a_set_spreads_over_zones_and_why_tells_the_scores():
    bench = Bench()
    bench.commit(other_node("n2", zone="east"), other_node("n3", zone="west"))
    bench.edit(Node, "n1", lambda d: d["metadata"]["labels"].update({ZONE: "east"}), "")
    bench.apply(deployment_yaml(replicas=2))
    bench.run_all()
    assert {p.spec.node_name for p in bench.live()} & {"n3"}
    assert "zone" in "\n".join(behaviours.explain(bench.live()[0], bench.snapshot, bench.now))


ALONE = """\
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}
"""


def test_a_pod_that_waits_for_a_place_says_why_and_takes_it_when_there_is_one():
    bench = Bench()
    bench.commit(other_node("n2"))
    bench.apply(deployment_yaml(replicas=3) + ALONE)
    bench.run_all()
    waiting = next(p for p in bench.live() if not p.spec.node_name)
    condition = get_condition(waiting.status.conditions, "PodScheduled")
    assert condition.message == f"0/2 nodes are available: 2 {ANTI_AFFINITY}."
    explanation = "\n".join(behaviours.explain(waiting, bench.snapshot, bench.now))
    assert f"nodes n1, n2 reject it: {ANTI_AFFINITY}" in explanation
    bench.commit(other_node("n3"))
    bench.run_all()
    assert {p.spec.node_name for p in bench.live()} == {"n1", "n2", "n3"}


def test_a_lost_node_does_not_keep_the_others_from_its_pods():
    bench = Bench()
    bench.commit(other_node("n2"), other_node("n3"))
    bench.apply(deployment_yaml(replicas=2) + ALONE)
    bench.run_all()
    lost = next(p for p in bench.live() if p.spec.node_name != "n1").spec.node_name
    bench.cache.present(NodeLiveness(away={lost: Away(bench.now - 60)}))
    bench.settle()
    there = {p.spec.node_name for p in bench.live()} - {lost}
    assert len(there) == 2


# --- what is accepted ------------------------------------------------------------------------


def test_affinity_passes_through_admission_as_it_was_said():
    said = {**on_nodes([expression("disk", "In", "ssd")]), **near(term()), **apart(term(HOST))}
    found = admit(document(affinity=said, topologySpreadConstraints=[even()]), create=True)
    assert found["spec"]["affinity"] == said
    assert structure(found).spec.topology_spread_constraints[0].max_skew == 1


@pytest.mark.parametrize(
    ("affinity", "path", "part"),
    [
        (on_nodes(), f"nodeAffinity.{REQUIRED}.nodeSelectorTerms", "at least one term"),
        (
            on_nodes([expression("a", "Like", "b")]),
            f"nodeAffinity.{REQUIRED}.nodeSelectorTerms[0].matchExpressions[0].operator",
            "expected one of",
        ),
        (
            on_nodes([expression("a", "Gt", "many")]),
            f"nodeAffinity.{REQUIRED}.nodeSelectorTerms[0].matchExpressions[0].values",
            "one integer",
        ),
        (
            on_nodes([expression("a", "In")]),
            f"nodeAffinity.{REQUIRED}.nodeSelectorTerms[0].matchExpressions[0].values",
            "required",
        ),
        (near(term("a key")), f"podAffinity.{REQUIRED}[0].topologyKey", "expected"),
        (
            near(term(matchLabelKeys=["a"])),
            f"podAffinity.{REQUIRED}[0].matchLabelKeys",
            "labelSelector",
        ),
        (
            {"podAntiAffinity": {PREFERRED: [{"weight": 101, "podAffinityTerm": term()}]}},
            f"podAntiAffinity.{PREFERRED}[0].weight",
            "at most 100",
        ),
    ],
)
def test_affinity_that_is_refused(affinity, path, part):
    one_refusal(document(affinity=affinity), f"spec.affinity.{path}", part)


@pytest.mark.parametrize(
    ("constraint", "path", "part"),
    [
        (even(skew=0), "[0].maxSkew", "at least 1"),
        ({**even(), "whenUnsatisfiable": "Never"}, "[0].whenUnsatisfiable", "expected one of"),
        (even(hard=False, minDomains=2), "[0].minDomains", "only with DoNotSchedule"),
        (even(nodeTaintsPolicy="Honor"), "[0].nodeTaintsPolicy", "not implement"),
    ],
)
def test_spread_constraints_that_are_refused(constraint, path, part):
    doc = document(topologySpreadConstraints=[constraint])
    one_refusal(doc, f"spec.topologySpreadConstraints{path}", part)


def test_a_constraint_stated_twice():
    doc = document(topologySpreadConstraints=[even(), even(skew=2)])
    one_refusal(doc, "spec.topologySpreadConstraints[1]", "used twice")
