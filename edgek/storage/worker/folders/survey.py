"""The worker's jobs that find out, in one walk of a volume, what a snapshot or a rewind will do."""

from __future__ import annotations

import os
import stat
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, TypedDict

from edgek.storage.worker import attributes, blocks, listing
from edgek.storage.worker.folders import content_check
from edgek.storage.worker.folders.differences import Names, listed, shortened
from edgek.storage.worker.folders.rewind_checks import (
    check_replaceable,
    check_stored,
    on_known_disks,
)
from edgek.storage.worker.folders.rewind_plan import (
    Generation,
    Row,
    Scope,
    Total,
    change_of,
    enter,
    has_same_content,
    looks_unchanged,
    name_of,
    rows,
)
from edgek.storage.worker.listing import Entry, path_of
from edgek.storage.worker.transfer.generation import Records, Unreadable, locked
from edgek.storage.worker.wire import Failed
from edgek.util.safe_text import shown

if TYPE_CHECKING:
    from edgek.api.answers.projects import FileChanges

NAME_CHARS_MAX = 500


class Cost(TypedDict):
    """The answer of an estimate. See `interface.Estimate`."""

    written_bytes: int
    size_bytes: int
    growth_bytes: int
    open_bytes: int


class Survey(TypedDict):
    """All that is asked about a rewind before anything stops."""

    rewind: Cost
    present: Cost  # of the snapshot that saves the volume first
    changes: FileChanges
    losing_metadata: Names  # the replaced files that have metadata which no new file can get


def snapshot_cost(folder: str, only: str, basis: str, left_out: Sequence[str]) -> Cost:
    """Estimate a new snapshot that shares files with the snapshot at `basis`, which may be ""."""
    enter(folder, basis=basis)
    snapshot = _NewSnapshot(has_basis=bool(basis))
    deque(snapshot.walk(only, set(map(path_of, left_out))), maxlen=0)
    return snapshot.cost()


def survey(
    folder: str,
    only: str,
    target: str,
    basis: str,
    parts: Sequence[str],
    spared: Sequence[str],
    left_out: Sequence[str],
) -> Survey:
    """Compare the volume with the snapshot at `target`, and compare the files that a rewind would
    write with their digests. `basis` is as for `snapshot_cost`.

    Raises Failed if a file may not be replaced, or is damaged in the target. Every rotten file is
    marked before that, so that one refusal can name them all."""
    place = os.path.dirname(target)
    with locked(place):
        contents = content_check.Snapshot(place)  # `enter` may hide its path.
        enter(folder, target=target, basis=basis)
        scope = Scope(parts, spared, left_out)
        wanted = Generation("target")
        present = _NewSnapshot(has_basis=bool(basis))
        rewind = _Rewind(scope, wanted)
        compared = rows(scope, present.walk(only, scope.left_out), wanted, None)
        for row in on_known_disks(compared, scope, wanted):
            rewind.add(row)
        rotten = contents.check(rewind.to_write.__contains__) if rewind.to_write else ()
    if rotten:
        names = listed(shortened([name_of(path) for path in rotten]))
        raise Failed(f"the point has other contents than were copied: {names}", "try again")
    if rewind.refusal:
        raise rewind.refusal
    return Survey(
        rewind=rewind.cost(),
        present=present.cost(),
        changes=rewind.changes(),
        losing_metadata=shortened(rewind.losing_metadata),
    )


class _NewSnapshot:
    """Walks the volume, and counts what its next snapshot would write."""

    def __init__(self, *, has_basis: bool) -> None:
        self._has_basis = has_basis
        self._size = Total()
        self._written = Total()
        self._open = Total()

    def walk(self, only: str, left_out: Collection[bytes]) -> Iterator[Entry]:
        present = listing.walk(only=os.fsencode(only), left_out=left_out)
        for old, live in listing.pairs(self._basis_entries(), present):
            if live is None:
                continue
            self._size.add(live)
            if not looks_unchanged(live, old):
                self._written.add(live)
            if live.unstable:
                self._open.add(live)
            yield live

    def _basis_entries(self) -> Iterator[Entry]:
        with suppress(OSError, Unreadable):  # A damaged basis must block no new snapshot.
            if self._has_basis:
                Records("basis").skipped()  # Without that record, no file is shared.
                yield from Generation("basis").entries()

    def cost(self) -> Cost:
        return Cost(
            written_bytes=self._written.bytes,
            size_bytes=self._size.bytes,
            growth_bytes=self._written.bytes + self._size.directories * blocks.PAGE,
            open_bytes=self._open.bytes,
        )


class _Rewind:
    """Sums up what a rewind would do to each path."""

    def __init__(self, scope: Scope, target: Generation) -> None:
        self._scope = scope
        self._target = target
        self._size = Total()
        self._written = Total()
        self._freed = 0
        self._counts = {"back": 0, "changed": 0, "gone": 0}
        self._first = dict[str, str]()
        self.to_write = set[bytes]()  # the paths of the target that it may read
        self.losing_metadata = list[str]()
        self.refusal: Failed | None = None  # the first

    def add(self, row: Row) -> None:
        self._size.add(row.wanted)
        looks_same = looks_unchanged(row.live, row.wanted)
        if looks_same and not (row.wanted and row.wanted.unstable):
            return
        if row.wanted:
            self.to_write.add(row.path)
        if not looks_same:
            self._check(row)
            self._written.add(row.wanted)
            if row.live and not row.live.linked:
                self._freed += row.live.used
        if kind := change_of(row, self._target):
            self._counts[kind] += 1
            self._first.setdefault(kind, shown(name_of(row.path))[:NAME_CHARS_MAX])
            if self._loses_metadata(row):
                self.losing_metadata.append(name_of(row.path))

    def _check(self, row: Row) -> None:
        try:
            check_replaceable(row, self._scope)
            if row.wanted and not self._target.has_skipped(row.path):
                check_stored(row.wanted, self._target)
        except Failed as error:
            self.refusal = self.refusal or error

    def _loses_metadata(self, row: Row) -> bool:
        if not (row.live and row.wanted and stat.S_ISREG(row.live.mode)):
            return False
        with suppress(OSError):  # The service is running, and may have removed it.
            if attributes.irreplaceable(row.path, os.lstat(row.path)):
                return not has_same_content(row.path, self._target.file(row.path))
        return False

    def cost(self) -> Cost:
        return Cost(
            written_bytes=self._written.bytes,
            size_bytes=self._size.bytes,
            growth_bytes=max(0, self._written.bytes - self._freed),
            open_bytes=0,
        )

    def changes(self) -> FileChanges:
        counts = self._counts
        return {
            "back": counts["back"],
            "changed": counts["changed"],
            "gone": counts["gone"],
            "first": self._first,
        }
