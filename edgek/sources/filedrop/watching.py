"""Turns inotify events into the names of files that are due to be read.

A saved file is due at once. A removed file is due SETTLE_S later, because some editors save by
removing and renaming. All files are due after a listing, which happens at start, after lost events,
after a symbolic link changes and after the directory returns. Nothing is due while the directory
cannot be listed.

The directory is quiet when nothing in it has changed for QUIET_S and no manifest is open for
writing. Temporary files count, because rsync and Ansible write those first. A listing counts as a
change, because nothing is known about the time before it.
"""

from __future__ import annotations

import math
import os
import stat
from collections.abc import Awaitable, Callable, Collection, Mapping
from pathlib import Path

import trio

from edgek.sources.filedrop.core import FILES_MAX
from edgek.sources.filedrop.listing import ADDED, REMOVED, SAVED, Listing, list_and_watch
from edgek.sources.filedrop.reading import is_folder, is_manifest, is_near_miss
from edgek.util import inotify
from edgek.util.classes import Factory, define, field

SETTLE_S = 1.0  # a removal is looked at this much later; editors and `mv` need milliseconds
QUIET_S = 3.0  # nothing is deleted until the folder has been quiet for this long
# How long a writer that neither writes nor closes its file is waited for. There must be a limit:
# truncate(2) and setting only the modification time look like a write that is never closed.
WRITER_S = 30.0
RELIST_S = 60.0  # after an error whose end inotify does not report, such as too many watches


@define(eq=False, repr=False, slots=False)
class DirectoryWatcher:
    """Watches the directory. It calls `unlisted(error)` when a listing fails. After a listing, and
    when subfolders change, it calls `listed` with the names beyond FILES_MAX and the subfolders."""

    _directory: Path
    _mono: Callable[[], float]
    _known: Callable[[], Collection[str]]
    _listed: Callable[[list[str], list[str]], None]
    _unlisted: Callable[[OSError], Awaitable[None]]
    _due: dict[str, float] = Factory(dict)
    _saved: set[str] = Factory(set)
    _admitted: set[str] = Factory(set)  # the names within FILES_MAX
    _ignored: list[str] = Factory(list)  # those beyond it at the last listing
    _writing: dict[str, float] = Factory(dict)  # files not closed yet -> when we stop waiting
    _changed_at: float = -math.inf
    _awaits_quiet: bool = False
    _retry_at: float = math.inf
    _woken: trio.Event = Factory(trio.Event)
    _scope: trio.CancelScope = Factory(trio.CancelScope)
    _events: Callable[[], list[inotify.InotifyEvent]] = list  # that are ready, if watched
    listing: Listing = Factory(Listing)
    inputs: Mapping[str, Collection[str]] = Factory(dict)  # of projects; replaced, never changed
    _listing: bool = field(default=True, init=False)  # or about to
    _working: bool = True  # on what `wait_due` gave out
    _rested: trio.Event = Factory(trio.Event)
    identity: str = ""  # of the directory; "" while it cannot be listed

    async def follow(self) -> None:
        """Until cancelled."""
        try:
            with inotify.Inotify() as watch:
                await self._follow(watch)
        finally:
            self._lose()

    def start_over(self) -> None:
        """The directory is not what it was: watch and list it anew."""
        self._lose()
        self._scope.cancel()

    def look_at(self, name: str, delay_s: float = 0.0) -> None:
        """Make a name due, unless it is due earlier already."""
        self._due[name] = min(self._mono() + delay_s, self._due.get(name, math.inf))
        self._woken.set()

    def look_again(self, name: str, saved: bool, delay_s: float = 0.0) -> None:
        """Gives back a name from `wait_due` that could not be looked at."""
        if name not in self._due:
            self.look_at(name, delay_s)
            if saved:
                self._saved.add(name)

    def retry_in(self, delay_s: float) -> None:
        """Starts a round after the delay, even if no file is due."""
        self._retry_at = min(self._retry_at, self._mono() + delay_s)
        self._woken.set()

    def retry_when_quiet(self, wanted: bool) -> None:
        """Whether a round is due once the folder is quiet. `wait_level` waits for that round."""
        self._awaits_quiet = wanted

    def is_quiet(self) -> bool:
        self._catch_up()
        return bool(self.identity) and self._quiet_at() <= self._mono()

    def postpone_if_open(self, name: str) -> bool:
        """If a writer has not closed the file yet, makes it due later and returns True."""
        self._catch_up()
        left_s = self._writing.get(name, -math.inf) - self._mono()
        if left_s > 0:
            self.look_at(name, left_s)
        return left_s > 0

    def _quiet_at(self) -> float:
        return max((self._changed_at + QUIET_S, *self._writing.values()))

    def _catch_up(self) -> None:
        """Takes the events that the kernel has queued so far."""
        while events := self._events():
            if self._take(events):
                self.start_over()

    async def wait_level(self) -> None:
        """Waits until all earlier changes to the directory have been processed. Returns at once if
        there is no directory."""
        while True:
            self._catch_up()
            due = self.identity and (self._due or self._awaits_quiet)
            if not (self._listing or due or self._working):
                return
            await self._rested.wait()

    def due(self) -> Collection[str]:
        """Files that have changed, or may have, and were not looked at since."""
        return self._due.keys()

    async def wait_due(self) -> list[tuple[str, bool]]:
        """Waits until something is due. Returns each name and whether its writer has closed the
        file. The list is empty if only a retry is due."""
        while True:
            now = self._mono()
            quiet_at = self._quiet_at() if self._awaits_quiet else math.inf
            at = min((*self._due.values(), self._retry_at, quiet_at))
            if self.identity and at <= now:
                break
            self._woken = trio.Event()
            self._working = False
            self._rested.set()
            self._rested = trio.Event()
            with trio.move_on_at(at if self.identity else math.inf):
                await self._woken.wait()
        self._working = True
        if self._retry_at <= now:
            self._retry_at = math.inf
        names = sorted(name for name, when in self._due.items() if when <= now)
        ready = [(name, name in self._saved) for name in names]
        for name in names:
            del self._due[name]
            self._saved.discard(name)
        return ready

    async def _follow(self, watch: inotify.Inotify) -> None:
        while True:
            before, inputs = self.listing, self.inputs
            self.listing = await trio.to_thread.run_sync(
                list_and_watch, self._directory, watch, inputs
            )
            for descriptor in before.watches.keys() - self.listing.watches.keys():
                watch.rm(descriptor)
            if inputs is not self.inputs:
                continue
            error, patience_s = self.listing.error, math.inf
            if error is None:
                self._take_listing()
            else:
                for table in (self._due, self._saved, self._writing):
                    table.clear()
                await self._unlisted(error)
                if not isinstance(error, FileNotFoundError | NotADirectoryError | PermissionError):
                    patience_s = RELIST_S
            self._listing, self._events = False, watch.events_nowait
            self._woken.set()
            with trio.move_on_after(patience_s) as self._scope:
                while not self._take(await watch.events()):
                    pass
            self._lose()

    def _take(self, events: list[inotify.InotifyEvent]) -> bool:
        """Make names due. True when the directory must be watched and listed anew."""
        anew = False
        for event in events:
            prefixes = self.listing.watches.get(event.wd)
            if event.overflow:
                self._writing.clear()
                anew = True
            elif prefixes is None:
                continue  # of a watch that has ended
            elif not event.name:
                anew = True  # a directory itself was removed, moved, unmounted, or its rights
            else:
                of = self.listing.dependents.get
                for name in {*of((event.wd, event.name), ()), *of((event.wd, "*"), ())}:
                    self._changed_at = self._mono()
                    anew = anew or not event.mask & inotify.IN_MODIFY
                    if name in self._admitted:
                        self._on_file(name, event.mask)
                for prefix in prefixes:
                    self._changed_at = self._mono()
                    anew = self._on_entry(prefix + event.name, event) or anew
        return anew

    def _on_entry(self, name: str, event: inotify.InotifyEvent) -> bool:
        """An entry of a folder that is read has changed. True when a new listing is needed."""
        mask, anew = event.mask, False
        if is_manifest(event.name):
            anew = self._limited(name, mask)
            self._on_file(name, mask)
        elif not is_folder(event.name):
            return False  # it is hidden
        elif mask & inotify.IN_ISDIR:
            _note(self.listing.folders, name, mask)
            self._listed(self._ignored, sorted(self.listing.folders))
        elif is_near_miss(event.name):
            _note(self.listing.near_misses, name, mask)
        return anew or bool(mask & ADDED and os.path.islink(self._directory / name))

    def _limited(self, name: str, mask: int) -> bool:
        """Which names are within the limit may have changed: only a listing can tell."""
        if self._ignored and mask & REMOVED:
            return True
        if name in self._admitted:
            return False
        self._admitted.add(name)
        return len(self._admitted) > FILES_MAX

    def _on_file(self, name: str, mask: int) -> None:
        if mask & SAVED:
            self._writing.pop(name, None)
            self._saved.add(name)
            self.look_at(name)
        elif mask & REMOVED:
            self._writing.pop(name, None)
            self._saved.discard(name)
            self._due[name] = self._mono() + SETTLE_S
            self._woken.set()
        elif mask & inotify.IN_MODIFY or (mask & inotify.IN_CREATE and self._is_new(name)):
            self._writing[name] = self._mono() + WRITER_S
        elif name not in self._due:
            # Its rights changed, or it was made: by a writer (who will close it) or as a link.
            self.look_at(name, SETTLE_S if mask & inotify.IN_CREATE else 0.0)

    def _is_new(self, name: str) -> bool:
        """Whether a writer has created the file and has written nothing yet. Links and pipes are
        created without being opened, so no close follows."""
        try:
            status = os.lstat(self._directory / name)
        except OSError:
            return False
        return stat.S_ISREG(status.st_mode) and status.st_size == 0 and status.st_nlink == 1

    def _take_listing(self) -> None:
        self.identity, names = self.listing.identity, self.listing.manifests
        self._changed_at = self._mono()
        self._admitted = set(names[:FILES_MAX])
        self._ignored = names[FILES_MAX:]
        self._writing = {n: at for n, at in self._writing.items() if n in self._admitted}
        for name in self._ignored:
            self._due.pop(name, None)
        for name in {*self._admitted, *self._known()} - {*self._ignored, *self._due}:
            # What is gone is looked at like everything else, and found gone.
            self.look_at(name, 0.0 if name in self._admitted else SETTLE_S)
        self._listed(self._ignored, sorted(self.listing.folders))

    def _lose(self) -> None:
        self.identity = ""
        self._listing, self._events = True, list


def _note(names: set[str], name: str, mask: int) -> None:
    if mask & REMOVED:
        names.discard(name)
    else:
        names.add(name)
