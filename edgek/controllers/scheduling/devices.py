"""Which nodes have the devices that a pod asks for, and the commands that grant them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from functools import partial

from attrs import evolve

from edgek.api.core import Node
from edgek.api.grant import DEVICE, device_patterns, host_command
from edgek.api.kinds.runtimeclass import NVIDIA, NVIDIA_GPU, RuntimeClass, handler_of
from edgek.api.meta import get_condition
from edgek.api.pod import DEVICES_ACCESSIBLE, Pod
from edgek.api.podspec.devices import ALWAYS_REFUSED, classes, closed_in, host_paths
from edgek.controllers.scheduling.need import Need

GENERATE_SPEC = "sudo nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml"


def needs(pod: Pod, nodes: Sequence[Node]) -> Iterator[Need]:
    closed = get_condition(pod.status.conditions, DEVICES_ACCESSIBLE)
    grantable = closed_in(closed)
    for container in pod.spec.every_container:
        for name in classes(container):
            yield _of_class(name)
        for path in host_paths(pod.spec, container):
            if ALWAYS_REFUSED.fullmatch(path) or not grantable.get(path, True):
                continue
            # While the device is attached nowhere, the pod waits on a node that would offer it.
            # A pod that has its node needs no command if that node would offer it.
            met = has if not pod.spec.node_name and any(has(path, n) for n in nodes) else _grants
            command = host_command(DEVICE, path)
            yield Need(f"the device {path}", command, partial(met, path), required=False)


def of_runtime_class(
    name: str, found: RuntimeClass | None, nodes: Sequence[Node]
) -> Iterator[Need]:
    """Yield what a runtime class needs of a node. Only the handler nvidia affects placement."""
    if handler_of(name, found) == NVIDIA:
        need = _of_class(NVIDIA_GPU)
        # Podman's own runtime may be the handler of a class object, and no Node tells that.
        yield evolve(need, required=found is None or any(map(need.met, nodes)))


def _of_class(name: str) -> Need:
    grant = host_command(DEVICE, "DEVICE", "--class", name)
    command = GENERATE_SPEC if name == NVIDIA_GPU else grant
    return Need(f"a device of the class {name}", command, partial(_has_class, name))


def has(path: str, node: Node) -> bool:
    """Return whether the node offers the device, or one in that folder."""
    names = (name for d in node.status.devices if d.granted for name in (d.path, *d.links))
    return any(f"{name}/".startswith(f"{path}/") for name in names)


def _grants(path: str, node: Node) -> bool:
    patterns = (p for g in node.grants(DEVICE) for p in device_patterns(g))
    covers = (fnmatchcase(f"{path}/", f"{p}/*") or p.startswith(f"{path}/") for p in patterns)
    return any(covers) or has(path, node)


def _has_class(name: str, node: Node) -> bool:
    return name in node.status.allocatable
