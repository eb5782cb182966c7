"""Pods go to the hosts that have their grants, and the verdicts give the command."""

import attrs
import pytest
import yaml

from edgek.api.core import Node
from edgek.api.grant import Grant
from edgek.api.kinds.hostports import ALLOWED
from edgek.api.kinds.node import NodeDevice
from edgek.api.pod import (
    ContainerState,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
)
from edgek.api.quantity import Quantity
from edgek.controllers import start_errors
from edgek.controllers.runtime.writes import put_status
from edgek.status.behaviours import pod as behaviour
from edgek.status.behaviours.registry import settled
from edgek.status.explain import remedies
from tests.support.benches.controllerkit import Bench
from tests.support.objects.apikit import pod as document
from tests.support.objects.memberkit import node

PRIVILEGED = {"securityContext": {"privileged": True}}


@pytest.fixture
def bench():
    made = Bench()
    made.commit(node("n2", cpu="1"), node("n3", cpu="1"))
    return made


def grant(bench, name, *grants):
    if any(each.type == "host-network" for each in grants):
        labels = {**bench.node(name).metadata.labels, ALLOWED: "true"}
        bench.edit(Node, name, lambda doc: doc["metadata"].update(labels=labels), "")
    found = bench.node(name)
    bench.commit(*put_status(found, attrs.evolve(found.status, grants=grants)))
    bench.settle()


def apply(bench, container, **spec):
    doc = document()
    doc["spec"]["containers"][0] |= container
    doc["spec"] |= spec
    bench.apply(yaml.safe_dump(doc))
    bench.settle()


def verdict(bench):
    return settled(bench.pods()[0], bench.snapshot, bench.now)


def why(bench):
    return "\n".join(behaviour.POD.why(bench.pods()[0], bench.snapshot, bench.now))


def test_a_pod_waits_for_its_grant_and_is_warned_after_a_revocation(bench):
    apply(bench, PRIVILEGED)
    assert verdict(bench).state == "Unsettled"
    assert "3 node(s) lacked a grant for privileged containers" in verdict(bench).reason
    assert verdict(bench).remedy == "on host n1, run `sudo edgek host privileged`"
    assert "on node n1 or n2 or n3, run `sudo edgek host privileged`" in why(bench)

    grant(bench, "n3", Grant(type="privileged"))
    assert bench.pods()[0].spec.node_name == "n3"
    bench.run_all()
    assert (verdict(bench).state, verdict(bench).warnings) == ("Settled", ())

    grant(bench, "n3")
    (warning,) = verdict(bench).warnings
    assert warning.remedy == "on node n3, run `sudo edgek host privileged`"


def test_a_pod_that_names_its_node_is_unsettled_while_it_waits(bench):
    apply(bench, {}, hostNetwork=True, nodeName="n2")
    (pod,) = bench.pods()
    state = ContainerState(waiting=ContainerStateWaiting(reason="ContainerCreating"))
    statuses = (ContainerStatus(name="c", image="i", state=state),)
    bench.commit(*put_status(pod, attrs.evolve(pod.status, container_statuses=statuses)))
    assert verdict(bench).state == "Unsettled"
    assert verdict(bench).remedy == "on host n2, run `sudo edgek host host-network`"


def test_the_command_is_for_a_node_that_the_pod_selects(bench):
    grant(bench, "n3", Grant(type="privileged"))
    apply(bench, PRIVILEGED, nodeSelector={"kubernetes.io/hostname": "n2"})
    assert verdict(bench).remedy == "on host n2, run `sudo edgek host privileged`"


@pytest.mark.parametrize("opened", ["n2", "n3", ""])
def test_an_open_low_port_is_preferred_but_not_required(bench, opened):
    for name in ("n2", "n3"):
        options = {"lowestPort": "80" if name == opened else "1024"}
        grant(bench, name, Grant(type="host-network", options=options))
    apply(bench, {"ports": [{"containerPort": 80}]}, hostNetwork=True)
    assert bench.pods()[0].spec.node_name in ([opened] if opened else ["n2", "n3"])
    command = "`sudo edgek host host-network --lowest-port 80`"
    assert (command in why(bench)) == (not opened)
    bench.fail_pod(bench.pods()[0])
    assert (command in verdict(bench).remedy) == (not opened)


NVIDIA = "{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: gpu}, handler: nvidia}"


def offer_gpu(bench, name):
    found = bench.node(name)
    amounts = {**found.status.allocatable, "nvidia.com/gpu": Quantity.parse("1")}
    bench.commit(*put_status(found, attrs.evolve(found.status, allocatable=amounts)))
    bench.settle()


@pytest.mark.parametrize("container", [{}, {"resources": {"limits": {"nvidia.com/gpu": 1}}}])
def test_a_pod_of_the_class_nvidia_waits_for_a_cdi_spec(bench, container):
    apply(bench, container, runtimeClassName="nvidia")
    assert verdict(bench).remedy.count("`sudo nvidia-ctk cdi generate") == 1
    offer_gpu(bench, "n3")
    assert bench.pods()[0].spec.node_name == "n3"


def test_a_class_object_for_nvidia_is_placed_in_a_cluster_without_specs(bench):
    bench.apply(NVIDIA)
    apply(bench, {}, runtimeClassName="gpu")
    assert bench.pods()[0].spec.node_name


def test_a_class_object_for_nvidia_waits_for_the_node_with_a_spec(bench):
    offer_gpu(bench, "n3")
    bench.edit(Node, "n3", lambda doc: doc.update(spec={"unschedulable": True}), "")
    bench.apply(NVIDIA)
    apply(bench, {}, runtimeClassName="gpu")
    assert not bench.pods()[0].spec.node_name


def test_the_remedies_for_a_cdi_spec_lead_to_the_guide(bench):
    apply(bench, {})
    (pod,) = bench.pods()
    stale = "the CDI spec /etc/cdi/a.yaml names /lib/a.so: No such file or directory"
    waiting = ContainerStateWaiting(reason="X", message=stale, facts={"cause": "CdiSpec"})
    waits = ContainerState(waiting=waiting)
    error = "unresolvable CDI devices a/b=0"
    facts = {"cause": start_errors.classify(error)}
    rejected = ContainerStateTerminated(exit_code=128, message=error, facts=facts)
    status = ContainerStatus(name="c", state=waits, last_state=ContainerState(terminated=rejected))
    assert start_errors.waits_for_a_person(waiting)
    assert "edgek help devices" in remedies.waiting(pod, status, bench.snapshot).remedy
    assert "rejects the CDI spec" in remedies.of_exit(pod, status, bench.snapshot).text()


@pytest.mark.parametrize(
    ("type", "propagation", "spec"),
    [("host-pid", "None", {"hostPID": True}), ("host-mounts", "HostToContainer", {})],
)
def test_a_monitoring_agent_goes_to_the_host_with_its_grant(bench, type, propagation, spec):
    mounts = [{"name": "v", "mountPath": "/host", "mountPropagation": propagation}]
    volumes = [{"name": "v", "hostPath": {"path": "/"}}]
    mounts[0]["readOnly"] = True
    apply(bench, {"volumeMounts": mounts}, volumes=volumes, **spec)
    assert verdict(bench).remedy.endswith(f"`sudo edgek host {type}`")
    grant(bench, "n3", Grant(type=type))
    assert bench.pods()[0].spec.node_name == "n3"


@pytest.mark.parametrize(("path", "told"), [("/var/log/pods/", True), ("/var/log", False)])
def test_only_a_log_shipper_is_told_of_the_grant_for_logs(bench, path, told):
    apply(bench, {}, volumes=[{"name": "v", "hostPath": {"path": path}}])
    assert bench.pods()[0].spec.node_name
    assert ("sudo edgek host logs" in why(bench)) == told


def test_a_node_that_grants_a_device_is_not_told_to_grant_it_when_another_has_it(bench):
    found = bench.node("n3")
    stick = NodeDevice(path="/dev/ttyUSB0", granted=True)
    bench.commit(*put_status(found, attrs.evolve(found.status, devices=(stick,))))
    mounts = [{"name": "v", "mountPath": "/stick"}]
    volumes = [{"name": "v", "hostPath": {"path": stick.path}}]
    apply(bench, {"volumeMounts": mounts}, volumes=volumes, nodeName="n2")
    assert "sudo edgek host device" in why(bench)
    grant(bench, "n2", Grant(type="device", name="a.b/c", options={"paths": "/dev/ttyUSB*"}))
    assert "sudo edgek host device" not in why(bench)


@pytest.mark.parametrize("path", ["/dev/tty1", "/dev/console", "/dev/nvme0", "/dev/cpu/0/msr"])
def test_no_command_is_given_for_a_device_that_every_host_refuses(bench, path):
    volumes = [{"name": "v", "hostPath": {"path": path}}]
    apply(bench, {"volumeMounts": [{"name": "v", "mountPath": "/d"}]}, volumes=volumes)
    assert "host device" not in why(bench)


@pytest.mark.parametrize("how", [{}, {"restartPolicy": "Always"}], ids=["init", "sidecar"])
def test_an_init_container_needs_its_grant_as_any_other(bench, how):
    setup = {"name": "setup", "image": "tool:1", **PRIVILEGED, **how}
    apply(bench, {}, initContainers=[setup])
    assert not bench.pods()[0].spec.node_name
    assert "3 node(s) lacked a grant for privileged containers" in verdict(bench).reason

    grant(bench, "n2", Grant(type="privileged"))
    assert bench.pods()[0].spec.node_name == "n2"
