"""Settings for all tests: isolation, Hypothesis, tiers, durations, and a virtual clock.

Hypothesis' 200 ms for each example is a timed assertion, and a loaded machine breaks it.
EDGEK_EXAMPLES=N gives every property test N percent of its examples; a large N needs
`-o timeout=0`. The examples are the same in every run, unless EDGEK_FIRST_SEED picks others."""

import gc
import math
import os
import shutil
import signal
import subprocess
import traceback
from pathlib import Path
from typing import Any

import pytest
import trio
from hypothesis import settings
from hypothesis.internal.conjecture import providers
from trio.testing import MockClock

# A failed assertion in a harness shows its values too. The simulations word their own failures.
REWRITTEN = ("support", "unit", "shell", "integration", "reference", "e2e", "installed", "machine")
pytest.register_assert_rewrite(*(f"tests.{folder}" for folder in REWRITTEN))
pytest.register_assert_rewrite("tests.simulation.replication.clients")

from scripts.lib import tiers  # noqa: E402
from tests.support import fresh_machine, isolation  # noqa: E402
from tests.support.durations import Recorder  # noqa: E402

EXAMPLES = int(os.environ.get("EDGEK_EXAMPLES", "100"))
SEED = os.environ.get("EDGEK_FIRST_SEED")
settings.register_profile(
    "edgek", deadline=None, max_examples=EXAMPLES, derandomize=not SEED, database=None
)
settings.load_profile("edgek")
# Hypothesis also draws the constants of the modules imported so far, which differ from run to run.
providers._get_local_constants = lambda: providers._local_constants
TESTS = Path(__file__).parent
LONG_RUN_SLOWDOWN = 3
WITHOUT_NETWORK = ("unit", "reference", "simulation")

# At the default of 700, a quarter of collection's time and a tenth of the tests' goes to this.
gc.set_threshold(20_000)


def examples(usual: int) -> int:
    """The `max_examples` of a property test that wants another number than 100."""
    return math.ceil(usual * EXAMPLES / 100)


@pytest.fixture
def autojump_clock(monkeypatch: pytest.MonkeyPatch) -> MockClock:
    """pytest-trio's clock, which jumps when every task waits, but never while a thread works: its
    disk would else be hours slow on a busy machine."""
    clock = MockClock(autojump_threshold=0)
    run_sync = trio.to_thread.run_sync
    working = 0

    async def counted(*args: Any, **kwargs: Any) -> Any:
        nonlocal working
        working += 1
        clock.autojump_threshold = math.inf
        try:
            return await run_sync(*args, **kwargs)
        finally:
            working -= 1
            if not working:
                clock.autojump_threshold = 0

    monkeypatch.setattr(trio.to_thread, "run_sync", counted)
    return clock


def pytest_addoption(parser):
    parser.addoption("--record", type=Path, help="append each test's result and duration to it")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config):
    # A shell starts a background job with SIGINT ignored, which the tests' commands would inherit.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if SEED:
        config.option.hypothesis_seed = SEED
    if hasattr(config, "workerinput"):
        # The kernel shares the processors among sessions first, and each container has its own.
        os.setsid()
    elif config.option.record:
        config.pluginmanager.register(Recorder(config.option.record))


def pytest_sessionstart(session):
    if not session.config.pluginmanager.has_plugin("dsession"):  # That one only starts workers.
        isolation.isolate_network()


def hide_installation(path: Path) -> None:
    """Hide the machine's user edgek if the file only computes, and show it otherwise."""
    fresh_machine.pretend(any(path.is_relative_to(TESTS / each) for each in tiers.COMPUTING))


def pytest_collectstart(collector):
    if isinstance(collector, pytest.Module):
        hide_installation(collector.path)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item, nextitem):
    """Hold a file's locks from its first test to its last. The wait is outside their timeouts."""
    parts = item.path.relative_to(TESTS).parts if item.path.is_relative_to(TESTS) else ("",)
    hide_installation(item.path)
    if parts[0] not in WITHOUT_NETWORK:
        isolation.lock_network()
    if parts[0] in ("integration", "e2e", "machine"):  # Some have fixed paths in /run and /var.
        isolation.lock_name(".".join(parts))
    try:
        return (yield)
    finally:
        if nextitem is None or nextitem.path != item.path:
            isolation.unlock()


def missing_program(error: BaseException) -> str:
    """Return the program that could not be started, if that is the only cause of `error`."""
    if isinstance(error, BaseExceptionGroup):
        programs = [missing_program(each) for each in error.exceptions]
        return programs[0] if all(programs) else ""
    if not isinstance(error, FileNotFoundError):
        return ""
    name = str(error.filename)
    raised_in = traceback.extract_tb(error.__traceback__)[-1].filename
    is_missing = raised_in == subprocess.__file__ and "/" not in name and not shutil.which(name)
    return name if is_missing else ""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    """Skip a test that lacks a program, but only if scripts/test could not install everything."""
    report = yield
    if report.failed and call.excinfo and os.environ.get("EDGEK_SKIP_MISSING"):
        program = missing_program(call.excinfo.value)
        if program:
            report.outcome = "skipped"
            report.longrepr = (str(item.path), item.location[1] + 1, f"needs {program}")
    return report


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """Refuse a mark that would keep a test out of every tier, or a story out of CI."""
    marked = [item for item in items if item.get_closest_marker("long")]
    for file in {item.path for item in marked}:
        if not tiers.has_long_work(file):
            raise pytest.UsageError(f"the long tier would miss {file}: write mark.long in it")
    for item in marked:
        if item.get_closest_marker("story"):
            raise pytest.UsageError(f"{item.nodeid} is a story, so it cannot be marked long")


def pytest_keyboard_interrupt():
    """The terminal's signal does not reach the workers' sessions, which have hosts to remove."""
    subprocess.run(["pkill", "-INT", "-P", str(os.getpid())], check=False)


def extend_timeout(item: pytest.Item) -> None:
    """A timeout only ends a test that hangs. In the long run, a test gets a fraction of a core."""
    if own := item.get_closest_marker("timeout"):
        item.add_marker(pytest.mark.timeout(own.args[0] * LONG_RUN_SLOWDOWN), append=False)


def pytest_collection_finish(session):
    if os.environ.get("EDGEK_LONG"):
        for item in session.items:
            extend_timeout(item)
    gc.freeze()  # Modules and test items live to the end, so no collection needs to visit them.
