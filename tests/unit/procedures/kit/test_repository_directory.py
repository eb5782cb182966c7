"""What is said when the agent cannot be given a repository's directory."""

import os
import subprocess
import threading
from types import SimpleNamespace

import pytest

from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.client.routes import backups
from edgek.host.install import packages
from edgek.procedures.kit import kit_point, probing
from edgek.procedures.kit.kits import Kit
from edgek.storage.offsite import probe, states

PATH = "/mnt/my nas/backups"
LOCAL = SimpleNamespace(remote=None)  # a client of this host's agent
REFUSAL = "chown: changing ownership: Operation not permitted\n"


@pytest.fixture
def mount(monkeypatch):
    """Return a function that sets what the probe finds, and what root's command says."""

    def set_up(state, errors="", **disk):
        disk = {"nearest": PATH, "mountPoint": "/mnt/my nas", "mode": 0o755, **disk}
        answer = {"state": state, "node": "one", "uid": 998, "gid": 997, "disk": disk}

        def run(argv, check=False, **_):
            code = int(bool(errors) and "ls" not in argv)
            if code and check:
                raise subprocess.CalledProcessError(code, argv)
            return subprocess.CompletedProcess(argv, code, "config\nkeys\n", errors)

        monkeypatch.setattr(backups, "probe", lambda *_: answer)
        monkeypatch.setattr(subprocess, "run", run)

    return set_up


@pytest.mark.parametrize(
    ("kind", "errors", "words"),
    [
        ("cifs", "", "set gid=997,dir_mode=0775,file_mode=0775 .* sudo mount '/mnt/my nas'"),
        ("exfat", REFUSAL, "set gid=997,dmask=0002,fmask=0002 "),
        ("nfs4", REFUSAL, r"another owner \(chown: .* not permitted\)\s+.* the uid 998"),
        ("exfat", "pi is not in the sudoers file.\n", "sudoers file.\\s+run this command as root"),
    ],
)
def test_the_true_cause_is_named(mount, kind, errors, words):
    mount(states.CLOSED, errors, type=kind)
    with pytest.raises(Failure, match=words):
        probing.run(LOCAL, ["chown", PATH], "one")


def test_a_disk_that_refuses_owners_but_lets_anybody_write_is_used(mount, capsys):
    mount("", REFUSAL, type="exfat")
    probing.run(LOCAL, ["chown", PATH], "one")
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize("disk", [{"type": "exfat"}, {"type": "ext4", "isReadOnly": True}])
def test_a_restore_needs_only_to_read(mount, capsys, disk):
    kit = Kit(PATH, "offsite", "5f", {})
    mount(states.CLOSED, REFUSAL, isReadable=True, **disk)
    kit_point.require_access(LOCAL, kit, "one", Terminal(), lambda _: None)
    assert "The restore only reads it" in capsys.readouterr().out
    mount(states.CLOSED, REFUSAL, isReadable=False, **disk)
    with pytest.raises(Failure, match="may not write"):
        kit_point.require_access(LOCAL, kit, "one", Terminal(), lambda _: None)


def test_a_share_whose_server_is_away_does_not_block_the_probe(tmp_path, monkeypatch):
    is_back, statvfs = threading.Event(), os.statvfs
    monkeypatch.setattr(packages, "locate", lambda _: "restic")
    monkeypatch.setattr(probe, "STALL_S", 0.05, raising=False)
    monkeypatch.setattr(os, "statvfs", lambda path: (is_back.wait(5), statvfs(path))[1])
    answer = probe.probe(str(tmp_path), {}, False, [])
    is_back.set()
    assert answer["state"] == states.UNUSABLE
    assert "has not answered" in answer["message"]
