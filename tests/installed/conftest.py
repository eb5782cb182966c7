"""Rigs for the tests. Each is booted when a test asks for it, and removed after its module."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.installed.harness import cache, rig
from tests.installed.harness.host import Host

RUNNING: list[Host] = []


def pytest_collection_modifyitems(items):
    for item in items:
        is_mine = item.path.is_relative_to(Path(__file__).parent)
        if is_mine and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(900))  # the first one may have to fill the cache


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed:
        report.sections += [(f"rig {host.name}", host.report()) for host in RUNNING]
    return report


@pytest.fixture(scope="session")
def rigs() -> None:
    """Skip a test if this machine cannot run rigs, and remove those that were left over."""
    if reason := rig.lacking():
        pytest.skip(reason)
    with cache.locked("leftovers"):  # Every worker comes here.
        for left in list(rig.RUNNING.glob("test*-*")):  # by a run that was killed
            pid = left.name.removeprefix("test").partition("-")[0]
            if pid.isdigit() and not Path("/proc", pid).exists():
                Host(left.name).down()


@pytest.fixture(scope="module")
def boot(rigs) -> Iterator:
    """A function that boots a fresh Debian 13 with the given host name. All share one switch."""
    run = f"test{os.getpid()}"

    def boot(hostname: str, board: bool = False, **system: int) -> Host:
        if board and (reason := rig.lacking_for_board()):
            pytest.skip(reason)
        host = Host(f"{run}-{hostname}")
        host.up(switch=run, hostname=hostname, board=board, **system)
        RUNNING.append(host)
        return host

    yield boot
    while RUNNING:
        RUNNING.pop().down()
