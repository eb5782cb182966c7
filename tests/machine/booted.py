"""A booted Debian as a fixture."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator

import pytest

from tests.machine.image import build
from tests.machine.machine import Machine
from tests.support.paths import ROOT

TOOLS = ("qemu-system-x86_64", "qemu-img", "debootstrap", "ssh", "mkfs.ext4")
CHECKOUT = "/srv/edgek"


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


def say(message: str) -> None:
    print(f"\n[machine] {message}", flush=True)
