"""The fencer's unit as systemd's own tools read it; no running systemd is needed."""

import re
from pathlib import Path

from edgek.fencer.serve import DIRECTORY
from tests.unit.host.install.units import SYSTEMD, needs_analyze, run

UNIT = (SYSTEMD / "edgek-fencer.service").read_text()
AGENT = (SYSTEMD / "edgek.service").read_text()
PROGRAM = "/opt/edgek/venv/bin/python -m edgek.fencer --dir /run/edgek/fencer"
EXPOSURE_MAX = 1.5


def setting(name: str) -> list[str]:
    return re.findall(rf"^{name}=(.*)$", UNIT, re.MULTILINE)


@needs_analyze
def test_it_verifies_clean(tmp_path: Path):
    assert PROGRAM in UNIT
    unit = tmp_path / "edgek-fencer.service"  # as installed, but for the program, not here
    unit.write_text(UNIT.replace(PROGRAM, "/bin/true"))
    done = run("systemd-analyze", "verify", "--man=no", unit)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


@needs_analyze
def test_its_exposure_stays_low():
    done = run("systemd-analyze", "security", "--offline=true", SYSTEMD / "edgek-fencer.service")
    match = re.search(r"Overall exposure level for edgek-fencer.service: ([\d.]+)", done.stdout)
    assert match, done.stdout + done.stderr
    assert float(match[1]) <= EXPOSURE_MAX


def test_it_stands_and_falls_alone():
    """Whatever stops the agent must not stop it, and the other way round."""
    for name in ("Requires", "Requisite", "BindsTo", "PartOf", "Wants", "Conflicts"):
        assert not setting(name)
        assert not re.search(rf"^{name}=.*fencer", AGENT, re.MULTILINE)
    assert setting("Restart") == ["always"]
    assert setting("StartLimitIntervalSec") == ["0"]


def test_what_it_must_be_able_to_do():
    assert setting("User") == re.findall(r"^User=(.*)$", AGENT, re.MULTILINE)
    assert not setting("ProtectControlGroups")  # it writes cgroup.kill
    assert not setting("ProcSubset")
    assert not setting("PrivateUsers")  # it would lose CAP_KILL over the containers' namespace
    assert setting("RuntimeDirectoryPreserve") == ["yes"]  # what is armed outlives it
    assert [f"/run/{d}" for d in setting("RuntimeDirectory")] == [DIRECTORY]


def test_it_has_no_capability():
    assert setting("CapabilityBoundingSet") == setting("AmbientCapabilities") == [""]
