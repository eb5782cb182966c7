"""Saves some volumes of this node as snapshots of one instant. All failures are EdgekErrors.

restic first reads each volume into a draft while its pods run. A draft is the result if its volume
stays unchanged. Otherwise the containers are frozen, only to list the volumes and to set their
changed files aside (`set_aside.py`). If that is impossible, restic reads them during the freeze.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import trio

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.classes import define
from edgek.errors import EdgekError, Unavailable, first_of
from edgek.node.disk import Room, short_below
from edgek.storage.copies.interface import Pause
from edgek.storage.layout.on_disk import SPARE_BYTES
from edgek.storage.volumes.volumes import NodeVolumes

log = logging.getLogger(__name__)

PASSES_AHEAD_MAX = 3
LITTLE_BYTES = 128 << 20  # If more has changed during a long pass, restic makes another.
WORKERS_MAX = 2  # at a time, since restic needs much memory
STALE_S = 5.0  # If copying ahead takes longer, it is done once more.


@define
class Part:
    """One volume, and how far it has been saved."""

    volume: PersistentVolume
    snapshot: str  # the parent at first, then the latest draft, and at last the result
    source: str = ""
    aside: str = ""  # the directory for `set_aside.py`, if there is one
    spare_bytes: int = 0  # that must stay free there
    differs: bool = True  # from `snapshot`
    is_slow: bool = False  # Its last pass would not fit into a freeze with certainty.


# Runs the worker's job of this name for a part, with further arguments, and returns its answer.
Work = Callable[..., Awaitable[Any]]


class _NotSetAside(Exception):
    """The instant could not be kept or saved in that way."""


class Sender:
    """Saves the parts once. `check` raises if their data is not worth saving at present."""

    def __init__(
        self,
        local: NodeVolumes,
        parts: Sequence[Part],
        work: Work,
        freeze: Pause,
        limit_s: float,
        check: Callable[[], None] = lambda: None,
    ) -> None:
        self._local = local
        self._parts = parts
        self._work = work
        self._freeze = freeze
        self._limit_s = limit_s
        self._check_versions = check

    async def send(self, *, keeps_drafts: bool) -> None:
        """Set each part's `snapshot` to its result.

        Unless the schedule's leader `keeps_drafts` as parents, the next run must read all files
        again after some were set aside. So that is then only done for a slow volume."""
        self._check()
        is_stale = False  # whether a failure has followed the drafts
        async with AsyncExitStack() as stack:
            for part in self._parts:
                with _blaming(part):
                    await self._open(part, stack)
            await self._draft()
            is_worthwhile = keeps_drafts or any(part.is_slow for part in self._parts)
            if is_worthwhile and not self._is_done() and all(part.aside for part in self._parts):
                try:
                    return await self._save_set_aside()
                except _NotSetAside as error:
                    log.warning("offsite.read_while_frozen error=%s", error)
                is_stale = True
        for part in self._parts:
            part.aside = ""
        if is_stale:
            await self._draft()
        if not self._is_done():
            await self._save_frozen()
        return None

    async def _open(self, part: Part, stack: AsyncExitStack) -> None:
        """Find the part's files, and reserve a directory on their disk until `stack` closes."""
        local = self._local
        part.source = str(await local.ensure(part.volume))
        if part.volume.is_folder():
            part.source = await local.as_pods_see(part.source)
        with suppress(EdgekError):  # A host whose disk is full still needs its backup.
            directory = local.directory_for(part.volume)
            if directory:
                aside: Path = await stack.enter_async_context(local.snapshots.staging(directory))
                disk = await local.disks.inspect(directory)
                part.spare_bytes = max(SPARE_BYTES, int(short_below(Room(disk.size, disk.free))))
                part.aside = str(aside)

    async def _draft(self) -> None:
        """Have restic read each volume, until a pass leaves little to do."""
        for part in self._parts:
            for _ in range(PASSES_AHEAD_MAX):
                began = trio.current_time()
                result = await self._pass(part)
                part.is_slow = trio.current_time() - began > self._limit_s / 2
                is_little = bool(part.aside) and result["changed_bytes"] <= LITTLE_BYTES
                if is_little or not (part.differs and part.is_slow):
                    break
        self._check()

    async def _pass(self, part: Part, **more: Any) -> Any:
        """Have restic read a volume once, and return the worker's answer."""
        with _blaming(part):
            result = await self._work("volume", part, **more)
            self._local.check_not_rewound(part.volume)
        part.snapshot = str(result["snapshot"])
        part.differs = result["changed"] or result["unstable"]
        return result

    def _is_done(self) -> bool:
        """Return whether there is only one volume, and its draft is exact."""
        return len(self._parts) == 1 and not self._parts[0].differs

    async def _save_set_aside(self) -> None:
        """Keep the state of one instant, and save it after the thaw. Raises _NotSetAside."""
        for _ in range(2):
            began = trio.current_time()
            for part in self._parts:
                await self._record(part, None)
            if not any(part.differs for part in self._parts):
                self._check()  # Each volume was as in its draft when the last draft was begun.
                return
            if trio.current_time() - began < STALE_S:
                break
        async with self._freeze():
            instant = time.time()
            await self._for_all(lambda part: self._record(part, instant))
            self._check()
        changed = [part for part in self._parts if part.differs]
        results = []
        for part in changed:
            with _setting_aside(part):
                results.append(await self._work("view", part, instant=instant))
        for part, result in zip(changed, results, strict=True):  # A failure needs the drafts.
            part.snapshot = str(result["snapshot"])

    async def _record(self, part: Part, frozen_at: float | None) -> None:
        """List a volume, and copy the files that its draft lacks."""
        with _setting_aside(part):
            part.differs = (await self._work("record", part, frozen_at=frozen_at))["differs"]

    async def _save_frozen(self) -> None:
        """Have restic read all volumes during one freeze."""

        async def save(part: Part) -> None:
            """Make the volume's last pass."""
            if (await self._pass(part, is_frozen=True))["changed"]:
                with _blaming(part):
                    raise Unavailable(
                        "its files changed while its containers were frozen",
                        hint="stop whatever writes to it outside of its pods",
                    )

        async with self._freeze():
            await self._for_all(save)
            self._check()

    async def _for_all(self, do: Callable[[Part], Awaitable[None]]) -> None:
        """Do something for all parts at the same time."""
        slots = trio.CapacityLimiter(WORKERS_MAX)

        async def limited(part: Part) -> None:
            """Do it for one part."""
            async with slots:
                await do(part)

        try:
            async with trio.open_nursery() as nursery:
                for part in self._parts:
                    nursery.start_soon(limited, part)
        except ExceptionGroup as errors:
            raise first_of(errors) from None

    def _check(self) -> None:
        """Raise an EdgekError if the versions are not the expected ones, or a rewind has begun."""
        self._check_versions()
        for part in self._parts:
            with _blaming(part):
                self._local.check_not_rewound(part.volume)


@contextmanager
def _blaming(part: Part) -> Iterator[None]:
    """Name the part's volume in the facts of the block's error, as the others may be in order."""
    try:
        yield
    except EdgekError as error:
        error.with_facts(volume=part.volume.key.name)
        raise


@contextmanager
def _setting_aside(part: Part) -> Iterator[None]:
    """Turn the block's failure into _NotSetAside."""
    try:
        yield
    except Unavailable as error:
        raise _NotSetAside(f"volume {part.volume.key.name}: {error.message}") from error
