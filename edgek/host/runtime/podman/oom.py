"""Detects from the pod's cgroup counters whether a container was OOM-killed.

conmon up to 2.1.12 does not record this reliably, and a container's own cgroup is removed when it
exits. The pod's cgroup remains, and its `oom_kill` counter includes all current and former child
cgroups. Kills that belong neither to a running container nor to an earlier exit therefore belong to
the container that just exited.

Source: the kernel's cgroup-v2.rst (memory.events).
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from edgek.host.facts.usage import read_text

CGROUPS = Path("/sys/fs/cgroup")


class OomKills:
    """The counter of one pod. `running` is always the ids of its containers that run."""

    def __init__(self, cgroup: Path, running: Iterable[str]) -> None:
        self._cgroup = cgroup
        self._counted = self._of_ended(running)

    def last_exit_was_oom(self, running: Iterable[str]) -> bool:
        """Call once whenever a container has ended: did the kernel kill a process of it?"""
        before = self._counted
        self._counted = max(before, self._of_ended(running))
        return self._counted > before

    def _of_ended(self, running: Iterable[str]) -> int:
        total = _kills(self._cgroup)
        if not total:
            return 0
        others = (group for id in running for group in self._cgroup.glob(f"*{id}*"))
        return total - sum(map(_kills, others))


def cgroup_of(pid: int, id: str) -> Path | None:
    """The cgroup of the pod or container `id` that this process is in; None if it has none."""
    lines = read_text(Path(f"/proc/{pid}/cgroup")).splitlines()
    own = next((line.removeprefix("0::/") for line in lines if line.startswith("0::/")), "")
    groups = (CGROUPS / own, *(CGROUPS / own).parents)
    return next((group for group in groups if id in group.name), None)


def _kills(cgroup: Path) -> int:
    """0 if the cgroup is gone or has no memory controller."""
    lines = read_text(cgroup / "memory.events").splitlines()
    return next((int(line.split()[1]) for line in lines if line.startswith("oom_kill ")), 0)
