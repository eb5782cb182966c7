"""Makes few lines of many occurrences: it leaves out routine, folds repeats, and fits a limit."""

from __future__ import annotations

from collections.abc import Hashable, Sequence

from edgek.api import event_facts as facts
from edgek.cluster.journal.occurrence import Occurrence
from edgek.status.timeline import absences, ranking, scope, sentences, stays
from edgek.status.timeline.line import Line
from edgek.util.tasks.sliced import Sliced

# They follow from what another line tells, or happen whenever a pod starts or ends.
_ROUTINE = frozenset(
    {
        *("Scheduled", "Queued", "Pulling", "Pulled", "Created", "Started", "Killing", "BackOff"),
        *("SuccessfulCreate", "SuccessfulDelete", "ScalingReplicaSet", "Moving", "Updating"),
        *("SnapshotTaken", "ProvisioningSucceeded", "Delivered", "ImagesRemoved", "DeletingPods"),
    }
)
_VERDICTS = "edgek-settledness"  # This component's Events repeat what others have said.
SAME_COMMAND_MS = 5000
_TURNING_POINTS = frozenset({facts.CHANGED, facts.MOVED, facts.ROLLED_BACK})
# Two of these with different texts are different things, and no repeats.
_TOLD_APART = frozenset({facts.EXITED, facts.CHANGED, facts.VOLUME_SWITCH})


def folding(occurrences: Sequence[Occurrence], *, with_namespace: bool) -> Sliced[list[Line]]:
    """A repeat joins the line of the first, unless its host or its owner has changed since."""
    lines: list[Line] = []
    hosts = absences.Absences()
    open_lines: dict[Hashable, tuple[int, Line]] = {}  # each with its position
    changed_at: dict[Hashable, int] = {}  # the position of the last change of an owner or a host
    evictions: dict[tuple[str, str], Line] = {}
    for it in (yield from absences.marking_cut_off(occurrences)):
        yield
        if it.about.kind == "Node" and it.reason in absences.REASONS:
            if line := hosts.take(it):
                changed_at[line.host] = len(lines)
                lines.append(line)
            continue
        if _is_routine(it):
            continue
        if lines and _is_same_command(lines[-1], it):
            lines[-1].others += 1
            changed_at[scope.key_of(it.owner)] = len(lines) - 1
            continue
        text = sentences.of(it, with_namespace=with_namespace)
        line, owner = Line(it, it, stays.host_of(it), text, it.count), scope.key_of(it.owner)
        position, earlier = open_lines.get(key := _sameness(line), (-1, None))
        place = "" if it.owner.kind in sentences.BATCH else line.host
        since = max(changed_at.get(owner, -1), changed_at.get(place, -1))
        if earlier is not None and since <= position and not earlier.is_dropped:
            earlier.add(line)
            line = earlier
        else:
            open_lines[key] = len(lines), line
            if it.about.kind == "Node" and it.reason in scope.OF_HOSTS:
                changed_at[line.host] = len(lines)
            elif it.reason in _TURNING_POINTS:
                changed_at[owner] = len(lines)
            lines.append(line)
        _drop_eviction_of_moved(it, line, evictions)
    return [line for line in lines if not line.is_dropped]


def fitting(lines: Sequence[Line], limit: int) -> Sliced[tuple[list[Line], int]]:
    """Return at most `limit` lines in their order, and how many were left out."""
    if len(lines) > limit:
        lines = yield from _thinning(lines)
    if len(lines) <= limit:
        return list(lines), 0
    return (yield from ranking.keeping(lines, limit)), len(lines) - limit


def _is_routine(it: Occurrence) -> bool:
    if it.reason == facts.EXITED:
        return not ranking.is_failure(it) and it.owner.kind in sentences.BATCH
    return it.reason in _ROUTINE or it.component == _VERDICTS


def _is_same_command(line: Line, it: Occurrence) -> bool:
    """One `apply` or `delete` of a project is one line, however many objects it has."""
    first = line.first
    is_whole = it.facts.get(facts.ACTION) in (facts.CREATED, facts.DELETED)
    names = (facts.ACTION, facts.USER, facts.SOURCE)
    return (
        is_whole
        and it.stamp.wall_ms - first.stamp.wall_ms <= SAME_COMMAND_MS
        and (first.host, first.about.namespace) == (it.host, it.about.namespace)
        and all(first.facts.get(name) == it.facts.get(name) for name in names)
    )


def _sameness(line: Line) -> Hashable:
    """Return what its repeats have in common. Messages about pods differ in names and numbers."""
    it = line.first
    what: Hashable = line.text, line.others
    if it.reason == facts.MOVED:
        what = it.facts.get(facts.TO_HOST), it.facts.get(facts.CAUSE)
    elif it.reason not in _TOLD_APART and it.reason not in scope.OF_HOSTS:
        what = "" if it.about.kind == "Pod" or it.type == "Warning" else what
    host = "" if it.owner.kind in sentences.BATCH else line.host
    return scope.key_of(it.owner), host, it.reason, what


def _drop_eviction_of_moved(
    it: Occurrence, line: Line, evictions: dict[tuple[str, str], Line]
) -> None:
    """The line of a move tells its cause, so that of the eviction before it would add nothing."""
    is_drain = it.reason == facts.EVICTED and it.facts.get(facts.CAUSE) == facts.DRAIN
    old_pod = it.about.namespace, it.facts.get(facts.OLD_POD, "")
    if is_drain or it.reason == facts.TAINT_EVICTED:
        evictions[it.about.namespace, it.about.name] = line
    elif it.reason == facts.MOVED and (before := evictions.pop(old_pod, None)):
        before.count -= 1
        before.is_dropped = before.count <= 0


def _thinning(lines: Sequence[Line]) -> Sliced[list[Line]]:
    """Fold repeats even across changes. The last stays apart, so that the story ends rightly."""
    same: dict[Hashable, list[Line]] = {}
    for line in lines:
        same.setdefault(_sameness(line), []).append(line)
        yield
    for first, *others in same.values():
        for line in others[:-1]:
            first.add(line)
            line.is_dropped = True
            yield
    return [line for line in lines if not line.is_dropped]
