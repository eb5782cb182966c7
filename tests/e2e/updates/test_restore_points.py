"""An owner edits a tag, finds the data damaged, goes back with one command, and undoes that."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.e2e.conftest import Node
from tests.e2e.harness.terminal import in_terminal
from tests.support.pods import archives
from tests.support.polling import until

COMPOSE = """\
services:
  web:
    image: localhost/diary:1
    restart: always
    stop_grace_period: 0s
    environment:
      PASSWORD: ${PASSWORD}
    command: [sh, -c, "[ $$MARK = 1 ] || echo damaged >/data/page; : >/up; exec sleep 9999"]
    healthcheck: {test: "[ -e /up ]", interval: 1s}
    volumes: ["./data:/data"]
    x-edgek: {data: {/data: true}}
"""
TWO_FOLDERS = """\
services:
  web:
    image: localhost/edgek-hello:1
    restart: always
    stop_grace_period: 0s
    entrypoint: [sleep, "9999"]
    volumes: ["./data:/data", "./config:/config"]
    x-edgek: {data: {/data: true, /config: true}}
"""


def test_an_edited_tag_is_undone_with_its_data(node: Node, tmp_path: Path) -> None:
    folder = node.projects_dir / "diary"
    data = folder / "data"
    page = data / "page"
    data.mkdir(parents=True)
    page.write_text("whole\n")
    owner = node.state_dir.stat()
    for path in (data, page):
        os.chown(path, owner.st_uid, owner.st_gid)

    def apply(version: str) -> None:
        archive = tmp_path / "image.tar"
        archive.write_bytes(archives.docker(f"localhost/diary:{version}", mark=version))
        with archive.open("rb") as image:
            node.edgek("image", "import", "-", stdin=image)
        (folder / "compose.yaml").write_text(COMPOSE.replace("diary:1", f"diary:{version}"))
        (folder / ".env").write_text(f"PASSWORD=secret-{version}\n")
        node.edgek("apply", "-f", str(folder), "--wait")

    def project(*words: str) -> str:
        return node.run("env", "-C", str(data), "edgek", "project", *words).stdout

    def running() -> list[str]:
        script = "echo $MARK $PASSWORD; cat /data/page"
        return node.edgek("exec", "-n", "diary", "deploy/web", "--", "sh", "-c", script).split()

    def remedies() -> list[str]:
        causes = [cause for cause in node.json("status")["causes"] if cause["namespace"] == "diary"]
        return [cause["remedy"] for cause in causes if cause["state"] == "Unsettled"]

    try:
        apply("1")
        apply("2")
        assert running() == ["2", "secret-2", "damaged"]
        (data / "note").touch()
        os.chown(data / "note", owner.st_uid, owner.st_gid)

        printed = project("restore", "--before-update", "--yes")
        assert running() == ["1", "secret-1", "whole"]
        assert not (data / "note").exists()
        assert "compose.yaml:3: image is localhost/diary:2, and was localhost/diary:1" in printed
        assert ".env:1: PASSWORD differs" in printed
        assert "secret-" not in printed
        undo = printed.rpartition("To undo this, run: ")[2].splitlines()[0]
        (remedy,) = remedies()
        assert "edgek project dismiss diary" in remedy
        assert undo in remedy

        page.write_text("after\n")
        again = json.loads(project("restore", "--before-update", "--yes", "-o", "json"))
        assert again["undoCommand"] == undo
        assert page.read_text() == "after\n"
        project("dismiss")
        assert remedies() == []

        node.run(*shlex.split(undo), "--yes")
        assert running() == ["2", "secret-2", "damaged"]
        assert (data / "note").exists()
    finally:
        node.edgek("delete", "namespace", "diary")
    assert "diary" not in node.edgek("get", "restorepoints,projecthistories,secrets", "-A")


@pytest.mark.long
def test_a_removed_folder_comes_back_and_the_others_are_saved(node: Node) -> None:
    folder = node.projects_dir / "album"
    data = folder / "data"
    config = folder / "config"
    owner = node.state_dir.stat()
    for path in (folder, data, config):
        path.mkdir()
        os.chown(path, owner.st_uid, owner.st_gid)
    (folder / "compose.yaml").write_text(TWO_FOLDERS)

    def sh(script: str) -> str:
        return node.edgek("exec", "-n", "album", "deploy/web", "--", "sh", "-c", script)

    def await_status(words: str) -> None:
        until(lambda: words in node.run("edgek", "status", check=False).stdout, words, 90)

    try:
        node.edgek("apply", "-f", str(folder), "--wait")
        sh("echo old >/data/file; echo old >/config/file")
        point = node.json("project", "snapshot", "album")["point"]["name"]
        sh("echo later >/config/file")
        moved = data.rename(folder / "data.old")
        data.mkdir()
        await_status("still uses the folder that was moved away")
        moved.rename(data)
        node.settled("90s")
        shutil.rmtree(data)
        data.mkdir()
        await_status("still uses the removed folder")
        data.rmdir()

        restored = node.json("project", "restore", "album", point, "--yes")
        assert sh("cat /data/file /config/file").split() == ["old", "old"]
        assert restored["notes"][0].startswith(f"./data was gone, so {restored['undoPoint']} lacks")
        (cause,) = (it for it in node.json("status")["causes"] if "album was" in it["reason"])
        assert restored["undoCommand"] in cause["remedy"]

        printed = node.run(*shlex.split(restored["undoCommand"]), "--yes").stdout
        assert "./data is not in the point, and keeps its present data" in printed
        assert sh("cat /data/file /config/file").split() == ["old", "later"]
        printed = node.edgek("project", "restore", "album", "--at", "now", "--dry-run")
        assert "is passed over: it lacks ./data." in printed
        assert f"puts it back to {point}" in printed
    finally:
        node.edgek("delete", "namespace", "album")


@pytest.mark.long
def test_a_damaged_point_is_restored_only_with_consent_and_harms_no_other(node: Node) -> None:
    folder = node.projects_dir / "notes"
    owner = node.state_dir.stat()
    for path in (folder, folder / "data", folder / "config"):
        path.mkdir()
        os.chown(path, owner.st_uid, owner.st_gid)
    (folder / "compose.yaml").write_text(TWO_FOLDERS)

    def sh(script: str) -> str:
        return node.edgek("exec", "-n", "notes", "deploy/web", "--", "sh", "-c", script)

    def take() -> str:
        return node.json("project", "snapshot", "notes")["point"]["name"]

    try:
        node.edgek("apply", "-f", str(folder), "--wait")
        sh("cd /data; for name in cut gone whole; do echo old >$name; done; sleep 1")
        damaged = take()
        (stored,) = node.state_dir.glob(f"volumes/.edgek/copies/*-{damaged}/*/data/cut")
        stored.write_text("")
        stored.with_name("gone").unlink()
        later = take()
        sh("cd /data; for name in cut gone whole; do echo new >$name; done")

        restore = ("project", "restore", "notes", damaged)
        refused = node.run("edgek", *restore, "--yes", check=False, stdin=subprocess.DEVNULL)
        assert refused.returncode == 1
        assert "'cut' has 0 bytes instead of 4, 'gone' is missing" in refused.stderr
        code, shown = in_terminal(node, restore, {"Go on?": "y\n", "this damaged copy?": "y\n"})
        assert code == 0
        assert "were not restored: 'cut', 'gone'" in shown
        assert sh("cat /data/cut /data/gone /data/whole").split() == ["new", "new", "old"]

        node.edgek("project", "restore", "notes", later, "--yes")
        assert sh("cat /data/cut /data/gone /data/whole").split() == ["old"] * 3
    finally:
        node.edgek("delete", "namespace", "notes")
