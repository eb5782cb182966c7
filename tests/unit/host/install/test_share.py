"""The units of a share, and what its command refuses. tests/machine mounts real ones."""

import os
import shlex
from types import SimpleNamespace
from unittest.mock import Mock

import click
import pytest
from click.testing import CliRunner

from edgek.api import share as api
from edgek.cli.console import Terminal
from edgek.cli.grants import group
from edgek.cli.grants import share as command
from edgek.client.failure import Failure
from edgek.host.install import system
from edgek.host.install.grants import ledger, share
from edgek.host.install.system import InstallError
from edgek.procedures.hosts import grants_lock


@pytest.mark.parametrize(
    "source",
    ["nas", "nas:export", "-o:/x", "/etc", "//nas", "//nas/", "//nas/a,suid", "nas:/a\nWhere=/etc",
     "nas:/a/../b", "a b:/c"],
)  # fmt: skip
def test_a_source_that_is_no_share_is_refused(source):
    with pytest.raises(InstallError, match="neither SERVER:/PATH"):
        share.grant_of(source, "", (), "")


@pytest.mark.parametrize("name", ["..", "a/b", ".a", "a b", "a" * 41])
def test_a_name_stays_below_the_directory(name):
    with pytest.raises(InstallError, match="name is up to"):
        share.grant_of("nas:/a", name, (), "")


@pytest.mark.parametrize(
    "option",
    ["password=hunter2", "ro,PASS=hunter2", "user=a%hunter2", "suid", "dev", "bind", "a b"],
)
def test_options_that_leak_or_weaken_are_refused_without_their_value(option):
    with pytest.raises(InstallError, match="not allowed") as refused:
        share.grant_of("//nas/a", "", (option,), "")
    assert "hunter2" not in str(refused.value)


def test_a_name_is_not_taken_from_another_share():
    first, second = (share.grant_of(source, "", (), "") for source in ("nas:/a b", "nas:/a-b"))
    with pytest.raises(InstallError, match="The share nas-a-b is nas:/a b"):
        share.check(second, [first])


def test_the_printed_command_gives_a_grant_that_has_the_export():
    path = "/my $(films)"
    words = shlex.split(api.nfs_command("2001:db8::6", path, ["vers=4.1,bg", "hard"]))
    assert words[4:] == ["[2001:db8::6]:/my $(films)", "-o", "vers=4.1,hard"]
    grant = share.grant_of(words[4], "", words[6:], "")
    assert api.nfs_path([grant], "2001:db8::6", f"{path}/a") == f"{api.point(grant.name)}/a"
    assert api.nfs_path([grant], "2001:db8::6", f"{path}2") == ""


class Written(dict):
    write = dict.__setitem__


@pytest.fixture
def directory(tmp_path, monkeypatch):
    monkeypatch.setattr(api, "DIRECTORY", str(tmp_path / "shares"))
    monkeypatch.setattr(share.shutil, "chown", lambda *_, **__: None)
    monkeypatch.setattr(share, "run", lambda *_, **__: None)
    return tmp_path / "shares"


def test_a_directory_that_was_there_is_closed_to_other_logins(directory):
    directory.mkdir(0o755)
    share.apply(share.grant_of("//nas/films", "", (), ""), Written())
    assert directory.stat().st_mode & 0o777 == 0o750


def test_the_units_hold_text_and_no_password(directory):
    grant, files = share.grant_of("//nas/100%n films", "films", ("vers=3",), "anna"), Written()
    ((secret, text),) = share.secrets(grant, "hunter2").items()
    share.apply(grant, files)
    mount, automount = (unit.splitlines() for unit in files.values())
    assert text == "username=anna\npassword=hunter2\n"
    assert "hunter2" not in f"{grant!r}{files}"
    assert "What=//nas/100%%n films" in mount
    (options,) = (line for line in mount if line.startswith("Options="))
    assert options.startswith(f"Options=credentials={secret},")
    assert options.endswith(",vers=3,nosuid,nodev,nofail")
    assert "[Install]" in automount
    assert "[Install]" not in mount, "a boot would wait for it"
    assert directory.stat().st_mode & 0o027 == 0
    share.revoke(grant)
    assert not directory.exists()


def test_root_follows_no_link(directory, tmp_path):
    os.symlink(tmp_path, directory)
    with pytest.raises(InstallError, match="only its owner"):
        share.apply(share.grant_of("nas:/a", "", (), ""), Written())


def test_the_password_is_asked_for_without_the_locks_and_the_name_is_checked_again(
    tmp_path, monkeypatch
):
    recorded = []

    def take_the_name_meanwhile(*_, **__):
        with grants_lock.held(Terminal()), system.exclusive():
            recorded.append(SimpleNamespace(grant=share.grant_of("//other/a", "a", (), "")))
        return "hunter2"

    for module, values in {
        grants_lock: {"FILE": tmp_path / "grants.lock", "WAIT_S": 0},
        system: {"_LOCK": tmp_path / "install.lock"},
        os: {"geteuid": lambda: 0, "umask": lambda _: 0, "environ": dict(os.environ)},
        ledger: {"recorded": lambda: recorded, "give": Mock(side_effect=AssertionError)},
        share: {"has_systemd": lambda: True, "_check_place": lambda: None},
        share.packages: {"locate": lambda _: "/sbin/mount.cifs"},
        command: {"sys": SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: True))},
        click: {"prompt": take_the_name_meanwhile},
    }.items():
        for name, value in values.items():
            monkeypatch.setattr(module, name, value)
    words = ["share", "//nas/a", "--name=a", "--user=anna", "--no-check"]
    with pytest.raises(Failure, match="The share a is //other/a"):
        CliRunner().invoke(group.host, words, catch_exceptions=False)
