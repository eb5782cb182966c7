"""The store's writer, which plans all waiting commits as one group and writes them with one sync.

    waiting -> plan and encode -> write and sync -> publish -> accept

Only one group is in progress at a time. A small group is planned in the trio thread, so a change
that needs no disk (a status, an Event) never leaves that thread. Large groups are planned in the
writer thread, which also does all disk writes. Readers see a group only after `publish`.

If a disk write fails, the group's durable commits fail with StoreUnavailable and have no effect,
and its volatile commits are planned again without them. The next durable commit is tried normally,
so recovery is automatic. Any error other than a disk error ends the thread and the agent.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing, nullcontext
from queue import SimpleQueue
from typing import Protocol

import trio
from attrs import define

from edgek.cluster.replication.foreign import Absorb, Adopt, Purge, Reopen, Repeat
from edgek.cluster.store.api import AnyWrite, Written
from edgek.cluster.store.core import Core
from edgek.cluster.store.disk.meter import WriteMeter
from edgek.cluster.store.group import Group
from edgek.cluster.store.layout import Reader, Txn
from edgek.errors import EdgekError, StoreUnavailable
from edgek.util import memory

log = logging.getLogger(__name__)

STRAIGHT_CHANGES = 256  # a group with this many changes bypasses the journal
BULK_WRITES = 500  # garbage collection is paused for a group with this many writes
GROUP_WRITES_MAX = 20_000  # writes in one transaction: bounds its memory and its latency


@define(eq=False)
class WriterRequest:
    """One commit that waits, or (without writes) a flush. `task` waits for the outcome."""

    writes: Sequence[AnyWrite]
    outcome: list[Written] | EdgekError | None = None
    task: trio.lowlevel.Task | None = None
    flush: bool = False
    closing: bool = False
    writer: str = ""


class DatabaseSnapshot(Reader, Protocol):
    def close(self) -> None: ...


class WriteTxn(Txn, Protocol):
    def close(self) -> None: ...


class Environment(Protocol):
    """The databases, as `encryption.py` and `journaled.py` present them."""

    def read(self) -> DatabaseSnapshot: ...
    def write(self) -> WriteTxn: ...
    def prepare(self, txn: WriteTxn, put: Callable[[Txn], None]) -> None:
        """Do the part of a commit that needs no disk. Unprepared commits bypass the journal."""
        ...

    def commit(self, txn: WriteTxn, put: Callable[[Txn], None]) -> None:
        """Stage the changes unless they are prepared, and sync. If the disk rejects them, it raises
        StoreUnavailable and changes nothing."""
        ...

    def is_due(self) -> bool:
        """Whether `settle` (a checkpoint) should run between commits."""
        ...

    def settle(self) -> None: ...


@define(eq=False)
class Round:
    """One group in progress. A round without requests runs a checkpoint."""

    requests: list[WriterRequest]
    now: float = 0.0
    mono_ms: int = 0
    txn: WriteTxn | None = None
    group: Group | None = None  # once it has begun
    refusal: StoreUnavailable | None = None  # a disk error
    error: BaseException | None = None  # a bug, which has ended the writer

    @property
    def commits(self) -> list[WriterRequest]:
        return [r for r in self.requests if not r.flush]

    @property
    def closing(self) -> bool:
        return bool(self.requests) and self.requests[-1].closing


class Writer:
    """Writes groups of commits. Start `thread`, and end it with a `closing` request or `stop`."""

    def __init__(
        self,
        environment: Environment,
        core: Core,
        clock: Callable[[], float],
        publish: Callable[[Round], None],
    ) -> None:
        self._environment = environment
        self._core = core
        self._clock = clock
        self._publish = publish
        self.meter = WriteMeter(core.meta.day)
        self._waiting: list[WriterRequest] = []
        self._busy = False  # a group is under way
        self._rounds: SimpleQueue[Round | None] = SimpleQueue()
        self.read_only_reason = ""
        self.thread = threading.Thread(target=self._run, name="edgek-store-writer")

    # --- the loop's thread ---------------------------------------------------------------

    def queue(self, request: WriterRequest) -> None:
        self._waiting.append(request)

    def start(self) -> None:
        """Begin the next group, if something waits and none is under way."""
        if self._busy or not self._waiting:
            return
        self._busy = True
        round_ = Round(self._take())
        if self._core.is_quick(sum(map(_changes, round_.requests))):
            try:
                self._begin(round_)
            except Exception as error:
                round_.error = error
                self.stop()
            if round_.error is not None or not _needs_disk(round_):
                self._publish(round_)
                return
        self._rounds.put(round_)

    def accept(self, round_: Round) -> DatabaseSnapshot | None:
        """Make a finished group the current state, so that the next can begin. Returns a new
        snapshot if the databases changed."""
        self._busy = False
        if round_.error is not None:
            _fail(round_.requests)  # planned perhaps, but never synced
            return None
        if (group := round_.group) is None:
            return self._environment.read()
        for request in round_.requests:
            if request.flush and request.outcome is None:
                request.outcome = []
        if round_.refusal is not None:
            self.read_only_reason = round_.refusal.message
        if not group.durable:
            self._core.accept(group)
            return None
        assert group.meta is not None
        group.meta = group.meta._replace(day=self.meter.committed(group.now))
        self.read_only_reason = ""
        self._core.accept(group)
        snapshot = self._environment.read()
        if self._environment.is_due() and not round_.closing:
            self._busy = True
            self._rounds.put(Round([]))
        return snapshot

    def stop(self) -> None:
        """End the thread after what is under way."""
        self._rounds.put(None)

    def abandoned(self, under_way: Sequence[WriterRequest] = ()) -> list[WriterRequest]:
        """Fail and return the requests that were waiting or `under_way` when the thread died."""
        out, self._waiting = [*under_way, *self._waiting], []
        _fail(out)
        return out

    def _take(self) -> list[WriterRequest]:
        """Take the waiting requests for one group, up to its size limit."""
        size, writes = len(self._waiting), 0
        for n, request in enumerate(self._waiting):
            if _is_alone(request):
                size = max(1, n)
                break
            writes += len(request.writes)
            if request.closing or writes >= GROUP_WRITES_MAX:
                size = n + 1
                break
        taken, self._waiting = self._waiting[:size], self._waiting[size:]
        return taken

    # --- the writer's thread -------------------------------------------------------------

    def _run(self) -> None:
        self.meter.open()
        while (round_ := self._rounds.get()) is not None:
            try:
                with memory.bulk() if _is_bulk(round_) else nullcontext():
                    self._write(round_)
            except BaseException as error:  # The event loop waits for this round and raises it.
                round_.error = error
            self._publish(round_)
            if round_.closing or round_.error is not None:
                return
            del round_  # otherwise its data would stay in memory until the next round

    def _write(self, round_: Round) -> None:
        if not round_.requests:
            return self._environment.settle()
        if round_.group is None:
            self._begin(round_)
        if not _needs_disk(round_):
            return None
        assert round_.txn is not None
        try:
            if round_.refusal is not None:
                raise round_.refusal
            self._environment.commit(round_.txn, self._put(round_))
        except StoreUnavailable as refusal:
            self._refused(round_, refusal)
        finally:
            round_.txn.close()
        return None

    # --- a group -------------------------------------------------------------------------

    def _begin(self, round_: Round) -> None:
        """Plan the group, and prepare its disk write."""
        commits = round_.commits
        round_.now, round_.mono_ms = self._clock(), monotonic_ms()
        round_.txn = txn = self._environment.write()
        group = self._core.plan(txn, commits, round_.now, round_.mono_ms)
        # After a disk error, a flush tests the disk even if there is nothing to persist.
        flush = len(commits) < len(round_.requests)
        flush = flush and (self._core.dirty or bool(self.read_only_reason))
        group.durable = group.durable or round_.closing or flush
        group.own = group.own or round_.closing or flush
        round_.group = group
        trial = flush and bool(self.read_only_reason)
        straight = round_.closing or trial or len(group.changes) >= STRAIGHT_CHANGES
        if group.durable and not straight:
            try:
                self._environment.prepare(txn, self._put(round_))
            except StoreUnavailable as refusal:
                round_.refusal = refusal
        if not group.durable:
            txn.close()

    def _put(self, round_: Round) -> Callable[[Txn], None]:
        def put(txn: Txn) -> None:
            assert round_.group is not None
            self._core.put(txn, round_.group, closing=round_.closing)

        return put

    def _refused(self, round_: Round, refusal: StoreUnavailable) -> None:
        """Fail the requests that need the disk, and plan the others again."""
        if not self.read_only_reason:
            log.error("store.refused cause=%r", refusal.message)
        round_.refusal = refusal
        for request in round_.requests:
            request.outcome = refusal
        with closing(self._environment.write()) as txn:
            commits, now, mono_ms = round_.commits, round_.now, round_.mono_ms
            round_.group = self._core.plan(txn, commits, now, mono_ms, refusal)


def _is_bulk(round_: Round) -> bool:
    return sum(len(r.writes) for r in round_.requests) >= BULK_WRITES


def _needs_disk(round_: Round) -> bool:
    return round_.group is None or round_.group.durable


def _changes(request: WriterRequest) -> int:
    """Estimate a request's number of changes. One write from a peer can hold many, and snapshot
    batches and new epochs may scan the whole store."""
    return sum(
        len(w.entries)
        if isinstance(w, Adopt)
        else GROUP_WRITES_MAX
        if isinstance(w, Absorb | Purge | Repeat | Reopen)
        else 1
        for w in request.writes
    )


def _is_alone(request: WriterRequest) -> bool:
    """Whether a request needs a group of its own, because later writes use a new epoch."""
    return any(isinstance(w, Reopen) for w in request.writes)


def _fail(requests: list[WriterRequest]) -> None:
    for request in requests:
        request.outcome = StoreUnavailable("commit: the store failed", hint="see the agent's log")


def monotonic_ms() -> int:
    """Time since boot, suspend included: what the HLC's rate is bounded against."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000
