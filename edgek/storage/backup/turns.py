"""Keeps a slow transfer from delaying the other transfers of a run, or the report of a failure."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

import trio

from edgek.cluster.cache import part_time
from edgek.cluster.cache.cache import Cache
from edgek.errors import EdgekError, PeerUnavailable, Unavailable
from edgek.storage.backup import projects
from edgek.storage.backup.run import Source
from edgek.storage.offsite import sender
from edgek.util.classes import define, field

T = TypeVar("T")

TURN_S = 3600.0  # after which a transfer lets the other projects and paths go first
STALL_S = 60.0  # If a failure took so long, the repository may have stopped answering.
RESUMABLE_S = 600.0  # restic records so often what it has sent, and sends only the rest again.
POSTPONED = "Postponed"  # the `cause` of the error of a source that is left for later
ABSENT = "Absent"  # the `cause` of the error of a source whose part-time host is off
LEAVING_S = 15.0  # A transfer may fail so long before its host is known to be off.


class RepositoryLost(Exception):
    """The repository no longer answers, so no other source is worth trying."""

    def __init__(self, error: EdgekError) -> None:
        super().__init__(error.message)
        self.error = error


@define(eq=False, slots=False)
class Turns:
    """Supervises the transfers of one attempt."""

    _large: set[str]  # It collects the `Source.unit` of each that has used too much time or space.
    _tell: Callable[[Source, EdgekError], Awaitable[None]]  # It gets each failure at once.
    _probe: Callable[[], Awaitable[object]]  # It raises if the repository is unusable.
    _cache: Cache
    _silent: dict[str, EdgekError] = field(factory=dict)  # by node
    is_limited: bool = False  # Large sources are postponed.
    has_left_data: bool = False  # The repository has data that an unfinished transfer can use.

    async def take(self, sources: Sequence[Source], transfer: Callable[[], Awaitable[T]]) -> T:
        """Make one node's transfer of these sources. Raises its EdgekError, or RepositoryLost."""
        unit = sources[0].unit()
        node = sources[0].item["node"]
        self._require_present(node)
        if error := self._silent.get(node):
            raise error
        if not (self.is_limited and unit in self._large):
            began = trio.current_time()
            with trio.move_on_after(TURN_S if self.is_limited else math.inf):
                try:
                    return await self._noting_leftovers(transfer)
                except EdgekError as failure:
                    error = failure
            if error:
                took_s = trio.current_time() - began
                if node in part_time.hosts(self._cache.snapshot):
                    await trio.sleep(LEAVING_S)
                    self._require_present(node)
                await self._failed(sources, error, took_s)
                raise error
            self._large.add(unit)
        raise Unavailable("it is large, and is sent after the others").with_facts(cause=POSTPONED)

    def _require_present(self, node: str) -> None:
        """Raise Unavailable if the node is a part-time host that is off."""
        if node in part_time.absent(self._cache.snapshot):
            raise Unavailable("that part-time host was off").with_facts(cause=ABSENT)

    async def _noting_leftovers(self, transfer: Callable[[], Awaitable[T]]) -> T:
        """Make the transfer, and note if it fails or is cancelled after a long time."""
        began = trio.current_time()
        try:
            return await transfer()
        except BaseException:
            self.has_left_data |= trio.current_time() - began >= RESUMABLE_S
            raise

    async def _failed(self, sources: Sequence[Source], error: EdgekError, took_s: float) -> None:
        """Report the failure, and spare the other sources the same wait. Raises RepositoryLost."""
        if error.facts.get("cause") == projects.CHANGED:
            return
        blamed = (each for each in sources if each.job.volume == error.facts.get("volume"))
        source = next(blamed, sources[0])
        await self._tell(source, error)
        if sender.is_full(error):
            if not self._large:  # Those that follow only find it full.
                self._large.add(source.unit())
        elif took_s >= STALL_S and isinstance(error, PeerUnavailable):
            self._silent[source.item["node"]] = error
        elif took_s >= STALL_S:
            try:
                await self._probe()
            except EdgekError as lost:
                raise RepositoryLost(lost) from error
