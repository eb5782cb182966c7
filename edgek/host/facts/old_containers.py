"""The file of the containers that Docker runs of the projects that edgek has adopted.

The agent cannot ask Docker. Root's `edgek-adopted.service` does, and keeps this file in the run
directory for as long as there are such containers.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping, Sequence
from pathlib import Path

from edgek.util import atomic

log = logging.getLogger(__name__)

FILE_NAME = "old-containers.json"


def write(run_dir: Path, running: Mapping[str, Sequence[str]]) -> None:
    """Record the names of the running containers, by project. Without any, remove the file."""
    if running:
        atomic.write(run_dir / FILE_NAME, json.dumps(running).encode(), mode=0o644, synced=False)
    else:
        (run_dir / FILE_NAME).unlink(missing_ok=True)


def read(run_dir: Path) -> dict[str, list[str]]:
    """Return the names of the running containers, by project."""
    try:
        stored = json.loads((run_dir / FILE_NAME).read_bytes())
        return {project: list(map(str, names)) for project, names in sorted(stored.items())}
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, TypeError, AttributeError) as error:
        log.warning("old_containers.unreadable error=%s", error)
        return {}
