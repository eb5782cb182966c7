"""Records fields that writers set back and forth, and autoscalers that oscillate.

A writer is a user, a file or a controller on one host, and one writer alone is never a fight. A
program's name is what the client says of itself, so this is no audit log.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice, pairwise
from typing import Any, NamedTuple

from edgek.api import records
from edgek.api.autoscalers import autoscalers_of
from edgek.api.kinds.persistentvolumeclaim import SELECTED_NODE
from edgek.api.meta import Object, ObjectKey
from edgek.cluster.cache.history import CYCLES
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document

FIGHT_WINDOW_S = 600.0
# One person may stop an application with one command and start it with another. Two programs of one
# user on one host are therefore a fight only after this many cycles.
ONE_USER_CYCLES = 2 * CYCLES
CHANGES_KEPT = 2 * ONE_USER_CYCLES  # of one field
FIELDS_MAX = 8  # of one write
REPLICAS = "spec.replicas"

SCALING = "scaling"
SCALING_WINDOW_S = 1800.0
UNDONE_S = 45.0  # A scale-down that is undone this soon was a mistake and not a change of load.
UNDONE_BY_ONE_S = 15.0
UNDONE_FACTOR = 1.25  # A smaller step up is ordinary tracking.

_ROUTINE = (
    "metadata.annotations.edgek.dev/",
    f"metadata.annotations.{records.PREFIX}",
    "metadata.annotations.kubectl.kubernetes.io/last-applied-configuration",
    "metadata.annotations.deployment.kubernetes.io/revision",  # `replace` drops it every time.
    f"metadata.annotations.{SELECTED_NODE}",  # It follows a volume that moves.
)


class Writer(NamedTuple):
    name: str  # as it is shown, with the program and the host
    party: str  # the user, file or controller with its host; "" if it may be anybody


class Change(NamedTuple):
    at: float
    number: int | None
    digest: int  # The value is not kept, since it may be large or secret.
    writer: str
    party: str


def changed(old: Document, new: Document) -> Iterator[tuple[str, Any, Any]]:
    """Yield the path, the old and the new value of each changed field that users can write."""
    found = _differences(_writable(old), _writable(new), "")
    return islice((f for f in found if not f[0].startswith(_ROUTINE)), FIELDS_MAX)


def record(
    key: ObjectKey, path: str, value: Any, by: Writer, counts: bool, snapshot: Snapshot, at: float
) -> None:
    """Record a change. It is a cycle if it `counts` and restores a value that another writer has
    replaced. Controllers and autoscalers do not count: they only react to what others write."""
    if not counts and path not in snapshot.history.of(key).series:
        return
    series = snapshot.history.series(key, path, "FieldFight", FIGHT_WINDOW_S)
    new = Change(at, value if type(value) is int else None, hash(repr(value)), *by)
    recent = [c for c in series.notes or () if abs(at - c.at) <= FIGHT_WINDOW_S]
    series.notes = changes = (*recent[1 - CHANGES_KEPT :], new)
    same = _contested(changes, [c.party and c.writer for c in changes])
    if not counts or len(same) < 2:
        return
    by_parties = _contested(changes, [c.party for c in changes])
    if series.finding(at) is not None:
        series.add(at)
    elif (len(by_parties) >= CYCLES or len(same) >= ONE_USER_CYCLES) and _turns_often(changes):
        series.reset()
        for time in same[-CYCLES:]:
            series.add(time)
    else:
        return
    for change in changes:
        series.blame(change.writer)
    numbers = [str(c.number) for c in changes[-4:] if c.number is not None]
    values = f" ({', '.join(numbers)})" if numbers else ""
    series.what = f"{path} is set back and forth{values}: it returned to an earlier value"
    series.remedy = "let only one writer set this field: stop the others, or make them agree"


def _contested(changes: Sequence[Change], writers: Sequence[str]) -> list[float]:
    """Return the times at which the field got its present value between the changes of others.

    The result is empty unless the last change is such a one. "" is a writer that is unknown.
    """
    around = zip(changes, writers, ("", *writers), (*writers[1:], ""), strict=False)
    found = [c for c, writer, before, after in around if not writer or before != writer != after]
    if not found or found[-1] is not changes[-1]:
        return []
    return [c.at for c in found if c.digest == changes[-1].digest]


def _turns_often(changes: tuple[Change, ...]) -> bool:
    """A number that goes up and down in steps passes the same values without oscillating."""
    numbers = [c.number for c in changes if c.number is not None]
    if len(numbers) < len(changes):
        return True
    rises = [a < b for a, b in pairwise(numbers)]
    return sum(a != b for a, b in pairwise(rises)) >= CYCLES


def record_scaling(
    scaler: Object, target: ObjectKey, old: int, new: int, snapshot: Snapshot, at: float
) -> None:
    """Record an autoscaler's step. A cycle is a scale-down that it soon undoes.

    Only cycles in a row begin an oscillation."""
    series = snapshot.history.series(target, SCALING, "AutoscalerOscillation", SCALING_WINDOW_S)
    snapshot.history.edit(scaler.key).series[SCALING] = series
    pending: tuple[float, int] | None = series.notes  # the last scale-down: its time and result
    if new > old and pending is not None and _undoes(pending[1], new, at - pending[0]):
        series.notes = None
        series.what = (
            f"the replicas of {target} oscillate (last from {pending[1]} to {new}): "
            "a scale-down was soon undone"
        )
        series.remedy = "lengthen the autoscaler's scale-down stabilization, or raise minReplicas"
        series.add(at)
        series.blame(f"{scaler.KIND} {scaler.metadata.name}")
    elif new < old:
        series.notes = (at, new)
        if pending is not None and old > pending[1] and series.finding(at) is None:
            series.reset()  # The previous scale-down was followed by an ordinary rise.


def _undoes(low: int, high: int, after_s: float) -> bool:
    """Noise often adds one replica again, so such a step must be a doubling that comes at once."""
    if high - low == 1:
        return low <= 1 and after_s <= UNDONE_BY_ONE_S
    return high >= low * UNDONE_FACTOR and after_s <= UNDONE_S


def autoscaler_of(target: ObjectKey, snapshot: Snapshot) -> Object | None:
    return next((a for a in autoscalers_of(snapshot, target) if not a.is_dry_run()), None)


def _writable(doc: Document) -> dict[str, Any]:
    meta = {name: doc["metadata"].get(name) for name in ("labels", "annotations")}
    return {**doc, "status": None, "metadata": meta}


def _differences(old: Any, new: Any, path: str) -> Iterator[tuple[str, Any, Any]]:
    if old is new or old == new:
        return
    if all(value is None or isinstance(value, Mapping) for value in (old, new)):
        old, new = old or {}, new or {}
        for name in sorted(old.keys() | new.keys()):
            yield from _differences(old.get(name), new.get(name), f"{path}.{name}".lstrip("."))
    elif isinstance(old, list | tuple) and isinstance(new, list | tuple) and len(old) == len(new):
        for index, pair in enumerate(zip(old, new, strict=True)):
            yield from _differences(*pair, f"{path}[{index}]")
    else:
        yield path, old, new
