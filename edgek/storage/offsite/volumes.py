"""Saves some volumes of this node as snapshots of one instant. All failures are EdgekErrors.

restic first reads each volume into a draft while its pods run. A draft is the result if its volume
stays unchanged. Otherwise the containers are frozen once, and each volume is captured in the first
of these ways that is possible for it:

    ASIDE    its changed files are set aside (`set_aside.py`)
    COPY     a temporary copy gets its last pass; only if restic would be too slow for a freeze
    DIRECT   restic reads it during the freeze

If ASIDE exceeds `freezeLimit`, the other ways are tried, provided that a copy of the volume fits.
A file that changes during the freeze has a writer outside the containers. It is saved as it was
read, and the snapshot's tags name it.

With a draft, a large volume with open files is read twice. If it has been saved before, the first
attempt therefore makes no draft of it, and relies on its other files to rest (`view.py`). If one
of them changes, the result is discarded, and the next attempt makes a draft and a second freeze.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import trio

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.errors import EdgekError, Unavailable, first_of
from edgek.host.facts.disk import Room, short_below
from edgek.storage.copies import together
from edgek.storage.copies.interface import Pause
from edgek.storage.layout.on_disk import SPARE_BYTES
from edgek.storage.local import room
from edgek.storage.offsite import sender
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util.classes import define, field

log = logging.getLogger(__name__)

PASSES_AHEAD_MAX = 3
LITTLE_BYTES = 128 << 20  # If more has changed during a long pass, restic makes another.
WORKERS_MAX = 2  # at a time, since restic needs much memory
DIRECT_S = 30.0  # A higher limit allows a longer freeze, but is no reason to choose one.
STALE_S = 5.0  # If copying ahead takes longer, it is done once more.
ASIDE, COPY, DIRECT = "aside", "copy", "direct"


@define
class Part:
    """One volume, and how far it has been saved."""

    volume: PersistentVolume
    snapshot: str  # the parent at first, then the latest draft, and at last the result
    source: str = ""
    way: str = ASIDE
    aside: str = ""  # the directory for `set_aside.py`, if there is one
    spare_bytes: int = 0  # that must stay free there
    differs: bool = True  # from `snapshot`
    is_slow: bool = False  # Its last pass would not fit into a freeze with certainty.
    has_draft: bool = False
    walk_s: int = 0  # for which a freeze has to list it, since it cannot be watched
    unwatched: str = ""  # why that is so
    changing: Sequence[str] = ()  # the tags for the files that have changed during the freeze
    is_atomic: bool = True  # Nothing changed during the last pass of its temporary copy.
    freeze_s: float = 0.0
    worker: sender.Worker = field(factory=sender.Worker)

    def copy_name(self) -> str:
        return f"offsite-{self.snapshot}"


# Runs the worker's job of this name for a part, with further arguments, and returns its answer.
Work = Callable[..., Awaitable[Any]]


class _NotSetAside(Exception):
    """These parts could not be captured or saved by setting their files aside."""

    def __init__(self, parts: Sequence[Part], error: EdgekError) -> None:
        super().__init__(error.message)
        self.parts = parts


class _NeedsDraft(Exception):
    """A part could not be saved without a draft."""


@define(eq=False, slots=False)
class Sender:
    """Saves the parts once. `_check_versions` raises if their data must not be saved at present."""

    _local: NodeVolumes
    _parts: Sequence[Part]
    _work: Work
    _freeze: Pause
    _limit_s: float
    _check_versions: Callable[[], None] = lambda: None
    _instant: float = 0.0
    _may_skip_drafts: bool = False
    _tries_live: bool = True  # until files that were not set aside have changed under restic
    _unfinished: Sequence[Part] = ()  # those that the freeze has yet to set aside

    async def send(self, *, keeps_drafts: bool) -> None:
        """Set each part's `snapshot` to its result.

        Unless the schedule's leader `keeps_drafts` as parents, the next run must read all files
        again after some were set aside. So that is then only done for a slow volume."""
        self._check()
        self._may_skip_drafts = keeps_drafts
        while True:  # Each failure leaves fewer ways to try.
            try:
                async with AsyncExitStack() as stack:
                    return await self._attempt(stack, keeps_drafts)
            except _NeedsDraft as error:
                log.info("offsite.needs_draft volume=%s error=%s", error, error.__cause__)
                self._tries_live = False
            except _NotSetAside as error:
                names = ",".join(part.volume.key.name for part in error.parts)
                log.warning("offsite.not_set_aside volume=%s error=%s", names, error)
                for part in error.parts:
                    part.way = DIRECT
            self._may_skip_drafts = False

    async def _attempt(self, stack: AsyncExitStack, keeps_drafts: bool) -> None:
        """Have restic read ahead, then capture one instant and save it. Raises _NotSetAside."""
        for part in self._parts:
            with _blaming(part):
                await self._open(part, stack)
        await self._draft()
        if len(self._parts) == 1 and not self._parts[0].differs:
            return
        for part in self._parts:
            part.way = await self._choose_way(part, keeps_drafts)
            if part.way == COPY:
                await part.worker.aclose()  # The next one is given the copy.
                await stack.enter_async_context(self._local.ledger.temporary(part.copy_name()))
        transfers = [partial(self._copy, part) for part in self._by_way(COPY)]
        if await together.copy(transfers, self._capture_all):
            await self._save_instant()

    def _by_way(self, way: str) -> list[Part]:
        return [part for part in self._parts if part.way == way]

    async def _open(self, part: Part, stack: AsyncExitStack) -> None:
        """Find the part's files, and reserve a directory on their disk until `stack` closes."""
        local = self._local
        part.source = await local.source_of(part.volume)
        part.aside = ""
        part.changing = ()
        with suppress(EdgekError):  # A host whose disk is full still needs its backup.
            directory = local.directory_for(part.volume)
            if directory and part.way == ASIDE:
                aside: Path = await stack.enter_async_context(local.ledger.staging(directory))
                disk = await local.disks.inspect(directory)
                part.spare_bytes = max(SPARE_BYTES, int(short_below(Room(disk.size, disk.free))))
                part.aside = str(aside)
        stack.push_async_callback(part.worker.aclose)

    async def _draft(self) -> None:
        """Have restic read each volume, until a pass leaves little to do."""
        for part in self._parts:
            for _ in range(PASSES_AHEAD_MAX):
                began = trio.current_time()
                result = await self._pass(part)
                part.is_slow = trio.current_time() - began > self._share_s() / 2
                is_little = bool(part.aside) and result["changed_bytes"] <= LITTLE_BYTES
                if is_little or not (part.differs and part.is_slow):
                    break
        self._check()

    def _share_s(self) -> float:
        """Return how much of the freeze one part may take, since not all are read at once."""
        return min(self._limit_s, DIRECT_S) * min(1.0, WORKERS_MAX / len(self._parts))

    async def _pass(self, part: Part, *, is_frozen: bool = False) -> Any:
        """Have restic read a volume once, and return the worker's answer."""
        watches = bool(part.aside) and not is_frozen
        has_parent = bool(part.snapshot) and not part.has_draft
        may_skip = watches and has_parent and self._may_skip_drafts
        with _blaming(part):
            result = await self._work(
                "volume", part, is_frozen=is_frozen, watches=watches, may_skip=may_skip
            )
            self._local.check_not_rewound(part.volume)
        if result["snapshot"]:
            part.snapshot = str(result["snapshot"])
            part.has_draft = True
        part.differs = result["changed"] or result["unstable"]
        return result

    async def _choose_way(self, part: Part, keeps_drafts: bool) -> str:
        """Return how the part is captured during the freeze: ASIDE, COPY or DIRECT."""
        if part.aside and (keeps_drafts or part.is_slow):
            return ASIDE
        return COPY if part.is_slow and await self._has_room_for_copy(part) else DIRECT

    async def _has_room_for_copy(self, part: Part) -> bool:
        """Return whether a copy of the whole volume would not make its disk short of space."""
        directory = self._local.directory_for(part.volume)
        data = Path(part.source, part.volume.only())
        with suppress(EdgekError):
            if directory:
                await room.require(self._local, directory, data, "copy it", trashes=True)
                return True
        return False

    async def _copy(self, part: Part, pause: Pause) -> None:
        """Make the part's temporary copy, whose last pass runs during `pause`."""
        volume = part.volume
        with _blaming(part):
            copy = await self._local.copies.send(
                volume, volume.node(), part.copy_name(), pause=pause
            )
            part.is_atomic = copy.atomic

    async def _capture_all(self, last_passes: together.LastPasses) -> bool:
        """Freeze the containers, and capture each part. Return False if no freeze is needed,
        because the drafts are of one instant. Raises _NotSetAside."""
        await self._record_ahead()
        if all(part.way == ASIDE and not part.differs for part in self._parts):
            self._check()  # Each volume was as in its draft when the last draft was begun.
            return False
        for part in self._by_way(ASIDE):
            if part.walk_s >= self._limit_s:
                raise _too_long_to_list(part, self._limit_s)
        self._unfinished = []
        try:
            async with self._freeze():
                self._instant = time.time()
                self._unfinished = [part for part in self._by_way(ASIDE) if part.differs]
                last_passes.begin()
                await self._concurrently(
                    [*self._by_way(ASIDE), *self._by_way(DIRECT)], self._capture
                )
                await last_passes.run()
                self._check()
        except Unavailable as error:
            # Setting aside reads an open file with one core, where a copy's pass has several.
            is_late = time.time() - self._instant >= self._limit_s * 0.9
            late = [p for p in self._unfinished if is_late and await self._has_room_for_copy(p)]
            if late:
                raise _NotSetAside(late, error) from error
            raise
        for part in self._parts:
            part.freeze_s = time.time() - self._instant
        return True

    async def _record_ahead(self) -> None:
        """Set the changed files aside while the pods run, so that the freeze has little to do."""
        for _ in range(2):
            began = trio.current_time()
            for part in self._by_way(ASIDE):
                await self._record(part, None)
            is_changing = any(part.differs for part in self._parts)
            if trio.current_time() - began < STALE_S or not is_changing:
                return

    async def _capture(self, part: Part) -> None:
        """Set a frozen volume's changed files aside, or have restic read it."""
        if part.way == ASIDE:
            await self._record(part, self._instant)
            self._unfinished = [other for other in self._unfinished if other is not part]
        elif (result := await self._pass(part, is_frozen=True))["changed"]:
            part.changing = result["changing"]
            await self._pass(part, is_frozen=True)  # A snapshot gets its tags before it is read.

    async def _record(self, part: Part, frozen_at: float | None) -> None:
        """Copy aside the files of a volume that have changed or are open."""
        with _setting_aside(part):
            result = await self._work("record", part, frozen_at=frozen_at)
        part.differs = result["differs"]
        part.walk_s = result["walk_s"]
        part.unwatched = result.get("unwatched", "")
        part.changing = result.get("changing", ())

    async def _save_instant(self) -> None:
        """Have restic save what was set aside or copied. Raises _NotSetAside or _NeedsDraft."""
        results = []
        for part in (part for part in self._by_way(ASIDE) if part.differs):
            with _setting_aside(part, lacks_draft=not part.has_draft):
                saved = await self._work("view", part, instant=self._instant, live=self._tries_live)
                results.append((part, saved))
        for part in self._by_way(COPY):
            with _blaming(part):
                part.source = str(await self._local.copies.path(part.copy_name()))
                saved = await self._work(
                    "copy", part, instant=self._instant, is_atomic=part.is_atomic
                )
                results.append((part, saved))
        for part, result in results:  # Another attempt would have needed the drafts.
            part.snapshot = str(result["snapshot"])

    async def _concurrently(
        self, parts: Sequence[Part], do: Callable[[Part], Awaitable[None]]
    ) -> None:
        """Call `do` for each of these parts concurrently."""
        slots = trio.CapacityLimiter(WORKERS_MAX)

        async def limited(part: Part) -> None:
            async with slots:
                await do(part)

        try:
            async with trio.open_nursery() as nursery:
                for part in parts:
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
    """Name the part's volume in the facts of the block's error, as the others may be fine."""
    try:
        yield
    except EdgekError as error:
        error.with_facts(volume=part.volume.key.name)
        raise


@contextmanager
def _setting_aside(part: Part, *, lacks_draft: bool = False) -> Iterator[None]:
    """Turn the block's failure into _NeedsDraft or _NotSetAside, unless the repository caused it.
    That would only happen again, and perhaps while the containers are frozen."""
    try:
        yield
    except Unavailable as error:
        if sender.is_of_repository(error):
            raise
        if lacks_draft:
            raise _NeedsDraft(part.volume.key.name) from error
        raise _NotSetAside([part], error) from error


def _too_long_to_list(part: Part, limit_s: float) -> EdgekError:
    """Return the error for a volume whose freeze would reach the limit."""
    error = Unavailable(
        f"its files cannot be watched, and listing them takes over {part.walk_s} s, but its "
        f"containers may be frozen for only {limit_s:g} s; they were not frozen"
    )
    return error.with_facts(volume=part.volume.key.name, freeze_s=str(part.walk_s))
