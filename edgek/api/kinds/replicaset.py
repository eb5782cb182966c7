"""ReplicaSet (apps/v1): keeps a number of identical pods running."""

from __future__ import annotations

from edgek.api.kind import Kind
from edgek.api.machinery.indexes import all_labels, hard_spread, selector_pair, template_labels
from edgek.api.meta import Condition, LabelSelector, always
from edgek.api.podspec import replicated
from edgek.api.podspec.spec import PodTemplateSpec
from edgek.api.workload import OnNodeLost, Workload
from edgek.util.classes import field, frozen

TEMPLATE_HASH = "pod-template-hash"  # distinguishes the ReplicaSets of a Deployment


@frozen(kw_only=True)
class ReplicaSetSpec:
    replicas: int | None = None
    min_ready_seconds: int | None = None
    selector: LabelSelector | None = None
    template: PodTemplateSpec = field(factory=PodTemplateSpec)


@frozen(kw_only=True)
class ReplicaSetStatus:
    replicas: int = always(0)
    fully_labeled_replicas: int | None = None
    ready_replicas: int | None = None
    available_replicas: int | None = None
    observed_generation: int | None = None
    conditions: tuple[Condition, ...] = ()

    UNSUPPORTED = {"terminatingReplicas": "edgek does not report it"}


@frozen(kw_only=True)
class ReplicaSet(Workload):
    API_VERSION = "apps/v1"
    KIND = "ReplicaSet"
    ON_NODE_LOST = OnNodeLost.REPLACE
    SCALES = True
    GENERATED_LABELS = (TEMPLATE_HASH,)
    spec: ReplicaSetSpec = field(factory=ReplicaSetSpec)
    status: ReplicaSetStatus = field(factory=ReplicaSetStatus)


KIND = Kind(
    ReplicaSet,
    short=("rs",),
    categories=("all",),
    default=replicated.default,
    validate=replicated.validate,
    validate_update=replicated.validate_update,
    accepts_update=replicated.keeps_selector,
    indexes={
        "label": all_labels,
        "selector": selector_pair,
        "template": template_labels,
        "spread": hard_spread,
    },
)
