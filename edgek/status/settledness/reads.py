"""Notes what a verdict reads from the snapshot, so that only a change of that is judged again.

A read and a change each give a few marks, and the change may affect the read if they share one.
No kind has to declare what its verdict depends on.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Any, cast

from edgek.api.kinds.job import Job
from edgek.api.meta import LabelSelector, Object, ObjectKey, StrMap
from edgek.api.pod import Pod
from edgek.api.registry import KINDS
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.scheduler.priority import is_of_job
from edgek.controllers.settled import Verdict
from edgek.status.behaviours.registry import Remembering

ANYTHING = "*"  # Every change has this mark.
NOT_BATCH = "-"  # Every change has this one too, except those of Jobs and their pods.

# By an object's identity and the time: the object, its verdict and the marks of that.
Verdicts = dict[tuple[int, float], tuple[Object, Verdict, Iterable[Hashable]]]


class Reads(Remembering):
    """A snapshot that collects the marks of all that is read from it."""

    def __init__(self, snapshot: Snapshot, verdicts: Verdicts | None = None) -> None:
        self._snapshot = snapshot
        self._verdicts = {} if verdicts is None else verdicts
        self.marks: set[Hashable] = set()

    def verdict(self, obj: Object, now: float, judge: Callable[[Snapshot], Verdict]) -> Verdict:
        """Judge the object once for all that share `verdicts`. Each gets the marks of that."""
        known = self._verdicts.get((id(obj), now))
        if known is None:
            own = Reads(self._snapshot, self._verdicts)
            known = self._verdicts[id(obj), now] = obj, judge(cast("Snapshot", own)), own.marks
        self.marks.update(known[2])
        return known[1]

    def get(self, cls: type[Object], namespace: str, name: str) -> Object | None:
        return self.find(ObjectKey(cls.KIND, namespace, name))

    def find(self, key: ObjectKey) -> Object | None:
        self.marks.add(key)
        return self._snapshot.find(key)

    def list(
        self, cls: type[Object], namespace: str | None = None, selector: LabelSelector | None = None
    ) -> tuple[Object, ...]:
        label = next(iter(selector.match_labels.items()), ()) if selector is not None else ()
        self.marks.add(cls.KIND if namespace is None else (cls.KIND, namespace, *label))
        return self._snapshot.list(cls, namespace, selector)

    def has(self, cls: type[Object], namespace: str | None = None) -> bool:
        self.marks.add((cls.KIND, namespace, None))
        return self._snapshot.has(cls, namespace)

    def owned(self, cls: type[Object], owner_uid: str) -> tuple[Object, ...]:
        self.marks.add(owner_uid)
        return self._snapshot.owned(cls, owner_uid)

    def on_node(self, node_name: str) -> tuple[Object, ...]:
        return self.indexed(Pod, "node", node_name)

    def selecting(self, cls: type[Object], namespace: str, labels: StrMap) -> tuple[Object, ...]:
        found = self._snapshot.selecting(cls, namespace, labels)
        self.marks.update(((cls.KIND, namespace, None), *(obj.key for obj in found)))
        return found

    def indexed(self, cls: type[Object], index: str, value: str) -> tuple[Object, ...]:
        self.marks.add((cls.KIND, index, value))
        return self._snapshot.indexed(cls, index, value)

    def tombstoned(self, uid: str) -> bool:
        self.marks.add((uid,))
        return self._snapshot.tombstoned(uid)

    def is_deleted(self, key: ObjectKey) -> bool:
        self.marks.add(key)
        return self._snapshot.is_deleted(key)

    def derived(self, build: Callable[[Snapshot], object]) -> object:
        self.marks.add(ANYTHING)
        return self._snapshot.derived(build)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._snapshot, name)


def is_batch(obj: Object) -> bool:
    return isinstance(obj, Job) or (isinstance(obj, Pod) and is_of_job(obj))


def marks_of(obj: Object, prev: Object | None) -> Iterator[Hashable]:
    """Yield the marks of a change as `Cache.observe` reports it."""
    kind, namespace, _ = obj.key
    yield from (ANYTHING, obj.key, kind, (kind, namespace))
    if not is_batch(obj):
        yield NOT_BATCH
    for each in filter(None, (obj, prev)):
        yield from ((kind, namespace, *label) for label in each.metadata.labels.items())
        yield from (ref.uid for ref in each.metadata.owner_references)
        for index, values in KINDS.by_name[kind].indexes.items():
            yield from ((kind, index, value) for value in values(each))
    if prev is None or prev.metadata.uid != obj.metadata.uid:
        yield ((prev or obj).metadata.uid,)
    if prev is None or _selector(prev) != _selector(obj):
        yield from ((kind, namespace, None), (kind, None, None))


def _selector(obj: Object) -> object:
    return getattr(getattr(obj, "spec", None), "selector", None)
