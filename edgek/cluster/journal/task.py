"""This host's journal: it takes each recorded Event, writes the file, and answers questions.

Only what is not written yet is in memory. The first event after a quiet time is written at once,
so the file says that the agent was running if it then ends without a clean stop. So is an event
whose stamp has leapt, so that the events after a power cut are ordered after its copy.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress

import trio

from edgek.api.core import Namespace
from edgek.api.meta import Object
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.journal import link, records, subjects
from edgek.cluster.journal.clock import BUSY_WRITE_EVERY_S, WRITE_EVERY_S, Clock, Reading
from edgek.cluster.journal.file import JournalFile
from edgek.cluster.journal.occurrence import GapCause, Past, Subject
from edgek.cluster.journal.records import Entry, Kept, Loss, Mark, Question, Record
from edgek.cluster.membership import Membership
from edgek.cluster.replication.hlc import Stamp
from edgek.cluster.store.api import PutEvent, Store
from edgek.errors import PeerUnavailable
from edgek.util import memory

log = logging.getLogger(__name__)

# A compaction leaves two thirds of it (`bounds.py`). It bounds the time of an answer too.
FILE_BYTES_MAX = 2 << 20
BURST_S = 3600  # How far writes may run ahead of one in each BUSY_WRITE_EVERY_S.
COMPACT_EVERY_MS = 7 * 86_400_000  # It removes what has expired, with the next write.


class Journal:
    """`run` must have started before any other method is called."""

    _clock: Clock

    def __init__(
        self,
        file: JournalFile,
        store: Store,
        membership: Membership,
        snapshot: Callable[[], Snapshot],
        dial: link.Dial,
        now: Callable[[], Reading],
    ) -> None:
        self._file = file
        self._store = store
        self._membership = membership
        self._me = membership.view.me
        self._snapshot = snapshot
        self._dial = dial
        self._now = now
        self._copier = link.Copier(membership, snapshot, dial, self._running_ms)
        self._unwritten: list[bytes] = []
        self._due = trio.Event()
        self._leapt = trio.Event()  # It ends the pause between two writes.
        self._last_mark = Mark()
        self._compacted_ms = 0
        self._namespace_has_gone = False
        self._has_written = False
        self._is_failing = False
        self._reading = trio.CapacityLimiter(1)  # Each reader holds a whole journal.

    async def run(
        self, boot_id: str, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        self._open(boot_id)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._copier.run)
                task_status.started()
                await self._keep_writing()
        finally:
            if self._has_written or self._due.is_set():
                await self._write(is_clean=True)

    def record(self, write: PutEvent, hybrid: Stamp) -> None:
        """Keep an Event that the store has just committed, when its clock was at `hybrid`."""
        doc, snapshot, now = write.doc, self._snapshot(), self._now()
        involved = doc.get("involvedObject") or {}
        about = Subject._make(involved.get(name) or "" for name in Subject._fields)
        namespace_uid = subjects.namespace_uid(about.namespace, self._store)
        if namespace_uid is None:
            return
        owner = subjects.top_owner(about, write.controller, snapshot)
        stamp = self._clock.stamp(now, hybrid)
        entry = Entry(
            host=self._me,
            stamp_ms=stamp.wall_ms,
            counter=stamp.counter,
            last_stamp_ms=stamp.wall_ms,
            last_counter=stamp.counter,
            at_ms=now.wall_ms,
            last_at_ms=now.wall_ms,
            repeats=1,
            namespace=about.namespace,
            namespace_uid=namespace_uid,
            kind=about.kind,
            name=about.name,
            uid=about.uid,
            owner_kind=owner.kind,
            owner_name=owner.name,
            owner_uid=owner.uid,
            type=doc.get("type") or "Normal",
            reason=doc.get("reason") or "",
            message=doc.get("message") or "",
            component=doc.get("reportingComponent") or "",
            facts=dict(doc["metadata"].get("annotations") or {}),
            kept_ms=self._clock.running_ms(now),
            latest_ms=self._clock.latest_ms(now),
        )
        self._keep(entry)
        if self._clock.has_leapt(self._last_mark, now):
            self._leapt.set()
        self._copier.add(entry)

    def observe(self, obj: Object, prev: Object | None) -> None:
        """An observer of the cache. The events of a deleted namespace leave the disk too."""
        is_namespace = isinstance(obj, Namespace)
        if is_namespace and prev is None and self._store.tombstoned(obj.metadata.uid or ""):
            self._namespace_has_gone = True
            self._due.set()

    async def gather(self, namespace: str, since: float) -> Past:
        """See `occurrence.Gather`."""
        from edgek.cluster.journal import gathering  # An idle agent does not need it.

        since_ms = int(since * 1000)
        question = Question(namespace, since_ms, self._now().wall_ms - since_ms)
        view, snapshot = self._membership.view, self._snapshot()
        uids = subjects.namespaces(self._store)
        return await gathering.gather(question, self._answer, view, snapshot, uids, self._dial)

    async def serve(self, stream: trio.abc.Stream, host: str) -> None:
        """Take another member's events, and answer its questions."""
        with suppress(PeerUnavailable):
            while True:
                answer: list[Record] = []
                for record in records.decode(await link.receive(stream)).records:
                    if isinstance(record, Entry):
                        self._clock.observe(Stamp(*record.last()), self._now())
                        kept_ms = self._running_ms() + min(0, record.kept_ms)
                        self._keep(record._replace(host=host, kept_ms=kept_ms))
                    elif isinstance(record, Question):
                        answer = await self._answer(record)
                lines = await trio.to_thread.run_sync(_encoded, answer) if answer else b""
                await link.send(stream, lines)

    async def _keep_writing(self) -> None:
        paid_until = trio.current_time()
        while True:
            await self._due.wait()
            self._due = trio.Event()
            await self._write(is_clean=False)
            now = trio.current_time()
            if not self._is_failing:
                paid_until = min(max(paid_until, now), now + BURST_S) + BUSY_WRITE_EVERY_S
            with trio.move_on_after(max(WRITE_EVERY_S, paid_until - now - BURST_S)):
                await self._leapt.wait()

    def _open(self, boot_id: str) -> None:
        try:
            mark = self._file.scan()
        except OSError as error:
            log.warning("journal.unreadable cause=%r", str(error))
            mark = Mark()
        self._clock = Clock(mark, boot_id, self._now())
        self._compacted_ms = mark.compacted_ms if mark.boot_id else self._running_ms()
        if not mark.is_clean:
            cut = self._loss(GapCause.POWER_CUT)
            self._keep(cut._replace(since_ms=min(mark.wall_ms, cut.until_ms), copy_on=mark.copy_on))

    def _running_ms(self) -> int:
        return self._clock.running_ms(self._now())

    def _loss(self, cause: GapCause) -> Loss:
        """Return a loss of this host's events that ends now."""
        now = self._now()
        kept_ms, latest_ms = self._clock.running_ms(now), self._clock.latest_ms(now)
        return Loss(self._me, cause.value, 0, now.wall_ms, kept_ms, latest_ms)

    def _keep(self, record: Kept) -> None:
        self._unwritten.append(records.encode(record))
        self._due.set()

    async def _answer(self, question: Question) -> list[Record]:
        from edgek.cluster.journal import answers

        unwritten, damage = b"".join(self._unwritten), self._loss(GapCause.DAMAGED)
        now = self._now()

        @memory.bulk()
        def read() -> list[Record]:
            try:
                kept = _lasting(self._file.read(), unwritten, damage)
            except OSError:
                kept = [damage, *_lasting(b"", unwritten, damage)]
            return answers.select(kept, question, self._clock.boot_ms, now)

        return await trio.to_thread.run_sync(read, limiter=self._reading)

    async def _write(self, *, is_clean: bool) -> None:
        """If the disk refuses, the events stay in memory, within the bounds, for the next try."""
        count, lines = len(self._unwritten), b"".join(self._unwritten)
        mark, has_gone = self._mark(is_clean=is_clean), self._namespace_has_gone
        self._last_mark, self._leapt = mark, trio.Event()
        is_old = mark.running_ms - mark.compacted_ms > COMPACT_EVERY_MS
        try:
            if has_gone or is_old or (self._file.size or 0) + len(lines) > FILE_BYTES_MAX:
                self._namespace_has_gone = False
                compacted = await self._compacted(await self._in_thread(self._file.read), lines)
                last = records.encode(mark._replace(compacted_ms=mark.running_ms))
                await self._in_thread(lambda: self._file.replace(compacted + last))
                self._compacted_ms = mark.running_ms
            else:
                await self._in_thread(lambda: self._file.append(lines + records.encode(mark)))
        except OSError as error:
            if not self._is_failing:
                log.warning("journal.not_written cause=%r", str(error))
            self._is_failing = True
            self._namespace_has_gone |= has_gone
            self._due.set()
            if len(lines) > FILE_BYTES_MAX:
                self._unwritten[:count] = [await self._compacted(b"", lines)]
        else:
            del self._unwritten[:count]
            self._has_written, self._is_failing = True, False

    async def _in_thread[T](self, work: Callable[[], T]) -> T:
        """A write is never cancelled, so that a stop knows what is left, and can write it."""
        with trio.CancelScope(shield=True):
            return await trio.to_thread.run_sync(work)
        raise AssertionError("nothing cancels this scope")

    async def _compacted(self, written: bytes, unwritten: bytes) -> bytes:
        from edgek.cluster.journal import bounds

        damage = self._loss(GapCause.DAMAGED)
        kept = await self._in_thread(lambda: _lasting(written, unwritten, damage))
        uids = {it.namespace_uid for it in kept} - {""}
        gone = set(filter(self._store.tombstoned, uids))
        staying = [it for it in kept if it.namespace_uid not in gone]
        return await self._in_thread(lambda: _encoded(bounds.within_bounds(staying)))

    def _mark(self, *, is_clean: bool) -> Mark:
        now = self._now()
        stamp = self._clock.stamp(now)
        return Mark(
            boot_id=self._clock.boot_id,
            boot_ms=self._clock.boot_ms,
            running_ms=self._clock.running_ms(now),
            compacted_ms=self._compacted_ms,
            wall_ms=now.wall_ms,
            stamp_ms=stamp.wall_ms,
            counter=stamp.counter,
            copy_on=self._copier.holder(),
            is_clean=is_clean,
        )


def _encoded(found: Sequence[Record]) -> bytes:
    return b"".join(map(records.encode, found))


def _lasting(written: bytes, unwritten: bytes, damage: Loss) -> list[Kept]:
    """Return what has not expired, and `damage`, which ends now, if lines are unreadable."""
    from edgek.cluster.journal import answers

    found, damaged = records.decode(written)
    found += [damage] if damaged else []
    return answers.lasting([*found, *records.decode(unwritten).records], damage.kept_ms)
