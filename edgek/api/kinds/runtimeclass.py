"""RuntimeClass (node.k8s.io/v1): a name for the OCI runtime that a pod needs."""

from __future__ import annotations

from typing import Any, ClassVar

from edgek.api.kind import Kind
from edgek.api.machinery.rules import Findings, label_problem
from edgek.api.meta import Object
from edgek.util.classes import frozen

NVIDIA = "nvidia"  # a handler that CDI specs serve, and a class that needs no object, as on k3s
NVIDIA_GPU = "nvidia.com/gpu"


@frozen(kw_only=True)
class RuntimeClass(Object):
    API_VERSION = "node.k8s.io/v1"
    KIND = "RuntimeClass"
    handler: str = ""

    UNSUPPORTED = {
        "overhead": "add the overhead to the requests of the pod's containers",
        "scheduling": "set nodeSelector and tolerations in the pod",
    }
    IGNORED: ClassVar[dict[str, Any]] = {"overhead": ({},), "scheduling": ({},)}


def handler_of(name: str, found: RuntimeClass | None) -> str:
    """Return the handler of the class with this name, or "" if there is no such class."""
    return found.handler if found is not None else NVIDIA if name == NVIDIA else ""


def _validate(found: Findings, runtime: RuntimeClass) -> None:
    found.required("handler", runtime.handler, label_problem, "name an OCI runtime, such as crun")


def _validate_update(found: Findings, old: RuntimeClass, new: RuntimeClass) -> None:
    if new.handler != old.handler:
        found.forbidden(
            "handler", "cannot be changed", "delete the class and create it again", code="Immutable"
        )


KIND = Kind(
    RuntimeClass,
    plural="runtimeclasses",
    namespaced=False,
    validate=_validate,
    validate_update=_validate_update,
)
