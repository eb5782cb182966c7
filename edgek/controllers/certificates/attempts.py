"""Attempts to register an account or to get a certificate, and their back-off. Pure.

An attempt is recorded as failed, and the peers acknowledge that, before it begins. So no crash,
restart or takeover makes attempts come faster than the back-off allows.

An ACME CA is asked again after 15 s, and then at intervals of up to 6 hours. Repeated orders for an
equal certificate wait up to 2 days. The CA's own Retry-After holds for as long as the request is
the same. Other waits are cut short by a change of the Certificate, its issuer or the issuer's
Secrets.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256
from typing import Any

import orjson

from edgek.api.meta import Object, ObjectKey
from edgek.api.records import PREFIX, records_in
from edgek.api.remedies.advice import namespace_flag
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.types import Result, Wake
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.util.backoff import backoff_s
from edgek.util.classes import asdict, define, evolve, field, fields_dict, frozen

RETRY = "edgek.dev/retry"  # A new value of this annotation cuts the wait short.
HOUR_S, DAY_S = 3600.0, 86_400.0
SKEW_S = 300.0  # Clocks that differ by less are not wrong.
RECHECK_S = 300.0  # Timers do not follow a wall clock that is set, so none is longer.
Perform = Callable[[Any, Callable[[Any], None]], None]  # starts a job, and reports its outcome


@frozen
class Failure:
    """The outcome of a job that failed."""

    message: str
    hint: str = ""
    retry_after_s: float = 0


@frozen(kw_only=True)
class AttemptRecord:
    """Times are those of the writing node's wall clock."""

    serial: int = 0  # Of the records of all nodes, the highest counts.
    node: str = ""
    at: float = 0  # when the last attempt began, or ended if it is not open
    open: bool = False
    wanted: str = ""  # a digest of what the attempt asked for
    inputs: str = ""  # a digest of that and all else that a person may correct
    failures: int = 0  # in a row; an open attempt is one
    error: str = ""
    hint: str = ""
    retry_after_s: float = 0
    account: tuple[str, ...] = field(default=(), converter=tuple)  # its URL and thumbprint
    issued_at: float = 0
    life_s: float = 0  # of the last certificate
    early: int = 0  # how many certificates in a row soon followed an equal one
    suggested_for: str = ""  # a digest of the certificate to which `suggested_at` applies
    suggested_at: float = 0  # when the CA wants it renewed

    def next_at(self, wanted: str, inputs: str, *, limited: bool) -> float:
        """Return when the next attempt may begin. `limited` means that the CA has rate limits.

        Let's Encrypt allows five failures in an hour, and five equal certificates in a week.
        """
        tries = self.failures + self.early
        if inputs != self.inputs or not limited:
            wait_s = backoff_s(tries, 1, 600) if tries else 0
        elif self.failures:
            most_s = min(max(self.life_s / 24, 900), 6 * HOUR_S) if self.life_s else 6 * HOUR_S
            wait_s = backoff_s(2 * self.failures - 1, 15, most_s)
        else:
            most_s = min(2 * DAY_S, self.life_s / 3)
            wait_s = backoff_s(4 * self.early - 3, HOUR_S, most_s) if self.early else 0
        return self.at + max(wait_s, self.retry_after_s if wanted == self.wanted else 0)

    def begun(self, wanted: str, inputs: str, now: float) -> AttemptRecord:
        last = self if wanted == self.wanted else self.cleared(issued_at=0, early=0)
        failures = last.failures + 1
        return evolve(last, at=now, open=True, wanted=wanted, inputs=inputs, failures=failures)

    def failed(self, failure: Failure, now: float) -> AttemptRecord:
        wait_s = min(failure.retry_after_s, 7 * DAY_S)
        said = {"error": failure.message[:1000], "hint": failure.hint}
        return self.cleared(at=now, failures=self.failures, retry_after_s=wait_s, **said)

    def issued(self, life_s: float, now: float) -> AttemptRecord:
        soon = now - self.issued_at < min(self.life_s / 3, 7 * DAY_S)
        early = self.early + 1 if soon else 0
        return self.cleared(at=now, issued_at=now, life_s=life_s, early=early)

    def cleared(self, **changes: Any) -> AttemptRecord:
        blank = evolve(self, open=False, failures=0, error="", hint="", retry_after_s=0)
        return evolve(blank, **changes)


def digest(*parts: object) -> str:
    return sha256(orjson.dumps(parts, option=orjson.OPT_SORT_KEYS)).hexdigest()[:16]


def read(obj: Object) -> AttemptRecord:
    docs = map(orjson.loads, records_in(obj.metadata.annotations).values())
    known = fields_dict(AttemptRecord)
    found = (AttemptRecord(**{name: doc[name] for name in doc if name in known}) for doc in docs)
    return max(found, key=lambda record: (record.serial, record.node), default=AttemptRecord())


def retry_command(obj: Object) -> str:
    name = f"{obj.KIND.lower()}/{obj.key.name}{namespace_flag(obj.key)}"
    return f"edgek annotate {name} {RETRY}={read(obj).serial} --overwrite"


@define
class Errand:
    """A job of this process. It is kept until the store has its outcome."""

    job: Any
    tag: object  # It is outdated once the object has another.
    started: bool = False
    outcome: Any = None
    ended_at: float | None = None  # when a reconcile first saw the outcome


class Attempts:
    """What one controller remembers besides the store: the jobs that it has started."""

    def __init__(self, me: str, perform: Perform) -> None:
        self.me, self._perform = me, perform
        self.errands: dict[ObjectKey, Errand] = {}
        self._wake: Wake = lambda key: None

    def wakes(self, wake: Wake) -> None:
        self._wake = wake

    def write(self, obj: Object, record: AttemptRecord) -> tuple[Write, ...]:
        doc = asdict(self._next(record), filter=lambda _, value: bool(value))
        marks: Any = {PREFIX + short_hash(self.me, length=10): orjson.dumps(doc).decode()}
        return edit(obj, with_annotations(obj, marks))

    def current(self, obj: Object) -> Errand | None:
        """Return the errand of the object's latest record, if this process wrote that."""
        errand = self.errands.get(obj.key)
        if errand and errand.tag == (obj.metadata.uid, read(obj)):
            return errand
        self.errands.pop(obj.key, None)
        return None

    def attempt(
        self, obj: Object, job: object, digests: tuple[str, str], now: float, *, limited: bool
    ) -> Result:
        """Take the next step towards doing the job. The home node's gate must be open."""
        record = read(obj)
        if errand := self.current(obj):
            self.start(obj.key, errand)
            return Result()
        if record.at > now + SKEW_S:  # The clock was ahead, so the wait begins again.
            return Result(self.write(obj, evolve(record, at=now)))
        if (wait_s := record.next_at(*digests, limited=limited) - now) > 0:
            return Result(requeue_after_s=min(wait_s, RECHECK_S))
        record = record.begun(*digests, now)
        self.errands[obj.key] = Errand(job, (obj.metadata.uid, self._next(record)))
        return Result(self.write(obj, record))

    def start(self, key: ObjectKey, errand: Errand) -> None:
        def done(outcome: object) -> None:
            errand.outcome = outcome
            self._wake(key)

        if not errand.started:
            errand.started = True
            self._perform(errand.job, done)

    def _next(self, record: AttemptRecord) -> AttemptRecord:
        return evolve(record, serial=record.serial + 1, node=self.me)
