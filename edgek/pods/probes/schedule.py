"""Decides when to run a container's probes and what their results mean. `runner.py` runs them.

    due(now)                             probes to start; each is in flight until `finished`
    finished(kind, result, message, now) updates `started`, `ready` and `failed`; returns Events
    next_at()                            when to call `due` again; None: after a `finished`

As in kubelet, a result counts once it has occurred `threshold` times in a row. The startup probe
delays the other two until it succeeds. A container starts as live and not ready. Probing stops
after a liveness or startup probe fails. An UNKNOWN result changes none of that, but is described
in `not_run` if a further try, at least NOT_RUN_S later, still has that result.

Unlike in kubelet, a startup or readiness probe is retried until it first succeeds, after 100 ms and
then at intervals that double up to 2 s, and only the successes of these retries count. A container
that listens after 300 ms is therefore ready in half a second instead of after `periodSeconds`.
After a minute the retries end, unless the first period still lasts: then they double further.

A probe that keeps a container unready is described in `failing`. That goes into the pod's status,
so it is set late and changes seldom: a normal start, or output that varies, causes no writes.

Source: Kubernetes, pkg/kubelet/prober/worker.go; API reference, Probe.
"""

from __future__ import annotations

from enum import Enum
from math import inf
from random import Random

from edgek.api.container import Container, Probe
from edgek.util.classes import define, frozen

PERIOD_S, TIMEOUT_S, SUCCESSES, FAILURES = 10, 1, 1, 3  # Kubernetes' defaults
EARLY_FIRST_S = 0.1
EARLY_FACTOR = 2.0
EARLY_PAUSE_S_MAX = 2.0
EARLY_FOR_S = 60.0  # On a small board, a database needs several periods to start.
# The second regular try comes up to this part of a period early, so that pods started together
# do not stay in step for ever.
SPREAD = 0.1
FAILING_S = 30.0  # A probe's answer is reported once it has lasted so long.
REJECTED_S = 120.0  # Some servers answer 404 until they have loaded their application.
NOT_RUN_S = 10.0  # A probe that edgek cannot run is reported once that has lasted so long.
ANSWER_CHARS_MAX = 200


class Kind(Enum):
    STARTUP = "Startup"
    READINESS = "Readiness"
    LIVENESS = "Liveness"


class ProbeResult(Enum):
    SUCCESS = "success"
    FAILURE = "failure"
    REJECTED = "rejected"  # a failure that blames the probe itself, such as HTTP 404
    UNKNOWN = "unknown"  # edgek could not run the probe, so the pod stays as ready as it was


@frozen
class Due:
    kind: Kind
    probe: Probe
    timeout_s: float


@frozen
class ProbeEvent:
    """An Event to record about the pod."""

    type: str
    reason: str
    message: str


@define
class _Track:
    kind: Kind
    probe: Probe
    next_at: float | None  # None: in flight, held back or over
    regular_at: float = 0.0  # when the last regular try was due
    regular: bool = True  # the try in flight, or the next one, is a regular one
    early_s: float = EARLY_FIRST_S
    early_until: float = 0.0
    tries: int = 0
    in_flight: bool = False
    last: ProbeResult | None = None
    run: int = 0  # how often `last` came in a row
    succeeded: bool = False  # at least once, threshold reached
    failing_since: float = inf  # when its tries began to end without success
    answer: str = ""  # of the last such try
    answer_since: float = inf
    unknown_since: float = inf  # since when edgek could not run it
    not_run: str = ""  # why, once that has lasted

    @property
    def period_s(self) -> float:
        return float(self.probe.period_seconds or PERIOD_S)


class Probes:
    """The probes of one running attempt of a container."""

    def __init__(
        self,
        container: Container,
        *,
        now: float,
        started_at: float,
        rng: Random,
        was_started: bool = False,
        was_ready: bool = False,
        unhealthy_s: float = inf,
    ) -> None:
        """`started_at` is the container's start on the clock of `now`. `was_started` and
        `was_ready` are an adopted container's earlier state, which holds until a probe changes it.
        Its first probes are spread over one period. With `unhealthy_s`, a container that is not
        ready is unhealthy if it was ready before, or fails a probe at that age or later."""
        self._unhealthy_s = unhealthy_s
        self.unhealthy = ""  # the output of the probe that last found it so
        self.failing = ""  # as in `ProbeFacts`
        self.rejected = False
        self._started_at = started_at
        self._rng = rng
        self._tracks: dict[Kind, _Track] = {}
        self.started = was_started or container.startup_probe is None
        self.ready = self.started and (was_ready or container.readiness_probe is None)
        self.failed = ""  # why the container must be killed; "" while it must not
        self.grace_s: int | None = None  # the failed probe's own grace period
        self._has_readiness = container.readiness_probe is not None
        for kind, probe, settled in (
            (Kind.STARTUP, container.startup_probe, was_started),
            (Kind.READINESS, container.readiness_probe, was_ready),
            (Kind.LIVENESS, container.liveness_probe, was_started),
        ):
            if probe is None or (kind is Kind.STARTUP and was_started):
                continue
            track = self._tracks[kind] = _Track(kind, probe, None)
            if kind is Kind.STARTUP or self.started:
                self._begin(track, now)
                if settled and track.next_at is not None:
                    track.succeeded = True
                    track.next_at += track.period_s * self._rng.random()

    @property
    def not_run(self) -> str:
        """Which probe edgek has been unable to run for a while, and why, or ""."""
        return next((track.not_run for track in self._tracks.values() if track.not_run), "")

    def due(self, now: float) -> tuple[Due, ...]:
        """Return the probes to run now. Each is in flight until `finished` is called."""
        out = []
        for track in self._tracks.values():
            if track.next_at is not None and track.next_at <= now and not track.in_flight:
                track.in_flight = True
                if track.regular:
                    track.regular_at = now
                track.next_at = None
                timeout_s = float(track.probe.timeout_seconds or TIMEOUT_S)
                out.append(Due(track.kind, track.probe, timeout_s))
        return tuple(out)

    def next_at(self) -> float | None:
        return min(
            (t.next_at for t in self._tracks.values() if t.next_at is not None), default=None
        )

    def finished(
        self, kind: Kind, result: ProbeResult, message: str, now: float
    ) -> tuple[ProbeEvent, ...]:
        """Record a result, update `started`, `ready` and `failed`, and return Events to emit."""
        track = self._tracks[kind]
        track.in_flight = False
        if self.failed:
            return ()
        _note_unknown(track, result, message, now)
        regular, is_rejected = track.regular, result is ProbeResult.REJECTED
        result = ProbeResult.FAILURE if is_rejected else result
        events: tuple[ProbeEvent, ...] = ()
        if result is ProbeResult.FAILURE and regular:
            events = (ProbeEvent("Warning", "Unhealthy", f"{kind.value} probe failed: {message}"),)
        must_kill = False
        if result is ProbeResult.SUCCESS or (result is ProbeResult.FAILURE and regular):
            must_kill = self._count(track, result, message, now)
        if self.ready:
            self.unhealthy = ""
        elif events and self._unhealthy_s < inf:
            is_due = track.succeeded or now - self._started_at >= self._unhealthy_s
            self.unhealthy = message if is_due else ""
        if kind is not Kind.LIVENESS and self._unhealthy_s == inf:
            self._note_answer(track, result, message, is_rejected, now)
        if not must_kill:
            self._schedule(track, now)
        return events

    def _note_answer(
        self, track: _Track, result: ProbeResult, message: str, is_rejected: bool, now: float
    ) -> None:
        """Update `failing` and `rejected`. An agent that restarts counts their times anew.
        A readiness probe is rejected only once it has given the same answer for REJECTED_S."""
        if result is ProbeResult.SUCCESS:
            track.failing_since = track.answer_since = inf
            self.failing, self.rejected = "", False
            return
        track.failing_since = min(track.failing_since, now)
        if message != track.answer or track.answer_since == inf:
            track.answer, track.answer_since = message, now
        since = track.answer_since if self.failing else track.failing_since
        if self.ready or now - since < FAILING_S:
            return
        self.failing = f"{track.kind.value.lower()} probe fails with {message[:ANSWER_CHARS_MAX]!r}"
        # A startup probe has its own time limit, after which the container is restarted.
        has_lasted = track.kind is Kind.READINESS and now - track.answer_since >= REJECTED_S
        self.rejected = is_rejected and has_lasted

    def _count(self, track: _Track, result: ProbeResult, message: str, now: float) -> bool:
        """Count a result, and return whether the container must be killed."""
        track.run = track.run + 1 if track.last is result else 1
        track.last = result
        threshold = (
            (track.probe.success_threshold or SUCCESSES)
            if result is ProbeResult.SUCCESS
            else (track.probe.failure_threshold or FAILURES)
        )
        if track.run < threshold:
            return False
        if result is ProbeResult.SUCCESS:
            track.succeeded = True
        if track.kind is Kind.READINESS:
            self.ready = result is ProbeResult.SUCCESS
        elif result is ProbeResult.FAILURE:
            self._fail(track, message)
            return True
        elif track.kind is Kind.STARTUP:
            self._start(now)
        return False

    def _fail(self, track: _Track, message: str) -> None:
        probe = track.kind.value.lower()
        self.failed = f"its {probe} probe failed: {message}"
        self.grace_s = track.probe.termination_grace_period_seconds
        self.ready = False
        for every in self._tracks.values():
            every.next_at = None

    def _start(self, now: float) -> None:
        """Begin the other probes, because the startup probe succeeded."""
        self.started = True
        self.ready = not self._has_readiness
        for kind, track in self._tracks.items():
            if kind is not Kind.STARTUP:
                self._begin(track, now)

    def _begin(self, track: _Track, now: float) -> None:
        delay = float(track.probe.initial_delay_seconds or 0)
        track.next_at = max(now, self._started_at + delay)
        track.early_until = track.next_at + EARLY_FOR_S

    def _schedule(self, track: _Track, now: float) -> None:
        """Set when this probe is due next."""
        if track.kind is Kind.STARTUP and self.started:
            track.next_at = None
            return
        if track.regular:
            track.tries += 1
        period = track.period_s
        if track.tries == 1:
            period *= 1 - SPREAD * self._rng.random()
        regular = max(now, track.regular_at + period)
        if self._early(track, now) and now + track.early_s < regular:
            track.next_at, track.regular = now + track.early_s, False
            longest_s = EARLY_PAUSE_S_MAX if now < track.early_until else inf
            track.early_s = min(track.early_s * EARLY_FACTOR, longest_s)
        else:
            track.next_at, track.regular = regular, True

    def _early(self, track: _Track, now: float) -> bool:
        return (
            track.kind is not Kind.LIVENESS
            and (track.tries == 1 or now < track.early_until)
            and not track.succeeded
            and (track.probe.success_threshold or SUCCESSES) == 1
        )


def _note_unknown(track: _Track, result: ProbeResult, message: str, now: float) -> None:
    """Update the track's `not_run`. It keeps its first reason, so that the status is stable."""
    if result is not ProbeResult.UNKNOWN:
        track.unknown_since, track.not_run = inf, ""
        return
    track.unknown_since = min(track.unknown_since, now)
    if not track.not_run and now - track.unknown_since >= NOT_RUN_S:
        track.not_run = f"{track.kind.value.lower()} probe cannot run: {message[:ANSWER_CHARS_MAX]}"
