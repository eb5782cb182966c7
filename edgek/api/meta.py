"""The types that all objects share: key, metadata, owner references, conditions and selectors.

Field names are Kubernetes' own, in snake_case here and in camelCase on the wire. A field with any
other wire name declares it, as in `wire("podIP")`. None means that a field is unset. The comment
beside or above a field is its description in `edgek explain`.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from operator import attrgetter
from typing import Any, NamedTuple

import attrs

from edgek.util.classes import field, frozen

StrMap = Mapping[str, str]
IntOrString = int | str
PRIMITIVE = ""  # the merge key of a list that is a set of plain values
# An annotation. A new value makes every node forget the object's oscillations and a claim's losses.
DISMISSED = "edgek.dev/dismissed-at"


def wire(name: str, default: Any = None, **kw: Any) -> Any:
    """An attrs field whose wire name is `name` (for acronyms: podIP, clusterIPs)."""
    return field(default=default, metadata={"wire": name}, **kw)


def always(default: Any = 0, **kw: Any) -> Any:
    """An attrs field that is written even when it holds its default (status.replicas: 0)."""
    return field(default=default, metadata={"always": True}, **kw)


def merged(key: str, *, wire: str = "", strategy: str = "") -> Any:
    """A list that a strategic merge patch merges entry by entry, matched by the wire field `key`.

    Conditions always merge by type. A patch replaces any other list as a whole."""
    return field(default=(), metadata={"merge_key": key, "wire": wire, "patch": strategy})


class ObjectKey(NamedTuple):
    """Identifies an object by kind, namespace ("" if cluster-scoped) and name.

    It is a tuple because queues, indexes and caches constantly create, hash and compare keys."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        where = f"{self.namespace}/" if self.namespace else ""
        return f"{self.kind} {where}{self.name}"

    def title_in(self, namespace: str) -> str:
        """How a message for the users of `namespace` names it. They see no other's names."""
        return str(self) if self.namespace == namespace else f"another namespace's {self.kind}"


@frozen(kw_only=True)
class OwnerReference:
    api_version: str
    kind: str
    name: str
    uid: str
    controller: bool | None = None
    block_owner_deletion: bool | None = None


@frozen(kw_only=True)
class ObjectMeta:
    name: str = ""
    namespace: str | None = None
    generate_name: str | None = None
    uid: str | None = None
    resource_version: str | None = None
    generation: int | None = None
    creation_timestamp: datetime | None = None
    deletion_timestamp: datetime | None = None
    deletion_grace_period_seconds: int | None = None
    labels: StrMap = field(factory=dict)
    annotations: StrMap = field(factory=dict)
    owner_references: tuple[OwnerReference, ...] = merged("uid")
    finalizers: tuple[str, ...] = merged(PRIMITIVE)

    UNSUPPORTED = {
        "managedFields": "the server sets it, and ignores it in a manifest",
        "selfLink": "an object's path follows from its kind, namespace and name",
    }

    def controller_ref(self) -> OwnerReference | None:
        """The one owner that manages this object, or None."""
        for owner in self.owner_references:
            if owner.controller:
                return owner
        return None


@frozen(kw_only=True)
class Condition:
    """One aspect of an object's state. `status` is "True", "False" or "Unknown"."""

    type: str
    status: str
    reason: str | None = None
    message: str | None = None
    observed_generation: int | None = None
    last_transition_time: datetime | None = None
    last_update_time: datetime | None = None  # When anything in it last changed (Deployments).
    last_probe_time: datetime | None = None  # When it was last checked (Pods).
    last_heartbeat_time: datetime | None = None  # When it was last reported (Nodes).
    facts: StrMap = field(factory=dict)  # What the message says, for members. Answers omit it.


@frozen(kw_only=True)
class LabelSelectorRequirement:
    key: str
    operator: str  # In, NotIn, Exists, DoesNotExist
    values: tuple[str, ...] = ()


@frozen(kw_only=True)
class LabelSelector:
    match_labels: StrMap = field(factory=dict)
    match_expressions: tuple[LabelSelectorRequirement, ...] = ()


@frozen(kw_only=True)
class ObjectReference:
    api_version: str | None = None
    kind: str | None = None
    namespace: str | None = None
    name: str | None = None
    uid: str | None = None
    resource_version: str | None = None
    field_path: str | None = None


@frozen(kw_only=True)
class Object:
    """The base class of every kind. Subclasses set API_VERSION and KIND."""

    API_VERSION = "v1"
    KIND = ""

    metadata: ObjectMeta = field(factory=ObjectMeta)

    @property
    def key(self) -> ObjectKey:
        return ObjectKey(self.KIND, self.metadata.namespace or "", self.metadata.name)


_content = attrgetter("status", "reason", "message", "observed_generation", "facts")


def set_condition(
    conditions: tuple[Condition, ...],
    new: Condition,
    now: datetime,
    *,
    update_time: bool = False,
) -> tuple[Condition, ...]:
    """Replace or add the condition of `new.type`; its transition time moves only when status does.

    With `update_time` also `lastUpdateTime` moves whenever anything changed (Deployments).
    Returns the same tuple when nothing changed, so that callers can compare by identity.
    """
    old = next((c for c in conditions if c.type == new.type), None)
    if old is not None and _content(old) == _content(new):
        return conditions
    moved = old is None or old.status != new.status
    since = now if moved or old is None else old.last_transition_time
    fresh = attrs.evolve(
        new, last_transition_time=since, last_update_time=now if update_time else None
    )
    if old is None:
        return (*conditions, fresh)
    return tuple(fresh if c.type == new.type else c for c in conditions)


def get_condition(conditions: tuple[Condition, ...], type_: str) -> Condition | None:
    for condition in conditions:
        if condition.type == type_:
            return condition
    return None
