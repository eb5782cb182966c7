"""Detects when the wall clock is set, for example by NTP on a host without a clock battery.

Source: TFD_TIMER_CANCEL_ON_SET in timerfd_create(2).
"""

from __future__ import annotations

import ctypes
import errno
import os
import sys
from collections.abc import Callable

import trio

_FLAGS = os.O_NONBLOCK | os.O_CLOEXEC
_ABSOLUTE, _CANCEL_ON_SET = 0x1, 0x2


async def run(changed: Callable[[], None]) -> None:
    """Call `changed` each time, until cancelled. Raises OSError when the kernel has no timer."""
    libc = ctypes.CDLL(None, use_errno=True)
    fd = libc.timerfd_create(0, _FLAGS)  # CLOCK_REALTIME
    if fd < 0:
        raise OSError(ctypes.get_errno(), "timerfd_create")
    try:
        never = (ctypes.c_long * 4)(0, 0, sys.maxsize, 0)
        if libc.timerfd_settime(fd, _ABSOLUTE | _CANCEL_ON_SET, never, None) != 0:
            raise OSError(ctypes.get_errno(), "timerfd_settime")
        while True:
            await trio.lowlevel.wait_readable(fd)
            try:
                os.read(fd, 8)
            except OSError as error:
                if error.errno != errno.ECANCELED:
                    raise
                changed()
    finally:
        os.close(fd)
