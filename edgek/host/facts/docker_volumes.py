"""The volumes that Docker keeps on this host, read from its directories.

That works while Docker is stopped, but only root may do it. So `edgek-docker-volumes.service` runs
this module, which lists them in a file for the agent and for the group edgek.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from pathlib import Path

from edgek.util import atomic

LIST = Path("/run/edgek-docker/volumes.json")
SETTINGS = Path("/etc/docker/daemon.json")
USUAL_ROOTS = ("/var/lib/docker", "/var/snap/docker/common/var-lib-docker")


def in_root(root: str) -> dict[str, str]:
    """Return the directory of each volume in one of Docker's data roots, by name.

    Raises OSError if the root exists and cannot be read."""
    try:
        with os.scandir(os.path.join(root, "volumes")) as entries:
            return {entry.name: f"{entry.path}/_data" for entry in entries if entry.is_dir()}
    except FileNotFoundError, NotADirectoryError:
        return {}


def read() -> dict[str, str]:
    """Return the directory of each volume of the system's Docker, by name. Raises OSError."""
    roots: tuple[str, ...] = USUAL_ROOTS
    with suppress(OSError, ValueError, KeyError, TypeError):
        roots = (str(json.loads(SETTINGS.read_bytes())["data-root"]),)
    return {name: path for root in roots for name, path in in_root(root).items()}


def listed() -> dict[str, str] | None:
    """Return what root has last read, or None if that is not known."""
    with suppress(OSError, ValueError, TypeError):
        return dict(json.loads(LIST.read_bytes()))
    return None


def main() -> None:
    atomic.write(LIST, json.dumps(read()).encode(), mode=0o640, synced=False)


if __name__ == "__main__":
    main()
