"""The helper that waits for real hosts, on a clock that only its pauses and questions move."""

import pytest

from tests.support import polling
from tests.support.polling import poll, until, until_equal


class Clock:
    now = 0.0

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    monkeypatch.setattr(polling, "time", Clock())
    return polling.time


def test_the_first_true_answer_is_returned():
    assert until(iter([None, [], ["pod"], ["other"]]).__next__) == ["pod"]


def test_no_pause_reaches_past_the_limit(clock):
    with pytest.raises(AssertionError, match=r"not in 0\.25 s: the host's view"):
        until(lambda: clock.now > 0.26, lambda: "the host's view", 0.25)


def test_a_failure_names_the_last_answer():
    with pytest.raises(AssertionError, match="'Running'; the last answer was 'Pending'"):
        until_equal(lambda: "Pending", "Running")


@pytest.mark.parametrize(
    ("question_s", "every_s", "least", "most"),
    [(0.002, None, 500, 600), (0.1, None, 35, 55), (0.1, 0.1, 295, 305)],
)
def test_a_costly_question_is_asked_less_often(clock, question_s, every_s, least, most):
    asked = []
    poll(lambda: asked.append(clock.sleep(question_s)), 60, every_s)
    assert least <= len(asked) <= most


def test_only_what_runs_within_a_wait_counts_as_a_question():
    assert poll(polling.is_asking.get, 0)
    assert not polling.is_asking.get()
