"""Pods of several hosts over the WireGuard of a Debian kernel: real packets, an ear on the wire.
This machine's own kernel need not have it. One boot for all; `wireguard_guest.py` is what runs."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator

import pytest

from tests.machine.image import build
from tests.machine.machine import Machine
from tests.machine.wireguard_guest import SCENARIOS
from tests.support.paths import ROOT

pytestmark = [pytest.mark.machine, pytest.mark.timeout(2400)]
TOOLS = ("qemu-system-x86_64", "qemu-img", "debootstrap", "ssh", "mkfs.ext4")
TREE = ("edgek", "tests", "scripts", "fixtures", "pyproject.toml", ".python-version")
CHECKOUT, LIBRARIES = "/srv/edgek", "/opt/site"
SCENARIO_TIMEOUT_S = 1500  # the longest took two minutes on two cores
# What scripts/cluster starts agents with: the same libraries, and the program.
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
    box = Machine(*build(), tmp_path_factory.mktemp("machine"))
    try:
        print(f"\n[machine] boot {box.boot():.0f} s", flush=True)
        tracked = subprocess.run(
            ["git", "ls-files", "-co", "--exclude-standard", *TREE], cwd=ROOT,
            capture_output=True, text=True, check=True,
        ).stdout.split("\n")  # fmt: skip
        box.put_tree(ROOT, [f for f in tracked if f and (ROOT / f).exists()], CHECKOUT)
        # wheels are archives: no need for pip, which takes minutes in the emulator
        unpack = f"for w in /opt/wheels/*.whl; do python3 -m zipfile -e $w {LIBRARIES}; done"
        box.run(f"{unpack}; chmod -R a+rX /srv {LIBRARIES}", timeout_s=600)
        box.run(f"cd {CHECKOUT} && {MAKE_VENV}", timeout_s=600)
        yield box
    finally:
        box.power_cut()


@pytest.mark.parametrize("scenario", [s.__name__ for s in SCENARIOS])
def test_wireguard(machine: Machine, scenario: str) -> None:
    words = machine.out(
        f"cd {CHECKOUT} && PYTHONPATH={CHECKOUT}:{LIBRARIES} PYTHONDONTWRITEBYTECODE=1 "
        f"timeout {SCENARIO_TIMEOUT_S} python3.14 -m tests.machine.wireguard_guest {scenario}",
        timeout_s=SCENARIO_TIMEOUT_S + 60,
    )
    print(f"\n[machine] {words.strip()}", flush=True)
    assert f"passed: {scenario}" in words
