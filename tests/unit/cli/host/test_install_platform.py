"""`install` says whether a platform is tested, and refuses a first one under SELinux."""

import os
import re
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from edgek.cli.cluster import node
from edgek.cli.host import install
from edgek.host.install.system import InstallError
from edgek.procedures.adopt.checks.processes import User
from edgek.procedures.adopt.needs import trial
from edgek.procedures.doctor import platform, programs
from edgek.procedures.hosts import builds, node_add
from tests.support.paths import ROOT


def test_only_the_platforms_that_the_manual_calls_tested_are_said_to_be(tmp_path):
    page = (ROOT / "edgek/docs/install.md").read_text()
    rows = re.findall(r"^\| (\w+) (\d+), ([\w-]+).*\| Tested", page, re.M)
    tested = {(name.lower(), number, arch.replace("-", "_")) for name, number, arch in rows}
    others = {("debian", "12", "aarch64"), ("debian", "14", "x86_64"), ("ubuntu", "12", "x86_64")}
    assert tested
    assert "untested" in platform.how_tested("x86_64", tmp_path)
    (tmp_path / "etc").mkdir()
    for name, number, arch in tested | others:
        text = f'PRETTY_NAME="My Linux"\nID={name}\nVERSION_ID="{number}"\n'
        (tmp_path / "etc/os-release").write_text(text)
        said = platform.how_tested(arch, tmp_path)
        assert f"My Linux on {arch}" in said
        assert ("untested" in said) == ((name, number, arch) in others)


@pytest.mark.parametrize(
    ("is_enforcing", "is_installed", "flags", "goes_on"),
    [
        (False, False, [], True),
        (True, False, ["--packages"], False),
        (True, False, ["--yes"], True),
        (True, True, [], True),
    ],
)
def test_an_enforcing_selinux_stops_only_a_first_installation_without_yes(
    is_enforcing, is_installed, flags, goes_on, tmp_path, monkeypatch
):
    monkeypatch.setattr(platform, "read", lambda *_: platform.Platform(is_enforcing=is_enforcing))
    monkeypatch.setattr(platform, "how_tested", lambda _: "It is untested.")
    monkeypatch.setattr(programs, "podman_version", lambda: (True, "5.4"))
    monkeypatch.setattr(install.refusals, "settings", dict)
    monkeypatch.setattr(install, "has_systemd", lambda: False)
    monkeypatch.setattr(install, "_offer_packages", offer := Mock())
    monkeypatch.setattr(install.record, "FILE", tmp_path if is_installed else tmp_path / "none")
    monkeypatch.setattr(install.volatile, "find", lambda _: "")
    monkeypatch.setattr(install, "_check_members", Mock())
    monkeypatch.setattr(install.host, "install", steps := Mock(side_effect=InstallError("end")))
    done = CliRunner().invoke(install.install, flags)
    assert (steps.called, "It is untested." in done.output) == (goes_on, goes_on)
    assert ("add --yes" in str(done.exception), offer.called) == (not goes_on, False)


@pytest.mark.parametrize(("flags", "is_passed"), [(["--yes"], True), ([], False)])
def test_node_add_passes_yes_on(flags, is_passed, monkeypatch):
    host = Mock()
    monkeypatch.setattr(builds.Builds, "find", lambda *_: ROOT / "LICENSE")
    monkeypatch.setattr(node_add, "add", lambda _, found, *__: found.install(host))
    assert CliRunner().invoke(node.add, ["attic", *flags]).exit_code == 0
    assert ("--yes" in host.show.call_args.args) == is_passed


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_users_rights_are_found_without_the_program_test(tmp_path, monkeypatch):
    (tmp_path / "test").symlink_to("/bin/false")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    (file := tmp_path / "data").touch(0o640)
    os.chown(file, 1, 2)
    root, member, other = User(0, 0, ()), User(3, 3, (2,)), User(3, 3, ())
    assert [trial._may_use(it, str(file), False) for it in (root, member, other)] == [1, 1, 0]
    assert [trial._may_use(it, str(file), True) for it in (root, member, other)] == [1, 0, 0]


@pytest.mark.parametrize("is_installed", [False, True])
def test_state_in_memory_stops_only_a_first_installation(is_installed, tmp_path, monkeypatch):
    monkeypatch.setattr(install, "_check_platform", Mock())
    monkeypatch.setattr(install, "has_systemd", lambda: False)
    monkeypatch.setattr(install, "_offer_packages", offer := Mock())
    monkeypatch.setattr(install.record, "FILE", tmp_path if is_installed else tmp_path / "none")
    monkeypatch.setattr(install.volatile, "find", lambda places: f"{places[0]} is on a tmpfs")
    monkeypatch.setattr(install, "_check_members", Mock())
    monkeypatch.setattr(install.host, "install", steps := Mock(side_effect=InstallError("end")))
    done = CliRunner().invoke(install.install, ["--packages", "--yes"])
    assert offer.called == steps.called == is_installed
    said = done.output + str(done.exception)
    assert "/var/lib/edgek is on a tmpfs" in said
    assert "mount a disk there" in said
