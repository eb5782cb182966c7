"""The store's interface: types for writes, revisions and events. `disk/lmdb.py` implements it.

The store keeps *documents* (dicts in wire format) rather than typed objects, so that a field
written by a newer edgek survives a pass through an older one. It knows only what the registry says
about a document: which fields belong to which register (spec, scale, labels[k], annotations[k],
finalizers[f], deletion, allocation, binding, status).

A commit that contains a durable write is synced to disk before it is acknowledged. A commit with
only `PutStatus` or volatile kinds (Event) stays in memory and is visible at once. It is persisted
by the next durable commit, by a flush every `status_flush_s`, or at close.
"""

from __future__ import annotations

from collections.abc import Awaitable, Mapping, Sequence
from enum import Enum
from typing import Any, NamedTuple, NewType, Protocol

from edgek.api.document import Document as Document
from edgek.api.meta import ObjectKey, OwnerReference
from edgek.cluster.replication.foreign import Flag, ForeignWrite
from edgek.cluster.replication.registers import WriteStamp
from edgek.util.classes import field, frozen

MANAGERS = "managers"  # a key in the `applied` register
Revision = NewType("Revision", int)  # node prefix (24 bits) << 39 | local revision (39 bits)


class EventType(Enum):
    ADDED = "ADDED"
    MODIFIED = "MODIFIED"
    DELETED = "DELETED"


class Author(NamedTuple):
    """The write behind a change (`authors.py`)."""

    at: float  # seconds since the epoch, by the cluster's hybrid clock
    node: str  # the id of the node that accepted it
    name: str  # "" if it was not recorded
    edited: bool  # whether it changed more than the status and other fields that edgek sets


@frozen
class Event:
    """One change, in the order of revisions. For DELETED `doc` is the last state."""

    revision: Revision
    type: EventType
    key: ObjectKey
    doc: Document
    prev: Document | None  # None for ADDED, and if it has been compacted
    author: Author | None = field(default=None, eq=False)  # only for MODIFIED, and not in a replay
    writer: str = field(default="", eq=False)  # as in `authors.py`, only for this host's commits


# --- Writes --------------------------------------------------------------------------------
# `uid`: apply only to that incarnation, else Conflict (NotFound if nothing lives there).
# `expected`: apply only at that resourceVersion, else Conflict. None: unconditional.
# `manager`: who owns the changed fields afterwards, if the object has managedFields.
# `managed_fields`: replaces them instead (`ownership.py`). Those in `doc` are ignored.


@frozen
class Create:
    """Raises AlreadyExists. The store sets uid, creationTimestamp, generation, resourceVersion.

    A restore sets the last two fields. Each value in `doc` that is in `referents` becomes the uid
    of that object, which the same commit may have created. `born` is the creationTimestamp."""

    key: ObjectKey
    doc: Document
    managed_fields: Sequence[Document] | None = None
    referents: Mapping[str, ObjectKey] | None = None
    born: str = ""


@frozen
class Replace:
    """PUT of everything but status: stamps only the registers that differ from what is stored
    (or, with `base`, from what the writer had read: a field that the writer did not change is left
    as it now is). A Replace that changes nothing commits nothing and keeps the revision.
    Removing the last finalizer of an object whose deletion is due completes the deletion.
    Allocation and binding registers are not touched by it: a differing value there is ignored."""

    key: ObjectKey
    doc: Document
    expected: Revision | None = None
    uid: str | None = None
    base: Document | None = None
    manager: str = ""
    managed_fields: Sequence[Document] | None = None


@frozen
class Apply:
    """Applies a manifest from a user or a dropped file, and creates the object if it is missing.
    Otherwise the payload is replaced and the document's labels, annotations and finalizers are set.
    Keys that an earlier Apply set and this one omits are removed, and other keys stay. `scale` is
    written only if the document has replicas. Allocation and binding are treated as in Replace.
    `doc` is validated and defaulted, except that omitted replicas stay omitted."""

    key: ObjectKey
    doc: Document
    expected: Revision | None = None
    # The agent's own annotations. Watchers see them in the same event, and no Apply removes them.
    records: Mapping[str, str] = field(factory=dict)


@frozen
class PutStatus:
    """Replaces the status register. An unchanged status gets no new revision. It stays in memory at
    first, unless `durable` is set for a status that must survive a crash."""

    key: ObjectKey
    status: Document
    uid: str | None = None
    expected: Revision | None = None
    durable: bool = False


@frozen
class Scale:
    key: ObjectKey
    replicas: int
    uid: str | None = None
    expected: Revision | None = None
    manager: str = ""
    managed_fields: Sequence[Document] | None = None


@frozen
class Bind:
    """Binds a uid once. Binding again to the same node does nothing, and to another is Conflict."""

    key: ObjectKey
    node_name: str
    uid: str | None = None


@frozen
class Allocate:
    """Fields of the allocation register, by the registry's wire paths
    ({"spec.clusterIP": "10.96.0.7", "spec.ports.0.nodePort": 30080})."""

    key: ObjectKey
    fields: Mapping[str, Any]
    uid: str | None = None


@frozen
class Delete:
    """Raises the deletion register. With `grace_s` 0 and no finalizers left: a tombstone, and
    the object is gone. With `grace_s` > 0: deletionTimestamp = now + grace and the object stays
    until a Delete with grace_s=0 (the node agent's, when the containers have stopped).
    A second Delete may only shorten the grace. Deleting what is gone raises NotFound."""

    key: ObjectKey
    uid: str | None = None
    expected: Revision | None = None
    grace_s: int = 0
    add_finalizers: tuple[str, ...] = ()  # "orphan", "foregroundDeletion"


@frozen
class PutEvent:
    """Creates an Event object, or raises its count if that name is already in the ring buffer.

    Only edgek writes it, and each one also goes to `cluster/journal`."""

    key: ObjectKey
    doc: Document
    controller: OwnerReference | None = None  # of the Event's object, which may be gone already


@frozen
class Restore:
    """Writes again either value of a conflict (`replica.conflicts`), identified by its register
    and stamp. The value in effect dismisses the others. Raises NotFound if there is no such value.

    If the register was written since the value lost, it raises Conflict unless `replaces` is the
    stamp of the value in effect, which then becomes a lost edit."""

    key: ObjectKey
    register: str
    stamp: WriteStamp
    replaces: WriteStamp | None = None


@frozen
class DismissDropped:
    """Ends the count of the object's lost edits that exceeded the limits (`lost_edits.py`)."""

    key: ObjectKey


@frozen
class DismissEdit:
    """Gives up an edit that lost to the deletion of that incarnation (`replica.deleted_edits`)."""

    key: ObjectKey
    uid: str
    stamp: WriteStamp


@frozen
class RaiseLevel:
    """Raises this store's feature level, for good. It is synced, and is not replicated."""

    level: int


Write = Create | Replace | Apply | PutStatus | Scale | Bind | Allocate | Delete | PutEvent | Restore


Dismissal = DismissEdit | DismissDropped
# ForeignWrite is what others wrote: replication/foreign.py
AnyWrite = Write | Dismissal | RaiseLevel | ForeignWrite


@frozen
class Written:
    """The result of one write. `doc` is the current object, or its last state after a completed
    Delete. `changed` is False if the write changed nothing."""

    revision: Revision
    doc: Document
    changed: bool = True
    deleted: bool = False


@frozen
class Adopted(Written):
    """The result of an Adopt or Absorb: objects with a new conflict to show to users, and stamps
    from a clock far ahead of ours that no node has flagged yet."""

    conflicts: tuple[ObjectKey, ...] = ()
    skewed: tuple[Flag, ...] = ()


@frozen
class Listing:
    """A consistent snapshot: every document of the kind as of `revision`. Sorted by key.
    `next` is the key to continue after, or None."""

    revision: Revision
    docs: tuple[Document, ...]
    next: ObjectKey | None = None
    remaining: int = 0


@frozen
class StoreStatistics:
    revision: Revision
    objects: int
    bytes_written_today: int  # bytes handed to the disk by commits
    commits_today: int
    watchers: int
    map_bytes_used: int
    read_only_reason: str = field(default="")  # "" when writable
    clock_behind_s: int = 0  # how far the wall clock is behind the newest stamp given


class Watcher(Protocol):
    """Async-iterates Events in order. Raises Compacted when it fell behind its bounded buffer
    or its start is no longer kept: list again, watch from there. Use as a context manager."""

    def __enter__(self) -> Watcher: ...
    def __exit__(self, *exc: object) -> None: ...
    def __aiter__(self) -> Watcher: ...
    async def __anext__(self) -> Event: ...
    async def batch(self) -> list[Event]:
        """Waits for at least one event, returns all that are ready."""
        ...

    @property
    def revision(self) -> Revision:
        """The newest revision this watcher has seen or may skip to (for bookmarks)."""
        ...


class Store(Protocol):
    """Reads are inline and take microseconds; never hold one across an await."""

    @property
    def level(self) -> int:
        """The feature level that an agent needs to open this store. It is on the disk already."""
        ...

    @property
    def node_id(self) -> str: ...
    def get(self, key: ObjectKey) -> Document | None: ...
    def list(
        self,
        kind: str,
        namespace: str = "",
        *,
        limit: int = 0,
        after: ObjectKey | None = None,
    ) -> Listing: ...
    def revision(self) -> Revision: ...
    def tombstoned(self, uid: str) -> bool:
        """True when that incarnation is known to be deleted. Absence alone proves nothing."""
        ...

    def is_deleted(self, key: ObjectKey) -> bool:
        """True if an object of that name is known to be deleted and none exists now."""
        ...

    def applied_keys(self, key: ObjectKey) -> Mapping[str, Sequence[str]]:
        """The labels, annotations and finalizers that an apply removes if it omits them."""
        ...

    def last_write(self, key: ObjectKey) -> WriteStamp:
        """The write that gave an object its content, or NO_STAMP if the object is not stored."""
        ...

    def last_client_edit(self, key: ObjectKey) -> WriteStamp:
        """The last edit of an object through the API, or NO_STAMP if there is none."""
        ...

    def commit(
        self, writes: Sequence[Write | Dismissal | RaiseLevel]
    ) -> Awaitable[Sequence[Written]]:
        """All or nothing, one transaction, synced before it returns if any write is durable.
        Raises the first write's error (`.index` names which); then nothing was applied.
        Raises TooManyRequests when the writer's queue is at its limit,
        StoreUnavailable when the disk refuses. Once queued it is not undone by cancellation."""
        ...

    def watch(self, kinds: Sequence[str] | None = None, since: Revision | None = None) -> Watcher:
        """Events after `since` (now, if None) for these kinds (all, if None). Raises Compacted."""
        ...

    async def changes_since(self, kind: str, since: Revision) -> Sequence[Event]:
        """The events of one kind up to the moment of the return. Raises Compacted."""
        ...

    def statistics(self) -> StoreStatistics: ...


def key_in(doc: Document) -> ObjectKey:
    return ObjectKey(doc["kind"], doc["metadata"].get("namespace") or "", doc["metadata"]["name"])
