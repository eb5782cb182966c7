"""The worker's job that rewinds a volume in place to a snapshot.

A rewind removes the files that differ, and copies their older versions through synced temporary
files. After a power cut every file is therefore whole or absent, and the job is simply repeated.
The snapshots are only read, and the volume never gets a link to one of their files.
"""

from __future__ import annotations

import hashlib
import os
import signal
import stat
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress

from edgek.storage.worker import attributes, blocks, host, listing
from edgek.storage.worker.folders import open_files
from edgek.storage.worker.folders.differences import listed, shortened
from edgek.storage.worker.folders.late_edits import DRAFT
from edgek.storage.worker.folders.rewind_checks import (
    check_replaceable,
    check_stored,
    on_known_disks,
)
from edgek.storage.worker.folders.rewind_plan import (
    ChangedSinceSaved,
    Generation,
    Plan,
    Row,
    Scope,
    Total,
    differing_rows,
    enter,
    has_same_content,
    is_unchanged,
    name_of,
    parent_of,
    rows,
)
from edgek.storage.worker.listing import ROOT, Entry, lstat, path_of
from edgek.storage.worker.transfer.digest_file import Hasher, digest_of
from edgek.storage.worker.wire import Failed, Wire

BATCH_BYTES = 256 << 20  # are synced and renamed together, so that a power cut loses little work
PROGRESS_S = 1.0
_DRAFT = os.fsencode(f"/{DRAFT}-")


def rewind(
    wire: Wire,
    folder: str,
    only: str,
    target: str,
    saved: str,
    abandoned: Sequence[str],
    parts: Sequence[str],
    spared: Sequence[str],
    left_out: Sequence[str],
    own: Sequence[str],
    is_remote: bool,
    is_just_saved: bool = False,
) -> None:
    """Make the parts of a folder equal to the snapshot at `target`.

    Raises Failed at a file whose content is in none of the snapshots `target`, `saved` and
    `abandoned`, unless `saved` is "". The project's `own` files are never absent, even briefly.

    If the folder `is_just_saved`, and no pod has run since, only the paths in which the two
    snapshots differ are looked at. An edit elsewhere stays, like one just after the rewind.
    """
    os.makedirs(folder, exist_ok=True)
    former = {f"abandoned-{number}": path for number, path in enumerate(abandoned)}
    enter(folder, target=target, saved=saved, **former)
    scope = Scope(parts, spared, left_out)
    wanted = Generation("target")
    present = Generation("saved") if saved else None

    def plan_of(compared: Iterable[Row]) -> Plan:
        return Plan(scope, on_known_disks(compared, scope, wanted), wanted, present)

    plan = None
    if present and is_just_saved:
        with suppress(ChangedSinceSaved):
            plan = plan_of(differing_rows(scope, wanted, present))
    if plan is None:
        live = listing.walk(only=os.fsencode(only), left_out=scope.left_out)
        plan = plan_of(rows(scope, live, wanted, present))
    copies = [present, wanted, *map(Generation, former)] if present else []
    writer = _Writer(wire, plan, wanted, copies)
    for entry in (*plan.to_create, *plan.with_other_attributes):
        check_stored(entry, wanted)
    for row in plan.to_remove:
        check_replaceable(row, scope)
        writer.check_saved(row.path, row.saved)
    if not is_remote:  # On a file server, every file may look open.
        _check_closed(plan.to_remove)
    writer.remove(set(map(path_of, own)))
    writer.create()
    writer.describe(scope)
    host.sync_file_system(ROOT.decode())
    wire.send("done")


class _Writer:
    """Carries out a plan. If there are `copies`, it removes only content that one of them has."""

    def __init__(
        self, wire: Wire, plan: Plan, target: Generation, copies: Sequence[Generation]
    ) -> None:
        self._wire = wire
        self._plan = plan
        self._target = target
        self._copies = copies
        self._drafted = list[bytes]()  # the paths whose drafts have yet to be renamed
        self._total = Total(plan.to_create).bytes
        files = {entry.path for entry in plan.to_create if stat.S_ISREG(entry.mode)}
        self._digests = target.digests_of(files) if files else {}
        self._done = 0
        self._synced = 0
        self._shown_at = time.monotonic()

    def check_saved(self, path: bytes, listed_entry: Entry | None) -> None:
        """Raise Failed if a file of the volume has content that exists nowhere else."""
        status = lstat(path)
        if not self._copies or status is None or _DRAFT in path:
            return
        has_content = stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode)
        if not has_content or is_unchanged(listing.entry(path, status), listed_entry):
            return
        if not any(has_same_content(path, copy.file(path)) for copy in self._copies):
            raise Failed(
                f"{name_of(path)!r} was changed meanwhile, and no restore point has that version",
                "move that file out of the folder, and edgek goes on",
            )

    def remove(self, own: set[bytes]) -> None:
        """Remove what differs, except the files that a rename will replace: the `own` ones, and
        those whose attributes a repetition after a crash would need."""
        for row in reversed(self._plan.to_remove):
            assert row.live is not None
            stays_file = row.wanted and not stat.S_ISDIR(row.wanted.mode)
            if stat.S_ISDIR(row.live.mode):
                if row.path not in self._plan.above_devices:
                    os.rmdir(row.path)
            elif not (stays_file and (row.path in own or self._target.needs_live_file(row.path))):
                self.check_saved(row.path, row.saved)
                os.unlink(row.path)

    def create(self) -> None:
        """Create the missing directories and files, and then the hard links."""
        first_names = dict(self._plan.kept_names)
        links = dict[bytes, bytes]()
        for entry in self._plan.to_create:
            first = entry.path
            if entry.linked:
                inode = os.lstat(self._target.file(entry.path)).st_ino
                first = first_names.setdefault(inode, entry.path)
            if stat.S_ISDIR(entry.mode):
                wanted = self._target.for_new_file(entry.path)
                os.mkdir(entry.path)
                attributes.apply(entry.path, *wanted)
                self._plan.to_describe.add(entry.path)
            elif first != entry.path:
                links[entry.path] = first
            else:
                self._copy_to_draft(entry)
        self._rename_drafts()
        for path, first in links.items():
            os.link(first, _new_draft(path), follow_symlinks=False)
            self._drafted.append(path)
        self._rename_drafts()

    def describe(self, scope: Scope) -> None:
        """Give the kept files and the changed directories the snapshot's attributes."""
        for path in self._plan.to_describe:
            if lstat(path) and (stored := lstat(self._target.file(path))):
                try:
                    attributes.apply(path, *self._target.for_kept_file(listing.entry(path, stored)))
                except PermissionError:
                    if path not in scope.parts:  # The folder itself may be another user's.
                        raise

    def _copy_to_draft(self, entry: Entry) -> None:
        """Copy a file of the snapshot to a temporary file beside its path."""
        stored = self._target.file(entry.path)
        draft = _new_draft(entry.path)
        if stat.S_ISREG(entry.mode):
            with open(stored, "rb") as source, open(draft, "xb") as copy:
                digest = self._copy_content(entry, source.fileno(), copy.fileno())
            if self._digests.get(entry.path, digest) != digest:
                os.unlink(draft)
                self._target.mark_rotten(entry.path)
                raise Failed(
                    f"{name_of(entry.path)!r} has other contents in the point than were copied",
                    "restore another point, or this one again to leave that file out",
                )
        elif stat.S_ISLNK(entry.mode):
            os.symlink(os.readlink(stored), draft)
        else:
            os.mknod(draft, entry.mode, os.lstat(stored).st_rdev)
        attributes.apply(draft, *self._target.for_new_file(entry.path))
        self._drafted.append(entry.path)
        if self._done - self._synced >= BATCH_BYTES:
            self._rename_drafts()

    def _copy_content(self, entry: Entry, source: int, copy: int) -> bytes:
        """Fill an empty file, and return its digest if the snapshot has one to compare. A snapshot
        stores all zeros as holes, so a file that had no holes gets its space reserved again."""
        is_checked = entry.path in self._digests
        if blocks.clone(source, copy):
            self._advance(entry.used)
            return digest_of(source) if is_checked else b""
        status = os.fstat(source)
        if status.st_blocks * 512 < entry.used == status.st_size:
            os.posix_fallocate(copy, 0, status.st_size)
        os.ftruncate(copy, status.st_size)
        hasher = Hasher()
        for piece in blocks.differences(source, status, {}):
            self._advance(blocks.write(copy, piece))
            if is_checked:
                hasher.add(piece)
        return hasher.digest(status.st_size) if is_checked else b""

    def _rename_drafts(self) -> None:
        """Sync the temporary files, and rename them into place."""
        if self._drafted:
            host.sync_file_system(ROOT.decode())
        for path in self._drafted:
            self.check_saved(path, None)
            os.rename(_draft_path(path), path)
        self._drafted.clear()
        self._synced = self._done

    def _advance(self, size: int) -> None:
        """Count written bytes, and report the progress now and then."""
        self._done += size
        if time.monotonic() - self._shown_at >= PROGRESS_S:
            self._shown_at = time.monotonic()
            self._wire.send("progress", done=min(self._done, self._total), total=self._total)


def _check_closed(replaced: Iterable[Row]) -> None:
    """Raise Failed if a program could go on writing to one of the files after its removal."""
    signal.signal(signal.SIGIO, signal.SIG_IGN)  # It is sent if a program opens a leased file.
    files = (row.path for row in replaced if row.live and stat.S_ISREG(row.live.mode))
    names = [name_of(path) for path in files if open_files.has_writer(os.fsdecode(path))]
    if names:
        raise Failed(
            f"a program has files open for writing: {listed(shortened(names))}",
            "close them or move them out of the folder, and edgek goes on",
        )


def _new_draft(path: bytes) -> bytes:
    """Return a file's temporary name, after removing what an earlier attempt left there."""
    listing.delete(_draft_path(path))
    return _draft_path(path)


def _draft_path(path: bytes) -> bytes:
    """Return the temporary name under which a file is written."""
    return parent_of(path) + _DRAFT + hashlib.sha256(path).hexdigest()[:24].encode()
