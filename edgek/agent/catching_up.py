"""Tells the agent's tasks that the store is catching up, and remembers that across a restart.

`replication/backlog.py` decides it. The tasks read it as `snapshot.presence.behind`, or wait in
`Cache.wait_current`. An empty file in the state directory exists from before the first replayed
write that must not be acted on until after the last.
"""

from __future__ import annotations

import logging
from pathlib import Path

import trio

from edgek.api.cluster import Member
from edgek.cache.cache import Cache
from edgek.errors import StoreUnavailable
from edgek.replication.backlog import Behind
from edgek.store.api import Store
from edgek.util import files

log = logging.getLogger(__name__)

JOINING_FILE, RETURNING_FILE = "catching-up.joining", "catching-up.returning"


class CatchingUp:
    """It implements `edgek.replication.task.Follower`."""

    def __init__(self, state_dir: Path, store: Store, cache: Cache) -> None:
        """Call it only on a host that has peers. One whose store has no Member is joining."""
        self._state_dir, self._store, self._cache = state_dir, store, cache
        self._files = {n for n in (JOINING_FILE, RETURNING_FILE) if (state_dir / n).exists()}
        self._writing = trio.Lock()
        self._ended = trio.Event()
        self.behind: Behind | None = None
        if JOINING_FILE in self._files or not cache.snapshot.has(Member):
            self.show(Behind.JOINING)
        elif self._files:
            self.show(Behind.INTERRUPTED)

    def show(self, behind: Behind | None) -> None:
        """Hold the tasks at once. They are released later, by `run`."""
        if behind is self.behind:
            return
        log.info("replication.%s", behind.value if behind else "caught_up")
        self.behind = behind
        if behind is None:
            self._ended.set()
        else:
            self._cache.set_behind(behind)

    def show_peers(self, replaying: frozenset[str]) -> None:
        """Tell the controllers which peers are catching up, so that they do their work."""
        self._cache.set_replaying(replaying)

    async def before_commit(self) -> None:
        """Write the file if replayed history is about to be stored."""
        if self.behind is None:
            return
        name = JOINING_FILE if self.behind is Behind.JOINING else RETURNING_FILE
        async with self._writing:
            if name in self._files or self.behind is None:
                return
            try:
                await trio.to_thread.run_sync(files.write_private, self._state_dir / name, b"")
                self._files.add(name)
            except StoreUnavailable as error:  # The store reports its disk, and statuses go on.
                log.debug("replication.mark_not_written error=%s", error)

    async def run(self) -> None:
        """Release the tasks each time that the cache shows all that the store has received."""
        while True:
            await self._ended.wait()
            self._ended = trio.Event()
            async with self._writing:  # A new backlog is not stored meanwhile.
                if self.behind is None:
                    await self._remove_files()
                    await self._cache.wait_revision(self._store.revision())
                    self._cache.set_behind(self.behind)

    async def _remove_files(self) -> None:
        while self._files:
            try:
                await trio.to_thread.run_sync(files.remove, self._state_dir / self._files.pop())
            except StoreUnavailable as error:  # The next agent waits for a peer, and tries again.
                log.warning("replication.mark_not_removed error=%s", error)
