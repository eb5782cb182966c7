"""The HTTP proxy's units as systemd's own tools read them; no running systemd is needed."""

import re
import shutil
from pathlib import Path

import pytest

from edgek.config import Config
from edgek.network.ingress import proxy, task
from tests.unit.host.install.units import SYSTEMD, needs_analyze, run

SERVICE, PATH = SYSTEMD / "edgek-ingress.service", SYSTEMD / "edgek-ingress.path"
EXPOSURE_MAX = 1.5


@needs_analyze
@pytest.mark.skipif(not Path("/usr/sbin/haproxy").exists(), reason="haproxy is not installed")
def test_they_verify_clean(tmp_path: Path):
    units = [shutil.copy(unit, tmp_path) for unit in (SERVICE, PATH)]
    done = run("systemd-analyze", "verify", "--man=no", *units)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


@needs_analyze
def test_its_exposure_stays_low():
    done = run("systemd-analyze", "security", "--offline=true", SERVICE)
    match = re.search(r"Overall exposure level for edgek-ingress.service: ([\d.]+)", done.stdout)
    assert match, done.stdout + done.stderr
    assert float(match[1]) <= EXPOSURE_MAX


def test_they_name_the_files_that_the_agent_writes():
    folder = task.directory(Config(node_name="n"))
    assert f"PathExists={folder / proxy.CONFIG}\n" in PATH.read_text()
    for name in (proxy.CONFIG, proxy.PID, proxy.MASTER):
        assert str(folder / name) in SERVICE.read_text()
