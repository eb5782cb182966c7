"""The on-disk store: LMDB with group commit.

This module opens the store, passes commits and results between the trio thread and the writer
thread, and schedules flushes of volatile state. The layers below the writer are `encryption.py`,
`journaled.py` and `databases.py`, in that order. `store/plan.py` and `store/core.py` interpret
writes, and `store/reading.py` serves reads.

    commit() -> [writer: plan all waiting commits, put, one sync, snapshot]
             -> the trio thread, woken once per group: publish to reads and watches, wake the tasks

The writer (`writer.py`) takes all waiting commits as one group, so a slow disk causes larger groups
rather than longer queues. Statuses and Events stay in memory until a durable commit or a flush. A
thread switch was measured at 120 µs, and a synced commit at 0.3 ms on an SSD and 20 ms on a card.
"""

from __future__ import annotations

import logging
import os
import secrets
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from pathlib import Path
from typing import cast

import outcome
import trio
from attrs import evolve

from edgek.cluster.replication.hlc import Hlc, Stamp
from edgek.cluster.store import layout
from edgek.cluster.store.api import AnyWrite, PutEvent, Written
from edgek.cluster.store.core import Core, StoreLimits
from edgek.cluster.store.disk import secretkeys
from edgek.cluster.store.disk.databases import MAP_BYTES, Environment
from edgek.cluster.store.disk.encryption import Seal, Sealed, reseal
from edgek.cluster.store.disk.journaled import Journaled
from edgek.cluster.store.disk.writer import (
    DatabaseSnapshot,
    Round,
    Writer,
    WriterRequest,
    monotonic_ms,
)
from edgek.cluster.store.edits.authors import WRITER
from edgek.cluster.store.history import Opened, open_meta, owner
from edgek.cluster.store.layout import Txn
from edgek.cluster.store.reading import ReadSide
from edgek.config import Config
from edgek.errors import EdgekError, StoreUnavailable, TooManyRequests
from edgek.util.backoff import next_backoff_s

log = logging.getLogger(__name__)

FLUSHES_DOUBLED = 2  # how often the flush interval doubles while only statuses change. Five
# crash-looping pods cost 80 kB a flush, so 2 MB a day at an hour instead of 8 at 15 minutes
# The first and the longest interval between retries of a disk that rejects writes. A retry on a
# failing card may take a second, and a user who has freed space waits at most the maximum.
TRIAL_S_MIN = 1.0
TRIAL_S_MAX = 15.0


class _Handoff(trio.abc.Instrument):
    """Passes commits to the writer at the end of each trio loop iteration, and collects results at
    the start of one. The writer could not run sooner, because this thread holds the GIL until it
    waits for I/O. Related commits therefore form one group."""

    def __init__(self, start: Callable[[], None], arrived: Callable[[], None]) -> None:
        self._start = start
        self._arrived = arrived

    def before_io_wait(self, timeout: float) -> None:
        self._start()

    def after_io_wait(self, timeout: float) -> None:
        self._arrived()


class LmdbStore(ReadSide):
    """The `Store` the agent runs on. Made by `open_store`."""

    def __init__(
        self,
        environment: Environment,
        journaled: Journaled,
        sealed: Sealed,
        core: Core,
        limits: StoreLimits,
        clock: Callable[[], float],
        refusal: str,
    ) -> None:
        super().__init__(core, limits, sealed.read())
        self._environment = environment
        self._journaled = journaled
        self._core = core
        self._clock = clock
        self._wakeup_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._writer = Writer(sealed, core, clock, self._hand_over)
        self._waiting = 0
        self._closed = False  # no more commits are accepted
        self._ended = False  # the writer thread has ended
        self._failure: BaseException | None = None
        self._failed = trio.Event()
        self._dirty_since: float | None = None
        self._flushes = 0  # in a row, with no durable commit between them
        self._dirty = trio.Event()
        self._refusing = trio.Event()
        self._listeners: list[Callable[[str], None]] = []
        self._event_listeners: list[Callable[[PutEvent, Stamp], None]] = []
        self._reported = self._writer.read_only_reason = refusal  # last sent to listeners
        if refusal:
            self._refusing.set()
        self._handed: deque[Round] = deque()
        self._handoff = _Handoff(self._writer.start, self._arrived)
        trio.lowlevel.add_instrument(self._handoff)
        trio.lowlevel.spawn_system_task(self._wait_for_wakeups)
        self._writer.thread.start()

    def listen(self, listener: Callable[[str], None]) -> None:
        """Call `listener` now and on every change with the disk's error ("" if writable)."""
        self._listeners.append(listener)
        listener(self._reported)

    def listen_events(self, listener: Callable[[PutEvent, Stamp], None]) -> None:
        """Call `listener` with each committed PutEvent and the hybrid clock. It must not raise."""
        self._event_listeners.append(listener)

    async def commit(self, writes: Sequence[AnyWrite]) -> list[Written]:
        """See `store.api.Store.commit`."""
        if self._waiting >= self.limits.write_queue_max:
            await trio.lowlevel.checkpoint()
            raise TooManyRequests(
                f"commit: {self._waiting} commits are waiting for the disk, the limit is "
                f"{self.limits.write_queue_max}",
                hint="retry with back-off",
            )
        return await self._submit(WriterRequest(tuple(writes), writer=WRITER.get()))

    async def flush(self) -> None:
        """Persist any volatile state now. Raises StoreUnavailable."""
        await self._submit(WriterRequest((), flush=True))

    async def _submit(self, request: WriterRequest) -> list[Written]:
        if self._closed or self._failure is not None:
            await trio.lowlevel.checkpoint()
            raise StoreUnavailable("commit: the store is closed")
        self._closed = request.closing
        self._waiting += 1
        self._writer.queue(request)
        request.task = trio.lowlevel.current_task()

        def abandon(_: Callable[[], None]) -> trio.lowlevel.Abort:
            request.task = None  # the commit still happens, but no task waits for it
            return trio.lowlevel.Abort.SUCCEEDED

        return cast("list[Written]", await trio.lowlevel.wait_task_rescheduled(abandon))

    def _hand_over(self, round_: Round) -> None:
        """Queue a finished group for the trio thread to publish. Either thread may call it."""
        self._handed.append(round_)
        os.eventfd_write(self._wakeup_fd, 1)

    async def _wait_for_wakeups(self) -> None:
        """Wait on the eventfd with which the writer wakes the loop. `_Handoff` has usually run
        by then. A dedicated eventfd costs half as much as `run_sync_soon`."""
        try:
            while not self._ended:
                await trio.lowlevel.wait_readable(self._wakeup_fd)
                with suppress(BlockingIOError):
                    os.eventfd_read(self._wakeup_fd)
                self._arrived()
        finally:
            os.close(self._wakeup_fd)

    def _arrived(self) -> None:
        """Publish finished groups. It must not raise, or trio would remove the instrument. A bug
        here ends the writer, and then the agent through `keep`."""
        while self._handed:
            self._publish(self._handed.popleft())

    def _publish(self, round_: Round) -> None:
        if self._failure is not None:
            return
        try:
            self._published(round_)
        except Exception as error:
            self._failure = error
            self._failed.set()
            self._writer.stop()
            for request in self._writer.abandoned(round_.requests):
                self._answer(request)

    def _published(self, round_: Round) -> None:
        before, reader = self._reader, self._writer.accept(round_)
        requests, group = round_.requests, round_.group
        if group is not None and round_.error is None:
            self.publish(group, reader)
            if group.durable and any(r.writes for r in requests):
                self._flushes = 0
            self._note_dirt()
        elif reader is not None:
            self._reader = reader
        if reader is not None:
            cast("DatabaseSnapshot", before).close()
        if self._writer.read_only_reason:
            self._refusing.set()
        if self._writer.read_only_reason != self._reported:
            self._reported = self._writer.read_only_reason
            for listener in self._listeners:
                listener(self._reported)
        if round_.error is not None:
            self._failure = round_.error
            self._failed.set()
            requests = requests + self._writer.abandoned()
        self._waiting -= len(requests)
        for request in requests:
            if round_.error is None and isinstance(request.outcome, list):
                self._tell_events(request.writes)
            self._answer(request)

    def _tell_events(self, writes: Sequence[AnyWrite]) -> None:
        for write in writes:
            if isinstance(write, PutEvent):
                for listener in self._event_listeners:
                    listener(write, self._core.hlc.last)

    def _answer(self, request: WriterRequest) -> None:
        task, request.task = request.task, None
        if task is not None:
            trio.lowlevel.reschedule(task, _result(request))

    # --- volatile state to the disk ------------------------------------------------------

    def _note_dirt(self) -> None:
        if not self._pending and not self._held:
            self._dirty_since = None
        elif self._dirty_since is None:
            self._dirty_since = trio.current_time()
            self._dirty.set()

    async def keep(self) -> None:
        """Flush volatile state when it has been dirty for `status_flush_s` (longer while only
        status changes); end the agent when the writer died. Runs as long as the store is open."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._flush_in_time)
            nursery.start_soon(self._try_again)
            await self._failed.wait()
            assert self._failure is not None
            raise self._failure

    async def _flush_in_time(self) -> None:
        while True:
            if self._dirty_since is None:
                self._dirty = trio.Event()
                await self._dirty.wait()
                continue
            interval = self.limits.status_flush_s * 2 ** min(self._flushes, FLUSHES_DOUBLED)
            due = self._dirty_since + interval
            if trio.current_time() < due:
                await trio.sleep_until(due)
                continue
            self._dirty_since = trio.current_time()  # if the disk refuses: next interval
            self._flushes += 1
            with suppress(StoreUnavailable):
                await self.flush()

    async def _try_again(self) -> None:
        """Retry the disk while it rejects writes. Nothing else may do so, because a node that
        cannot write is not ready, gets no pods, and so has nothing to write."""
        while True:
            await self._refusing.wait()
            self._refusing = trio.Event()
            pause_s = TRIAL_S_MIN
            while self._writer.read_only_reason:
                await trio.sleep(pause_s)
                pause_s = next_backoff_s(pause_s, TRIAL_S_MIN, TRIAL_S_MAX)
                if self._environment.is_outdated():
                    raise StoreUnavailable(
                        "commit: the disk is writable again",
                        hint="no action is needed: the agent restarts to reopen the store",
                    )
                if not self._environment.is_full():
                    with suppress(StoreUnavailable):
                        await self.flush()

    async def close(self) -> None:
        """Persist volatile state and record a clean close. A disk error loses only that state."""
        if self._failure is None:
            try:
                await self._submit(WriterRequest((), flush=True, closing=True))
            except StoreUnavailable as error:
                log.warning("store.closed_dirty cause=%r", str(error))
        self._closed = True
        self._hub.close()
        self._writer.thread.join()  # it has answered its last request
        self._writer.meter.close()
        trio.lowlevel.remove_instrument(self._handoff)
        self._ended = True
        os.eventfd_write(self._wakeup_fd, 1)
        cast("DatabaseSnapshot", self._reader).close()
        self._journaled.close()

    # --- what only this store knows ------------------------------------------------------

    def _written_today(self) -> tuple[int, int]:
        return self._writer.meter.today(self._clock())

    def _bytes_used(self) -> int:
        return self._environment.bytes_used

    def _stamped_s(self) -> float:
        return self._core.hlc.last.wall_ms / 1000  # the writer's; one immutable value

    def _wall_s(self) -> float:
        return self._clock()

    def _read_only_reason(self) -> str:
        return self._writer.read_only_reason


def _result(request: WriterRequest) -> outcome.Outcome[list[Written]]:
    assert request.outcome is not None
    if isinstance(request.outcome, EdgekError):
        return outcome.Error(request.outcome)
    return outcome.Value(request.outcome)


@asynccontextmanager
async def open_store(
    config: Config,
    *,
    cluster_id: str,
    node_key: str,
    clock: Callable[[], float] = time.time,
    map_bytes: int = MAP_BYTES,
) -> AsyncIterator[LmdbStore]:
    """Open or create the store in `state_dir/store`. Closing it persists volatile state.

    An existing store on a full or read-only disk can still be read. Raises StoreUnavailable if such
    a disk has no store yet, if the directory is in use or belongs to another user, or if the store
    belongs to another cluster or node or was written by a newer edgek."""
    limits = StoreLimits.of(config)
    folder = config.state_dir / "store"
    environment = Environment(folder, map_bytes)
    to_close: Environment | Journaled = environment
    try:
        to_close = journaled = Journaled(environment, folder)
        keys, save_key = _keys(config.state_dir)
        seal = Seal(keys)
        sealed = Sealed(journaled, seal, save_key)
        core, refusal = _open_core(sealed, seal, limits, cluster_id, node_key, clock)
    except BaseException:
        to_close.close()
        raise
    journaled.start()
    store = LmdbStore(environment, journaled, sealed, core, limits, clock, refusal)
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(store.keep)
            yield store
            nursery.cancel_scope.cancel()
    finally:
        with trio.CancelScope(shield=True):
            await store.close()


def owner_of(state_dir: Path) -> tuple[str, str] | None:
    """The store's cluster id and node key, or None if it is unused. Raises StoreUnavailable."""
    folder = state_dir / "store"
    if not (folder / "data.mdb").exists():
        return None
    with closing(Environment(folder, MAP_BYTES)) as opened, closing(opened.read()) as reader:
        return owner(reader)


def _keys(state_dir: Path) -> tuple[tuple[bytes, ...], Callable[[], None] | None]:
    """The keys for Secrets, and a function that saves a new key before the first write. If the disk
    has no room for a first key, an older edgek's store can still be read."""
    if found := secretkeys.find(state_dir):
        return found, None
    made = secrets.token_bytes(secretkeys.KEY_BYTES)
    return (made,), partial(secretkeys.save, state_dir, made)


def _open_core(
    sealed: Sealed,
    seal: Seal,
    limits: StoreLimits,
    cluster_id: str,
    node_key: str,
    clock: Callable[[], float],
) -> tuple[Core, str]:
    """The core, and the disk's error ("" if writable). An existing store opens either way."""
    found: list[Opened] = []
    epoch = secrets.randbelow(1 << 31) + 1
    why = ""

    def put(txn: Txn) -> None:
        opened = open_meta(txn, cluster_id=cluster_id, node_key=node_key, new_epoch=epoch)
        reseal(txn, seal)
        found.append(opened)

    try:
        with closing(sealed.write()) as txn:
            sealed.prepare(txn, put)
            sealed.commit(txn, put)
    except StoreUnavailable as refusal:
        with closing(sealed.write()) as txn:
            if txn.get(layout.META, b"identity") is None:
                raise
            put(txn)  # raises again if the error was not a disk error
        why = refusal.message
        found.append(_apart(found[-1], epoch))
        log.error("store.opened_read_only cause=%r", why)
    opened = found[-1]
    hlc = Hlc(opened.meta.hlc, int(clock() * 1000), monotonic_ms())
    return Core(opened, hlc, limits), why


def _apart(opened: Opened, epoch: int) -> Opened:
    """Use a revision prefix unique to this run, because the next cannot know what was issued."""
    prefix = layout.revision_prefix(opened.origin.node, epoch)
    return evolve(opened, origin=evolve(opened.origin, prefix=prefix))
