"""A booted Debian as a fixture: fresh, with a checkout that runs, or with edgek installed.

pip takes many minutes in the emulator, so only the tests of quickstart run it there.
"""

from __future__ import annotations

import compileall
import os
import shutil
import subprocess
from collections.abc import Iterator

import pytest

from tests.installed.harness.cache import one_file
from tests.machine.image import LIBRARIES, build
from tests.machine.machine import Machine
from tests.support.paths import ROOT

TOOLS = ("qemu-system-x86_64", "qemu-img", "debootstrap", "ssh", "mkfs.ext4")
CHECKOUT = "/srv/edgek"
# What scripts/cluster starts agents with: the libraries, and the program.
MAKE_VENV = rf"""python3.14 -m venv --without-pip .venv
printf '%s\n' {CHECKOUT} {LIBRARIES} > $(echo .venv/lib/python3*/site-packages)/edgek.pth
printf '#!%s\n%s\n' {CHECKOUT}/.venv/bin/python 'from edgek.cli.main import main; main()' \
  > .venv/bin/edgek
chmod 755 .venv/bin/edgek"""


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    missing = [tool for tool in TOOLS if shutil.which(tool) is None]
    if missing or os.geteuid() != 0:
        pytest.skip(f"machine: needs root and {', '.join(missing) or 'root'}")
    work = tmp_path_factory.mktemp("machine")
    box = Machine(*build(), work)
    try:
        say(f"boot {box.boot():.0f} s")
        tracked = subprocess.run(
            ["git", "ls-files", "-co", "--exclude-standard"], cwd=ROOT, capture_output=True,
            text=True, check=True,
        ).stdout.split("\n")  # fmt: skip
        box.put_tree(ROOT, [f for f in tracked if f and (ROOT / f).exists()], CHECKOUT)
        yield box
    finally:
        box.power_cut()


@pytest.fixture(scope="module")
def checkout(machine: Machine) -> Machine:
    """The checkout has its .venv and its byte code, and every user can run it."""
    assert compileall.compile_dir(ROOT / "edgek", quiet=1)
    compiled = (ROOT / "edgek").rglob("*.pyc")
    machine.put_tree(ROOT, [str(file.relative_to(ROOT)) for file in compiled], CHECKOUT)
    machine.run(f"set -e; cd {CHECKOUT}; chmod -R a+rX /srv; {MAKE_VENV}", timeout_s=600)
    machine.run("echo CLUSTER_READY_S=400 >> /etc/environment")  # for scripts/cluster
    return machine


@pytest.fixture(scope="module")
def installed(machine: Machine) -> Machine:
    """edgek is installed from its one file, with the sample."""
    machine.run("cat > /root/one && chmod 755 /root/one", stdin=one_file("amd64").read_bytes())
    machine.run("/root/one install --sample", timeout_s=1500)
    say("edgek is installed")
    return machine


def say(message: str) -> None:
    print(f"\n[machine] {message}", flush=True)
