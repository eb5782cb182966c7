"""`edgek host folder --keep-owners`, with real files but without mounts and units."""

import contextlib
import errno
import os
import pwd
import struct
import subprocess
import tempfile
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import click
import pytest
from attrs import evolve
from click.testing import CliRunner

from edgek.cli.grants import folder as cli
from edgek.cli.grants import group
from edgek.config import Config
from edgek.host.facts import grant_file
from edgek.host.install.grants import folder, folder_files, idmap, ledger
from edgek.host.install.grants.base import file_name
from edgek.host.install.system import InstallError
from edgek.host.mounts.folders import Folder
from edgek.procedures.doctor import checks, facts
from edgek.procedures.hosts import grants_lock
from edgek.util.mountinfo import MountEntry

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="files of several owners need root")

LOGIN, KEEP, TRUST = 1000, "--keep-owners", "--trust-edgek"


@pytest.fixture
def top(tmp_path, monkeypatch):
    """A directory that every user can reach, on a host whose user edgek has the uid 999."""
    agent = pwd.struct_passwd(("edgek", "x", 999, 998, "", "/", "/bin/false"))
    disk = MountEntry("1", "0", "8:1", Path("/"), Path("/"), "rw")
    kind = evolve(folder.TYPE, apply=lambda *_: None, revoke=lambda _: None)
    for module, values in {
        folder: {
            "_agent": lambda: agent, "subordinate_ids": lambda _: [(100000, 65536)], "TYPE": kind,
            "entries": lambda: [disk], "has_systemd": lambda: True, "FSTAB": tmp_path / "fstab",
            "share_files": lambda *_, **__: None,
        },
        idmap: {"private_clone": lambda *_: contextlib.nullcontext()},
        ledger: {"FILE": tmp_path / "grants", "TYPES": [kind], "exclusive": contextlib.nullcontext},
        cli: {"exclusive": contextlib.nullcontext},
        grants_lock: {"FILE": tmp_path / "lock", "WAIT_S": 0},
    }.items():  # fmt: skip
        for name, value in values.items():
            monkeypatch.setattr(module, name, value)
    monkeypatch.delenv("SUDO_UID", raising=False)
    with tempfile.TemporaryDirectory(dir="/var/tmp") as top:
        Path(top).chmod(0o755)
        yield Path(top)


@pytest.fixture
def give(monkeypatch):
    def give(*words, typed=""):
        """Return what the command says. With `typed` it has a terminal."""
        terminal = SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: bool(typed)))
        monkeypatch.setattr(cli, "sys", terminal)
        done = CliRunner().invoke(group.host, ["folder", *map(str, words)], input=typed)
        return done.output + str(done.exception or "")

    return give


def granted():
    return [Folder.of(entry.grant) for entry in ledger.recorded() if not entry.pending]


def make(path, owner=LOGIN):
    path.mkdir(0o755)
    os.chown(path, owner, owner)
    return path


def test_the_view_has_root_as_edgek_and_the_other_ids_as_containers_have_them(top):
    uids, gids = folder.maps(folder.describe_keeping(top, []), 0)
    assert uids == [(0, 999, 1), (1, 100000, 65535)]
    assert gids == [(0, 998, 1), (1, 100000, 65535)]


@pytest.mark.parametrize("flags", [(KEEP,), ("--uid", "33")])
def test_a_folder_that_cannot_be_closed_is_granted_after_one_question(top, give, flags):
    assert f"add {TRUST}" in give(top / "app", *flags)
    assert "Nothing was changed" in give(top / "app", *flags, typed="\nn\n")
    assert granted() == []
    said = give(top / "app", *flags, typed="\ny\n")
    assert (said.count("escapes"), "become root" in said) == (1, KEEP in flags)
    assert [each.trusts_edgek for each in granted()] == [True]
    assert give(top / "app", *flags).startswith("Granted")


def test_the_nearest_folder_of_a_login_is_closed_only_with_consent(top, give):
    stacks = make(make(top / "home") / "stacks")
    assert f"`sudo chmod o= {stacks}`" in give(stacks / "app", KEEP)
    assert give(stacks / "app", KEEP, typed="n\nn\n").count("escapes") == 1
    assert (stacks.stat().st_mode & 0o777, granted()) == (0o755, [])
    give(stacks / "app", KEEP, typed="\n")
    assert stacks.stat().st_mode & 0o777 == 0o750
    assert [(each.keeps_owners, each.trusts_edgek) for each in granted()] == [(True, False)]


def test_closing_is_not_offered_where_edgek_would_still_enter(top, give):
    os.chown(stacks := make(top / "stacks"), LOGIN, 100005)
    said = give(stacks / "app", KEEP)
    assert TRUST in said
    assert "chmod" not in said


def test_a_grant_replaces_those_inside_and_does_not_inherit_a_smaller_risk(top, give):
    give(make(top / "a"), TRUST)
    give(top / "b", KEEP, TRUST)
    assert KEEP in give(top, "--user", LOGIN, TRUST)
    assert f"add {TRUST}" in give(top / "a", KEEP)
    assert [each.keeps_owners for each in granted()] == [False, True]
    assert give(top, KEEP, TRUST).count("replaces") == 2
    for flags in ((KEEP,), ("--uid", "33")):
        assert give(top / "a", *flags).startswith("Granted")
        assert [(each.path, each.keeps_owners) for each in granted()] == [(top, True)]


def test_a_logins_grant_takes_over_the_uids_of_those_inside(top, give):
    give(make(make(top / "media") / "tv"), "--uid", 33, TRUST)
    give(top / "media", TRUST)
    assert [(each.path.name, each.uids) for each in granted()] == [("media", (LOGIN, 0, 33))]


def test_a_logins_grant_further_up_changes_its_kind_only_with_consent(top, give):
    give(stacks := make(top / "stacks"), TRUST)
    assert f"host folder {stacks} {KEEP}" in give(stacks / "a", KEEP, TRUST)
    assert not granted()[0].keeps_owners
    give(stacks / "a", KEEP, TRUST, typed="y\n")
    assert [(each.path, each.keeps_owners) for each in granted()] == [(stacks, True)]


def test_an_open_question_lets_other_commands_run_and_their_grants_count(top, give, monkeypatch):
    (file := make(top / "app") / "app.conf").touch()
    inner = make(file.parent / "inner")

    def grant_meanwhile_and_agree(*_, **__):
        assert give(inner, KEEP, TRUST, typed="\n").startswith("Granted")
        return True

    monkeypatch.setattr(click, "confirm", grant_meanwhile_and_agree)
    assert f"replaces the earlier grant of {inner}" in give(file, KEEP, TRUST, typed="y\n")
    assert [each.path for each in granted()] == [file.parent]


def test_an_answer_does_not_count_for_what_has_changed_meanwhile(top, give, monkeypatch):
    inner = make(make(top / "stacks") / "inner")
    give(inner, TRUST)
    questions = []

    def widen_meanwhile_and_agree_once(question, **_):
        questions.append(question)
        if len(questions) == 1:
            give(inner.parent, TRUST, typed="\n")
        return len(questions) == 1

    monkeypatch.setattr(click, "confirm", widen_meanwhile_and_agree_once)
    assert "Nothing was changed" in give(inner / "a", KEEP, TRUST, typed="y\n")
    assert f"is in {inner}," in questions[0]
    assert f"is in {inner.parent}," in questions[1]
    assert [(each.path, each.keeps_owners) for each in granted()] == [(inner.parent, False)]


def test_the_path_of_a_file_grants_its_folder_only_with_consent(top, give):
    (file := make(top / "app") / "app.conf").touch()
    assert f"host folder {file.parent} {KEEP}" in give(file, KEEP, TRUST)
    assert "Nothing was changed" in give(file, KEEP, TRUST, typed="n\n")
    assert granted() == []
    give(file, KEEP, TRUST, typed="y\n")
    assert give(file, KEEP).startswith("Granted")
    assert [(each.path, each.keeps_owners) for each in granted()] == [(file.parent, True)]


@pytest.mark.parametrize("inner", [".", "data"])
def test_a_grant_that_fails_brings_back_those_that_it_replaced(top, give, monkeypatch, inner):
    def apply(grant, _):
        if Folder.of(grant).keeps_owners:
            raise InstallError("the unit failed")

    give(make(top / "app") / inner, TRUST)
    before = granted()
    monkeypatch.setattr(ledger, "TYPES", [evolve(folder.TYPE, apply=apply)])
    assert "the unit failed" in give(top / "app", KEEP, TRUST)
    assert granted() == before != []


def test_files_with_the_host_ids_of_containers_are_refused_with_commands_that_work(top, give):
    app = make(top / "my app")
    data, volume = make(app / "data", 100998), make(app / "pvc-1", 100998)
    for line in give(app, KEEP, TRUST).splitlines()[1:]:
        assert granted() == []
        subprocess.run(line.replace("sudo ", "", 1), shell=True, check=True)
    assert [(p.stat().st_uid, p.stat().st_gid) for p in (app, data, volume)] == [
        (LOGIN, LOGIN), (999, 999), (100998, 100998),
    ]  # fmt: skip
    assert give(app, KEEP, TRUST).startswith("Granted")


def test_doctor_lists_setuid_files_and_a_revocation_disarms_them(top, give, monkeypatch):
    app, modes = make(top / "app"), {"app/user": 0o4755, "app/group": 0o2711, "outside": 0o4755}
    for name, mode in (modes | {"app/capable": 0o755}).items():
        (top / name).touch()
        (top / name).chmod(mode)
    capabilities = struct.pack("<5I", 0x02000001, 1 << 7, 0, 0, 0)
    os.setxattr(app / "capable", folder_files.CAPABILITIES, capabilities)
    (app / "link").symlink_to(top / "outside")
    app.chmod(0o2775)
    give(app, KEEP, TRUST)
    config, unchecked = Config(node_name="n", grants_file=ledger.FILE), []
    (finding,) = checks._folders(SimpleNamespace(armed=[*facts._armed(config, unchecked)]))
    assert (": group, user." in finding.message, unchecked) == (True, [])
    monkeypatch.setattr(facts, "SURVEY_S", -1)
    assert not [*facts._armed(config, unchecked)]
    assert "too large" in unchecked[0][1]

    reported = []
    with idmap.opened(app) as fd:
        folder_files.disarm(fd, reported.append)
    assert [(top / name).stat().st_mode & 0o7777 for name in modes] == [0o755, 0o711, 0o4755]
    assert (os.listxattr(app / "capable"), app.stat().st_mode & 0o7777) == ([], 0o2775)
    assert len(reported) == 3


@pytest.mark.parametrize("has_failed", [False, True])
def test_an_upgrade_renews_the_units_of_a_folder_whose_disk_is_away(
    top, tmp_path, monkeypatch, has_failed
):
    grant = Folder(Path("/mnt/usb/photos"), LOGIN, (LOGIN,), (0,), "/mnt/usb").grant()
    units = [tmp_path / f"{file_name(grant)}.service", tmp_path / "edgek-folders.service"]
    for unit in units:
        unit.write_text("ExecStart=python -I -m edgek.install.grants.folder")
    grant_file.write(ledger.FILE, [grant_file.GrantEntry(grant, tuple(map(str, units)))])
    is_dir = Path.is_dir

    def is_dir_unless_failed(path):
        if has_failed and path.name == "view":
            raise OSError(errno.EIO, "Input/output error")
        return is_dir(path)

    monkeypatch.setattr(Path, "is_dir", is_dir_unless_failed)
    monkeypatch.setattr(Folder, "view", lambda *_: tmp_path / "views/view")
    monkeypatch.setattr(ledger, "TYPES", [evolve(folder.TYPE, apply=folder._apply)])
    for name, value in {"_UNITS": tmp_path, "VIEWS": tmp_path / "views", "run": Mock()}.items():
        monkeypatch.setattr(folder, name, value)
    ledger.repair((said := []).append)
    assert ("Input/output error" if has_failed else "which is not mounted") in said[0]
    assert all(f"-m {folder.__name__} " in unit.read_text() for unit in units)
