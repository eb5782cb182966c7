"""Which changes of a pod the dataplane has to read."""

import pytest
from attrs import evolve

from edgek.api.meta import Condition, ObjectMeta
from edgek.api.pod import Pod, PodSpec, PodStatus
from edgek.network.change_tracker import network_fields

POD = Pod(
    metadata=ObjectMeta(name="web", namespace="shop", uid="1"),
    spec=PodSpec(node_name="n1"),
    status=PodStatus(phase="Pending", pod_ip="10.42.0.2"),
)


def changed(part, **fields):
    return evolve(POD, **{part: evolve(getattr(POD, part), **fields)})


@pytest.mark.parametrize(
    "pod",
    [
        changed("metadata", uid="2"),
        changed("metadata", labels={"app": "web"}),
        changed("metadata", annotations={"a": "b"}),
        changed("spec", node_name="n2"),
        changed("status", pod_ip="10.42.0.3"),
        changed("status", phase="Succeeded"),
    ],
)
def test_what_policies_and_ports_depend_on_is_read(pod):
    assert network_fields(pod) != network_fields(POD)


def test_a_start_is_not_read():
    ready = Condition(type="Ready", status="True")
    started = changed("status", phase="Running", conditions=(ready,))
    assert network_fields(started) == network_fields(POD)
