"""The test hosts themselves: what a test leaves in a namespace must not reach the next test."""

from __future__ import annotations

import os
import threading
from functools import partial

import pytest
import trio

from tests.support.network.netns import Namespace, skip_unless_possible

pytestmark = pytest.mark.netns


@pytest.fixture(autouse=True)
def _possible():
    skip_unless_possible()


def where() -> str:
    return os.readlink("/proc/thread-self/ns/net")


async def in_worker_threads() -> set[str]:
    """Where they are: one more of them at once than there can be idle ones."""
    count = threading.active_count()
    all_there = threading.Barrier(count)
    seen: set[str] = set()

    def look() -> None:
        all_there.wait(10)
        seen.add(where())

    async with trio.open_nursery() as nursery:
        limiter = trio.CapacityLimiter(count)
        for _ in range(count):
            nursery.start_soon(partial(trio.to_thread.run_sync, look, limiter=limiter))
    return seen


def test_worker_threads_born_inside_a_namespace_come_home():
    home = where()
    with Namespace("threads") as host, host.entered():
        assert trio.run(in_worker_threads) - {home}
    assert trio.run(in_worker_threads) == {home}
