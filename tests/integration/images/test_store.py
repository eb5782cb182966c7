"""The image store that every host of this machine reads, on a machine that has none yet."""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.pods import podman_host

BASE = Path("/var/lib/edgek-test-images")
MAKE = "import hostkit, pathlib, sys; hostkit.shared_image_store(pathlib.Path(sys.argv[1]))"
HOSTS = 4


@pytest.fixture
def base() -> Iterator[Path]:
    if reason := podman_host.missing():
        pytest.skip(f"image store: {reason}")
    runtime = Path("/run") / BASE.name
    for path in (BASE, runtime):
        shutil.rmtree(path, ignore_errors=True)
    yield BASE
    for path in (BASE, runtime):
        shutil.rmtree(path)


def test_hosts_started_at_once_fill_it_once(base: Path) -> None:
    argv, lib = [sys.executable, "-c", MAKE, base], ROOT / "scripts" / "lib"
    made = [subprocess.Popen(argv, cwd=lib, stderr=subprocess.PIPE) for _ in range(HOSTS)]
    assert [(one.communicate()[1], one.returncode) for one in made] == [(b"", 0)] * HOSTS
    assert (base / "images" / ".complete").exists()
