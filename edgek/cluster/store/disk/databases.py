"""Wraps the LMDB environment and its transactions. This is the only module that imports lmdb.

It translates LMDB errors into messages about a disk that rejects writes or has lost a page.
`store/core.py` decides what is written, and `journaled.py` and `writer.py` decide when.
"""

from __future__ import annotations

import errno
import logging
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, cast

import lmdb

from edgek.api.parsed_texts import is_disk_failure
from edgek.cluster.store import layout
from edgek.cluster.store.disk.folder import lock_folder
from edgek.cluster.store.layout import Txn
from edgek.errors import StoreUnavailable
from edgek.util import memory
from edgek.util.files import FAILING_DISK, is_read_only

log = logging.getLogger(__name__)

# The store's largest size. It reserves address space, not memory or disk. A process has 512 GiB of
# that on kernels with 39 address bits (Raspberry Pi 3 and 4), and at most 3 GB on 32-bit ones.
MAP_BYTES = 1 << 36 if sys.maxsize > 1 << 32 else 1 << 30
MAP_BYTES_MIN = 1 << 30  # where MAP_BYTES cannot be had, a smaller map is tried down to this
FULL_BYTES = 1 << 20  # with less free than this, an I/O error means that the disk is full
_DISK_ERRORS = (lmdb.MapFullError, lmdb.DiskError, lmdb.ReadonlyError, lmdb.LockError)
# LMDB raises these for a corrupt page, and for later use of that transaction.
_DAMAGE = (lmdb.CorruptedError, lmdb.PageNotFoundError, lmdb.BadTxnError)
_DISK_ERRNOS = (errno.ENOSPC, errno.EROFS, errno.EIO, errno.EDQUOT)
_RESTORE = "restore it from a backup or from the other hosts (see `edgek help troubleshooting`)"


def _open(folder: Path, map_bytes: int, how: dict[str, Any]) -> Any:
    """Takes a smaller map where address space is limited, by `ulimit -v` or an emulator."""
    while True:
        try:
            return lmdb.open(
                str(folder), map_size=map_bytes, max_dbs=16, mode=0o600, max_readers=16, **how
            )
        except lmdb.MemoryError:
            if map_bytes <= MAP_BYTES_MIN:
                raise
            map_bytes //= 4
            log.warning("store.address_space_limited next_try_bytes=%d", map_bytes)


def _remedy(error: Exception, folder: Path) -> str:
    """The hint for an error from opening the store. Most causes leave the store undamaged."""
    if isinstance(error, (*_DAMAGE, lmdb.InvalidError)):
        return f"data.mdb is damaged or incomplete: {_RESTORE}"
    if isinstance(error, lmdb.MemoryError):
        return (
            f"the store needs {MAP_BYTES_MIN >> 30} GiB of address space (not of memory): "
            "raise the limit that `ulimit -v` or LimitAS= sets"
        )
    return (
        f"keep the store as it is; check that its disk is writable and not full (df {folder}, "
        f"dmesg), and that uid {os.geteuid()} may read and write every file in it"
    )


class LmdbReader:
    """`layout.Reader` over one read transaction."""

    def __init__(self, environment: Environment, txn: Any) -> None:
        self._environment = environment
        self._dbs = environment.dbs
        self._txn = txn

    def get(self, db: str, key: bytes) -> bytes | None:
        try:
            return cast("bytes | None", self._txn.get(key, db=self._dbs[db]))
        except lmdb.Error as error:
            raise self._refused(error, db) from error

    def range(self, db: str, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        if self._environment.damage is not None and db in self._environment.damaged:
            raise self._environment.damage  # LMDB would end the process
        try:
            with closing(self._txn.cursor(self._dbs[db])) as cursor:
                if not cursor.set_range(start):
                    return
                for key, value in cursor:
                    if key >= stop:
                        return
                    yield key, value
        except lmdb.Error as error:
            raise self._refused(error, db) from error

    def count(self, db: str) -> int:
        return cast("int", self._txn.stat(self._dbs[db])["entries"])

    def close(self) -> None:
        """Release the reader's slot. lmdb holds it while the transaction object exists, and an
        exception's traceback could keep that object alive."""
        txn, self._txn = self._txn, None
        if txn is not None:
            txn.abort()

    def _refused(self, error: lmdb.Error, db: str) -> StoreUnavailable:
        """A transaction that hit corruption is unusable, so the next read gets a new one."""
        self._environment.damaged.add(db)
        self.close()
        self._txn = self._environment.env.begin()
        return self._environment.refusal(error)


class LmdbTxn(LmdbReader):
    """`layout.Txn` over the one write transaction."""

    def put(self, db: str, key: bytes, value: bytes) -> None:
        self._txn.put(key, value, db=self._dbs[db])

    def put_many(self, db: str, items: list[tuple[bytes, bytes]]) -> None:
        if items:
            with closing(self._txn.cursor(self._dbs[db])) as cursor:
                cursor.putmulti(items)

    def delete(self, db: str, key: bytes) -> None:
        self._txn.delete(key, db=self._dbs[db])

    def commit(self) -> None:
        self._txn.commit()


class Environment:
    """The open LMDB environment and its directory lock. It implements `journaled.Databases`."""

    def __init__(self, folder: Path, map_bytes: int) -> None:
        self._folder = folder
        self._lock = lock_folder(folder)
        self._read_only = is_read_only(folder)
        self.damage: StoreUnavailable | None = None  # once it is set, nothing more is written
        self.damaged: set[str] = set()  # databases that can at best be read key by key
        # On a read-only disk LMDB cannot write its lock file, and needs none: nobody can write.
        how: dict[str, Any] = {"readonly": True, "lock": False} if self._read_only else {}
        try:
            self.env = _open(folder, map_bytes, how)
            self.dbs = {name: self.env.open_db(name.encode()) for name in layout.DATABASES}
        except lmdb.Error as error:
            os.close(self._lock)
            raise StoreUnavailable(
                f"open store: {folder}: {error}", hint=_remedy(error, folder)
            ) from error

    def read(self) -> LmdbReader:
        return LmdbReader(self, self.env.begin())

    def commit(self, put: Callable[[Txn], None]) -> LmdbReader:
        """Write and sync, and return a reader of the new state. If the disk rejects the write, it
        raises StoreUnavailable and changes nothing."""
        if self.damage is not None:
            raise self.damage
        if self._read_only:
            raise self.refusal(OSError(errno.EROFS, os.strerror(errno.EROFS)))
        txn = LmdbTxn(self, self.env.begin(write=True))
        try:
            put(txn)
            txn.commit()
        except lmdb.Error as error:
            raise self.refusal(error) from error
        finally:
            txn.close()
        # Logs and tombstones are hardly read again, but would stay resident as the file grows.
        memory.release_mapped(self._folder / "data.mdb")
        return self.read()

    def check(self) -> None:
        """Visit every page of rows and record `damage`. It iterates backwards, because going
        forwards LMDB aborts the process on a corrupt page. It costs 0.1 µs per row, plus reading
        uncached pages."""
        for name, db in self.dbs.items():
            try:
                with self.env.begin() as txn, txn.cursor(db) as cursor:
                    rows = sum(1 for _ in cursor.iterprev(keys=True, values=False))
                    if rows != txn.stat(db)["entries"]:
                        raise lmdb.CorruptedError(f"{name}: only {rows} rows are readable")
            except lmdb.Error as error:
                self.damaged.add(name)
                self.refusal(error)

    def close(self) -> None:
        self.env.close()
        os.close(self._lock)

    def refusal(self, error: Exception) -> StoreUnavailable:
        """Describe a disk error (lmdb.Error or OSError) for users. Re-raises other errors."""
        if isinstance(error, _DAMAGE):
            return self._damaged(error)
        reason = error.strerror or "" if isinstance(error, OSError) else str(error)
        has_errno = any(os.strerror(number) in reason for number in _DISK_ERRNOS)
        if not has_errno and not isinstance(error, _DISK_ERRORS):
            raise error
        if self.is_full() and os.strerror(errno.EIO) in reason:
            reason = os.strerror(errno.ENOSPC)  # LMDB calls a short write an I/O error
        reason = reason.removeprefix("mdb_txn_commit: ")
        message = f"commit: the disk of {self._folder} refuses writes: {reason}"
        if is_disk_failure(reason):
            return StoreUnavailable(message, hint=FAILING_DISK)
        return StoreUnavailable(
            message,
            hint="free some space on that disk (in a volume, with `edgek volume rm CLAIM:PATH`; "
            "in the trash, with `edgek volume purge ENTRY`), or check dmesg for disk errors; edgek "
            "retries automatically",
        )

    def _damaged(self, error: Exception) -> StoreUnavailable:
        if self.damage is None:
            self.damage = StoreUnavailable(
                f"use store: {self._folder / 'data.mdb'} is damaged: {error}",
                hint="pods keep running. Check dmesg for disk errors, then " + _RESTORE,
            )
            log.error("store.damaged cause=%r", self.damage.message)
        return self.damage

    def is_outdated(self) -> bool:
        """Whether it was opened on a disk that was read-only and is not any more."""
        return self._read_only and not is_read_only(self._folder)

    @property
    def bytes_used(self) -> int:
        """The bytes of the memory map that are in use."""
        return int((self.env.info()["last_pgno"] + 1) * self.env.stat()["psize"])

    def is_full(self) -> bool:
        """Whether a trial write is pointless. Small commits may fit into pages that LMDB reuses,
        and would make a full disk look healthy for a moment."""
        disk = os.statvfs(self._folder)
        return disk.f_bavail * disk.f_frsize < FULL_BYTES
