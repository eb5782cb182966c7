"""Reports the containers that Docker runs of adopted projects as a problem of this host."""

from __future__ import annotations

import logging
from pathlib import Path

from edgek.api.kinds.node import PROJECTS
from edgek.host.facts.health import DOCKER, HealthRegistry
from edgek.host.facts.old_containers import FILE_NAME, read
from edgek.util.inotify import IN_DELETE, IN_MOVED_TO, Inotify

log = logging.getLogger(__name__)


async def follow(run_dir: Path, health: HealthRegistry) -> None:
    """Follow root's file of those containers, without polling, until cancelled."""
    try:
        with Inotify() as inotify:
            inotify.add(run_dir, IN_MOVED_TO | IN_DELETE)
            _report(run_dir, health)
            while True:
                if any(it.overflow or it.name == FILE_NAME for it in await inotify.events()):
                    _report(run_dir, health)
    except OSError as error:
        log.warning("old_containers.not_followed error=%s", error)


def _report(run_dir: Path, health: HealthRegistry) -> None:
    if running := read(run_dir):
        lists = (f"{', '.join(names)} of the project {name}" for name, names in running.items())
        message, facts = "; ".join(lists), {PROJECTS: " ".join(running)}
        health.report(DOCKER, ok=False, reason="OldContainerRuns", message=message, facts=facts)
    elif DOCKER in health.parts:
        health.report(DOCKER, ok=True)
