"""ReplicationController (v1): the older form of a ReplicaSet, with a plain map as its selector."""

from __future__ import annotations

from collections.abc import Mapping

from edgek.api.document import Document
from edgek.api.kind import Kind
from edgek.api.kinds.replicaset import ReplicaSetStatus
from edgek.api.machinery.indexes import hard_spread, selector_pair, template_labels
from edgek.api.meta import LabelSelector, StrMap
from edgek.api.podspec import replicated
from edgek.api.podspec.spec import PodTemplateSpec
from edgek.api.workload import OnNodeLost, Workload
from edgek.util.classes import evolve, field, frozen


@frozen(kw_only=True)
class ReplicationControllerSpec:
    replicas: int | None = None
    min_ready_seconds: int | None = None
    selector: StrMap | None = None
    template: PodTemplateSpec = field(factory=PodTemplateSpec)


@frozen(kw_only=True)
class ReplicationControllerStatus(ReplicaSetStatus):
    pass


@frozen(kw_only=True)
class ReplicationController(Workload):
    API_VERSION = "v1"
    KIND = "ReplicationController"
    ON_NODE_LOST = OnNodeLost.REPLACE
    SCALES = True
    spec: ReplicationControllerSpec = field(factory=ReplicationControllerSpec)
    status: ReplicationControllerStatus = field(factory=ReplicationControllerStatus)

    def selector(self) -> LabelSelector:
        return LabelSelector(match_labels=self.spec.selector or {})


def _default(rc: ReplicationController) -> ReplicationController:
    """The template's labels are the default for the selector and for the object's own labels."""
    labels = rc.spec.template.metadata.labels
    metadata = evolve(rc.metadata, labels=rc.metadata.labels or labels)
    spec = evolve(rc.spec, selector=rc.spec.selector or labels or None)
    filled: ReplicationController = replicated.default(evolve(rc, metadata=metadata, spec=spec))
    return filled


def _prepare_update(doc: Document, old: Document) -> Document:
    """Keeps the stored selector if the update has none: a new default would orphan the pods."""
    spec = doc.get("spec")
    if not isinstance(spec, Mapping) or spec.get("selector") not in (None, {}):
        return doc
    return {**doc, "spec": {**spec, "selector": old["spec"].get("selector")}}


KIND = Kind(
    ReplicationController,
    short=("rc",),
    categories=("all",),
    default=_default,
    validate=replicated.validate,
    prepare_update=_prepare_update,
    indexes={"selector": selector_pair, "template": template_labels, "spread": hard_spread},
)
