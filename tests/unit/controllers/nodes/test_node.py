"""This host's Node: made, kept true, quiet."""

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.core import ContainerImage, Node
from edgek.api.meta import ObjectKey, get_condition
from edgek.cluster.cache.node_liveness import Away, NodeLiveness, present_node
from edgek.cluster.store.api import Allocate, Create
from edgek.controllers.nodes import node
from edgek.controllers.nodes.node import conditions
from edgek.host.facts.health import (
    DISK,
    MEMORY,
    NETWORK,
    PIDS,
    RUNTIME,
    STORE,
    HealthRegistry,
    PartHealth,
)
from edgek.network.addresses.external import read_claims
from tests.support.benches.controllerkit import Bench, config, controllers, facts


@pytest.fixture
def bench():
    return Bench()


def said(bench, type_):
    condition = get_condition(bench.node().status.conditions, type_)
    return (condition.status, condition.reason)


def test_the_node_has_facts_labels_block_and_addresses(bench):
    node = bench.node()
    assert node.spec.pod_cidr == "10.42.0.0/24"
    assert node.spec.pod_cidrs == ("10.42.0.0/24", "fd65:6467:6b::a2a:0/120")
    assert node.metadata.labels["kubernetes.io/hostname"] == "n1"
    assert node.metadata.labels["kubernetes.io/arch"] == "amd64"
    assert {a.type: a.address for a in node.status.addresses} == {
        "InternalIP": "192.0.2.1",
        "Hostname": "n1",
    }
    assert str(node.status.allocatable["memory"]) == "8Gi"
    assert node.status.node_info.operating_system == "linux"
    assert said(bench, "Ready") == ("True", "AgentReady")


def test_a_node_from_before_there_was_ipv6_keeps_its_block_and_gets_the_one_beside_it():
    bench = Bench(conf=config(ipv6_prefix=""))
    assert bench.node().spec.pod_cidrs == ("10.42.0.0/24",)
    bench.controllers = controllers(config(), facts(), bench.board)
    bench.boot()
    bench.settle()
    assert bench.node().spec.pod_cidrs == ("10.42.0.0/24", "fd65:6467:6b::a2a:0/120")


def test_blocks_of_other_nodes_are_left_to_them():
    bench = Bench()
    key = ObjectKey("Node", "", "n0")
    doc = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n0"}, "spec": {}}
    bench.commit(Create(key, doc), Allocate(key, {"spec.podCIDR": "10.42.1.0/24"}))
    bench.delete(Node, "n1", namespace="")
    bench.settle()
    assert bench.node().spec.pod_cidr == "10.42.0.0/24"
    bench.commit(Allocate(key, {"spec.podCIDR": "10.42.0.0/23"}))
    bench.delete(Node, "n1", namespace="")
    bench.settle()
    assert bench.node().spec.pod_cidr == "10.42.2.0/24"


def test_nothing_is_written_while_nothing_changes(bench):
    revision = bench.store.revision()
    for part in (RUNTIME, STORE, NETWORK):
        bench.board.report(part, ok=True)
    bench.advance(86_400)
    assert bench.store.revision() == revision


def test_podman_away_is_said_and_heals(bench):
    bench.board.report(RUNTIME, ok=False, reason="PodmanHangs", message="no answer for 30s")
    bench.settle()
    assert said(bench, "Ready") == ("False", "PodmanHangs")
    assert said(bench, "RuntimeReady") == ("False", "PodmanHangs")
    assert get_condition(bench.node().status.conditions, "Ready").message == "no answer for 30s"
    bench.advance(10)
    bench.board.report(RUNTIME, ok=True)
    bench.settle()
    assert said(bench, "Ready") == ("True", "AgentReady")


def test_the_runtimes_version_is_kept_while_it_is_silent(bench):
    def version():
        return bench.node().status.node_info.container_runtime_version

    assert version() == ""
    bench.board.report(RUNTIME, ok=True, version="podman://4.3.1")
    bench.settle()
    assert version() == "podman://4.3.1"
    bench.board.report(RUNTIME, ok=False, reason="PodmanHangs")
    bench.settle()
    assert version() == "podman://4.3.1"
    bench.board.report(RUNTIME, ok=True, version="podman://5.4.2")
    bench.settle()
    assert version() == "podman://5.4.2"


def test_a_restart_of_the_agent_does_not_blink(bench):
    before = bench.node().status.conditions
    bench.board._parts.clear()
    bench.boot()
    bench.settle()
    assert bench.node().status.conditions == before


def test_labels_that_people_set_stay_and_ours_come_back(bench):
    bench.edit(Node, "n1", lambda d: d["metadata"].update(labels={"disk": "ssd"}), namespace="")
    bench.settle()
    labels = bench.node().metadata.labels
    assert labels["disk"] == "ssd"
    assert labels["kubernetes.io/hostname"] == "n1"


OK = PartHealth(True)
BAD = PartHealth(False, "Broken", "it broke")
LIMPS = PartHealth(False, "ForeignFirewall", "docker drops", blocking=False)
SAYS = PartHealth(True, "UnknownPods", "one unknown pod")
NEED = (RUNTIME, NETWORK)


@pytest.mark.parametrize(
    ("parts", "type_", "expected"),
    [
        ({}, "Ready", ("False", "AgentStarting")),
        ({RUNTIME: OK}, "Ready", ("False", "AgentStarting")),
        ({RUNTIME: OK, NETWORK: OK}, "Ready", ("True", "AgentReady")),
        ({RUNTIME: OK, NETWORK: BAD}, "Ready", ("False", "Broken")),
        ({RUNTIME: OK, NETWORK: BAD}, "NetworkUnavailable", ("True", "Broken")),
        ({RUNTIME: OK, NETWORK: OK, STORE: BAD}, "Ready", ("False", "Broken")),
        ({RUNTIME: OK, NETWORK: OK, DISK: BAD}, "Ready", ("True", "AgentReady")),
        ({RUNTIME: OK, NETWORK: OK, DISK: BAD}, "DiskPressure", ("True", "Broken")),
        ({RUNTIME: OK, NETWORK: OK, DISK: OK}, "DiskPressure", ("False", "DiskHasRoom")),
        ({RUNTIME: OK, NETWORK: OK, MEMORY: BAD}, "MemoryPressure", ("True", "Broken")),
        ({RUNTIME: OK, NETWORK: OK, MEMORY: BAD}, "Ready", ("True", "AgentReady")),
        ({PIDS: BAD}, "PIDPressure", ("True", "Broken")),
        ({PIDS: OK}, "PIDPressure", ("False", "ProcessesAreFew")),
        ({RUNTIME: BAD}, "Ready", ("False", "Broken")),
        ({RUNTIME: OK, NETWORK: LIMPS}, "Ready", ("True", "AgentDegraded")),
        ({RUNTIME: OK, NETWORK: LIMPS}, "NetworkUnavailable", ("False", "ForeignFirewall")),
        ({RUNTIME: SAYS, NETWORK: OK}, "RuntimeReady", ("True", "UnknownPods")),
        ({RUNTIME: SAYS, NETWORK: OK}, "Ready", ("True", "AgentReady")),
    ],
)
def test_conditions_from_parts(parts, type_, expected):
    found = get_condition(conditions((), NEED, parts, 0), type_)
    assert (found.status, found.reason) == expected


def test_an_address_that_moves_reaches_the_node_when_health_is_nudged():
    now_at = ["192.0.2.1", ""]
    bench = Bench()
    bench.controllers = tuple(
        node.make(bench.config, facts(), bench.board, lambda: now_at[0], ipv6=lambda: now_at[1])
        if c.name == "node"
        else c
        for c in bench.controllers
    )
    bench.boot()
    bench.settle()
    for now_at[:] in (["192.0.2.9", "2001:db8::9"], ["192.0.2.9", ""], ["192.0.2.7", "fd00::7"]):
        bench.board.nudge()
        bench.settle()
        shown = bench.node().status.addresses
        assert [a.address for a in shown if a.type == "InternalIP"] == [a for a in now_at if a]


def test_the_images_that_are_here_are_said_once_they_are_known(bench):
    bench.boot()
    bench.settle()
    assert bench.node().status.images == ()
    images = (ContainerImage(names=("docker.io/library/nginx:1",), size_bytes=7),)
    bench.board.report_images(images)
    bench.settle()
    assert bench.node().status.images == images


def test_the_health_registry_reports_only_changes():
    health, seen = HealthRegistry(), []
    health.report(RUNTIME, ok=True)
    health.listen(lambda: seen.append(dict(health.parts)))
    health.report(RUNTIME, ok=True)
    assert seen == []
    health.report(RUNTIME, ok=False, reason="X")
    assert [t[RUNTIME].reason for t in seen] == ["X"]


def test_the_node_lists_its_announced_addresses_even_while_it_is_away(bench):
    claims = {"192.0.2.200": 2, "2001:db8::200": 0}
    bench.board.report_announced(claims)
    bench.settle()
    assert read_claims(bench.node()) == claims
    away = present_node(bench.doc(Node, "n1", ""), NodeLiveness(away={"n1": Away(bench.now)}))
    assert read_claims(structure_lenient(away)) == claims
    bench.board.report_announced({})
    bench.settle()
    assert get_condition(bench.node().status.conditions, "Announcing") is None
