"""Decides what a compaction keeps. Pure.

A journal over a bound loses events from its largest namespace, in that from the largest top owner,
and in that from the reason with the most bytes. Before an owner loses any, its repeats are folded
into runs. The oldest event of a reason is the last to go. Events about hosts count apart.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict, deque
from collections.abc import Hashable, Iterable, Sequence

from edgek.cluster.journal import records
from edgek.cluster.journal.occurrence import GapCause
from edgek.cluster.journal.records import Entry, Kept, Loss

OWNER_BYTES_MAX = 128 << 10
NAMESPACE_BYTES_MAX = 512 << 10
NAMESPACES_BYTES_MAX = 1 << 20  # of all together
HOSTS_BYTES_MAX = 256 << 10
RUN_GAP_MS = 900_000  # A crash loop repeats within five minutes.
LOSSES_MAX = 256  # Beyond it, the losses of a namespace are merged, and then all of a host.
SIZE_STEP = 1024  # Of parts that differ by less, the one with the oldest event loses first.
HOST_KINDS = ("Node", "Member")

type Path = tuple[Hashable, ...]


def within_bounds(kept: Sequence[Kept]) -> list[Kept]:
    """Return the records that fit, and a Loss for those that do not."""
    entries = distinct(it for it in kept if isinstance(it, Entry))
    dropped: list[Entry] = []
    about_hosts = [it for it in entries if it.kind in HOST_KINDS]
    others = [it for it in entries if it.kind not in HOST_KINDS]
    staying = [
        *_fit(about_hosts, HOSTS_BYTES_MAX, dropped),
        *_fit(others, NAMESPACES_BYTES_MAX, dropped),
    ]
    losses = [*(it for it in kept if isinstance(it, Loss)), *map(_loss_of, dropped)]
    return [*_merged(losses), *sorted(staying, key=Entry.first)]


def distinct(entries: Iterable[Entry]) -> list[Entry]:
    """Return the entries in order, without those that another is, or contains as a run."""
    found: list[Entry] = []
    newest: dict[tuple[str, ...], int] = {}
    for entry in sorted(entries, key=lambda it: (it.stamp_ms, it.counter, it.host, -it.repeats)):
        key = entry.run_key()
        at = newest.get(key)
        if at is None or entry.first() > found[at].last():
            newest[key] = len(found)
            found.append(entry)
        elif entry.last() > found[at].last():  # Two hosts folded it, so the count is a minimum.
            found[at] = found[at].extended_to(entry, max(found[at].repeats, entry.repeats) + 1)
    return found


def _fit(entries: list[Entry], bytes_max: int, dropped: list[Entry]) -> list[Entry]:
    """Fold the owners that would lose events, and then drop what is still too much."""
    staying, going = _split(entries, bytes_max)
    if going:
        crowded = set(map(_owner, going))
        calm = [it for it in entries if _owner(it) not in crowded]
        runs = _folded(it for it in entries if _owner(it) in crowded)
        staying, going = _split(sorted([*calm, *runs], key=Entry.first), bytes_max)
    dropped += going
    return staying


def _owner(entry: Entry) -> Path:
    return entry.namespace, entry.owner_kind, entry.owner_name


def _folded(entries: Iterable[Entry]) -> list[Entry]:
    runs: list[Entry] = []
    newest: dict[tuple[str, ...], int] = {}
    for entry in entries:
        at = newest.get(entry.run_key())
        if at is not None and entry.kept_ms - runs[at].kept_ms <= RUN_GAP_MS:
            runs[at] = runs[at].extended_to(entry, runs[at].repeats + entry.repeats)
        else:
            newest[entry.run_key()] = len(runs)
            runs.append(entry)
    return runs


class _Part:
    """Entries in order, at the end of a path, or the parts that are one step further on it."""

    def __init__(self) -> None:
        self.size = 0
        self.parts: defaultdict[Hashable, _Part] = defaultdict(_Part)
        self._entries: deque[tuple[int, int]] = deque()  # the position and the size of each
        self._largest: list[tuple[int, int, _Part]] = []

    def add(self, path: Path, position: int, size: int) -> None:
        self.size += size
        if path:
            self.parts[path[0]].add(path[1:], position, size)
        else:
            self._entries.append((position, size))

    def shrink(self, bounds: Sequence[int]) -> list[int]:
        """Return the positions that go. `bounds` has this part's, and then those further on."""
        going = []
        if bounds[1:]:
            going = [at for part in self.parts.values() for at in part.shrink(bounds[1:])]
            self.size = sum(part.size for part in self.parts.values())
        while self.size > bounds[0]:
            going.append(self._drop()[0])
        return going

    def _drop(self) -> tuple[int, int]:
        if self.parts:
            if not self._largest:
                ranked = enumerate(self.parts.values())
                self._largest = sorted(part._rank(age) for age, part in ranked if part.size)
            _, age, part = heapq.heappop(self._largest)
            position, size = part._drop()
            if part.size:
                heapq.heappush(self._largest, part._rank(age))
        else:
            at = min(1, len(self._entries) - 1)
            position, size = self._entries[at]
            del self._entries[at]
        self.size -= size
        return position, size

    def _rank(self, age: int) -> tuple[int, int, _Part]:
        return -(self.size // SIZE_STEP), age, self


def _split(entries: list[Entry], bytes_max: int) -> tuple[list[Entry], list[Entry]]:
    root = _Part()
    for position, it in enumerate(entries):
        path = it.namespace, (it.owner_kind, it.owner_name), it.reason
        root.add(path, position, len(records.encode(it)))
    going = set(root.shrink((bytes_max, NAMESPACE_BYTES_MAX, OWNER_BYTES_MAX)))
    staying = [entry for position, entry in enumerate(entries) if position not in going]
    return staying, [entries[position] for position in sorted(going)]


def _loss_of(entry: Entry) -> Loss:
    return Loss(
        host=entry.host,
        cause=GapCause.TRIMMED.value,
        since_ms=entry.at_ms,
        until_ms=entry.last_at_ms,
        kept_ms=entry.kept_ms,
        latest_ms=entry.latest_ms,
        namespace=entry.namespace,
        namespace_uid=entry.namespace_uid,
        owner_kind=entry.owner_kind,
        owner_name=entry.owner_name,
        owner_uid=entry.owner_uid,
    )


def _merged(losses: Sequence[Loss]) -> list[Loss]:
    """Return one Loss for each trimmed owner, or coarser ones for the namespaces with most."""
    trimmed = GapCause.TRIMMED.value
    others = list(dict.fromkeys(it for it in losses if it.cause != trimmed))[-LOSSES_MAX:]
    found = _joined(it for it in losses if it.cause == trimmed)
    for namespace, _ in Counter(it.namespace for it in found).most_common():
        if len(found) <= LOSSES_MAX:
            break
        found = _joined(
            it._replace(owner_kind="", owner_name="", owner_uid="")
            if it.namespace == namespace
            else it
            for it in found
        )
    if len(found) > LOSSES_MAX:
        found = _joined(
            Loss(it.host, it.cause, it.since_ms, it.until_ms, it.kept_ms, it.latest_ms)
            for it in found
        )
    return [*others, *found]


def _joined(losses: Iterable[Loss]) -> list[Loss]:
    found: dict[Path, Loss] = {}
    for loss in losses:
        key = loss.host, loss.namespace, loss.namespace_uid, loss.owner_kind, loss.owner_name
        known = found.get(key, loss)
        found[key] = loss._replace(
            since_ms=min(known.since_ms, loss.since_ms),
            until_ms=max(known.until_ms, loss.until_ms),
            kept_ms=max(known.kept_ms, loss.kept_ms),
            latest_ms=max(known.latest_ms, loss.latest_ms),
        )
    return list(found.values())
