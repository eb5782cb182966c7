"""Puts a redo journal in front of the databases, so a commit costs one sync of a few kilobytes.

This module implements commits, checkpoints and recovery on top of the `Databases` it is given. Only
one thread may use it at a time, but the snapshots it returns may be read concurrently.

    commit:      changes -> one record, written and synced -> memtable -> acknowledged
    checkpoint:  memtable -> one synced transaction of the databases -> the journal restarts
    open:        the journal's records -> memtable -> checkpoint

An LMDB commit needs two syncs and writes every page on the path to each key: 50 kB and 1.2 ms for
one update of 1.3 kB. Here the journal record is the durable copy until the next checkpoint. A write
is still on disk before the client receives 200, and an SD card receives a fraction of the bytes,
because a checkpoint writes a page once even if five hundred updates changed it.

A checkpoint runs when the journal or the memtable is half full, and at close, but never on a timer.
Its transaction records a new journal generation, which atomically invalidates older records. It
also records the resulting state, so that the journal is discarded, and this is reported, if the
databases were changed by an older edgek or restored from a copy. A group as large as a checkpoint
is written directly to the databases, together with the memtable.

If a checkpoint fails, the journal remains authoritative and accepts commits while it has room. If a
journal write fails, that commit goes to the databases, which ends the generation. If that fails
too, the commit fails. Its record may still have reached the disk, and a crash before the next
successful commit then replays it, like any write whose response was lost.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from contextlib import closing
from hashlib import blake2b
from pathlib import Path
from typing import Protocol

from edgek.cluster.store import layout
from edgek.cluster.store.disk.journal import RECORD_BYTES_MAX, Changes, encode_record, scan
from edgek.cluster.store.disk.journalfile import JOURNAL_BYTES, make_journal, open_journal
from edgek.cluster.store.disk.memtable import Base, Memtable, MemtableSnapshot, Staging
from edgek.cluster.store.disk.writer import WriteTxn
from edgek.cluster.store.layout import Reader, Txn
from edgek.errors import StoreUnavailable

log = logging.getLogger(__name__)

CHECKPOINT_BYTES = JOURNAL_BYTES // 2
CHECKPOINT_KEYS = 32_768  # about 5 MB beside their values
RETRY_SHARE = 8  # a failed checkpoint is retried after the journal grows by another eighth
FAULTS_MAX = 3  # after this many failed appends in a row, the journal is no longer used
GENERATION_BYTES = 8
_MARKER_KEY = b"journal"  # in META: FORMAT, the current generation, digest of META's state
_STATE = b"state"


class Databases(Protocol):
    """The layer below the journal: `databases.Environment`."""

    damage: StoreUnavailable | None  # why nothing may be written any more

    def read(self) -> Base: ...
    def commit(self, put: Callable[[Txn], None]) -> Base: ...
    def refusal(self, error: OSError) -> StoreUnavailable: ...
    def check(self) -> None: ...
    def close(self) -> None: ...


class Journaled:
    """A `writer.Environment`. Opening replays the journal, or raises StoreUnavailable."""

    def __init__(self, databases: Databases, folder: Path) -> None:
        self._databases = databases
        self._folder = folder
        self._memtable = Memtable()
        self._generation = b""  # empty: no record may be written before the next checkpoint
        self._n = 0
        self._faults = 0
        self._due_bytes, self._due_keys = CHECKPOINT_BYTES, CHECKPOINT_KEYS
        try:
            self._journal = open_journal(folder)
        except OSError as error:
            raise StoreUnavailable(
                f"open store: {folder}: its journal: {error.strerror}",
                hint="the state directory must belong to the user edgek runs as",
            ) from error
        # All groups until the next checkpoint share this reader. Each new one changes LMDB's lock
        # file, so that even a status, which stays in memory, would wake the disk.
        self._base = databases.read()
        try:
            self._recover()
        except BaseException:
            self._base.close()
            if self._journal is not None:
                self._journal.close()
            raise

    def read(self) -> MemtableSnapshot:
        return self._memtable.snapshot(self._databases.read())

    def write(self) -> Staging:
        return Staging(self._memtable.snapshot(self._base))

    def prepare(self, txn: WriteTxn, put: Callable[[Txn], None]) -> None:
        """Stage the changes and encode their record, if the journal is usable. A commit that was
        not prepared goes directly to the databases, together with the memtable."""
        assert isinstance(txn, Staging)
        if self._generation and self._journal is not None:
            put(txn)
            txn.record = encode_record(self._generation, self._n + 1, txn.changes)

    def commit(self, txn: WriteTxn, put: Callable[[Txn], None]) -> None:
        """Write and sync. If the disk rejects it, raises StoreUnavailable and changes nothing."""
        assert isinstance(txn, Staging)
        if self._databases.damage is not None:
            raise self._databases.damage
        if not txn.record:
            self._checkpoint(put)
        elif self._append(txn.record):
            self._n += 1
            self._faults = 0
            self._memtable.apply(txn.changes, txn.counts)
        else:
            self._checkpoint(lambda into: _write(into, txn.changes))

    def is_due(self) -> bool:
        """Whether it is time for a checkpoint."""
        return self._used >= self._due_bytes or self._memtable.keys >= self._due_keys

    def settle(self) -> None:
        """Run a checkpoint. Readers should then take a new snapshot to free the old memtable."""
        used = self._used
        try:
            self._checkpoint(None)
        except StoreUnavailable as refusal:
            log.warning("store.checkpoint_refused cause=%r", refusal.message)
            self._due_bytes = used + CHECKPOINT_BYTES // RETRY_SHARE
            self._due_keys = self._memtable.keys + CHECKPOINT_KEYS // RETRY_SHARE

    @property
    def _used(self) -> int:
        return 0 if self._journal is None else self._journal.used

    def start(self) -> None:
        """Create the journal file if there is none and the disk has enough free space."""
        if self._journal is None:
            self._journal = make_journal(self._folder)

    def close(self) -> None:
        if self._journal is not None:
            self._journal.close()
        self._base.close()
        self._databases.close()

    # --- the two ways to the disk --------------------------------------------------------

    def _append(self, record: bytes) -> bool:
        """Append a record, and return whether that worked. If not, this generation must end."""
        journal = self._journal
        assert journal is not None
        if len(record) > min(journal.room, RECORD_BYTES_MAX):
            return False
        try:
            journal.append(record)
        except OSError as error:
            refusal = self._databases.refusal(error)
            log.warning("store.journal_refused cause=%r", refusal.message)
            self._generation = b""
            self._faults += 1
            if self._faults >= FAULTS_MAX:
                log.error("store.journal_given_up until='the next start'")
                journal.close()
                self._journal = None
            return False
        return True

    def _checkpoint(self, put: Callable[[Txn], None] | None) -> None:
        """Write the memtable and `put`'s changes in one transaction. If that fails, the old
        generation continues. This is safe, because LMDB either did not write its new meta page or
        accepts no more writes (MDB_PANIC, which ends the agent)."""
        generation = os.urandom(GENERATION_BYTES)

        def put_all(txn: Txn) -> None:
            _write(txn, self._memtable.changes())
            if put is not None:
                put(txn)
            txn.put(layout.META, _MARKER_KEY, _marker(txn, generation))

        base = self._databases.commit(put_all)
        self._base.close()
        self._base = base
        self._start_anew(generation)

    def _start_anew(self, generation: bytes) -> None:
        self._memtable = Memtable()
        self._generation = generation
        self._n = 0
        self._due_bytes, self._due_keys = CHECKPOINT_BYTES, CHECKPOINT_KEYS
        if self._journal is not None:
            self._journal.rewind()

    # --- opening -------------------------------------------------------------------------

    def _recover(self) -> None:
        """Read the current generation from the databases, and replay its records."""
        with closing(self._databases.read()) as reader:
            marker = reader.get(layout.META, _MARKER_KEY)
            generation = b"" if marker is None else marker[1 : 1 + GENERATION_BYTES]
            counts = marker == _marker(reader, generation)
        if self._journal is None or not generation:
            self._databases.check()  # it is unknown how the last run ended
            return
        data = self._journal.read(generation)
        if not counts and data:
            log.error("store.journal_dropped cause='the databases were changed without it'")
        if not counts or not data:
            # Do not append to this generation. If the databases were restored from an older copy,
            # its old records may lie further on in the file and would become valid again.
            return
        self._generation = generation
        for end, changes in scan(data, generation):
            self._replay(changes)
            self._n += 1
            self._journal.rewind(end)
        if self._n:  # the last run did not close the store
            self._databases.check()
            log.info("store.recovered records=%d", self._n)
            self.settle()

    def _replay(self, changes: Changes) -> None:
        if unknown := changes.keys() - set(layout.DATABASES):
            raise StoreUnavailable(
                f"open store: its journal changes {', '.join(sorted(unknown))}, which this edgek "
                "does not have",
                hint="it was written by a newer edgek: run that version or newer",
            )
        with closing(self.write()) as staging:
            _write(staging, changes)
            self._memtable.apply(staging.changes, staging.counts)


def _marker(reader: Reader, generation: bytes) -> bytes:
    """The marker row, which names the current generation and the state that it builds on."""
    state = reader.get(layout.META, _STATE) or b""
    return bytes([layout.FORMAT]) + generation + blake2b(state, digest_size=8).digest()


def _write(txn: Txn, changes: Changes) -> None:
    for db, items in changes.items():
        puts: list[tuple[bytes, bytes]] = []
        for key in sorted(items):
            value = items[key]
            if value is None:
                txn.delete(db, key)
            else:
                puts.append((key, value))
        txn.put_many(db, puts)
