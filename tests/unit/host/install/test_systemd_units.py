"""The shipped units as systemd's own tools read them; no running systemd is needed."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from edgek import supervise
from tests.support.paths import ROOT

SYSTEMD = ROOT / "systemd"
UNIT = (SYSTEMD / "edgek.service").read_text()
README = SYSTEMD.parent / "edgek/docs/security.md"
EXPOSURE_MAX = 3.0

needs_analyze = pytest.mark.skipif(
    shutil.which("systemd-analyze") is None, reason="systemd-analyze is not installed"
)
USER_UNITS = Path("/usr/lib/systemd/user")


def run(*argv: str | Path, **environ: str) -> subprocess.CompletedProcess[str]:
    env = {"PATH": "/usr/bin:/bin:/usr/sbin:/sbin", **environ}
    return subprocess.run(argv, capture_output=True, text=True, check=False, env=env)


def setting(name: str) -> list[str]:
    return re.findall(rf"^{name}=(.*)$", UNIT, re.MULTILINE)


@needs_analyze
def test_the_agents_unit_verifies_clean(tmp_path: Path):
    unit = tmp_path / "edgek.service"  # as installed, but for the program, which is not here
    unit.write_text(UNIT.replace("/opt/edgek/venv/bin/edgek agent", "/bin/true"))
    done = run("systemd-analyze", "verify", "--man=no", unit)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


@needs_analyze
def test_its_exposure_stays_low_and_is_what_the_manual_says():
    done = run("systemd-analyze", "security", "--offline=true", SYSTEMD / "edgek.service")
    match = re.search(r"Overall exposure level for edgek.service: ([\d.]+)", done.stdout)
    assert match, done.stdout + done.stderr
    assert float(match[1]) <= EXPOSURE_MAX
    assert f"exposure {match[1]} " in README.read_text()


@needs_analyze
@pytest.mark.skipif(
    not (USER_UNITS / "podman.service").exists(), reason="podman's user units are not installed"
)
def test_podmans_drop_in_verifies_clean(tmp_path: Path):
    for name in ("podman.service", "podman.socket"):
        shutil.copy(USER_UNITS / name, tmp_path)
    shutil.copytree(SYSTEMD / "user" / "podman.service.d", tmp_path / "podman.service.d")
    command = ("systemd-analyze", "--user", "verify", "--man=no", tmp_path / "podman.service")
    done = run(*command, XDG_RUNTIME_DIR=str(tmp_path), SYSTEMD_UNIT_PATH=f"{tmp_path}:")
    ours = [line for line in done.stderr.splitlines() if "podman" in line]
    assert (done.returncode, ours) == (0, [])


@needs_analyze
def test_the_unit_that_enters_containers_verifies_clean(tmp_path: Path):
    for name in ("edgek-exec.socket", "edgek-exec@.service"):
        text = (SYSTEMD / "user" / name).read_text()
        (tmp_path / name).write_text(text.replace("/opt/edgek/venv/bin/edgek-zygote", "/bin/true"))
    command = ("systemd-analyze", "--user", "verify", "--man=no", tmp_path / "edgek-exec.socket")
    done = run(*command, XDG_RUNTIME_DIR=str(tmp_path), SYSTEMD_UNIT_PATH=f"{tmp_path}:")
    ours = [line for line in done.stderr.splitlines() if "edgek" in line]
    assert (done.returncode, ours) == (0, [])


@pytest.mark.skipif(
    shutil.which("systemd-sysusers") is None, reason="systemd-sysusers is not installed"
)
def test_the_user_is_made(tmp_path: Path):
    (tmp_path / "etc").mkdir()
    config = SYSTEMD / "sysusers.d" / "edgek.conf"
    done = run("systemd-sysusers", f"--root={tmp_path}", config)
    assert done.returncode == 0, done.stderr
    (line,) = [
        line
        for line in (tmp_path / "etc" / "passwd").read_text().splitlines()
        if line.startswith("edgek:")
    ]
    assert line.endswith(":/var/lib/edgek:/usr/sbin/nologin")
    assert "edgek:" in (tmp_path / "etc" / "group").read_text()


def test_what_must_never_be_set():
    """Each of these was thought about; see the unit's own words."""
    assert setting("ProtectHome") != ["yes"]  # hides Podman's socket
    assert not setting("RemoveIPC")  # removes Podman's locks
    assert not setting("PrivateNetwork")
    assert not setting("PrivateUsers")
    assert not setting("Delegate")  # a crashed unit with delegated cgroups cannot start again


def test_the_agent_enters_no_container_itself():
    """It could not: whoever lets it, lets everything else that makes namespaces."""
    assert setting("RestrictNamespaces") == ["yes"]
    assert any("EDGEK_EXEC_SPAWN=false" in line for line in setting("Environment"))


def test_the_one_capability():
    assert setting("AmbientCapabilities") == setting("CapabilityBoundingSet") == ["CAP_NET_ADMIN"]


def test_the_supervisor_and_the_unit_agree():
    assert setting("RestartPreventExitStatus") == [
        f"{supervise.EXIT_CONFIG} {supervise.EXIT_CLONED}"
    ]
    assert setting("WatchdogSec") == [str(int(supervise.WATCHDOG_S))]
    assert setting("RestartSec") == [f"{int(supervise.BACKOFF_FIRST_S * 1000)}ms"]
    assert setting("Restart") == ["always"]


def test_no_unit_insists_on_a_setting_that_a_host_may_deny():
    """systemd fails a unit if it cannot apply one of these."""
    fatal = r"^(?:CPUScheduling\w+|IOScheduling\w+|CPUAffinity|NUMAPolicy|PrivateNetwork)=.*"
    for file in filter(Path.is_file, SYSTEMD.rglob("*")):
        assert re.findall(fatal, file.read_text(), re.MULTILINE) == [], file.name
