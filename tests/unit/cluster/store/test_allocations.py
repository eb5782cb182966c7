"""Which address and which node ports a Service has after somebody has replaced it."""

from __future__ import annotations

import pytest

from edgek.cluster.store.allocations import allocated
from edgek.cluster.store.documents import shape_of

WEB, METRICS = {"name": "web", "port": 80}, {"name": "metrics", "port": 9100}


def service(*ports, **spec):
    return {"kind": "Service", "spec": {"ports": [{"protocol": "TCP", **p} for p in ports], **spec}}


def node_ports(old, new):
    found = allocated(shape_of("Service"), old, new)
    return [found.get(f"spec.ports.{i}.nodePort") for i in range(len(new["spec"]["ports"]))]


@pytest.mark.parametrize(
    ("new", "expected"),
    [
        ([METRICS, WEB], [None, 30080]),  # it moves with its port
        ([WEB], [30080]),
        ([{**WEB, "port": 81}], [30080]),  # by its name
        ([{**WEB, "name": "http"}], [30080]),  # renamed
        ([{"port": 80}, {"port": 81}], [30080, None]),
        ([{**METRICS, "port": 80}, WEB], [None, 30080]),
        ([{**METRICS, "nodePort": 30910}, {**WEB, "nodePort": 30081}], [30910, 30081]),
        ([{**METRICS, "nodePort": 30080}, WEB], [30080, None]),  # taken away: it gets another
        ([{**METRICS, "nodePort": 30080, "protocol": "UDP"}, WEB], [30080, 30080]),
    ],
)
def test_a_node_port_stays_with_its_port_unless_another_is_stated(new, expected):
    assert node_ports(service({**WEB, "nodePort": 30080}), service(*new)) == expected


def test_what_it_has_not_got_yet_can_be_stated():
    old = service(type="ExternalName")
    assert allocated(shape_of("Service"), old, service(WEB, clusterIP="None")) == {
        "spec.clusterIP": "None"
    }


def test_an_address_stays_for_life_and_status_is_nobodys_to_state():
    old = service(WEB, clusterIP="10.43.0.9")
    new = service(WEB, clusterIP="10.43.0.8") | {"status": {"loadBalancer": {"ingress": [{}]}}}
    assert allocated(shape_of("Service"), old, new) == {"spec.clusterIP": "10.43.0.9"}


def test_a_host_keeps_its_block_whatever_is_written():
    old = {"kind": "Node", "spec": {"podCIDR": "10.42.1.0/24"}}
    for new in (
        {"kind": "Node", "spec": {}},
        {"kind": "Node", "spec": {"podCIDR": "10.42.2.0/24"}},
    ):
        assert allocated(shape_of("Node"), old, new) == {"spec.podCIDR": "10.42.1.0/24"}
    assert allocated(shape_of("Node"), new, old) == {"spec.podCIDR": "10.42.2.0/24"}
    assert allocated(shape_of("Node"), {"kind": "Node"}, old) == {}


def test_a_service_gives_up_what_its_new_type_does_not_have():
    old = service({**WEB, "nodePort": 30080}, type="NodePort", clusterIP="10.43.0.9")
    assert allocated(shape_of("Service"), old, service(WEB)) == {"spec.clusterIP": "10.43.0.9"}
    assert allocated(shape_of("Service"), old, service(WEB, type="ExternalName")) == {}
