"""Tells an agent when TEST_CLOCK_FILE changes, as the kernel would tell it of a real step.

A host's copy of sitecustomize.py imports it, if the test is about what the agent reports.
"""

import os
from collections.abc import Callable
from pathlib import Path

import trio

from edgek.util.tasks import clock_jump


def _shift() -> str:
    file = Path(os.environ["TEST_CLOCK_FILE"])
    return file.read_text() if file.exists() else ""


async def _run(changed: Callable[[], None]) -> None:
    known = _shift()
    while True:
        await trio.sleep(0.2)
        if (shift := _shift()) != known:
            known = shift
            changed()


clock_jump.run = _run
