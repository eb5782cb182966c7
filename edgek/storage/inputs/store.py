"""This host's trees of inputs, and the task that removes them as `retention.py` decides."""

from __future__ import annotations

import logging
import os
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from math import inf
from pathlib import Path
from typing import NamedTuple

import trio

from edgek.api.core import Namespace, Node
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.pod import Pod
from edgek.cluster.cache import hosts
from edgek.errors import EdgekError, NotFound, Unavailable
from edgek.host.facts import disk
from edgek.storage import programs
from edgek.storage.context import INPUTS_DIRECTORY, Context
from edgek.storage.inputs import on_disk, retention, rules
from edgek.storage.inputs.retention import Decision, Fate
from edgek.util import atomic

log = logging.getLogger(__name__)

PAUSE_S = 10.0  # between two passes
RETRY_S = 60.0  # after a pass that failed or had to wait
_KINDS = (Job, CronJob, Pod, Namespace, Node)  # A Node's conditions show that room is short.


class _Item(NamedTuple):
    """A tree, or a namespace's unfinished transfers."""

    arrived_at: float
    path: Path
    decision: Decision


class TreeStore:
    def __init__(self, context: Context, start: programs.Start) -> None:
        self._context = context
        self._start = start
        self.top = context.config.state_dir / INPUTS_DIRECTORY
        self._turns: dict[Path, trio.Lock] = {}  # by the namespace's directory
        self._held = Counter[Path]()
        self._removing = trio.Lock()
        self._changed = trio.Event()

    def owner(self, namespace: str) -> Path:
        """Return the directory of a namespace's trees. Raises NamespaceNotFound."""
        return self.top / rules.owner(namespace, self._context.snapshot)

    @contextmanager
    def holding(self, path: Path) -> Iterator[None]:
        """Keep a tree, or all of a namespace's directory, from being removed."""
        self._held[path] += 1
        try:
            yield
        finally:
            self._held -= Counter([path])
            self._changed.set()

    @asynccontextmanager
    async def turn(self, owner: Path) -> AsyncIterator[None]:
        """Wait until no other transfer into a namespace's directory runs."""
        lock = self._turns.setdefault(owner, trio.Lock())
        try:
            async with lock:
                yield
        finally:
            if not lock.locked():
                self._turns.pop(owner, None)

    def counted(self, owner: Path) -> list[str]:
        """Return the digests of the trees that count against a namespace's quota."""
        items = self._items(owner)
        return [on_disk.digest_of(item.path) for item in items if item.decision.is_counted]

    def reserve_bytes(self) -> int:
        """Return the room that inputs must leave, so that they never make the disk short."""
        return int(disk.RELIEF * disk.short_below(disk.read_room(self.top.parent)))

    async def make_room(self, size_bytes: int, sparing: Path | None = None) -> None:
        """Remove spare trees, the oldest first, until that much fits. The newest tree and the
        unfinished transfers in `sparing` stay, because they may save most of that."""
        while disk.read_room(self.top.parent).free < size_bytes + self.reserve_bytes():
            items = self._removable()
            if sparing is not None:
                basis = (*on_disk.trees(sparing)[:1], sparing / on_disk.INCOMING)
                items = [item for item in items if item.path not in basis]
            unneeded = [item.path for item in items if item.decision.fate is not Fate.KEEP]
            if not unneeded:
                return
            await self._remove(unneeded[:1])

    async def discard(self, tree: Path) -> None:
        """Remove a damaged tree, so that an upload replaces it, unless a pod may have it."""
        may_be_mounted = self._uses(tree.parent).may_mount(on_disk.digest_of(tree))
        if not may_be_mounted and not self._held[tree.parent]:
            await self._remove([tree])

    async def run(self) -> None:
        """Remove what is due, whenever that may have changed."""
        await self._context.pods.adopted.wait()
        with self._context.cache.changes(_KINDS) as changes:

            async def note_changes() -> None:
                while True:
                    await changes.wait()
                    self._changed.set()
                    await trio.sleep(PAUSE_S)

            async with trio.open_nursery() as nursery:
                nursery.start_soon(note_changes)
                while True:
                    self._changed = trio.Event()
                    try:
                        wait_s = await self.collect()
                    except (EdgekError, OSError) as error:
                        log.warning("inputs.not_removed error=%s", error)
                        wait_s = RETRY_S
                    with trio.move_on_after(wait_s):
                        await self._changed.wait()
                    await trio.sleep(PAUSE_S)

    async def collect(self) -> float:
        """Remove what is due. Return the seconds until more may be."""
        if not self.top.exists():
            return inf
        if not self._is_informed():
            return RETRY_S
        await self._remove([it.path for it in self._removable() if it.decision.fate is Fate.REMOVE])
        if disk.short_of(disk.read_room(self.top.parent), was_short=False):
            await self.make_room(0)
        if not self._held:
            for directory in (*self._owners(), self.top):
                if not any(directory.iterdir()):
                    directory.rmdir()
        until = min((item.decision.until for item in self._removable()), default=inf)
        return max(0.0, until - time.time())

    def _is_informed(self) -> bool:
        """Return whether this host would know of a Job that names a tree."""
        snapshot = self._context.snapshot
        is_apart = hosts.may_lack_news(snapshot) or hosts.awaits_members(
            snapshot, self._context.config
        )
        return not (snapshot.presence.behind or is_apart)

    def _owners(self) -> list[Path]:
        found = self.top.iterdir() if self.top.exists() else ()
        return [path for path in found if on_disk.OWNER.fullmatch(path.name)]

    def _removable(self) -> list[_Item]:
        """Return all that no transfer uses, the oldest first."""
        owners = self._owners() if self._is_informed() else ()
        items = (item for owner in owners if not self._held[owner] for item in self._items(owner))
        return sorted((it for it in items if not self._held[it.path]), key=lambda it: it.arrived_at)

    def _uses(self, owner: Path) -> retention.Uses:
        context, namespace = self._context, on_disk.namespace_of(owner.name)
        running = context.pods.active_in(namespace)
        return retention.uses_of(namespace, context.snapshot, context.config.node_name, running)

    def _items(self, owner: Path) -> list[_Item]:
        now = time.time()
        try:
            has_namespace = self.owner(on_disk.namespace_of(owner.name)) == owner
        except NotFound:
            has_namespace = False
        trees = {
            path: retention.Tree(
                digest=on_disk.digest_of(path),
                arrived_at=on_disk.arrived_at(path),
                is_uploaded=(path / on_disk.UPLOADED).exists(),
            )
            for path in on_disk.trees(owner)
        }
        uses = self._uses(owner)
        fates = retention.decide([*trees.values()], uses, now, has_namespace=has_namespace)
        items = [_Item(tree.arrived_at, path, fates[tree.digest]) for path, tree in trees.items()]
        with suppress(FileNotFoundError):
            incoming = owner / on_disk.INCOMING
            begun_at = incoming.stat().st_mtime
            decision = retention.of_incoming(begun_at, now, has_namespace=has_namespace)
            items.append(_Item(begun_at, incoming, decision))
        return items

    async def _remove(self, paths: list[Path]) -> None:
        """Take the paths away at once, and then remove their files and those that a crash left."""
        for path in paths:
            path.rename(self.top / f"{on_disk.REMOVED}{os.urandom(8).hex()}")
        async with self._removing:
            if removed := [str(path) for path in self.top.glob(f"{on_disk.REMOVED}*")]:
                # No tree may come back without its files after a power cut.
                for directory in (*{path.parent for path in paths}, self.top):
                    with suppress(FileNotFoundError):
                        await trio.to_thread.run_sync(atomic.sync_directory, directory)
                argv = ["rm", "-rf", "--one-file-system", "--", *removed]
                result = await programs.run(self._start, argv)
                if result.code:
                    raise Unavailable(f"remove inputs: {result.errors}")
