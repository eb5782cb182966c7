"""Pods of several hosts over the WireGuard of a Debian kernel: real packets, an ear on the wire.
This machine's own kernel need not have it. One boot for all; `wireguard_guest.py` is what runs."""

from __future__ import annotations

import pytest

from tests.machine.booted import CHECKOUT, machine  # noqa: F401 (a fixture)
from tests.machine.machine import Machine
from tests.machine.wireguard_guest import SCENARIOS

pytestmark = [pytest.mark.machine, pytest.mark.timeout(2400)]
LIBRARIES = "/opt/site"
SCENARIO_TIMEOUT_S = 1500  # the longest took two minutes on two cores
# What scripts/cluster starts agents with: the same libraries, and the program.
MAKE_VENV = rf"""python3.14 -m venv --without-pip .venv
printf '%s\n' {CHECKOUT} {LIBRARIES} > $(echo .venv/lib/python3*/site-packages)/edgek.pth
printf '#!%s\n%s\n' {CHECKOUT}/.venv/bin/python 'from edgek.cli.main import main; main()' \
  > .venv/bin/edgek
chmod 755 .venv/bin/edgek"""


@pytest.fixture(scope="module")
def guest(machine: Machine) -> Machine:  # noqa: F811
    # wheels are archives: no need for pip, which takes minutes in the emulator
    unpack = f"for w in /opt/wheels/*.whl; do python3 -m zipfile -e $w {LIBRARIES}; done"
    machine.run(f"{unpack}; chmod -R a+rX /srv {LIBRARIES}", timeout_s=600)
    machine.run(f"cd {CHECKOUT} && {MAKE_VENV}", timeout_s=600)
    # Otherwise each process that cannot write here would compile all that it imports.
    machine.run(f"python3.14 -m compileall -q -j0 {CHECKOUT}/edgek", timeout_s=600)
    return machine


@pytest.mark.parametrize("scenario", [s.__name__ for s in SCENARIOS])
def test_wireguard(guest: Machine, scenario: str) -> None:
    words = guest.out(
        f"cd {CHECKOUT} && PYTHONPATH={CHECKOUT}:{LIBRARIES} "
        f"timeout {SCENARIO_TIMEOUT_S} python3.14 -m tests.machine.wireguard_guest {scenario}",
        timeout_s=SCENARIO_TIMEOUT_S + 60,
    )
    print(f"\n[machine] {words.strip()}", flush=True)
    assert f"passed: {scenario}" in words
