"""`edgek-adopted.service`: follows Docker's events as root, and tells the agent of each running
container of an adopted project.

It goes by Compose's labels, so it also finds a container that `docker compose up` has made anew.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from edgek.client.failure import Failure
from edgek.host.facts import old_containers
from edgek.host.install.grants import refusals
from edgek.host.install.system import RUN
from edgek.procedures.docker import docker, record

_EVENTS = ("start", "die", "stop", "destroy", "rename")


def look(run_dir: Path) -> bool:
    """Tell the agent what Docker runs now. Return whether any project is left to watch."""
    records = record.read_all().values()
    if all(saved.state == record.IN_DOCKER for saved in records):
        return False
    adopted = {saved.project for saved in records if saved.must_not_run_in_docker}
    running = docker.running_by_project()
    old_containers.write(run_dir, {name: running[name] for name in adopted & running.keys()})
    return True


def follow(run_dir: Path) -> None:
    """Look after each of Docker's events, until no project is adopted. Raises Failure."""
    filters = ("type=container", f"label={docker.LABEL}project", *(f"event={e}" for e in _EVENTS))
    argv = ["docker", "events", f"--since={int(time.time())}", "--format={{.Action}}"]
    argv += (f"--filter={each}" for each in filters)
    with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as events:
        assert events.stdout is not None
        try:
            while look(run_dir):
                if not os.read(events.stdout.fileno(), 1 << 16):  # One look serves all of them.
                    raise Failure("Docker no longer sends its events")
        finally:
            events.kill()
            old_containers.write(run_dir, {})


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    try:
        follow(Path(refusals.settings().get("run_dir", RUN)))
    except (Failure, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
