"""Installing system packages, against stand-ins for apt-get, dpkg, dnf and systemctl."""

import contextlib
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from edgek.cli.host import install
from edgek.host.install import manager, packages
from edgek.host.install.system import InstallError

# It notes each call that has the preset in place. The file `fail` holds one error for an install.
PROGRAM = """#!/bin/sh
PATH=/usr/bin:/bin
cd "${0%/*}"
grep -qx 'disable haproxy.service' system/preset && echo "${0##*/} $*" >> calls
case "$*" in *install*) [ ! -e fail ] || { cat fail >&2; rm fail; exit 100; } ;; esac
"""
PODMAN = packages.REQUIRED[0]


@pytest.fixture
def folder(tmp_path, monkeypatch):
    for name in ("apt-get", "dpkg", "dnf", "systemctl"):
        (tmp_path / name).write_text(PROGRAM)
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(manager, "PRESETS", [tmp_path / "system/preset", tmp_path / "user/preset"])
    monkeypatch.setattr(manager, "time", Mock())
    return tmp_path


def calls(folder) -> list[str]:
    return (folder / "calls").read_text().splitlines()


def test_it_waits_for_the_lock_and_lets_apt_remove_nothing(folder):
    (folder / "fail").write_text("E: Could not get lock /var/lib/dpkg/lock-frontend.")
    said = []
    manager.install([PODMAN], said.append)
    update, refused, done = calls(folder)
    assert (update, refused) == ("apt-get update", done)
    assert "--no-remove" in done
    assert said[-1].startswith("Waiting for another program")
    assert not list(folder.glob("*/preset"))


def test_the_presets_outlast_a_failure_and_the_next_run_finishes_the_work(folder):
    (folder / "fail").write_text("No space left on device")
    with pytest.raises(InstallError, match="No space left"):
        manager.install([packages.HAPROXY], print)
    assert manager.was_interrupted()
    manager.install([], print)
    assert "dpkg --force-confold --configure -a" in calls(folder)
    assert not manager.was_interrupted()


def test_dnf_gets_its_own_names(folder):
    (folder / "apt-get").unlink()
    manager.install([PODMAN, packages.BUSYBOX], print)
    assert calls(folder) == ["dnf -y --setopt=strict=0 install podman busybox"]


@pytest.mark.parametrize(
    ("lacks", "flags", "tried", "goes_on"),
    [
        (PODMAN, [], False, True),
        (PODMAN, ["--packages"], True, False),
        (packages.RESTIC, ["--packages"], True, True),
    ],
)
def test_only_the_flag_installs_unasked_and_only_a_needed_package_stops_it(
    folder, monkeypatch, lacks, flags, tried, goes_on
):
    (folder / "fail").write_text("E: Unable to locate package")
    monkeypatch.setattr(packages, "locate", lambda package: None if package == lacks else "here")
    monkeypatch.setattr(install, "exclusive", contextlib.nullcontext)
    monkeypatch.setattr(install, "has_systemd", lambda: False)
    monkeypatch.setattr(install.volatile, "find", lambda _: "")
    monkeypatch.setattr(install, "_check_members", Mock())
    monkeypatch.setattr(install.host, "install", steps := Mock(side_effect=InstallError("end")))
    CliRunner().invoke(install.install, flags)
    assert ((folder / "calls").exists(), steps.called) == (tried, goes_on)
