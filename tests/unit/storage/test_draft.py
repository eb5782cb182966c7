"""A draft of a moved folder is brought up to date without copying what has not changed."""

import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from edgek.storage.worker.folders import draft


def described(top: Path) -> dict[str, tuple]:
    found = {}
    for path in (top, *top.rglob("*")):
        status = path.lstat()
        content = path.read_bytes() if path.is_file() and not path.is_symlink() else None
        target = os.readlink(path) if path.is_symlink() else None
        links = None if path.is_dir() else status.st_nlink
        found[str(path.relative_to(top))] = (
            status.st_mode,
            status.st_mtime_ns,
            content,
            target,
            links,
        )
    return found


@pytest.fixture
def before(tmp_path, monkeypatch):
    """The listing of ./data, of which ./place/data is a duplicate."""
    monkeypatch.chdir(tmp_path)
    for name in ("same", "pages", "gone/file", "was-directory/file", "was-file", "deep/er/file"):
        Path("data", name).parent.mkdir(parents=True, exist_ok=True)
        Path("data", name).write_text("old")
    os.mkdir("place")
    subprocess.run(["cp", "-a", "data", "place"], check=True)
    return list(draft.versions())


def replace(name: str, text: str) -> None:
    """Change a file as a pass does, and keep its size and time, as a write through mmap can."""
    status = os.stat(name)
    Path("new").write_text(text)
    os.utime("new", ns=(status.st_atime_ns, status.st_mtime_ns))
    os.rename("new", name)


@pytest.mark.parametrize("times", [1, 2])
def test_it_gets_every_change_and_keeps_the_other_files(before, times):
    kept = os.stat("place/data/same").st_ino
    os.link("place/data/same", "held")  # Its inode cannot be used again.
    replace("data/pages", "new")
    replace("data/deep/er/file", "new")
    shutil.rmtree("data/gone")
    shutil.rmtree("data/was-directory")
    os.symlink("same", "data/was-directory")
    os.unlink("data/was-file")
    os.mkdir("data/was-file", 0o750)
    os.link("data/same", "data/another-name")
    os.link("data/pages", "data/was-file/pages")

    for _ in range(times):
        draft.update("place", before)
    os.unlink("held")

    assert described(Path("place/data")) == described(Path("data"))
    assert os.stat("place/data/same").st_ino == kept


def test_a_new_file_with_a_former_inode_size_and_time_is_copied(before):
    time.sleep(0.02)  # The times of files advance in ticks.
    replace("data/pages", "new")
    inode = os.stat("data/pages").st_ino
    reused = [e._replace(inode=inode) if e.path == b"data/pages" else e for e in before]

    draft.update("place", reused)

    assert Path("place/data/pages").read_text() == "new"
