"""Types the seven steps of docs/compose.md, and checks the sample's data."""

from __future__ import annotations

import hashlib
import random
import shutil

import pytest

from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.installed.harness.reader import on_a_terminal
from tests.installed.harness.tours import SEVEN_STEPS, Step, tours
from tests.support.polling import until_equal

START, UPGRADE, UNDO, PROTECT, MISTAKE, LOSS, REPLICAS = range(1, 8)  # the page's numbers
DATA = "/home/pi/notes/data"
KIT = "/home/pi/edgek-kit-offsite.txt"
NOTES = "Buy milk.\n"
PHOTO = random.Random(0).randbytes(1 << 20)

needs_restic = pytest.mark.skipif(not shutil.which("restic"), reason="needs restic")


def steps(number: int) -> list[Step]:
    return [step for step in tours()[SEVEN_STEPS] if step.number == number]


def follow(host: Host, number: int) -> None:
    for step in steps(number):
        on_a_terminal(host, step)


def new_host(boot, name: str, options: str, token: str = "") -> Host:
    host = boot(name)
    host.run("useradd -m -s /bin/bash pi; chmod 700 /home/pi")
    host.run("echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi")
    if restic := shutil.which("restic"):
        shutil.copy(restic, host.path("/usr/bin/restic"))
    environments.install(host, options, token)
    return host


def start_the_project(host: Host) -> None:
    follow(host, START)
    host.path(f"{DATA}/photo").write_bytes(PHOTO)
    host.settle()
    assert_has_the_notes(host)


def page(host: Host) -> str:
    return host.attempt("curl -m 5 localhost:8080").stdout


def assert_has_the_notes(host: Host, notes: str = NOTES) -> None:
    """The files are in the owner's folder, and the project's port serves them."""
    assert host.path(f"{DATA}/index.html").read_text() == notes
    assert host.path(f"{DATA}/photo").read_bytes() == PHOTO
    until_equal(lambda: page(host), notes, PATIENCE_S)
    served = host.run("curl -fsS -m 30 localhost:8080/photo | sha256sum")
    assert served.split()[0] == hashlib.sha256(PHOTO).hexdigest()


def running_version(host: Host) -> str:
    return host.run("edgek compose -p notes exec -T web sh -c 'echo $VERSION'").strip()
