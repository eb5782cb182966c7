"""A photo library on rigs, the seven steps' commands for its data, and their walks."""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.installed.harness.reader import on_a_terminal
from tests.installed.harness.tours import Step
from tests.site import photos
from tests.support.polling import until
from tests.support.storage.walks import listings

FOLDER = "/home/pi/photos"
DATA = f"{FOLDER}/data"
WAIT_S = 1800
CHANGED = 20  # A mistake changes, removes and adds this many files each.
# The service lists one of these directories when it has started, and the other when it stops.
STARTED, STOPPING = "has-started", "is-stopping"
WALKED = "is-walked"
COMPOSE = f"""\
services:
  app:
    image: localhost/edgek-hello:1
    restart: always
    volumes: ["./data:/data"]
    entrypoint:
      - sh
      - -c
      - |
        trap 'ls /data/{STOPPING}; exit' TERM
        exec 3<>/data/{photos.DATABASE}
        ls /data/{STARTED}
        touch /tmp/started
        sleep 1d & wait
"""
UPGRADE = "sed -i s/hello:1/hello:2/ compose.yaml && sudo edgek compose up -d --wait"
ACCEPT = "sudo edgek update -n photos app --accept"
UNDO = "sudo edgek project restore --before-update"
PROTECT = "sudo edgek protect --to /mnt/backups"
RESTORE = "sudo edgek project restore --at now"


@dataclass
class Walks:
    """The programs that have walked the library or a copy of it, in order."""

    running: list[str] = field(default_factory=list)
    down: list[str] = field(default_factory=list)  # from the service's stop until its start
    starts: int = 0


def of_workers(programs: Sequence[str]) -> list[str]:
    """Leave out the background's programs: du reports the size, and a restore starts a backup."""
    return [program for program in programs if program not in ("du", "backup", "restic")]


def install(host: Host, options: str, stdin: str = "") -> None:
    host.run("useradd -m -s /bin/bash pi; echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi")
    if restic := shutil.which("restic"):
        shutil.copy(restic, host.path("/usr/bin/restic"))
    environments.install(host, options, stdin)


def start(host: Host, files: int) -> None:
    """Make the project, and start it."""
    script = Path(photos.__file__).read_text()
    host.run(f"runuser -u pi -- python3 - {DATA} {files}", script, WAIT_S)
    as_pi(host, f"cd {DATA}; mkdir {STARTED} {STOPPING} {WALKED}")
    as_pi(host, f"echo {shlex.quote(COMPOSE)} > {FOLDER}/compose.yaml")
    type_in(host, "sudo edgek compose up -d --wait")
    await_service(host)


def as_pi(host: Host, script: str) -> str:
    return host.run(f"runuser -l pi -c {shlex.quote(script)}")


def type_in(host: Host, command: str) -> None:
    """Type a command on a terminal, in the project's folder if it exists, and answer yes."""
    on_a_terminal(host, Step("", f"cd {FOLDER} 2> /dev/null; {command}"), WAIT_S)


def await_service(host: Host) -> None:
    question = "edgek exec -n photos deploy/app -- test -e /tmp/started"
    until(lambda: host.attempt(question).returncode == 0, "the service", PATIENCE_S)


def make_mistake(host: Host, data: str = DATA) -> None:
    top = host.path(data)
    for number in range(CHANGED):
        (top / photos.thumbnail(number)).write_bytes(b"x" * photos.THUMBNAIL_BYTES)
        (top / photos.thumbnail(CHANGED + number)).unlink()
        added = top / f"{photos.thumbnail(2 * CHANGED + number)}.new"
        added.write_bytes(b"new")
        owner = added.parent.stat()
        shutil.chown(added, owner.st_uid, owner.st_gid)


def fingerprint(host: Host) -> set[str]:
    """Return lines with the library's names, owners, modes, times and contents. The times are in
    seconds, because a backup may add a nanosecond to that of an open file."""
    described = "find . -mindepth 1 -printf '%p %y %U %G %m %Ts\\n' | sort"
    contents = "find . -type f | sort | xargs md5sum"
    text = host.run(f"cd {DATA}; {described}; {contents}", timeout_s=WAIT_S)
    return set(text.splitlines())


@contextmanager
def walks(hosts: Sequence[Host], *, is_down: bool = False) -> Iterator[Walks]:
    """Yield the walks of the block, which are filled in at its end."""
    found = Walks()
    places = [host.path(path) for host in hosts for path in ("/home", "/var/lib/edgek")]
    with listings(places, (STARTED, STOPPING, WALKED)) as seen:
        yield found
    for directory, program in seen:
        if directory == WALKED:
            (found.down if is_down else found.running).append(program)
        elif program == "ls":
            is_down = directory == STOPPING
            if not is_down:
                found.starts += 1
