"""What `edgek install --root` writes, and that removal touches only what was recorded."""

import contextlib
import os
import shutil
import subprocess
import sys
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest

from edgek import __version__
from edgek.api.grant import Grant
from edgek.host.install import acceptance, environment, host, packages, record, units
from edgek.host.install.grants import ledger
from edgek.host.install.grants.base import GrantType
from edgek.host.install.record import InstallRecord
from edgek.host.install.system import PREVIOUS_VENV, VENV, InstallError
from tests.support import privileges
from tests.support.paths import FIXTURES, ROOT


def listing(root):
    return sorted(str(path.relative_to(root)) for path in root.rglob("*"))


@pytest.mark.long
def test_root_writes_a_working_program_and_removal_leaves_other_files(tmp_path):
    theirs = ("opt/edgek/README.md", "opt/edgek/edgek/daemon.py", "usr/local/bin/edgek")
    for name in theirs:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("mine")
    command = [sys.executable, "-m", "edgek.cli.main", "install", "--root", tmp_path]
    first = subprocess.run(command, capture_output=True, text=True, check=True, umask=0o077)
    assert "/usr/local/bin/edgek exists and was left alone" in first.stdout

    venv = tmp_path / "opt/edgek/venv"
    loads = "import edgek.agent.daemon; print(edgek.__file__)"
    assert str(venv) in subprocess.check_output([venv / "bin/python", "-Ic", loads], text=True)
    assert (venv / "bin/edgek").read_text().startswith("#!/opt/edgek/venv/bin/python\n")
    assert (venv / "share/docs/install.md").stat().st_mode & 0o777 == 0o644
    assert (venv / "share/hello.yaml").read_text() == (FIXTURES / "hello/hello.yaml").read_text()
    assert len(units.files()) == sum(path.is_file() for path in (ROOT / "systemd").rglob("*"))
    for path, content in units.files().items():
        assert InstallRecord(tmp_path).at(path).read_bytes() == content

    inode = venv.stat().st_ino
    assert "up to date" in subprocess.check_output(command, text=True)
    assert venv.stat().st_ino == inode

    (tmp_path / "etc/systemd/system/other.service").write_text("mine")
    InstallRecord(tmp_path).remove_all()
    left = [name for name in listing(tmp_path) if (tmp_path / name).is_file()]
    data = [name for name in left if name.startswith("var/lib/edgek/")]
    assert set(left) - set(data) == {*theirs, "etc/systemd/system/other.service"}


def test_a_dns_providers_library_is_copied_if_it_is_installed(tmp_path, monkeypatch):
    (info := tmp_path / "boto3-1.40.dist-info").mkdir()
    (info / "METADATA").write_text("Name: boto3\nVersion: 1.40\n")
    monkeypatch.syspath_prepend(tmp_path)
    names = {distribution.name for distribution in environment._dependencies()}
    assert {"boto3", "acme", "tldextract"} <= names
    assert "pytest" not in names


def test_an_environment_that_somebody_else_made_is_not_replaced(tmp_path):
    (tmp_path / "opt/edgek/venv").mkdir(parents=True)
    with pytest.raises(InstallError, match="edgek did not install it"):
        environment.ensure(InstallRecord(tmp_path))
    assert listing(tmp_path) == ["opt", "opt/edgek", "opt/edgek/venv"]


def test_a_failed_build_leaves_the_installed_program(tmp_path, monkeypatch):
    venv = InstallRecord(tmp_path).at(VENV)
    venv.mkdir(parents=True)
    (venv / environment.STAMP).write_text("older")

    def disk_full(python, fresh, site):
        fresh.mkdir()
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(environment, "_build", disk_full)
    with pytest.raises(OSError, match="No space"):
        environment.ensure(InstallRecord(tmp_path))
    assert listing(venv.parent) == ["venv", f"venv/{environment.STAMP}"]
    assert not InstallRecord(tmp_path).restart_needed


OLD, NEW = {"agent": "old"}, {"agent": "new", "added": "new"}  # units


class Machine:
    """Builds that hold only a name, and agents that work unless that name is in `broken`."""

    def __init__(self, root, monkeypatch):
        self.record, self.broken, self.starts = InstallRecord(root), {}, []
        self.withdrawn = []
        monkeypatch.setattr(environment, "_interpreter", lambda: (Path("python"), "3"))
        monkeypatch.setattr(environment, "_build", self.fill)
        monkeypatch.setattr(ledger, "FILE", root / "grants.json")
        monkeypatch.setattr(environment, "_stamp", lambda python: self.version)
        monkeypatch.setattr(environment, "run", lambda *argv: None)
        monkeypatch.setattr(host, "_start", self.start)
        monkeypatch.setattr(host, "_load_units", lambda record, contents: None)
        monkeypatch.setattr(host, "STEADY_S", 0)
        monkeypatch.setattr(host, "has_systemd", lambda: True)
        monkeypatch.setattr(units, "log_end", lambda since: "it crashes")
        monkeypatch.setattr(units, "withdraw", self.withdrawn.extend)
        monkeypatch.setattr(units, "agent_pid", lambda: object() if self.does("crashes") else 7)
        self.build("1")
        self.record.need_restart(False)

    def fill(self, python, fresh, site):
        (fresh / site / f"edgek-{self.version}.dist-info").mkdir(parents=True)

    def installed(self):
        return (self.record.at(VENV) / environment.STAMP).read_text()

    def does(self, what):
        return self.broken.get(self.installed()) == what

    def fail(self, what):
        if self.does(what):
            raise InstallError(f"it {what}")

    def start(self, record, contents, report):
        self.starts.append((self.installed(), contents))
        self.fail("does not start")
        record.need_restart(False)

    def build(self, version):
        self.version = version
        environment.ensure(self.record)

    def upgrade(self, version):
        ready = partial(self.fail, "is not ready")
        host._doubt_unchecked(self.record, print, ready)
        before = host.Before(OLD, ledger.programs())
        self.build(version)
        try:
            host._upgrade(self.record, NEW, before, print, ready)
        except InstallError as error:
            return str(error)
        finally:
            assert os.listdir(self.record.at(VENV).parent) == ["venv"]
        return ""


@pytest.mark.parametrize("fault", ["does not start", "crashes", "is not ready"])
def test_a_failed_upgrade_puts_the_previous_program_and_units_back(tmp_path, monkeypatch, fault):
    machine = Machine(tmp_path, monkeypatch)
    machine.broken["2"] = fault
    message = machine.upgrade("2")
    assert f"it {fault}\nThe upgrade was undone" in message
    assert machine.starts == [("2", NEW), ("1", OLD)]
    assert machine.withdrawn == ["added"]
    assert (machine.upgrade("3"), machine.installed()) == ("", "3")


def test_the_new_version_stays_if_the_previous_one_fails_too(tmp_path, monkeypatch):
    machine = Machine(tmp_path, monkeypatch)
    machine.broken = {"1": "does not start", "2": "crashes"}
    assert "the new one stays installed. it does not start" in machine.upgrade("2")
    assert machine.starts == [("2", NEW), ("1", OLD), ("2", NEW)]


@pytest.mark.parametrize(
    ("started", "fault", "previous"),
    [(False, "", "1"), (True, "", "2"), (True, "crashes", "1"), (True, "is not ready", "1")],
)
def test_after_an_interruption_the_previous_version_is_the_last_that_worked(
    tmp_path, monkeypatch, started, fault, previous
):
    machine = Machine(tmp_path, monkeypatch)
    machine.build("2")
    machine.record.need_restart(not started)
    machine.broken = {"2": fault, "3": "crashes"}
    assert "undone" in machine.upgrade("3")
    assert machine.installed() == previous


@pytest.mark.parametrize(
    ("broken", "kept"),
    [([], "2"), (["2"], "1"), (["1", "2"], "2")],
    ids=["works", "undone", "both"],
)
def test_the_units_of_grants_are_those_of_the_version_that_stays(
    tmp_path, monkeypatch, broken, kept
):
    machine, unit = Machine(tmp_path, monkeypatch), tmp_path / "grant.service"
    kind = GrantType(name="unit", apply=lambda _, files: files.write(unit, machine.installed()))
    monkeypatch.setattr(ledger, "TYPES", [kind])
    monkeypatch.setattr(ledger, "exclusive", contextlib.nullcontext)
    ledger.give(Grant(type="unit"))
    machine.broken = dict.fromkeys(broken, "crashes")
    machine.upgrade("2")
    assert (machine.installed(), unit.read_text()) == (kept, kept)


@pytest.mark.parametrize(
    ("has", "named"), [("host/install", "edgek.host.install"), ("install", "edgek.install")]
)
def test_at_the_switch_the_grants_name_modules_that_both_versions_have_if_there_are_any(
    tmp_path, monkeypatch, has, named
):
    machine, unit = Machine(tmp_path, monkeypatch), tmp_path / "grant.service"
    (machine.record.at(VENV) / "lib/python3/site-packages/edgek" / has).mkdir(parents=True)
    line = "ExecStart=python -I -m {}.grants.folder mount /srv"
    released = line.format("edgek.install")
    kind = GrantType(name="unit", apply=lambda _, files: files.write(unit, released))
    monkeypatch.setattr(ledger, "TYPES", [kind])
    monkeypatch.setattr(ledger, "exclusive", contextlib.nullcontext)
    ledger.give(Grant(type="unit"))

    def power_cut(*_):
        raise SystemExit

    monkeypatch.setattr(host, "exclusive", contextlib.nullcontext)
    monkeypatch.setattr(host, "InstallRecord", lambda: machine.record)
    monkeypatch.setattr(host, "STATE", tmp_path)
    monkeypatch.setattr(host.supervised, "ensure_user", lambda state: None)
    monkeypatch.setattr(packages, "missing", lambda extra: [])
    monkeypatch.setattr(units, "installed", dict)
    monkeypatch.setattr(environment, "ensure", power_cut)
    with pytest.raises(SystemExit):
        host.install(print, print)
    assert unit.read_text() == line.format(named)


def test_the_restart_is_the_first_step_after_each_switch_of_the_program(tmp_path, monkeypatch):
    machine, steps = Machine(tmp_path, monkeypatch), []

    def note(module, name):
        monkeypatch.setattr(module, name, lambda *_: steps.append((machine.installed(), name)))

    note(host.limits, "raise_all")
    note(host.network_managers, "exclude_devices")
    note(host.independence, "protect_packages")
    note(host.independence, "keep_runc")
    note(ledger, "repair")
    note(ledger, "put_back")
    note(host, "_load_units")
    note(host, "_start")
    monkeypatch.setattr(host, "exclusive", contextlib.nullcontext)
    monkeypatch.setattr(host, "InstallRecord", lambda: machine.record)
    monkeypatch.setattr(host, "STATE", tmp_path)
    monkeypatch.setattr(host.supervised, "ensure_user", lambda state: None)
    monkeypatch.setattr(packages, "missing", lambda extra: [])
    monkeypatch.setattr(units, "installed", dict)
    machine.version, machine.broken = "2", {"2": "crashes"}
    with pytest.raises(InstallError, match="undone"):
        host.install(print, print)
    after_switches = [step for earlier, step in pairwise(steps) if step[0] != earlier[0]]
    assert after_switches == [("2", "_start"), ("1", "_start")]


@pytest.mark.parametrize("library", ["httpcore", "inotify_simple"])
def test_an_environment_that_lacks_a_library_is_not_taken(tmp_path, library):
    (tmp_path / "bin").mkdir()
    python = tmp_path / "bin/python"
    lacks = f"import sys; sys.modules[{library!r}] = None"
    python.write_text(f'#!/bin/sh\nexec {sys.executable} -c "{lacks}; $3"\n')
    python.chmod(0o755)
    with pytest.raises(InstallError, match=f"ModuleNotFoundError.*{library}"):
        environment._try(tmp_path)


@pytest.mark.parametrize("works", [True, False])
def test_the_new_agent_is_accepted_only_when_no_rollback_can_follow(tmp_path, monkeypatch, works):
    """The agent asks after each rename, and whenever the installer starts or checks an agent."""
    machine, answers = Machine(tmp_path, monkeypatch), []
    monkeypatch.setattr(acceptance, "VENV", machine.record.at(VENV))
    monkeypatch.setattr(acceptance, "PREVIOUS_VENV", machine.record.at(PREVIOUS_VENV))
    monkeypatch.setattr(sys, "prefix", str(machine.record.at(VENV)))

    def then_ask(step):
        def both(*arguments):
            step(*arguments)
            answers.append(acceptance.is_accepted())

        return both

    monkeypatch.setattr(Path, "rename", then_ask(Path.rename))
    monkeypatch.setattr(machine, "fail", then_ask(machine.fail))
    machine.broken = {} if works else {__version__: "crashes"}
    machine.upgrade(__version__)
    assert set(answers) == {False}
    assert acceptance.is_accepted() == works


def test_a_program_that_runs_from_elsewhere_waits_for_no_installation(tmp_path, monkeypatch):
    (tmp_path / environment.STAMP).touch()
    monkeypatch.setattr(acceptance, "PREVIOUS_VENV", tmp_path)
    assert acceptance.is_accepted()


def test_the_log_of_a_failure_has_only_the_end_of_this_attempt(monkeypatch):
    def journal(*argv, check):
        assert "--since=@1000" in argv
        return subprocess.CompletedProcess(argv, 0, "".join(f"{n}\n" for n in range(40)))

    monkeypatch.setattr(units, "run", journal)
    assert units.log_end(1000.9).split() == [str(n) for n in range(15, 40)]


def test_removal_does_not_follow_links(tmp_path):
    (tmp_path / "disk").mkdir()
    (tmp_path / "disk/photo").touch()
    (tmp_path / "state").mkdir()
    (tmp_path / "state/inner").symlink_to(tmp_path / "disk")
    (tmp_path / "outer").symlink_to(tmp_path / "disk")
    record.remove(tmp_path / "state")
    record.remove(tmp_path / "outer")
    assert listing(tmp_path) == ["disk", "disk/photo"]


@pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
def test_removal_does_not_enter_a_mount(tmp_path):
    (tmp_path / "disk").mkdir()
    (tmp_path / "disk/photo").touch()
    (tmp_path / "state/my disk").mkdir(parents=True)
    code = "from edgek.host.install.record import *; remove(Path('state'))"
    script = f'mount --bind disk "state/my disk" && {sys.executable} -c "{code}"'
    done = subprocess.run(
        ["unshare", "--mount", "sh", "-c", script], cwd=tmp_path, capture_output=True, text=True
    )
    assert "state/my disk is mounted below" in done.stderr
    assert (tmp_path / "disk/photo").exists()


@pytest.mark.parametrize(
    ("manager", "command"),
    [("apt-get", "sudo apt-get install uidmap passwd"), ("dnf", "sudo dnf install shadow-utils")],
)
def test_missing_packages_are_named_for_the_package_manager(monkeypatch, manager, command):
    absent = {"newuidmap", "usermod", "apt-get", "dnf"} - {manager}
    monkeypatch.setattr("shutil.which", lambda name, path=None: None if name in absent else name)
    assert packages.install_command(packages.missing()) == command


@pytest.mark.skipif(not shutil.which("dpkg-deb"), reason="needs dpkg")
@pytest.mark.parametrize("is_upgrade", [False, True])
def test_the_package_adds_no_link_in_usr_local_and_keeps_an_earlier_one(
    tmp_path, monkeypatch, is_upgrade
):
    monkeypatch.setattr(environment, "ensure", lambda *_: True)
    root = tmp_path / "root"
    (root / "usr/bin").mkdir(parents=True)
    if is_upgrade:
        host._install_program(InstallRecord(root), print)
        assert (root / "usr/bin/edgek").readlink() == host.COMMAND
    (tmp_path / "file").write_text("version=1\narch=amd64\n")
    builder = {"PATH": os.defpath, "DEBFULLNAME": "Ann", "DEBEMAIL": "ann@example.org"}
    argv = [ROOT / "scripts/lib/deb.sh", tmp_path / "file"]
    package = subprocess.check_output(argv, text=True, env=builder).strip()
    subprocess.run(["dpkg-deb", "--extract", package, root], check=True)
    host._install_program(InstallRecord(root), print)
    assert (root / "usr/local/bin/edgek").is_symlink() == is_upgrade
    InstallRecord(root).remove_all()
    assert not (root / "usr/local").exists()
    assert (root / "usr/bin/edgek").readlink() == VENV / "bin/edgek"
    field = subprocess.check_output(["dpkg-deb", "--field", package, "Maintainer"], text=True)
    assert field == "Ann <ann@example.org>\n"
