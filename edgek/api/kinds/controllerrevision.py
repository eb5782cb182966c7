"""ControllerRevision (apps/v1): one pod template in the history of a DaemonSet or StatefulSet.

`data` is a strategic merge patch that restores the template, which is how `kubectl rollout undo`
uses it.
"""

from __future__ import annotations

from edgek.api.kind import Kind
from edgek.api.machinery.rules import Findings
from edgek.api.meta import Object, ObjectMeta, always, wire
from edgek.api.podspec.spec import PodSpec
from edgek.util.classes import field, frozen

REVISION_HASH = "controller-revision-hash"  # the label that names a pod's revision


@frozen(kw_only=True)
class RevisionTemplate:
    patch: str | None = wire("$patch")  # With "replace", it replaces the workload's whole template.
    metadata: ObjectMeta = field(factory=ObjectMeta)  # The labels and annotations of the pods.
    spec: PodSpec = field(factory=PodSpec)  # The specification of the pods.


@frozen(kw_only=True)
class RevisionSpec:
    template: RevisionTemplate = field(factory=RevisionTemplate)  # The saved pod template.


@frozen(kw_only=True)
class RevisionData:
    spec: RevisionSpec = field(factory=RevisionSpec)  # The saved part of the workload's spec.


@frozen(kw_only=True)
class ControllerRevision(Object):
    API_VERSION = "apps/v1"
    KIND = "ControllerRevision"
    data: RevisionData = field(factory=RevisionData)
    revision: int = always(0)


def _validate(found: Findings, revision: ControllerRevision) -> None:
    found.at_least("revision", revision.revision, 0)


def _validate_update(found: Findings, old: ControllerRevision, new: ControllerRevision) -> None:
    hint = "change the template of its DaemonSet or StatefulSet instead"
    found.unchanged("data", old.data, new.data, hint)


KIND = Kind(
    ControllerRevision,
    validate=_validate,
    validate_update=_validate_update,
)
