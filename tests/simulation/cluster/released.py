"""Has some simulated hosts follow the previous release, about home nodes and in the scheduler.

Those modules come from git. All else on those hosts is today's code.
"""

import subprocess
import sys
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from types import ModuleType
from unittest.mock import patch

from edgek.api import levels
from edgek.controllers.partition import home
from tests.support import release

QUEUE = "controllers.scheduler.queue"
PART_TIME = "cluster.cache.part_time"
RULES = ("gate", "may_bind", "inherited", "may_be_stale")


def of_seed(seed):
    """Return the release that some hosts of a life run. It is "" for an even seed."""
    return release.LAST if seed % 2 and release.is_available() else ""


def level(machine):
    return release.level_of(machine.release) if machine.release else levels.LEVEL


def source_of(commit, name):
    path = f"{commit}:edgek/{name.replace('.', '/')}.py"
    return subprocess.check_output(["git", "-C", release.ROOT, "show", path], text=True)


@cache
def module(commit, name):
    """Return a release's module. It imports today's modules, except for QUEUE and PART_TIME."""
    source = source_of(commit, name)
    if (line := f"from edgek.{QUEUE} import") in source:
        source = source.replace(line, f"from {module(commit, QUEUE).__name__} import")
    made = ModuleType(f"released_{commit}_{name.replace('.', '_')}")
    sys.modules[made.__name__] = made
    exec(compile(source, f"{commit}:{name}", "exec"), made.__dict__)
    if getattr(vars(made).get("part_time"), "__name__", "") == f"edgek.{PART_TIME}":
        vars(made)["part_time"] = module(commit, PART_TIME)
    return made


@contextmanager
def rules(world):
    """In this block, each machine with a `release` follows that one's rules for home nodes."""

    def either(name, current, obj, snapshot, *args, **how):
        commit = next((a.machine.release for a in world.agents if a.snapshot is snapshot), "")
        rule = getattr(module(commit, "controllers.partition.home"), name) if commit else current
        return rule(obj, snapshot, *args, **how)

    with ExitStack() as stack:
        for name in RULES:
            stack.enter_context(
                patch.object(home, name, partial(either, name, getattr(home, name)))
            )
        yield
