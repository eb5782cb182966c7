"""Has some simulated hosts follow the rules for home nodes of the release 2026.12.4.

That module comes from git. All else on those hosts is today's code.
"""

import subprocess
import sys
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from types import ModuleType
from unittest.mock import patch

from edgek.controllers.partition import home
from tests.support import release

LEVEL = release.level_of(release.LEVEL_5)
MOVED = {
    "api.home": "api.stored.home",
    "cache.": "cluster.cache.",
    "classes": "util.classes",
    "controllers.nodes.disk_pressure": "controllers.runtime.sharding",
    "scheduling.ownership": "cluster.ownership",
    "store.": "cluster.store.",
}
RULES = ("gate", "may_bind", "inherited", "may_be_stale")


@cache
def _module():
    path = f"{release.LEVEL_5}:edgek/controllers/partition/home.py"
    source = subprocess.check_output(["git", "-C", release.ROOT, "show", path], text=True)
    for old, new in MOVED.items():
        source = source.replace(f"from edgek.{old}", f"from edgek.{new}")
    module = sys.modules["released_home"] = ModuleType("released_home")
    exec(compile(source, path, "exec"), module.__dict__)
    return module


@contextmanager
def rules(world):
    """In this block, each machine with `is_released` decides as the release does."""

    def either(name, current, obj, snapshot, *args, **how):
        is_released = any(a.machine.is_released and a.snapshot is snapshot for a in world.agents)
        return (getattr(_module(), name) if is_released else current)(obj, snapshot, *args, **how)

    with ExitStack() as stack:
        for name in RULES:
            stack.enter_context(
                patch.object(home, name, partial(either, name, getattr(home, name)))
            )
        yield
