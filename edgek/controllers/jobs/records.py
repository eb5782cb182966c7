"""What Jobs and CronJobs must never forget, and how the records of several nodes merge.

`api/records.py` says where they are kept. Merging is commutative and idempotent, so neither a stale
record nor one from the other side of a partition can undo or double anything.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

import orjson

from edgek.api import indexset
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.machinery import times
from edgek.api.meta import Object
from edgek.api.records import PREFIX, records_in
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.util.classes import asdict, evolve, field, frozen

# Delays use the monotonic clock. A longer wait is split, so that a change of the wall clock or a
# suspended host is noticed within this time.
RECHECK_S = 60.0
AHEAD_MAX = 8  # resets of the clock that a CronJob remembers


class Start(NamedTuple):
    """The latest start of a Job, which is started again when it is resumed."""

    number: int = 0
    suspended: bool = False
    at: float = 0.0


class Backoff(NamedTuple):
    """The failures since the last success, and when the last one happened."""

    version: int = 0
    failures: int = 0
    at: float = 0.0


class JobVerdict(NamedTuple):
    """Whether a Job succeeded. It has finished once its pods have stopped too."""

    at: float
    succeeded: bool
    reason: str
    message: str


@frozen
class JobRecord:
    """Each completion has a slot, which for an Indexed Job is its index. Sets are bit masks."""

    created: int = 0  # pods, so that no name is used twice
    succeeded: int = 0  # the set of slots
    abandoned: int = 0  # the set of indexes that get no more retries
    failures: Mapping[int, int] = field(factory=dict)  # by slot
    backoff: Backoff = field(factory=Backoff)
    start: Start = field(factory=Start)
    verdict: JobVerdict | None = None
    finished_at: float | None = None
    interruptions: Mapping[int, int] = field(factory=dict)  # by slot

    @classmethod
    def of(cls, job: Job) -> JobRecord:
        merged = cls()
        for doc in _read(job):
            merged = merged._merged(doc)
        return merged

    def _merged(self, doc: Mapping[str, Any]) -> JobRecord:
        verdicts = (self.verdict, JobVerdict(*doc["verdict"]) if doc["verdict"] else None)
        ends = (self.finished_at, doc["finished"])
        return JobRecord(
            max(self.created, doc["created"]),
            self.succeeded | indexset.parse(doc["succeeded"]),
            self.abandoned | indexset.parse(doc["abandoned"]),
            _highest(self.failures, doc["failures"]),
            max(self.backoff, Backoff(*doc["backoff"])),
            max(self.start, Start(*doc["start"])),
            min((verdict for verdict in verdicts if verdict is not None), default=None),
            min((end for end in ends if end is not None), default=None),
            _highest(self.interruptions, doc.get("interruptions", ())),
        )

    def write(self, job: Job, me: str) -> tuple[Write, ...]:
        doc = {
            "created": self.created,
            "succeeded": indexset.to_text(self.succeeded),
            "abandoned": indexset.to_text(self.abandoned),
            "failures": sorted(self.failures.items()),
            "backoff": self.backoff,
            "start": self.start,
            "verdict": self.verdict,
            "finished": self.finished_at,
            "interruptions": sorted(self.interruptions.items()),
        }
        return _write(job, me, doc)

    def with_interruption(self, slot: int) -> JobRecord:
        count = self.interruptions.get(slot, 0) + 1
        return evolve(self, interruptions={**self.interruptions, slot: count})

    @property
    def failed(self) -> int:
        return sum(self.failures.values())


class JobOutcome(NamedTuple):
    """How a Job finished."""

    at: float
    job: str
    failure: str  # empty after a success

    @classmethod
    def of(cls, job: Job) -> JobOutcome | None:
        record = JobRecord.of(job)
        if record.verdict is None or record.finished_at is None:
            return None
        failure = "" if record.verdict.succeeded else record.verdict.message
        return cls(record.finished_at, job.metadata.name, failure)


@frozen
class CronRecord:
    """The record with the highest version counts, but no schedule time of another one is lost."""

    handled: float  # Schedule times up to this one have been run or skipped.
    # Later values that `handled` has had. They count again once the clock has reached them.
    ahead: tuple[float, ...] = ()
    scheduled: float | None = None  # the schedule time of the last run
    succeeded: float | None = None
    last: JobOutcome | None = None
    version: int = 0
    schedule: str = ""  # the one last seen, with its time zone; an old record has none

    @classmethod
    def of(cls, cron: CronJob) -> CronRecord:
        docs = _read(cron)
        if not docs:
            born = cron.metadata.creation_timestamp
            return cls(times.to_epoch(born) if born is not None else 0.0)
        doc = max(docs, key=lambda doc: (doc["version"], doc["handled"], str(doc)))
        marks = {at for other in docs for at in (other["handled"], *other["ahead"])}
        return cls(
            doc["handled"],
            _later(marks, doc["handled"]),
            doc["scheduled"],
            doc["succeeded"],
            JobOutcome(*doc["last"]) if doc["last"] else None,
            doc["version"],
            doc.get("schedule", ""),
        )

    def write(self, cron: CronJob, me: str) -> tuple[Write, ...]:
        return _write(cron, me, {**asdict(self, recurse=False), "version": self.version + 1})

    def handled_at(self, now: float) -> float:
        return max((self.handled, *(at for at in self.ahead if at <= now + times.SKEW_S)))

    def moved_to(self, handled: float) -> CronRecord:
        return evolve(self, handled=handled, ahead=_later({self.handled, *self.ahead}, handled))

    def with_schedule(self, cron: CronJob, now: float) -> CronRecord:
        """Note the schedule. If it has changed, its times up to now were not missed."""
        schedule = f"{cron.spec.schedule} {cron.spec.time_zone or 'UTC'}"
        is_changed = self.schedule not in ("", schedule)
        record = self.moved_to(max(self.handled_at(now), now // 1)) if is_changed else self
        return evolve(record, schedule=schedule)

    def with_outcome(self, outcome: JobOutcome, now: float) -> CronRecord:
        """Keep the newest outcome. A time in the future is from a wrong clock, and never wins."""

        def is_newer(than: float | None) -> bool:
            future = now + times.SKEW_S
            return than is None or (outcome.at <= future and not outcome.at <= than <= future)

        succeeded = (
            outcome.at if not outcome.failure and is_newer(self.succeeded) else self.succeeded
        )
        last = outcome if is_newer(self.last.at if self.last else None) else self.last
        return evolve(self, succeeded=succeeded, last=last)


def _highest(counts: Mapping[int, int], others: Iterable[tuple[int, int]]) -> dict[int, int]:
    return {**counts, **{slot: max(n, counts.get(slot, 0)) for slot, n in others}}


def _later(marks: set[float], than: float) -> tuple[float, ...]:
    return tuple(sorted(at for at in marks if at > than)[:AHEAD_MAX])


def _read(obj: Object) -> list[Any]:
    return [orjson.loads(text) for text in records_in(obj.metadata.annotations).values()]


def _write(obj: Object, me: str, doc: Mapping[str, Any]) -> tuple[Write, ...]:
    text = orjson.dumps(doc, default=tuple).decode()
    return edit(obj, with_annotations(obj, {PREFIX + short_hash(me, length=10): text}))
