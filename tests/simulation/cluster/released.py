"""Has some simulated hosts decide as a release does, about home nodes and in the scheduler.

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

WITHOUT_LAB = release.LEVEL_5  # It knows neither part-time hosts nor the queue of Jobs.
COMMITS = release.LAST, WITHOUT_LAB
# By release, where its imports are today.
MOVED = {
    release.LEVEL_5: {
        "api.home": "api.stored.home",
        "api.podspec import state": "api.kinds import pod_state",
        "cache": "cluster.cache",
        "classes": "util.classes",
        "controllers.nodes.disk_pressure": "controllers.runtime.sharding",
        "controllers.workloads.creator_grace": "controllers.runtime.creator_grace",
        "scheduling.ownership": "cluster.ownership",
        "store.": "cluster.store.",
    }
}
QUEUE = "controllers.scheduler.queue"
RULES = ("gate", "may_bind", "inherited", "may_be_stale")


def of_seed(seed):
    """Return the release that some hosts of a life run. It is "" for an even seed."""
    return COMMITS[seed // 4 % len(COMMITS)] if seed % 2 and release.is_available() else ""


def level(machine):
    return release.level_of(machine.release) if machine.release else levels.LEVEL


@cache
def module(commit, name):
    """Return a release's module. It imports today's modules, except for the release's queue."""
    path = f"{commit}:edgek/{name.replace('.', '/')}.py"
    source = subprocess.check_output(["git", "-C", release.ROOT, "show", path], text=True)
    for old, new in MOVED.get(commit, {}).items():
        source = source.replace(f"from edgek.{old}", f"from edgek.{new}")
    if (line := f"from edgek.{QUEUE} import") in source:
        source = source.replace(line, f"from {module(commit, QUEUE).__name__} import")
    made = ModuleType(f"released_{commit}_{name.replace('.', '_')}")
    sys.modules[made.__name__] = made
    exec(compile(source, path, "exec"), made.__dict__)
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
