"""The condition for devices that a pod cannot open."""

from attrs import evolve

from edgek.api.meta import get_condition
from edgek.api.pod import DEVICES_ACCESSIBLE
from edgek.api.podspec.devices import ClosedDevices
from edgek.host.runtime.model import ObservedPod
from edgek.pods.reporting.status import StatusInputs, status
from tests.support.pods.podman_rig import make_pod


def test_each_container_is_remembered_until_it_is_created_again():
    pod = make_pod()

    def said(**messages):
        nonlocal pod
        closed = {name: ClosedDevices(text, {}) for name, text in messages.items()}
        inputs = StatusInputs(now=1.0, waiting={}, probes={}, closed_devices=closed)
        pod = evolve(pod, status=status(pod, ObservedPod(), inputs))
        found = get_condition(pod.status.conditions, DEVICES_ACCESSIBLE)
        return found and found.message

    first, second = "container a cannot open /dev/a", "container b cannot open /dev/b"
    assert said(a="") is None
    assert said(a=first, b=second) == f"{first}; {second}"
    assert said() == f"{first}; {second}", "a new agent knows nothing, and keeps it"
    assert said(a="") == second
    assert said(b="") is None
