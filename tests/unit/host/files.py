"""Files of a host that tests write, and the real tools that read them."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from edgek.host.install.grants import folder_files, idmap
from edgek.host.install.grants.folder_files import ACCESS, USER
from edgek.host.mounts.folders import Folder


def write(root: Path, **files: str) -> None:
    for name, text in files.items():
        path = root / name.replace("__", "/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


@pytest.fixture
def group(tmp_path: Path) -> Path:
    write(tmp_path, proc__7__cgroup="3:memory:/x\n0::/user/libpod-1\n")
    place = tmp_path / "sys/fs/cgroup/user/libpod-1"
    write(place, **{"cgroup.procs": "7\n", "cpu.stat": "usage_usec 2500000\nuser_usec 1\n"})
    return place


LOGIN, AGENT = 1000, 999
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="files of several owners need root")


def make(path, owner, mode):
    path.mkdir() if mode & 0o100 and not mode & 0o6000 else path.touch()
    os.chown(path, owner, owner)
    path.chmod(mode)
    return path


def run(change, top):
    with idmap.opened(top) as fd:
        change(fd, Folder(top, LOGIN, (LOGIN,), (LOGIN, 0), "/"), AGENT)


def users(path, name=ACCESS):
    acl = folder_files._read(str(path), name)
    return {id: rights for (tag, id), rights in acl.items() if tag == USER}
