"""Measures work in function calls, which a slow or busy machine does not change."""

import sys
from contextlib import contextmanager

import trio


class _Steps(trio.abc.Instrument):
    def __init__(self):
        self.calls = [0]

    def before_task_step(self, task):
        self.calls.append(0)

    def count(self, frame, event, argument):
        self.calls[-1] += event in ("call", "c_call")


@contextmanager
def calls_per_step():
    """Yield a list that gets the calls of each step of a task. No other task runs during one."""
    steps, former = _Steps(), sys.getprofile()
    trio.lowlevel.add_instrument(steps)
    sys.setprofile(steps.count)
    try:
        yield steps.calls
    finally:
        sys.setprofile(former)
        trio.lowlevel.remove_instrument(steps)
