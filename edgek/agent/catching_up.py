"""Tells the agent's tasks that the store is catching up, and remembers that across a restart.

`replication/backlog.py` decides it. The tasks read it as `snapshot.presence.behind`, or wait in
`Cache.wait_current`. A file in the state directory exists from before the first replayed write that
must not be acted on until after the last. It has the positions that the store must reach. Up to
2026.12.4, an agent left it empty.
"""

from __future__ import annotations

import logging
from pathlib import Path

import orjson
import trio

from edgek.api.cluster import Member
from edgek.cluster.cache.cache import Cache
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.replication.wire import Awaited, load_awaited
from edgek.cluster.store.api import Store
from edgek.errors import EdgekError, StoreUnavailable
from edgek.util import files

log = logging.getLogger(__name__)

JOINING_FILE, RETURNING_FILE = "catching-up.joining", "catching-up.returning"
VERSION = 1


class CatchingUp:
    """It implements `edgek.cluster.replication.task.Follower`."""

    def __init__(self, state_dir: Path, store: Store, cache: Cache) -> None:
        """Call it only on a host that has peers. One whose store has no Member is joining."""
        self._state_dir, self._store, self._cache = state_dir, store, cache
        self._files = {n for n in (JOINING_FILE, RETURNING_FILE) if (state_dir / n).exists()}
        self._writing = trio.Lock()
        self._ended = trio.Event()
        self.behind: Behind | None = None
        self.awaited: Awaited = {}  # as in the file
        if self._files:
            self.awaited = read_awaited(state_dir / min(self._files))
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

    def show_peers(self, replaying: frozenset[str], awaited: frozenset[str]) -> None:
        """Tell the tasks which peers are catching up, and which members this node waits for."""
        self._cache.set_replaying(replaying)
        self._cache.set_awaited(awaited)

    async def before_commit(self, awaited: Awaited) -> None:
        """Write the file if replayed history is about to be stored."""
        if self.behind is None:
            return
        name = JOINING_FILE if self.behind is Behind.JOINING else RETURNING_FILE
        async with self._writing:
            if self.behind is None or (name in self._files and awaited == self.awaited):
                return
            data = orjson.dumps({"version": VERSION, "awaited": awaited})
            try:
                await trio.to_thread.run_sync(files.write_private, self._state_dir / name, data)
                self._files.add(name)
                self.awaited = awaited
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


def read_awaited(path: Path) -> Awaited:
    """Return the positions in the file. Without any, the host waits for the first peer it meets."""
    try:
        doc = orjson.loads(files.read_private(path) or b"{}")
        if not isinstance(doc, dict) or doc.get("version", VERSION) != VERSION:
            raise ValueError("its format is unknown")
        return load_awaited(doc) or {}
    except (EdgekError, ValueError) as error:
        log.warning("replication.mark_not_read path=%s error=%s", path, error)
        return {}
