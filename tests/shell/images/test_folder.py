"""Archives in images-import are imported once each, when they are complete."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from edgek.images.folder import DONE
from edgek.images.imported import Imported
from tests.support import privileges
from tests.support.pods import archives
from tests.support.pods.podman_rig import running_rig


def archive(name):
    return archives.docker(f"reg.example/{name}:1", layer=b"layer")


def loads(rig):
    return [call.removeprefix("load reg.example/") for call in rig.runtime.calls if "load" in call]


async def test_each_complete_archive_is_imported_once(tmp_path):
    (tmp_path / "state").mkdir()
    async with running_rig(tmp_path) as rig:
        folder = rig.config.state_dir / "images-import"
        folder.mkdir()
        (folder / "a.tar").write_bytes(archive("a"))
        (folder / "notes.txt").write_text("not an archive")
        await rig.until(lambda: loads(rig) == ["a:1"] and rig.board.image_archives is not None)
        with (folder / "b.tar").open("wb", buffering=0) as slow:
            slow.write(archive("b")[:700])
            (folder / "c.tar").write_bytes(b"text" * 1000)
            await rig.until(lambda: not rig.board.image_archives.ok)
            assert "c.tar" in rig.board.image_archives.message
            assert "b.tar" not in rig.board.image_archives.message
            slow.write(archive("b")[700:])
        (folder / "c.tar").unlink()
        await rig.until(lambda: rig.board.image_archives.ok and len(loads(rig)) == 2)
        await rig.until(lambda: len(Imported(folder.parent, DONE).names) == 2)
        assert sorted(os.listdir(folder)) == ["a.tar", "b.tar", "notes.txt"]
    async with running_rig(tmp_path) as rig:
        (folder / "d.tar").write_bytes(archive("d"))
        await rig.until(lambda: bool(loads(rig)))
        assert loads(rig) == ["d:1"]


MOUNTS = """
import subprocess, sys, pathlib, trio
from edgek.images.folder import ImportFolder
from edgek.util.inotify import Inotify

async def main(stick, folder):
    async def load(receive, name):
        print((await receive()).decode())
        nursery.cancel_scope.cancel()

    listed = trio.Event()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ImportFolder(folder, load, lambda _: listed.set()).run, Inotify())
        await listed.wait()
        await trio.run_process(["mount", "--bind", "-o", "ro", stick, folder])

trio.run(main, *map(pathlib.Path, sys.argv[1:]))
"""


@pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
def test_a_stick_that_is_mounted_later_is_noticed(tmp_path):
    stick, folder = tmp_path / "stick", tmp_path / "images-import"
    stick.mkdir()
    folder.mkdir()
    (stick / "a.tar").write_text("found")
    argv = ["unshare", "--mount", sys.executable, "-c", MOUNTS, stick, folder]
    assert subprocess.check_output(argv, timeout=120) == b"found\n"
