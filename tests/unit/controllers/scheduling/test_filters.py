"""Filters, scores, demand and ownership: tables in kube-scheduler's words."""

import sys

import attrs
import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.container import Container, ContainerPort, ResourceRequirements
from edgek.api.core import ContainerImage, Node, NodeSpec, NodeStatus, Taint
from edgek.api.kinds.hostports import ALLOWED
from edgek.api.meta import Condition, ObjectMeta, OwnerReference
from edgek.api.pod import Pod, PodSpec, PodStatus, Toleration
from edgek.api.quantity import Quantity
from edgek.cluster.ownership import owner_node, shard_of
from edgek.controllers.scheduling.demand import demand, room
from edgek.controllers.scheduling.filters import refusals, summary, tolerated
from edgek.controllers.scheduling.scores import scores


def amounts(**said):
    return {name: Quantity.parse(text) for name, text in said.items()}


def container(requests=None, limits=None):
    return Container(
        name="c",
        resources=ResourceRequirements(requests=requests or {}, limits=limits or {}),
    )


def pod(name="p", *containers, init=(), tolerations=(), selector=None, owner=None, phase=None):
    refs = ()
    if owner:
        refs = (OwnerReference(api_version="v1", kind="R", name="r", uid=owner, controller=True),)
    return Pod(
        metadata=ObjectMeta(name=name, namespace="d", uid=name, owner_references=refs),
        spec=PodSpec(
            containers=containers or (container(),),
            init_containers=init,
            tolerations=tolerations,
            node_selector=selector or {},
        ),
        status=PodStatus(phase=phase),
    )


READY = Condition(type="Ready", status="True")


def node(name="n", *, conditions=(READY,), labels=None, taints=(), unschedulable=None, **said):
    have = amounts(**{"cpu": "2", "memory": "4Gi", "pods": "10", **said})
    return Node(
        metadata=ObjectMeta(name=name, labels=labels or {}),
        spec=NodeSpec(taints=taints, unschedulable=unschedulable),
        status=NodeStatus(allocatable=have, conditions=conditions),
    )


def why(p, n, *there):
    return refusals(p, room(n, there))


# --- demand ----------------------------------------------------------------------------------


def test_demand_is_the_sum_or_the_largest_init_container():
    small = container(amounts(cpu="100m", memory="64Mi"))
    big = container(amounts(cpu="1"))
    assert demand(pod("p", small, small)) == {"cpu": 200, "memory": 2 * 64 << 20}
    assert demand(pod("p", small, init=(big, small))) == {"cpu": 1000, "memory": 64 << 20}


def test_a_sidecar_counts_with_the_containers_and_with_the_init_containers_after_it():
    small, big = container(amounts(cpu="100m")), container(amounts(cpu="1"))
    sidecar = evolve(container(amounts(cpu="50m", memory="1Mi")), restart_policy="Always")
    assert demand(pod("p", small, init=(sidecar,))) == {"cpu": 150, "memory": 1 << 20}
    assert demand(pod("p", small, init=(big, sidecar)))["cpu"] == 1000
    assert demand(pod("p", small, init=(sidecar, big)))["cpu"] == 1050


def test_a_limit_without_request_is_a_request():
    c = container(requests=amounts(cpu="100m"), limits=amounts(cpu="1", memory="1Gi"))
    assert demand(pod("p", c)) == {"cpu": 100, "memory": 1 << 30}


def test_pods_that_have_ended_use_nothing():
    big = container(amounts(cpu="2"))
    there = [pod("a", big, phase="Succeeded"), pod("b", big, phase="Failed")]
    assert why(pod("p", big), node(), *there) == ()
    assert room(node(), there).used == {"pods": 0}


def test_a_room_with_one_more_pod_is_the_room_of_all_of_them():
    big, small = container(amounts(cpu="1")), container(amounts(cpu="100m", memory="1Mi"))
    there = (pod("a", big), pod("b", small))
    assert room(node(), there[:1]).with_pod(there[1]) == room(node(), there)
    ended = pod("c", big, phase="Failed")
    assert room(node(), there).with_pod(ended) == room(node(), there)


def listening(name, *ports, phase=None):
    taken = tuple(ContainerPort(container_port=80, **said) for said in ports)
    return pod(name, Container(name="c", ports=taken), phase=phase)


def test_only_some_nodes_take_pods_into_their_own_network():
    within = evolve(pod(), spec=evolve(pod().spec, host_network=True))
    assert why(within, node()) == ("node(s) didn't allow hostNetwork pods",)
    assert why(within, node(labels={ALLOWED: "true"})) == ()


@pytest.mark.parametrize(
    ("mine", "held", "free"),
    [
        ({"host_port": 80}, {"host_port": 80}, False),
        ({"host_port": 80}, {"host_port": 81}, True),
        ({"host_port": 80}, {"host_port": 80, "protocol": "UDP"}, True),
        ({"host_port": 80, "host_ip": "192.0.2.1"}, {"host_port": 80}, False),
        ({"host_port": 80}, {"host_port": 80, "host_ip": "192.0.2.1"}, False),
        (
            {"host_port": 80, "host_ip": "192.0.2.1"},
            {"host_port": 80, "host_ip": "192.0.2.2"},
            True,
        ),
        ({}, {"host_port": 80}, True),
    ],
)
def test_a_port_of_the_host_is_had_once(mine, held, free):
    message = "node(s) didn't have free ports for the requested pod ports"
    there = listening("there", held)
    assert why(listening("p", mine), node(), there) == (() if free else (message,))
    assert why(listening("p", mine), node(), listening("there", held, phase="Failed")) == ()


# --- filters ---------------------------------------------------------------------------------

NOT_READY = Condition(type="Ready", status="False")
DISK = Condition(type="DiskPressure", status="True")
GPU = Taint(key="gpu", value="yes", effect="NoSchedule")


@pytest.mark.parametrize(
    ("p", "n", "expected"),
    [
        (pod(), node(), ()),
        (pod("p", container(amounts(cpu="3"))), node(), ("Insufficient cpu",)),
        (
            pod("p", container(amounts(cpu="3", memory="5Gi"))),
            node(),
            ("Insufficient cpu", "Insufficient memory"),
        ),
        (pod("p", container(amounts(gpu="1"))), node(), ("Insufficient gpu",)),
        (pod(), node(pods="0"), ("Too many pods",)),
        (pod(), node(unschedulable=True), ("node(s) were unschedulable",)),
        (
            pod(selector={"disk": "ssd"}),
            node(),
            ("node(s) didn't match Pod's node affinity/selector",),
        ),
        (pod(selector={"disk": "ssd"}), node(labels={"disk": "ssd"}), ()),
        (pod(), node(taints=(GPU,)), ("node(s) had untolerated taint {gpu: yes}",)),
        (
            pod(),
            node(conditions=(NOT_READY,)),
            ("node(s) had untolerated taint {node.kubernetes.io/not-ready: }",),
        ),
        (
            pod(),
            node(conditions=()),
            ("node(s) had untolerated taint {node.kubernetes.io/not-ready: }",),
        ),
        (
            pod(),
            node(conditions=(READY, DISK)),
            ("node(s) had untolerated taint {node.kubernetes.io/disk-pressure: }",),
        ),
        (pod(tolerations=(Toleration(operator="Exists"),)), node(conditions=(NOT_READY,)), ()),
        (
            pod(tolerations=(Toleration(operator="Exists"),)),
            node(unschedulable=True, taints=(GPU,)),
            (),
        ),
    ],
)
def test_refusals(p, n, expected):
    assert why(p, n) == expected


@pytest.mark.parametrize(
    ("toleration", "expected"),
    [
        (Toleration(key="gpu", operator="Exists"), True),
        (Toleration(key="gpu", operator="Equal", value="yes"), True),
        (Toleration(key="gpu", value="yes"), True),
        (Toleration(key="gpu", value="no"), False),
        (Toleration(key="other", operator="Exists"), False),
        (Toleration(operator="Exists", effect="NoSchedule"), True),
        (Toleration(operator="Exists", effect="NoExecute"), False),
        (Toleration(value="yes"), False),
    ],
)
def test_tolerations(toleration, expected):
    assert tolerated(pod(tolerations=(toleration,)), GPU) is expected


def test_a_node_that_is_being_removed_takes_nothing():
    from datetime import UTC, datetime

    leaving = attrs.evolve(
        node(), metadata=ObjectMeta(name="n", deletion_timestamp=datetime(2026, 1, 1, tzinfo=UTC))
    )
    assert why(pod(), leaving) == ("node(s) were being removed",)


def test_the_summary_reads_as_kube_scheduler_prints_it():
    refused = {
        "a": ("Insufficient cpu",),
        "b": ("Insufficient cpu", "Insufficient memory"),
        "c": ("node(s) were unschedulable",),
    }
    assert summary(3, refused) == (
        "0/3 nodes are available: 1 Insufficient memory, 1 node(s) were unschedulable, "
        "2 Insufficient cpu."
    )
    assert summary(0, {}) == "no nodes available to schedule pods"


# --- scores ----------------------------------------------------------------------------------


def best(p, *rooms):
    return scores(p, rooms)[0].node


def test_the_freer_node_wins():
    busy = [pod("x", container(amounts(cpu="1500m")))]
    assert best(pod(), room(node("a"), busy), room(node("b"), [])) == "b"


def test_a_set_is_spread_even_onto_a_busier_node():
    sibling = pod("s", owner="set")
    busy = pod("x", container(amounts(cpu="1")))
    assert best(pod(owner="set"), room(node("a"), [sibling]), room(node("b"), [busy])) == "b"


def test_preferred_taints_count_against_a_node():
    soft = Taint(key="k", effect="PreferNoSchedule")
    assert best(pod(), room(node("a", taints=(soft,)), []), room(node("b"), [])) == "b"


def test_a_node_that_has_the_image_is_preferred_by_what_it_saves():
    def having(name, mb, *names):
        images = (ContainerImage(names=names, size_bytes=mb << 20),) if names else ()
        there = node(name)
        return room(attrs.evolve(there, status=attrs.evolve(there.status, images=images)), ())

    wants = pod("p", attrs.evolve(container(), image="lab:5000/camera"))
    full = "lab:5000/camera:latest"
    found = scores(wants, (having("a", 0), having("b", 800, full), having("c", 900, "x:1")))
    assert found[0].node == "b"
    assert {s.node: s.images for s in found} == {"a": 0, "b": 24, "c": 0}
    assert "images 24" in str(found[0])
    # small ones are fetched sooner than they are worth a thought, short names are found, and
    # where nobody has it there is nothing to say
    assert scores(wants, (having("a", 60, full), having("b", 0)))[0].images == 0
    short = pod("p", attrs.evolve(container(), image="nginx:1"))
    assert scores(short, (having("a", 900, "docker.io/library/nginx:1"),))[0].images == 89
    assert scores(short, (having("a", 900, "docker.io/library/mynginx:1"),))[0].images is None


def test_equal_nodes_share_pods_and_everyone_agrees():
    rooms = [room(node(name), []) for name in ("a", "b", "c")]
    chosen = [best(pod(f"p{n}"), *rooms) for n in range(60)]
    assert all(chosen.count(name) > 8 for name in "abc")
    assert chosen == [best(pod(f"p{n}"), *reversed(rooms)) for n in range(60)]


def test_nothing_is_remembered_of_a_pod_that_was_scored():
    uid = "-".join(["a", "run"])
    run = evolve(pod(), metadata=ObjectMeta(name="p", uid=uid))
    references = sys.getrefcount(uid)
    best(run, room(node("a"), []))
    assert sys.getrefcount(uid) == references


def test_nodes_without_capacity_do_not_divide_by_zero():
    assert best(pod(), room(node("a", cpu="0", memory="0"), [])) == "a"


# --- ownership -------------------------------------------------------------------------------


@given(st.text(min_size=1), st.sets(st.text(min_size=1), min_size=2, max_size=8))
def test_only_what_a_leaver_owned_moves(uid, members):
    owner = owner_node(uid, members)
    assert owner in members
    for gone in members - {owner}:
        assert owner_node(uid, members - {gone}) == owner


def test_without_members_nobody_decides():
    assert owner_node("u", ()) is None


def test_the_root_is_found_through_the_chain_and_loops_end():
    def ref(name):
        if name is None:
            return ()
        return (OwnerReference(api_version="v1", kind="X", name=name, uid=name, controller=True),)

    objects = {
        name: Pod(metadata=ObjectMeta(name=name, uid=name, owner_references=ref(owner)))
        for name, owner in (("leaf", "mid"), ("mid", "top"), ("top", None), ("a", "b"), ("b", "a"))
    }

    def find(key):
        return objects.get(key.name)

    assert shard_of(objects["leaf"], find) == "top"
    assert shard_of(objects["top"], find) == "top"
    assert shard_of(objects["a"], find) in ("a", "b")
    lost = Pod(metadata=ObjectMeta(name="l", uid="l", owner_references=ref("unknown")))
    assert shard_of(lost, find) == "unknown"
