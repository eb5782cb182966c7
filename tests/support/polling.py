"""Waits for a real host by asking it again and again."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

TIMEOUT_S = 60
PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 1.5

is_asking = ContextVar("is_asking", default=False)


@contextmanager
def asking() -> Iterator[None]:
    """Mark the commands within as the test's questions, which a host may run in a cheaper way."""
    token = is_asking.set(True)
    try:
        yield
    finally:
        is_asking.reset(token)


def poll[T](question: Callable[[], T], timeout_s: float, every_s: float | None = None) -> T:
    """Return the first true answer, or the last answer when the time is over.

    `every_s` fixes the pause, for a question that must not miss a short moment.
    """
    began = time.monotonic()
    while True:
        asked = time.monotonic()
        with asking():
            answer = question()
        now = time.monotonic()
        left_s = began + timeout_s - now
        if answer or left_s <= 0:
            return answer
        time.sleep(min(left_s, every_s or pause_s(now - asked, now - began)))


def pause_s(question_s: float, waited_s: float) -> float:
    """Return the pause before the next question.

    A question that starts a program takes processor time from the hosts that are to answer. So
    the pause grows with the wait, up to 30 times as long as the question took.
    """
    return max(PAUSE_S_MIN, min(30 * question_s, max(0.4, waited_s / 5), PAUSE_S_MAX))


def until[T](
    condition: Callable[[], T],
    what: str | Callable[[], str] = "the condition holds",
    timeout_s: float = TIMEOUT_S,
    every_s: float | None = None,
) -> T:
    """Return the first true answer, or fail with `what`, which may be a function that reports."""
    __tracebackhide__ = True
    if answer := poll(condition, timeout_s, every_s):
        return answer
    raise AssertionError(f"not in {timeout_s} s: {what() if callable(what) else what}")


def until_equal(
    question: Callable[[], object], wanted: object, timeout_s: float = TIMEOUT_S
) -> None:
    """Wait for this answer, or fail with the last one."""
    __tracebackhide__ = True
    found = None

    def is_wanted() -> bool:
        nonlocal found
        found = question()
        return found == wanted

    until(is_wanted, lambda: f"{wanted!r}; the last answer was {found!r}", timeout_s)
