"""Commits the staged copies of a project's replicas atomically: all of them or none.

Each receiver leaves its new generation synced beside the complete one, with a record that is only
staged. The sender asks for the switch once all are staged. The first record that is renamed decides
it: after a crash, the next listing renames the others before anything can use or replace them.

A receiver that finds no change stages nothing. If none of a project's does, there is no switch and
no write. Otherwise the switch first stages their copies as they are.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any

import trio

from edgek.errors import Conflict, Unavailable
from edgek.storage.local.directories import Directories

Stored = dict[str, dict[str, Any]]  # the records by directory and name; None if not complete
Staged = dict[str, dict[str, str]]  # the ids of the staged copies' points, by directory and name
Unchanged = Mapping[str, Mapping[str, float]]  # when copies were up to date, by name and point


class StagedCopies:
    def __init__(self, volumes: Directories) -> None:
        self._volumes = volumes
        self._lock = trio.Lock()
        self._expected = dict[str, str]()  # by name: the point of the latest transfer
        self._unfinished = set[str]()  # the copies of a switch that may be half done
        self._kept = list[str]()

    async def stored(self) -> Stored:
        """Return the metadata of replicas and snapshots, after finishing an interrupted switch."""
        stored, staged = await self._read()
        if not (_half_switched(stored, staged) or self._unfinished):
            return stored
        async with self._lock:
            with suppress(Unavailable):  # The records then show that the copies differ.
                await self._switch(_half_switched(*await self._read()))
            stored, _ = await self._read()
        return stored

    async def expect(self, name: str, point: str) -> None:
        """Note that a transfer is about to write to `name`. Raises Conflict if it must not."""
        async with self._lock:
            self._refuse_kept([name])
            if name in self._unfinished:
                raise Conflict(f"the previous pass of {name} is unfinished", hint="check its disk")
            self._expected.pop(name, None)
            if point:
                self._expected[name] = point

    async def switch(self, names: Collection[str], point: str, unchanged: Unchanged) -> None:
        """Commit these replicas' staged versions. Raises Conflict unless all belong to `point`."""
        async with self._lock:
            self._refuse_kept(names)
            outdated = Conflict("a copy of the pass was removed or sent anew", hint="try again")
            if any(self._expected.get(name) != point for name in names):
                raise outdated
            if unchanged:
                await self._stage(point, unchanged)
            _, staged = await self._read()
            ready = _of_points(staged, {point})
            if {name for copies in ready.values() for name in copies} != set(names):
                raise outdated
            await self._switch(ready)

    @asynccontextmanager
    async def kept(self, names: Collection[str], *, alone: bool = False) -> AsyncIterator[None]:
        """Refuse transfers and switches of these copies during the block. With `alone`, raise
        Conflict if another block keeps one."""
        async with self._lock:
            if alone:
                self._refuse_kept(names)
            self._kept += names
        try:
            yield
        finally:
            for name in names:
                self._kept.remove(name)

    def _refuse_kept(self, names: Collection[str]) -> None:
        """Raise Conflict if one of the copies is locked by `kept`."""
        if any(name in self._kept for name in names):
            raise Conflict(
                "the project's copies are being moved, or used for a recovery", hint="try again"
            )

    async def _stage(self, point: str, unchanged: Unchanged) -> None:
        """Stage the copies that their receivers have skipped. The caller has the lock."""
        stored, _ = await self._read()
        change = self._volumes.disks.change
        with trio.CancelScope(shield=True):  # The helper must not outlast the lock.
            for directory, copies in stored.items():
                if here := {name: unchanged[name] for name in copies if name in unchanged}:
                    await change("stage_unchanged", directory, point=point, unchanged=here)

    async def _switch(self, staged: Staged) -> None:
        """Rename each of these replicas' `staged.json` to commit it. The caller has the lock."""
        self._unfinished = {name for copies in staged.values() for name in copies}
        with trio.CancelScope(shield=True):  # The helper must not outlast the lock.
            for directory, points in staged.items():
                await self._volumes.disks.change("switch_copies", directory, points=points)
        self._unfinished = set()
        self._volumes.recheck()  # A replaced generation may have gone to the trash.

    async def _read(self) -> tuple[Stored, Staged]:
        """Read the complete and the staged copies from the disks that respond."""
        stored = Stored()
        staged = Staged()
        for directory, shared in self._volumes.directories().items():
            if not shared:
                with suppress(Unavailable):
                    answer = await self._volumes.disks.change("copies_and_staged", directory)
                    stored[directory] = answer["complete"]
                    staged[directory] = answer["staged"]
        _hide_older_twins(stored)
        return stored, staged


def _hide_older_twins(stored: Stored) -> None:
    """Let a copy count as incomplete if another directory has a newer one of its name, or an
    earlier directory an equal one. A crash in `stored.relocate` leaves such twins."""
    newest = dict[str, dict[str, Any]]()
    for copies in stored.values():
        for name, record in copies.items():
            if record and (name not in newest or _recency(record) > _recency(newest[name])):
                newest[name] = record
    for copies in stored.values():
        copies.update({name: None for name in copies if copies[name] is not newest.get(name)})


def _recency(record: Mapping[str, Any]) -> tuple[int, float]:
    return record["epoch"], record["taken_at"]


def _half_switched(stored: Stored, staged: Staged) -> Staged:
    """Return the staged replicas of those restore points that are partly committed."""
    records = (record for copies in stored.values() for record in copies.values() if record)
    return _of_points(staged, {record.get("point", "") for record in records})


def _of_points(staged: Staged, points: Collection[str]) -> Staged:
    """Return the staged replicas of these restore points, without directories that have none."""
    selected = Staged()
    for directory, copies in staged.items():
        for name, point in copies.items():
            if point in points:
                selected.setdefault(directory, {})[name] = point
    return selected
