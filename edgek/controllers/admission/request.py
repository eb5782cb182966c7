"""The input of an admission step, and the errors that a step raises."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Literal, Protocol, TypeVar

from edgek.api.codec import structure_lenient
from edgek.api.meta import Object, ObjectKey
from edgek.api.quantity import Resources
from edgek.api.registry import KINDS
from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.config import Config
from edgek.errors import EdgekError, FieldError, Forbidden, Invalid, NotFound
from edgek.util.classes import evolve, field, frozen

if TYPE_CHECKING:
    from edgek.controllers.access.authorizer import Rights

T = TypeVar("T", bound=Object)


class View(Protocol):
    """Read-only access to other objects. A controller's snapshot is one."""

    def find(self, key: ObjectKey) -> Object | None: ...
    def list(self, cls: type[T], namespace: str | None = None) -> tuple[T, ...]: ...
    def indexed(self, cls: type[T], index: str, value: str) -> tuple[T, ...]: ...
    @property
    def presence(self) -> NodeLiveness: ...


@frozen
class Tally:
    """The writes of one commit that have been admitted so far. They count together for quotas."""

    deleted: frozenset[str] = frozenset()  # the uids of the objects that the commit deletes
    admitted: dict[ObjectKey, Mapping[str, Any]] = field(factory=dict)
    rules: dict[ObjectKey, Object] = field(factory=dict)  # its quotas, limits and policies
    used: dict[ObjectKey, Resources] = field(factory=dict)  # by quota, including `admitted`

    def rules_of(self, cls: type[T], view: View, namespace: str) -> list[T]:
        """The namespace's objects of a kind that `rules` holds, as these writes leave them."""
        found = {it.key: it for it in view.list(cls, namespace)}
        for key, it in self.rules.items():
            if isinstance(it, cls) and key.namespace == namespace:
                found[key] = it
        return [it for _, it in sorted(found.items()) if it.metadata.uid not in self.deleted]


@frozen
class AdmissionRequest:
    """One write of one object. After the first step, `doc` is the valid document to store.

    For a deletion, `doc` and `old` are both the stored document.
    """

    doc: Mapping[str, Any]
    old: Mapping[str, Any] | None
    view: View
    config: Config | None = None  # Controllers have none.
    subresource: str = ""
    apply: bool = False  # An apply that omits `replicas` leaves the current number alone.
    delete: bool = False
    by_controller: bool = False
    was_stored: bool = False  # It comes from a backup, the trash or a joining host's store.
    validated: Object | None = None  # `doc` as a typed object, if the writer has validated it
    home: Callable[[], Mapping[str, str]] | None = None  # gives a new object's home annotations
    warnings: tuple[str, ...] = ()
    rights: Rights | None = None  # of the client, unless it is a cluster administrator
    tally: Tally = field(factory=Tally)

    @property
    def operation(self) -> Literal["create", "update", "delete"]:
        return "delete" if self.delete else "create" if self.old is None else "update"

    @property
    def key(self) -> ObjectKey:
        meta = self.doc["metadata"]
        return ObjectKey(self.doc["kind"], meta.get("namespace") or "", meta.get("name") or "")

    def typed(self) -> Object:
        """The object in typed form. This may decode it again, so call it only when needed."""
        return self.validated or structure_lenient(self.doc)

    def annotated(self, annotations: Mapping[str, str]) -> AdmissionRequest:
        """The request with these annotations in place of those that its document has."""
        meta = {**self.doc["metadata"], "annotations": annotations}
        return evolve(self, doc={**self.doc, "metadata": meta}, validated=None)


class Denied(Forbidden):
    """A step forbids the write. `cause` is the form for writers that report errors by field."""

    def __init__(self, message: str, cause: FieldError) -> None:
        super().__init__(message, hint=cause.hint)
        self.cause = cause


class OverLimit(Denied):
    """A ResourceQuota or LimitRange forbids the write."""

    def __init__(self, key: ObjectKey, reason: str, hint: str) -> None:
        kind = KINDS.by_name[key.kind]
        resource = f"{kind.plural}.{kind.group}".removesuffix(".")
        message = f'{resource} "{key.name}" is forbidden: {reason}'
        super().__init__(message, FieldError("", reason, hint))


class NamespaceNotFound(NotFound):
    """A new object names a namespace that does not exist."""

    def __init__(self, name: str) -> None:
        super().__init__(f'namespaces "{name}" not found')
        hint = f"run `edgek create namespace {name}` first, or put the Namespace in the same file"
        self.cause = FieldError("metadata.namespace", self.message, hint)


def field_errors(error: EdgekError) -> tuple[FieldError, ...]:
    """Any error of the chain as errors of fields, which can be given a place in a file."""
    if isinstance(error, Denied | NamespaceNotFound):
        return (error.cause,)
    if isinstance(error, Invalid) and error.errors:
        return error.errors
    return (FieldError("", error.message, error.hint),)
