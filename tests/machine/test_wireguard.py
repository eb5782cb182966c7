"""Pods of several hosts over the WireGuard of a Debian kernel: real packets, an ear on the wire.
This machine's own kernel need not have it. One boot for all; `wireguard_guest.py` is what runs."""

from __future__ import annotations

import pytest

from tests.machine.booted import CHECKOUT, checkout, machine  # noqa: F401 (fixtures)
from tests.machine.machine import Machine
from tests.machine.wireguard_guest import SCENARIOS

pytestmark = [pytest.mark.machine, pytest.mark.timeout(2400)]
SCENARIO_TIMEOUT_S = 1500  # the longest took two minutes on two cores


@pytest.mark.parametrize("scenario", [s.__name__ for s in SCENARIOS])
def test_wireguard(checkout: Machine, scenario: str) -> None:  # noqa: F811
    words = checkout.out(
        f"cd {CHECKOUT} && timeout {SCENARIO_TIMEOUT_S} "
        f".venv/bin/python -m tests.machine.wireguard_guest {scenario}",
        timeout_s=SCENARIO_TIMEOUT_S + 60,
    )
    print(f"\n[machine] {words.strip()}", flush=True)
    assert f"passed: {scenario}" in words
