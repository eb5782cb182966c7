"""PriorityClass (scheduling.k8s.io/v1): a name for a pod priority."""

from __future__ import annotations

from edgek.api.kind import Kind
from edgek.api.machinery.rules import Findings
from edgek.api.meta import Object, always
from edgek.api.podspec.validation import PREEMPTION
from edgek.util.classes import frozen

PRIORITY_MAX = 1_000_000_000  # Kubernetes reserves higher values


@frozen(kw_only=True)
class PriorityClass(Object):
    API_VERSION = "scheduling.k8s.io/v1"
    KIND = "PriorityClass"
    value: int = always(0)  # A higher value is more important.
    global_default: bool | None = None
    description: str | None = None
    preemption_policy: str | None = None  # PreemptLowerPriority, Never


def _validate(found: Findings, pc: PriorityClass) -> None:
    found.at_least("value", pc.value, -PRIORITY_MAX, PRIORITY_MAX)
    found.one_of("preemptionPolicy", pc.preemption_policy, PREEMPTION)
    if pc.metadata.name.startswith("system-"):
        found.forbidden("metadata.name", "names that begin with system- are reserved")


KIND = Kind(
    PriorityClass,
    plural="priorityclasses",
    short=("pc",),
    namespaced=False,
    validate=_validate,
)
