"""A wall clock that tests can set, for a whole host: with this directory on PYTHONPATH every
Python of the host adds the seconds in TEST_CLOCK_FILE to what `time.time` tells. Monotonic time
goes on, as when an operator or NTP sets the clock. (A time namespace has no wall clock.)
"""

import os
import time

_FILE = os.environ.get("TEST_CLOCK_FILE", "")
_real = time.time


def _shifted() -> float:
    try:
        with open(_FILE) as file:
            return _real() + float(file.read())
    except OSError, ValueError:
        return _real()


if _FILE:
    time.time = _shifted
