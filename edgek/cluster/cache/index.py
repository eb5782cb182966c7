"""The in-memory snapshot of typed objects, indexed by name, owner, node, label and address.

`cache.py` fills it, and readers get only immutable values. Each kind has one `Table`, which keeps
its names sorted for listings and has posting lists for `Kind.indexes`. A posting list with one
entry is stored as that entry and becomes a sorted list at two. Most have one, and 30,000 lists
would use more memory than the objects themselves.

All access is synchronous in trio's thread, so code sees a consistent state until it awaits, and
must read again afterwards. A long reader takes a `frozen` index instead.
"""

from __future__ import annotations

import copy
from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator
from operator import attrgetter
from typing import Any, TypeVar, cast

from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL as SERVICE_NAME_LABEL
from edgek.api.machinery.indexes import ANY, all_labels, label_pair
from edgek.api.meta import LabelSelector, Object, ObjectKey, StrMap
from edgek.api.pod import Pod
from edgek.api.registry import KINDS
from edgek.api.selectors import matches
from edgek.cluster.cache.history import History
from edgek.cluster.cache.node_liveness import EVERYBODY, NodeLiveness
from edgek.cluster.replication.copies import Copies

T = TypeVar("T", bound=Object)
V = TypeVar("V")
Name = tuple[str, str]  # namespace, name
Values = Callable[[Any], Iterable[str]]

_UID = attrgetter("uid")


def owner_uids(obj: Object) -> Iterator[str]:
    return map(_UID, obj.metadata.owner_references)


class Table:
    """All objects of one kind."""

    def __init__(self, cls: type[Object]) -> None:
        self.objects: dict[Name, Object] = {}
        self.order: list[Name] = []  # sorted
        self.indexes: dict[str, Values] = {"owner": owner_uids, **KINDS.of(cls).indexes}
        # index -> value -> the one member, or the sorted members
        self.postings: dict[str, dict[str, Name | list[Name]]] = {i: {} for i in self.indexes}
        self.memos: dict[int, dict[object, Any]] = {}  # by the identity of a stored object
        self.is_shared = False  # A frozen index has it too, so only a copy may be changed.

    def copy(self) -> Table:
        other = copy.copy(self)
        other.objects, other.order = self.objects.copy(), self.order.copy()
        other.postings = {
            index: {value: it.copy() if isinstance(it, list) else it for value, it in found.items()}
            for index, found in self.postings.items()
        }
        other.memos, other.is_shared = self.memos.copy(), False
        return other

    def put(self, name: Name, obj: Object) -> Object | None:
        prev = self.objects.get(name)
        if prev is None:
            insort(self.order, name)
        self.memos.pop(id(prev), None)
        self.objects[name] = obj
        for index, values in self.indexes.items():
            old = set(values(prev)) if prev is not None else set()
            new = set(values(obj))
            if old == new:
                continue
            for value in old - new:
                self._unfile(index, value, name)
            for value in new - old:
                self._file(index, value, name)
        return prev

    def pop(self, name: Name) -> Object | None:
        prev = self.objects.pop(name, None)
        if prev is None:
            return None
        self.memos.pop(id(prev), None)
        del self.order[bisect_left(self.order, name)]
        for index, values in self.indexes.items():
            for value in set(values(prev)):
                self._unfile(index, value, name)
        return prev

    def under(self, index: str, value: str) -> list[Name]:
        """Names filed under one value, sorted. The list is valid until the next change."""
        found = self.postings[index].get(value)
        if found is None:
            return []
        return found if isinstance(found, list) else [found]

    def names(self, namespace: str | None) -> list[Name]:
        if namespace is None:
            return self.order
        low = bisect_left(self.order, (namespace, ""))
        high = bisect_left(self.order, (namespace + "\0", ""))
        return self.order[low:high]

    def _file(self, index: str, value: str, name: Name) -> None:
        postings = self.postings[index]
        found = postings.get(value)
        if found is None:
            postings[value] = name
        elif isinstance(found, list):
            insort(found, name)
        else:
            postings[value] = sorted((found, name))

    def _unfile(self, index: str, value: str, name: Name) -> None:
        postings = self.postings[index]
        found = postings[value]
        if isinstance(found, list):
            del found[bisect_left(found, name)]
            if len(found) == 1:
                postings[value] = found[0]
        else:
            del postings[value]


class Index:
    """The implementation of `Snapshot`.

    The store answers `tombstoned` and `is_deleted`, since only it keeps tombstones. The runtime
    answers `owns`, and replication `copies`, once there are other members. The cache sets
    `presence`.
    """

    def __init__(
        self,
        classes: Iterable[type[Object]] | None = None,
        tombstoned: Callable[[str], bool] = lambda uid: False,
    ) -> None:
        chosen = classes if classes is not None else (k.cls for k in KINDS.kinds)
        self._tables: dict[str, Table] = {cls.KIND: Table(cls) for cls in chosen}
        self.tombstoned = tombstoned
        self.is_deleted: Callable[[ObjectKey], bool] = lambda key: False
        self.owns: Callable[[Object], bool] = lambda obj: True
        self.copies: Callable[[Object], Copies] = lambda obj: Copies()
        self.presence: NodeLiveness = EVERYBODY
        self.history = History()
        self._derived: dict[object, tuple[NodeLiveness, Any]] = {}

    # --- writing: the cache only -------------------------------------------------------------

    def put(self, obj: Object) -> Object | None:
        """Store the object and return its previous state."""
        return self._to_change(obj.KIND).put(_name(obj), obj)

    def pop(self, key: ObjectKey) -> Object | None:
        return self._to_change(key.kind).pop((key.namespace, key.name))

    def _to_change(self, kind: str) -> Table:
        self._derived.clear()
        if self._tables[kind].is_shared:
            self._tables[kind] = self._tables[kind].copy()
        return self._tables[kind]

    def frozen(self) -> Index:
        """Return the present state, which later changes leave alone, for a reader that awaits.

        The two share each table until its next change."""
        for table in self._tables.values():
            table.is_shared = True
        other = copy.copy(self)
        other._tables, other._derived = self._tables.copy(), {}
        other.history = self.history.copy()
        return other

    # --- reading -----------------------------------------------------------------------------

    def get(self, cls: type[T], namespace: str, name: str) -> T | None:
        return cast("T | None", self._tables[cls.KIND].objects.get((namespace, name)))

    def find(self, key: ObjectKey) -> Object | None:
        table = self._tables.get(key.kind)
        return table.objects.get((key.namespace, key.name)) if table else None

    def list(
        self, cls: type[T], namespace: str | None = None, selector: LabelSelector | None = None
    ) -> tuple[T, ...]:
        table = self._tables[cls.KIND]
        if selector is None:
            return self._objects(cls, table.names(namespace))
        found = self._objects(cls, self._candidates(table, namespace, selector))
        return tuple(obj for obj in found if matches(selector, obj.metadata.labels))

    def has(self, cls: type[Object], namespace: str | None = None) -> bool:
        return bool(self._tables[cls.KIND].names(namespace))

    def owned(self, cls: type[T], owner_uid: str) -> tuple[T, ...]:
        if cls.KIND:
            return self._objects(cls, self._tables[cls.KIND].under("owner", owner_uid))
        return tuple(
            cast("T", table.objects[name])
            for table in self._tables.values()
            for name in table.under("owner", owner_uid)
        )

    def on_node(self, node_name: str) -> tuple[Pod, ...]:
        return self.indexed(Pod, "node", node_name)

    def indexed(self, cls: type[T], index: str, value: str) -> tuple[T, ...]:
        return self._objects(cls, self._tables[cls.KIND].under(index, value))

    def selecting(self, cls: type[T], namespace: str, labels: StrMap) -> tuple[T, ...]:
        table = self._tables[cls.KIND]
        pairs = [label_pair(namespace, k, v) for k, v in labels.items()]
        names = {
            name
            for pair in (*pairs, label_pair(namespace, ANY, ANY))
            for name in table.under("selector", pair)
        }
        return tuple(
            obj
            for obj in self._objects(cls, sorted(names))
            if matches(cast("Any", obj).spec.selector, labels)
        )

    def derived(self, build: Callable[[Any], V]) -> V:
        known = self._derived.get(build)
        if known is None or known[0] is not self.presence:
            known = self._derived[build] = self.presence, build(self)
        return cast("V", known[1])

    def memo(self, build: Callable[[T], V], obj: T) -> V:
        table = self._tables[obj.KIND]
        known = table.memos.get(id(obj))
        if known is None:
            if table.objects.get(_name(obj)) is not obj:
                return build(obj)
            known = table.memos[id(obj)] = {}
        if build not in known:
            known[build] = build(obj)
        return cast("V", known[build])

    def all(self) -> Iterator[Object]:
        for table in self._tables.values():
            yield from table.objects.values()

    def count(self) -> int:
        return sum(len(table.objects) for table in self._tables.values())

    @property
    def kinds(self) -> tuple[str, ...]:
        return tuple(self._tables)

    # --- helpers -----------------------------------------------------------------------------

    def _objects(self, cls: type[T], names: Iterable[Name]) -> tuple[T, ...]:
        return cast("tuple[T, ...]", tuple(map(self._tables[cls.KIND].objects.__getitem__, names)))

    def _candidates(
        self, table: Table, namespace: str | None, selector: LabelSelector
    ) -> Iterable[Name]:
        """The shortest posting list that must hold every match, else the whole namespace."""
        file_label = table.indexes.get("label")
        if namespace is None or file_label is None:
            return table.names(namespace)
        pairs = [
            (k, v)
            for k, v in selector.match_labels.items()
            if file_label is all_labels or k == SERVICE_NAME_LABEL
        ]
        if not pairs:
            return table.names(namespace)
        lists = (table.under("label", label_pair(namespace, k, v)) for k, v in pairs)
        return min(lists, key=len)


def _name(obj: Object) -> Name:
    return (obj.metadata.namespace or "", obj.metadata.name)
