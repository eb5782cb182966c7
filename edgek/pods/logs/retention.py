"""Decides which logs of pods that are gone a host keeps. Records are given oldest first."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from edgek.pods.logs.ended_record import Record

PODS_MAX = 3  # of one workload
KEEP_S = 7 * 24 * 3600.0
BYTES_MAX = 64 << 20
POD_BYTES_MIN = 64 << 10  # A pod counts as this much at least, which limits their number.


def is_wanted(new: Record, kept: Sequence[Record]) -> bool:
    """Return whether to keep a pod's logs. A Job's pod that succeeded only takes a free place or
    that of an earlier Job's pod, so that a sweep does not write for each index."""
    if any(record.uid == new.uid for record in kept):
        return False
    others = _of_workload(new, kept)
    if not new.job_uid or len(others) < PODS_MAX:
        return True
    is_repeated = any(record.job_uid == new.job_uid for record in others)
    return not is_repeated and new.workload.startswith("CronJob/")


def displaced(new: Record, kept: Sequence[Record]) -> list[Record]:
    """Return the records that make way for a new one. Of its workload, pods that succeeded go
    first. Above the host's limit, the namespace with the most bytes loses its oldest."""
    others = sorted(_of_workload(new, kept), key=lambda record: not record.job_uid)
    leaving = others[: max(0, len(others) + 1 - PODS_MAX)]
    staying = [record for record in (*kept, new) if record not in leaving]
    used: Counter[str] = Counter()
    for record in staying:
        used[record.namespace_uid] += _weight(record)
    while used.total() > BYTES_MAX:
        [(largest, _)] = used.most_common(1)
        oldest = next(record for record in staying if record.namespace_uid == largest)
        staying.remove(oldest)
        leaving.append(oldest)
        used[largest] -= _weight(oldest)
    return leaving


def _of_workload(new: Record, kept: Sequence[Record]) -> list[Record]:
    return [r for r in kept if (r.namespace_uid, r.workload) == (new.namespace_uid, new.workload)]


def _weight(record: Record) -> int:
    return max(record.size, POD_BYTES_MIN)
