"""The generation of a copy that is being built, and how it differs from the source's listing.

The working directory is the complete generation until `branch`, and nothing may be written before
that. Afterwards the two share their unchanged files, so a hard-linked file is never written.
"""

from __future__ import annotations

import os
import shutil
import stat
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from typing import IO, TYPE_CHECKING, Any

from edgek.storage.layout import on_disk
from edgek.storage.layout.on_disk import FREE_SPACE, SPARE_BYTES, TO_TRASH
from edgek.storage.worker import blocks, host, listing
from edgek.storage.worker.host import PLACE
from edgek.storage.worker.listing import ROOT, Entry
from edgek.storage.worker.transfer import (
    emptying,
    listing_exchange,
    listing_file,
    pages,
    spare,
    spare_note,
    stored,
)
from edgek.storage.worker.transfer.digests import Log
from edgek.storage.worker.transfer.generation import LISTING, REFETCH, UNSURE, Records
from edgek.storage.worker.transfer.skipped import Skipped, write_skipped
from edgek.storage.worker.wire import Failed, Wire
from edgek.util.humanize import binary_size

if TYPE_CHECKING:
    from concurrent.futures import Future

PROGRESS_S = 0.25
_HERE = Records(".")


class Entries:
    """Entries in a temporary file, because there may be millions."""

    def __init__(self) -> None:
        self.file = _spooled()
        self.count = 0

    def add(self, entry: Entry) -> None:
        """Append the entry to the file, and count it."""
        self.file.write(listing.pack(entry))
        self.count += 1

    def __iter__(self) -> Iterator[Entry]:
        return listing.unpack(listing.chunks_of(self.file))


class Build:
    def __init__(self, wire: Wire, previous: int, compare_all: bool, is_seeded: bool) -> None:
        """Enter the unfinished generation if there is one, or else the complete one, `previous`. A
        copy without either gets an empty generation. If that `is_seeded`, it has just got the files
        and the listing of another snapshot, or was staged by an earlier pass."""
        self._wire = wire
        self._previous = previous
        self.generation = previous
        self._compare_all = compare_all
        self._phase = ""
        self._done = 0
        self._total = 0
        self._shown = 0.0
        self._unwatched = ""
        self.written = 0  # bytes
        self.received = 0  # bytes
        self._syncing: Future[None] | None = None
        self.unsure = set[bytes]()
        self.skipped: Skipped = {}
        self.digests: Log | None = None  # Only a snapshot has them.
        self._damaged = set[bytes]()
        self.parted = set[bytes]()  # names whose file may have other names than at the source
        self.changing = dict[bytes, int]()  # the large files that are unstable, and their sizes
        # The paths that differ from the complete generation, or None if they are not known.
        self.changed: set[bytes] | None = set()
        # It gets the listing of the files here and the sender's first, and returns what is left.
        self.resume: Callable[[list[pages.Page], list[pages.Page]], list[pages.Page]] | None = None
        kept = (str(previous), *spare.NAMES) if previous else ()
        stored.keep_only(PLACE, previous + 1, *kept)
        if previous:
            os.chdir(f"{PLACE}/{previous}")
            self.unsure = _HERE.unsure()
            self.skipped = _HERE.skipped()
        if is_seeded:
            self.generation += 1
            os.chdir(f"{PLACE}/{self.generation}")
            self.unsure = _HERE.unsure()
            self.skipped = _HERE.skipped()
            self._listing = _HERE.pages()
            self.changed = spare_note.read(PLACE, self.generation)
        elif os.path.isdir(f"{PLACE}/{previous + 1}") or not previous:
            self.generation += 1
            os.makedirs(f"{PLACE}/{self.generation}", exist_ok=True)
            os.chdir(f"{PLACE}/{self.generation}")
            self._listing = pages.of(self._unfinished())
            self.changed = None
        else:
            self._listing = _HERE.pages()
        self._previous_listing = None if self.is_new else self._listing
        if self.is_new:
            spare_note.remove(PLACE)

    @property
    def is_new(self) -> bool:
        """Whether the next version of the replica or snapshot has been created."""
        return self.generation != self._previous

    def refetch(self, paths: set[bytes]) -> None:
        """Have the first pass remove these paths from the new version, and fetch them anew."""
        if paths:
            spare_note.remove(PLACE)  # The spare may differ from a damaged generation anywhere.
            self.changed = None
            self.unsure |= paths | {os.path.dirname(path) or ROOT for path in paths}
            self._damaged = paths

    def large(self) -> Iterator[bytes]:
        """Yield the paths of the large files."""
        for page in self._listing:
            yield from page.large

    def _unfinished(self) -> Iterator[Entry]:
        """List the files that an interrupted transfer has left. A power cut may have left any
        content in a file, so only those shared with the last complete version are trusted."""
        old = f"{PLACE}/{self._previous}/"
        before = Records(old).entries() if self._previous else iter(())
        after = listing.walk() if os.path.lexists(ROOT) else iter(())
        skipped, self.skipped = self.skipped, {}
        for known, entry in listing.pairs(before, after):
            twin = listing.lstat(os.fsencode(old) + known.path) if known else None
            if known and entry and twin and twin.st_ino == entry.inode:
                if known.path in skipped:
                    self.skipped[known.path] = skipped[known.path]
                yield known
            elif entry:
                yield entry._replace(inode=0, unstable=True)

    def branch(self) -> None:
        """Create the replica's or snapshot's next version from hard links and enter it, if not yet
        done. No record names it, so it counts as unfinished. Its name is synced first."""
        if not self.is_new:
            spare.mirror(self._previous)
            spare_note.remove(PLACE)
            new = f"{PLACE}/{self._previous + 1}"
            on_disk.move(spare.TREE, new)
            os.chdir(new)
            self.generation += 1

    def will_change(self, path: bytes) -> None:
        """Branch, and remember that the two versions then differ at this path."""
        self.branch()
        if self.changed is not None and len(self.changed) < spare_note.PATHS_MAX:
            self.changed.add(path)
        else:
            self.changed = None

    def compare(self, *, last: bool) -> tuple[Entries, Entries]:
        """Get the sender's listing. Return the files that are gone, and the new or maybe
        changed."""
        self._phase = "Finishing" if last else "Copying"
        self._total = self._done
        before = self._listing
        self._listing, self._unwatched = listing_exchange.ask(self._wire, before, last=last)
        if self.resume:
            before = self.resume(before, self._listing)
            self.resume = None
        gone = Entries()
        wanted = Entries()
        differs = bool(self.unsure)
        changed = set[int]()
        self.changing = {}
        self.parted = set(self.unsure)
        for old, new in listing.pairs(*pages.differing(before, self._listing, self._doubtful())):
            # The last field, `used`, can change while the file does not.
            is_same = old is not None and new is not None and old[:-1] == new[:-1]
            differs = differs or not is_same
            if old and not (new and old.is_same_version(new) and old.path not in self.unsure):
                self.skipped.pop(old.path, None)  # Its metadata is tried again.
            if new is None:
                assert old is not None
                gone.add(old)
                continue
            if stat.S_ISDIR(new.mode):
                self._damaged.discard(new.path)  # The files in it may be whole.
            if new.unstable and new.size >= blocks.LARGE and stat.S_ISREG(new.mode):
                self.changing[new.path] = new.used
            if old is not None and old.linked and old.inode != new.inode:
                self.parted.add(new.path)
            if not is_same or new.unstable or self._compare_all or new.path in self.unsure:
                listing.check(new.path)
                if new.linked:
                    changed.add(new.inode)
                else:
                    wanted.add(new)
        for entry in self._names_of(changed):
            wanted.add(entry)  # Only names that are fetched together are linked.
        while self._damaged:
            gone.add(listing_exchange.GONE._replace(path=self._damaged.pop()))
        self.unsure = set()
        self._compare_all = False
        if differs:
            self.branch()
        return gone, wanted

    def _doubtful(self) -> Iterator[pages.Page]:
        """Yield the pages that have files to fetch even if their entries are as before."""
        yield from (page for page in self._listing if page.has_unstable or self._compare_all)
        yield from (self._listing[pages.index_of(self._listing, path)] for path in self.unsure)

    def _names_of(self, inodes: set[int]) -> Iterator[Entry]:
        """Yield all entries of these hard-linked files, file by file."""
        names: dict[int, list[Entry]] = {inode: [] for inode in inodes}
        for page in self._listing if inodes else ():
            for entry in page.linked:
                if entry.inode in inodes:
                    names[entry.inode].append(entry)
        for entries in names.values():
            yield from entries

    def expect(self, total: int, needed: int) -> None:
        """Add to the progress's total, and raise Failed unless the `needed` bytes are free."""
        self._total += total
        _require_room("the copy", needed)
        self._show()

    def advance(self, size: int | None = None) -> None:
        """Count bytes that have arrived, or without a size all that were expected."""
        self.received += size or 0
        self._done = self._total if size is None else min(self._done + size, self._total)
        if size is None or time.monotonic() - self._shown >= PROGRESS_S:
            self._show()

    def _show(self) -> None:
        self._shown = time.monotonic()
        amounts = {"done": self._done, "total": self._total}
        self._wire.send("progress", phase=self._phase, unwatched=self._unwatched, **amounts)

    def start_sync(self) -> None:
        """Start syncing the new version to the disk in the background, while more files arrive."""
        from concurrent.futures import ThreadPoolExecutor  # It is slow to import.

        if self.is_new and (self._syncing is None or self._syncing.done()):
            self._check_sync()
            self._syncing = ThreadPoolExecutor(1).submit(host.sync_file_system, PLACE)

    def sync(self) -> None:
        """Wait until all that was written is on the disk."""
        self._check_sync()
        host.sync_file_system(PLACE)

    def _check_sync(self) -> None:
        """Wait for the background sync, and raise its error.

        The kernel reports a failed write to only one sync, so the result of each counts.
        """
        if self._syncing:
            self._syncing.result()

    def guard(
        self, previous: Mapping[str, Any], record: Mapping[str, Any], moved: str, is_inbox: bool
    ) -> None:
        """Flag the replica's previous version for the trash if it may be better than the new one. A
        volume that `is_inbox` may lose any share of its files."""
        old = f"{PLACE}/{self._previous}"
        host.remove(f"{old}/{TO_TRASH}")  # A crash may have come before the commit.
        if not self.is_new:
            return
        before = self._previous_listing or Records(old).pages()
        counts = () if is_inbox else emptying.deciding_counts(before, self._listing)
        kept = stored.record_if_kept(previous, record, moved, counts)
        if kept is None:
            return
        # Either generation may become a volume, whose pods would then write into shared files.
        if not on_disk.probe(PLACE).get("reflinks"):
            size = pages.size(self._listing)
            _require_room("to keep the previous generation, the copy", size)
            self.written += size
        self.changed = None
        data = ROOT.decode()
        draft = f"{PLACE}/draft"
        stored.duplicate(data, draft)
        host.remove(data)
        os.rename(draft, data)
        self.sync()
        on_disk.write(f"{old}/{TO_TRASH}", kept)

    def commit(self, record: Mapping[str, Any]) -> dict[str, Any]:
        """Sync the received files, and write and return the JSON record that makes them the current
        version. As part of a project's restore point, they are only staged."""
        if self.is_new:
            self.written += listing_file.store(LISTING, self._listing)
            host.remove(REFETCH)  # The directory may be that of an earlier generation.
            with open(UNSURE, "wb") as file:
                file.writelines(path + b"\0" for path in self.unsure)
            write_skipped(".", self.skipped)
            if self.digests:
                self.digests.close()
            self.sync()
        size = pages.size(self._listing)
        record = {**record, "size_bytes": size, "generation": self.generation}
        record["written_bytes"] = self.written
        name = on_disk.STAGED_RECORD if "point" in record else on_disk.COPY_RECORD
        on_disk.write(f"{PLACE}/{name}", record)
        return record


def _spooled() -> IO[bytes]:
    """Return a temporary file that stays in memory while it is small."""
    return tempfile.SpooledTemporaryFile(4 << 20, dir=PLACE)


def _require_room(what: str, needed: int) -> None:
    """Raise Failed unless `needed` bytes are free, after removing spare versions if necessary."""
    if needed and needed + SPARE_BYTES > shutil.disk_usage(PLACE).free:
        spare.prune(())
        free = shutil.disk_usage(PLACE).free
        if needed + SPARE_BYTES > free:
            sizes = f"{binary_size(needed + SPARE_BYTES)}, and {binary_size(free)}"
            raise Failed(f"{what} needs {sizes} are free", FREE_SPACE)
