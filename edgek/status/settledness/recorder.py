"""Turns the cache's changes into the history. It does no I/O, and nothing while nothing changes."""

from __future__ import annotations

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.meta import DISMISSED, Object
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Author, Event
from edgek.cluster.store.documents import MACHINES
from edgek.cluster.store.edits.authors import CLIENT, CONTROLLER, FILE
from edgek.controllers.admission.reserved import RECORDS_NAMESPACE, RECORDS_PREFIX
from edgek.status.settledness import fields, nodes, pods


class Recorder:
    def __init__(self, me: str, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self.absences = nodes.Absences(me, snapshot)

    def observe(self, obj: Object, prev: Object | None, event: Event | None, now: float) -> None:
        """Record a change as `Cache.observe` reports it. `event` is its cause, if it has one."""
        snapshot, author = self._snapshot, event.author if event is not None else None
        # A node that catches up receives a day's writes in a second, so their own times count.
        at = min(now, author.at) if author is not None else now
        gone = prev is None and snapshot.find(obj.key) is None
        if gone or (prev is not None and prev.metadata.uid != obj.metadata.uid):
            snapshot.history.forget(obj.key)
            prev = None
        if isinstance(obj, Pod):
            by = pods.Deleter()
            if author is not None and author.name and obj.metadata.deletion_timestamp:
                by = pods.Deleter(self._describe(author), author.name.startswith(CLIENT))
            pods.record(obj, prev if isinstance(prev, Pod) else None, gone, by, snapshot, at)
        elif isinstance(obj, Node) and isinstance(prev, Node):
            nodes.record(obj, prev, snapshot, at)
        if prev is None:
            return
        if prev.metadata.generation != obj.metadata.generation:  # The cause may be gone.
            snapshot.history.forget(obj.key, pods.CHURN)
            if obj.KIND.endswith("Autoscaler"):
                snapshot.history.forget(obj.key, fields.SCALING)
        if obj.metadata.annotations.get(DISMISSED) != prev.metadata.annotations.get(DISMISSED):
            self._dismiss(obj, at)
        elif event is not None and author is not None and author.edited:
            self._edited(obj, event, author, at)

    def _dismiss(self, obj: Object, at: float, depth: int = 2) -> None:
        """Forget the history of the object, and of what it owns down to its pods."""
        self._snapshot.history.forget(obj.key)
        if isinstance(obj, Pod):
            self._snapshot.history.edit(obj.key).dismissed_at = at
        for owned in self._snapshot.owned(Object, obj.metadata.uid or "") if depth else ():
            self._dismiss(owned, at, depth - 1)

    def _edited(self, obj: Object, event: Event, author: Author, at: float) -> None:
        snapshot, key = self._snapshot, obj.key
        is_record = key.namespace == RECORDS_NAMESPACE and key.name.startswith(RECORDS_PREFIX)
        if event.prev is None or is_record:  # A file's record changes with the file's objects.
            return
        by_user = author.name.startswith((CLIENT, FILE))
        managed = obj.metadata.controller_ref() is not None or key.kind in MACHINES
        if managed and not by_user and not snapshot.history.of(key).series:
            return
        # A write without an author's name may be a client's.
        counts = by_user or not (managed or author.name)
        user = author.name.partition(" with ")[0]
        party = f"{user} {author.node}" if user.partition("/")[2] else ""
        by = fields.Writer(self._describe(author), party)
        for path, old, new in fields.changed(event.prev, event.doc):
            scales = path == fields.REPLICAS and not by_user
            scaler = fields.autoscaler_of(key, snapshot) if scales else None
            if scaler is None:
                fields.record(key, path, new, by, counts, snapshot, at)
            else:
                fields.record_scaling(scaler, key, old or 0, new or 0, snapshot, at)
                name = f"{scaler.KIND} {scaler.metadata.name}"
                fields.record(key, path, new, fields.Writer(name, name), False, snapshot, at)

    def _describe(self, author: Author) -> str:
        """For example, "alice with kubectl scale on attic" or "the file web.yaml on shed"."""
        kind, slash, name = author.name.partition("/")
        if kind + slash == CONTROLLER:
            return f"the {name} controller" if name else "a controller"
        if kind + slash == FILE:
            name = f"the file {name}" if name else "a file"
        members = self._snapshot.list(Member)
        node = next((m.metadata.name for m in members if m.spec.node_id == author.node), "")
        return f"{name or 'a client'}{f' on {node}' if node else ''}"
