"""What keeps edgek's packages and its containers' runtime when Docker is removed."""

import os
import shutil
import subprocess
from types import SimpleNamespace

import pytest

from edgek.host.install import independence, packages
from edgek.host.install.record import InstallRecord
from edgek.host.runtime import oci_runtimes

STANZA = "Package: {}\nStatus: install ok installed\nArchitecture: all\nVersion: 1\n\n"


@pytest.mark.skipif(not shutil.which("apt-get"), reason="needs apt")
def test_apt_does_not_autoremove_what_edgek_uses(tmp_path):
    for folder in ("etc/apt/apt.conf.d", "etc/apt/preferences.d", "var/lib/apt/lists/partial"):
        (tmp_path / folder).mkdir(parents=True)
    names = ("uidmap", "crun", "git", "git-lfs")
    (tmp_path / "status").write_text("".join(map(STANZA.format, names)))
    marks = (f"Package: {name}\nAuto-Installed: 1\n\n" for name in names)
    (tmp_path / "var/lib/apt/extended_states").write_text("".join(marks))
    settings = tmp_path / "apt.conf"
    settings.write_text(f'Dir "{tmp_path}"; Dir::State::status "{tmp_path}/status";')

    def removed():
        environment = os.environ | {"APT_CONFIG": str(settings)}
        said = subprocess.check_output(["apt-get", "-s", "autoremove"], env=environment, text=True)
        return {line.split()[1] for line in said.splitlines() if line.startswith("Remv")}

    assert removed() == {*names}
    independence.protect_packages(InstallRecord(tmp_path))
    assert removed() == {"git-lfs"}


@pytest.mark.parametrize(
    ("has_crun", "in_use", "is_kept"),
    [(False, "", True), (True, "runc", True), (True, "crun", False), (True, "", False)],
)
def test_runc_is_kept_only_while_it_is_needed(tmp_path, monkeypatch, has_crun, in_use, is_kept):
    record = InstallRecord(tmp_path)
    runc, spare = tmp_path / "runc", record.at(independence.SPARE_RUNC)
    runc.write_text("Docker's")
    monkeypatch.setattr(independence.pwd, "getpwnam", lambda _: SimpleNamespace(pw_uid=990))
    monkeypatch.setattr(oci_runtimes, "locate", lambda _: str(runc))
    monkeypatch.setattr(oci_runtimes, "in_use", lambda _: {"/usr/bin/runc"})
    independence.keep_runc(record)
    runc.write_text("upgraded")
    monkeypatch.setattr(oci_runtimes, "in_use", lambda _: {f"/usr/bin/{in_use}"})
    monkeypatch.setattr(packages, "locate", lambda _: "/usr/bin/crun" if has_crun else None)
    independence.keep_runc(record)
    assert spare.exists() == record.at(independence.PODMAN_SETTINGS).exists() == is_kept
    assert not is_kept or spare.read_text() == "upgraded"
