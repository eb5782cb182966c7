"""Stores the voter's record in STATE/fencing.record, which is replaced atomically and synced.

The calls block, so the task runs them in a worker thread. A single node, or one that never used
fencing, has no such file. An unreadable record is an error and is never treated as empty, because a
voter that forgot its epoch could help a minority to decide a different one.
"""

from __future__ import annotations

from pathlib import Path

from edgek.cluster.fencing.record import VoterRecord
from edgek.cluster.fencing.wire import decode_record, encode_record
from edgek.errors import BadRequest, Invalid, StoreUnavailable
from edgek.util import atomic

NAME = "fencing.record"
RECORD_BYTES_MAX = 4096  # 300 with seven voters in each list


class Disk:
    def __init__(self, state_dir: Path) -> None:
        self._path = state_dir / NAME

    def load(self) -> VoterRecord | None:
        """Returns the record or None. Raises StoreUnavailable, or Invalid if it is corrupt."""
        try:
            with self._path.open("rb") as file:
                raw = file.read(RECORD_BYTES_MAX)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise StoreUnavailable(f"read {self._path}: {error.strerror}") from error
        try:
            return decode_record(raw)
        except BadRequest as error:
            raise Invalid(
                f"read {self._path}: {error.message}",
                hint="remove this node from the voters first, and only then delete the file",
            ) from error

    def save(self, record: VoterRecord) -> None:
        """Durable when it returns. Raises StoreUnavailable; the old record is then still there."""
        try:
            atomic.write(self._path, encode_record(record))
        except OSError as error:
            raise StoreUnavailable(
                f"write {self._path}: {error.strerror}",
                hint="this node casts no new votes until the file can be written",
            ) from error
