"""Gives each test its own `Site`.

A site takes longer to set up than most tests take. So it is set up once, and each test runs in
a forked process, on its own copy of the hosts' memory and disks.
"""

import os
import shutil
import signal
import traceback
import warnings
from functools import cache

import pytest

from tests.simulation.cluster.world import small_limits
from tests.simulation.commands.site import Site


@pytest.fixture
def host_of_other():
    """A file whose commands are about a whole host puts the other project on another one."""
    return "n1"


@pytest.fixture(scope="package")
def site_with_other_on():
    with small_limits():
        yield cache(Site)


@pytest.fixture
def site(site_with_other_on, host_of_other):
    return site_with_other_on(host_of_other)


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem):
    test, site = pyfuncitem.obj, pyfuncitem.funcargs.get("site")
    if site is not None:
        pyfuncitem.obj = lambda **arguments: _on_a_copy(site, lambda: test(**arguments))
    try:
        return (yield)
    finally:
        pyfuncitem.obj = test


def _on_a_copy(site, test):
    disks = site.world.directory
    os.rename(disks, original := f"{disks}.original")
    try:
        shutil.copytree(original, disks, symlinks=True)
        failure = _forked(lambda: _failure_of(site, test))
    finally:
        shutil.rmtree(disks, ignore_errors=True)
        os.rename(original, disks)
    if failure:
        pytest.fail(failure, pytrace=False)


def _failure_of(site, test):
    try:
        test()
        site.finish()
    except BaseException:
        return "\n".join(("The end of the trace:", *site.world.log, "", traceback.format_exc()))
    return ""


def _forked(work):
    """Return the text that `work` returns in a child process."""
    reading, writing = os.pipe()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # The child needs no other thread.
        child = os.fork()
    if child == 0:
        code = 1
        try:
            with open(writing, "w") as pipe:
                pipe.write(work())
            code = 0
        finally:
            os._exit(code)
    os.close(writing)
    try:
        with open(reading) as pipe:
            text = pipe.read()
    except BaseException:  # The test has timed out, or was interrupted.
        os.kill(child, signal.SIGKILL)
        raise
    finally:
        status = os.waitpid(child, 0)[1]
    return text or (f"the test's process ends with the status {status}" if status else "")
