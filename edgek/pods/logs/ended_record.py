"""The stored description of a pod that is gone, which lies beside the end of its logs."""

from __future__ import annotations

from typing import NamedTuple

import orjson


class Record(NamedTuple):
    namespace: str
    namespace_uid: str
    name: str
    uid: str
    workload: str
    job_uid: str  # of its Job if the pod succeeded at its first attempt, or else ""
    containers: list[str]  # those with a log, the default one first
    size: int  # of the logs, in bytes
    removed_at: float  # wall time, which only chooses among several hosts' pods of one name
    running_s: float  # the `Keeper`'s clock at that time

    def encode(self) -> bytes:
        return orjson.dumps(self._asdict())


def decode(data: bytes) -> Record | None:
    """Return the record, or None if the data is none."""
    try:
        fields = orjson.loads(data)
        return Record(*(fields[name] for name in Record._fields))
    except ValueError, KeyError, TypeError:
        return None
