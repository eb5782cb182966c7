"""probes: schedule, thresholds, gating, early tries; played as a conversation in virtual time."""

from itertools import pairwise
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.container import Container, ExecAction, Probe
from edgek.pods.probes.schedule import SPREAD, Kind, ProbeResult, Probes

OK, BAD, UNKNOWN = ProbeResult.SUCCESS, ProbeResult.FAILURE, ProbeResult.UNKNOWN
S, R, L = Kind.STARTUP, Kind.READINESS, Kind.LIVENESS


def probe(**fields):
    return Probe(exec=ExecAction(command=("true",)), **fields)


def container(*, startup=None, readiness=None, liveness=None):
    return Container(
        name="web", startup_probe=startup, readiness_probe=readiness, liveness_probe=liveness
    )


class Played:
    """A container that answers from a script: `answers(kind, now)`; every try takes `takes_s`."""

    def __init__(self, c, answers, *, takes_s=0.01, started_at=100.0, **more):
        self.now = started_at
        self.probes = Probes(c, now=self.now, started_at=started_at, rng=Random(7), **more)
        self.answers = answers
        self.takes_s = takes_s
        self.tries = []  # (kind, seconds since start)
        self.told = []
        self.ready_at = None
        self.failed_at = None

    def until(self, age_s):
        """Go on until that age of the container; at most 10,000 tries."""
        start = self.now if not self.tries else None
        self.began = getattr(self, "began", start or self.now)
        for _ in range(10_000):
            at = self.probes.next_at()
            if at is None or at > self.began + age_s:
                break
            self.now = max(self.now, at)
            for due in self.probes.due(self.now):
                self.tries.append((due.kind, round(self.now - self.began, 3)))
                answer = self.answers(due.kind, self.now - self.began)
                self.now += self.takes_s
                self.told += self.probes.finished(due.kind, answer, "words", self.now)
                if self.probes.ready and self.ready_at is None:
                    self.ready_at = self.now - self.began
                if self.probes.failed and self.failed_at is None:
                    self.failed_at = self.now - self.began
        return self

    def of(self, kind):
        return [at for k, at in self.tries if k is kind]


def test_without_probes_a_container_is_started_and_ready_at_once():
    p = Probes(container(), now=0.0, started_at=0.0, rng=Random(1))
    assert (p.started, p.ready, p.failed, p.next_at()) == (True, True, "", None)


def test_readiness_begins_false_and_follows_the_answers():
    p = Played(
        container(readiness=probe(period_seconds=5, failure_threshold=2)),
        lambda k, t: OK if t < 8 or t > 21 else BAD,
    )
    assert not p.probes.ready
    p.until(1)
    assert p.probes.ready
    p.until(11)
    assert p.probes.ready  # one failure of two
    p.until(16)
    assert not p.probes.ready
    p.until(30)
    assert p.probes.ready
    assert p.probes.failed == ""


def test_a_slow_starter_is_ready_soon_after_it_listens_not_a_period_later():
    p = Played(container(readiness=probe(period_seconds=10)), lambda k, t: OK if t > 0.3 else BAD)
    p.until(30)
    assert p.ready_at < 0.8
    assert len([at for at in p.of(R) if at < 1]) <= 5


@pytest.mark.parametrize(("period_s", "listens_s"), [(5, 5.5), (30, 13), (30, 31), (10, 52)])
def test_a_start_within_a_minute_is_noticed_within_two_seconds(period_s, listens_s):
    c = container(readiness=probe(period_seconds=period_s))
    p = Played(c, lambda k, t: OK if t > listens_s else BAD).until(100)
    assert listens_s < p.ready_at < listens_s + 2.1


def test_a_container_that_never_gets_ready_is_probed_at_its_period_after_a_minute():
    p = Played(container(readiness=probe(period_seconds=10)), lambda k, t: BAD).until(200)
    late = [at for at in p.of(R) if at > 63]
    assert [b - a for a, b in pairwise(late)] == pytest.approx([10] * 13)


def test_a_start_after_a_minute_does_not_wait_for_the_end_of_a_long_first_period():
    p = Played(container(readiness=probe(period_seconds=300)), lambda k, t: OK if t > 70 else BAD)
    assert p.until(400).ready_at < 100


def test_early_tries_never_count_as_failures():
    p = Played(container(startup=probe(period_seconds=10, failure_threshold=3)), lambda k, t: BAD)
    p.until(100)
    assert 18 < p.failed_at < 22  # the third regular try: 0, 10, 20
    assert len(p.told) == 3
    early = [at for at in p.of(S) if 0 < at < 8]
    assert early[:3] == pytest.approx([0.11, 0.32, 0.73], abs=0.02)
    assert len(early) <= 7


def test_the_second_regular_try_spreads_and_the_period_holds_from_then_on():
    p = Played(container(liveness=probe(period_seconds=10)), lambda k, t: OK).until(100)
    first, second, *rest = p.of(L)
    assert first == 0
    assert 10 * (1 - SPREAD) <= second <= 10
    steps = [b - a for a, b in zip([second, *rest], rest, strict=False)]
    assert steps == pytest.approx([10] * len(steps))


def test_initial_delay_counts_from_the_start_of_the_container():
    p = Played(
        container(readiness=probe(initial_delay_seconds=7), liveness=probe()), lambda k, t: OK
    ).until(20)
    assert p.of(R)[0] == 7
    assert p.of(L)[0] == 0


def test_startup_holds_the_others_back_and_is_over_once_it_succeeded():
    p = Played(
        container(
            startup=probe(period_seconds=2, failure_threshold=30),
            readiness=probe(period_seconds=5),
            liveness=probe(period_seconds=5),
        ),
        lambda k, t: OK if k is not S or t > 9 else BAD,
    )
    p.until(8)
    assert not p.probes.started
    assert p.of(R) == p.of(L) == []
    p.until(40)
    assert p.probes.started
    assert p.probes.ready
    over = p.of(S)[-1]
    assert 9 < over < 11.2
    assert over <= p.of(R)[0] < over + 0.1
    assert over <= p.of(L)[0] < over + 0.1


def test_liveness_kills_after_its_threshold_and_then_all_is_quiet():
    p = Played(
        container(
            liveness=probe(
                period_seconds=1, failure_threshold=3, termination_grace_period_seconds=4
            ),
            readiness=probe(period_seconds=1),
        ),
        lambda k, t: BAD if k is L and t > 5 else OK,
    ).until(60)
    assert p.probes.failed == "its liveness probe failed: words"
    assert p.probes.grace_s == 4
    assert not p.probes.ready
    assert p.probes.next_at() is None
    assert [t.reason for t in p.told] == ["Unhealthy"] * 3
    assert p.told[0].message == "Liveness probe failed: words"
    assert 6 < p.failed_at < 9


def test_failures_must_come_in_a_row():
    flaky = {0: BAD, 1: BAD, 2: OK}
    count = iter(range(10_000))
    p = Played(
        container(liveness=probe(period_seconds=1)), lambda k, t: flaky[next(count) % 3]
    ).until(100)
    assert p.probes.failed == ""
    assert len(p.tries) > 90


def test_success_threshold_needs_a_row_too():
    p = Played(
        container(readiness=probe(period_seconds=2, success_threshold=3)), lambda k, t: OK
    ).until(20)
    assert 3.5 < p.ready_at < 4.5
    assert p.of(R)[1] > 1.5  # no early tries: they would make a row of one moment


def test_what_could_not_be_tried_changes_nothing():
    p = Played(
        container(
            liveness=probe(period_seconds=1, failure_threshold=1),
            readiness=probe(period_seconds=1, failure_threshold=1),
        ),
        lambda k, t: OK if t < 2 else UNKNOWN,
    ).until(60)
    assert p.probes.ready
    assert p.probes.failed == ""
    assert p.told == []


def test_a_probe_is_never_in_flight_twice():
    p = Probes(container(liveness=probe(period_seconds=1)), now=0.0, started_at=0.0, rng=Random(1))
    assert len(p.due(0.0)) == 1
    assert p.due(50.0) == ()
    assert p.next_at() is None
    p.finished(L, OK, "", 50.0)
    assert p.next_at() == 50.0  # late: at once, and not fifty times
    assert len(p.due(50.0)) == 1
    p.finished(L, OK, "", 50.1)
    assert p.next_at() == pytest.approx(51.0)


def test_an_answer_that_comes_after_the_end_changes_nothing():
    p = Probes(
        container(liveness=probe(failure_threshold=1), readiness=probe()),
        now=0.0, started_at=0.0, rng=Random(1),
    )  # fmt: skip
    assert len(p.due(0.0)) == 2
    p.finished(L, BAD, "dead", 0.1)
    assert p.finished(R, OK, "", 0.2) == ()
    assert not p.ready
    assert p.next_at() is None


def test_an_adopted_container_stays_what_it_was_and_is_probed_within_a_period():
    c = container(
        startup=probe(period_seconds=1),
        readiness=probe(period_seconds=10),
        liveness=probe(period_seconds=20),
    )
    firsts = []
    for seed in range(20):
        p = Probes(c, now=1000.0, started_at=10.0, rng=Random(seed), was_started=True,
                   was_ready=True)  # fmt: skip
        assert (p.started, p.ready) == (True, True)
        firsts.append(p.next_at() - 1000.0)
        assert not [d for d in p.due(2000.0) if d.kind is S]
    assert max(firsts) <= 10
    assert len(set(firsts)) == 20  # not all at the same moment


def test_an_adopted_container_that_was_not_ready_is_probed_at_once():
    c = container(readiness=probe(period_seconds=10))
    p = Probes(c, now=1000.0, started_at=10.0, rng=Random(1), was_started=True)
    assert not p.ready
    assert p.next_at() == 1000.0


def test_timeout_is_the_probes_own():
    c = container(liveness=probe(timeout_seconds=7), readiness=probe())
    p = Probes(c, now=0.0, started_at=0.0, rng=Random(1))
    assert {d.kind: d.timeout_s for d in p.due(0.0)} == {L: 7.0, R: 1.0}


results = st.sampled_from([OK, BAD, UNKNOWN])


@given(
    st.lists(results, max_size=60),
    st.integers(1, 4),
    st.integers(1, 3),
    st.integers(1, 20),
    st.floats(0.001, 30),
    st.integers(0, 10_000),
)
def test_readiness_is_the_last_long_enough_row(answers, failures, successes, period, takes, seed):
    """Against the plain rule over all regular tries, whatever the timing."""
    c = container(
        readiness=probe(
            period_seconds=period, failure_threshold=failures, success_threshold=successes
        )
    )
    p = Probes(c, now=0.0, started_at=0.0, rng=Random(seed))
    now, expected, row, last, before = 0.0, False, 0, None, -1.0
    for answer in answers:
        at = p.next_at()
        assert at is not None
        now = max(now, at)
        regular = p._tracks[R].regular
        if regular and before >= 0:
            assert now - before >= period * (1 - SPREAD) - 1e-6
        before = now if regular else before
        assert len(p.due(now)) == 1
        now += takes
        p.finished(R, answer, "", now)
        if answer is OK or (answer is BAD and regular):
            row = row + 1 if answer is last else 1
            last = answer
            if row >= (successes if answer is OK else failures):
                expected = answer is OK
        assert p.ready is expected


def reports(c, answer, until_s=600):
    """Return each (age, failing, rejected) that is new. `answer(age)` is a result and its text."""
    probes, found = Probes(c, now=0, started_at=0, rng=Random(7)), [(0, "", False)]
    while (now := probes.next_at()) is not None and now < until_s:
        for due in probes.due(now):
            probes.finished(due.kind, *answer(now), now)
        if (probes.failing, probes.rejected) != found[-1][1:]:
            found.append((round(now), probes.failing, probes.rejected))
    return found[1:]


EACH_SECOND = container(readiness=probe(period_seconds=1))
NOT_FOUND = (ProbeResult.REJECTED, "404")


def test_a_rejection_is_named_and_then_believed_until_the_probe_passes():
    said = "readiness probe fails with '404'"
    found = reports(EACH_SECOND, lambda age: NOT_FOUND if age < 300 else (OK, ""))
    assert found == [(31, said, False), (121, said, True), (301, "", False)]


def test_a_normal_start_reports_nothing():
    assert reports(EACH_SECOND, lambda age: NOT_FOUND if age < 29 else (OK, "")) == []


def test_a_slow_start_is_not_rejected():
    def answer(age):
        return (BAD, "refused") if age < 200 else NOT_FOUND if age < 310 else (OK, "")

    found = reports(EACH_SECOND, answer)
    assert [failing.partition("with ")[2] for _, failing, _ in found] == ["'refused'", "'404'", ""]
    assert not any(rejected for _, _, rejected in found)
    patient = container(startup=probe(period_seconds=1, failure_threshold=1000))
    assert reports(patient, lambda _: NOT_FOUND) == [(31, "startup probe fails with '404'", False)]


@pytest.mark.parametrize("result", [BAD, UNKNOWN])
def test_output_that_varies_is_reported_once(result):
    assert len(reports(EACH_SECOND, lambda age: (result, f"not at {age}"))) == 1


def test_a_probe_that_edgek_cannot_run_is_described_once_that_lasts():
    c = container(liveness=probe(period_seconds=5))
    p = Played(c, lambda _, age: UNKNOWN if 4 < age < 29 else OK)
    assert p.until(12).probes.not_run == ""
    assert p.until(25).probes.not_run == "liveness probe cannot run: words"
    assert (p.probes.ready, p.probes.failed) == (True, "")
    assert p.until(40).probes.not_run == ""
