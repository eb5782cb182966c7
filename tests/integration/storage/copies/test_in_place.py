"""The real worker that puts data into a person's folder."""

import json
import os
import stat
import subprocess

import pytest

from edgek.storage.copies.workers import worker_command
from edgek.storage.trees.limit import PATH_BYTES_MAX
from tests.integration.storage.copies.folder_trees import files, tree
from tests.support import privileges
from tests.support.storage import deep_trees
from tests.support.storage.copy_workers import mounted

pytestmark = pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())


def work(do, folder, source, parts=("",), **job):
    """Return what the worker complains of."""
    argv = worker_command(do, folder=str(folder), parts=parts, source=str(source), **job)
    done = subprocess.run(argv, capture_output=True, text=True, stdin=subprocess.DEVNULL)
    return json.loads(done.stderr)["message"] if done.returncode else ""


def test_a_projects_own_files_stay_and_the_rest_is_replaced_with_its_owners(tmp_path):
    own = {".env": "mine", ".git/HEAD": "mine", "compose.yaml": "mine"}
    folder = tree(tmp_path / "folder", {**own, "db/later": "new", "db/rows": "new"})
    old = {**dict.fromkeys(own, "old"), "compose.override.yml": "old", "db/rows": "old"}
    os.chown(tree(tmp_path / "source", old) / "db/rows", 999, 998)
    spared = [".env", ".git", "compose.yaml", "compose.override.yml"]
    for _ in range(2):  # as after a power cut
        assert work("put", folder, tmp_path / "source", spared=spared) == ""
        assert files(folder) == {**own, "compose.override.yml": "old", "db/rows": "old"}
    found = (folder / "db/rows").stat()
    assert (found.st_uid, found.st_gid) == (999, 998)


def test_the_longest_path_is_checked_and_replaced(tmp_path):
    longest = deep_trees.path_of(PATH_BYTES_MAX - 1)
    for name in ("folder", "source"):
        deep_trees.put(tree(tmp_path / name, {"other": ""}), longest, name)
    assert work("check", tmp_path / "folder", tmp_path / "source", replaces=True) == ""
    assert work("put", tmp_path / "folder", tmp_path / "source") == ""
    assert deep_trees.read(tmp_path / "folder", longest) == "source"


def test_a_device_stays_below_more_folders_than_the_stack_has_frames(tmp_path):
    folder, source = (
        tree(tmp_path / "folder", {"a": "new"}),
        tree(tmp_path / "source", {"a": "old"}),
    )
    deep = folder / ("d/" * 60)
    tree(deep, {"later": ""})
    tree(folder, {"d/empty/later": ""})
    os.mknod(deep / "null", stat.S_IFCHR | 0o666, os.makedev(1, 3))
    argv = worker_command("put", folder=str(folder), parts=[""], source=str(source))
    argv[argv.index("-c") + 1] = argv[argv.index("-c") + 1].replace(
        "; main()",
        "; import edgek.storage.worker.folders.in_place; sys.setrecursionlimit(60); main()",
    )
    subprocess.run(argv, stdin=subprocess.DEVNULL, check=True)
    assert (files(folder), os.listdir(deep)) == ({"a": "old"}, ["null"])
    assert os.listdir(folder / "d") == ["d"]


def test_only_the_parts_change_and_a_link_leads_nowhere_else(tmp_path):
    outside = tree(tmp_path / "outside", {"rows": "other"})
    folder = tree(tmp_path / "folder", {"notes": "new", "file": "new"})
    (folder / "db").symlink_to(outside)
    source = tree(tmp_path / "source", {"notes": "old", "file": "old", "db/rows": "old"})
    assert work("put", folder, source, ["db", "file"]) == ""
    assert files(folder) == {"notes": "new", "file": "old", "db/rows": "old"}
    assert files(outside) == {"rows": "other"}


def test_a_folder_that_is_not_the_claims_may_hold_only_the_same_files(tmp_path):
    source = tree(tmp_path / "source", {"config": "a", "rows": "1"})
    folder = tree(tmp_path / "folder", {"config": "a", "compose.yaml": "mine"})
    assert "such as 'compose.yaml'" in work("check", folder, source, replaces=False)
    assert work("check", folder, source, replaces=False, spared=["compose.yaml"]) == ""
    (folder / "compose.yaml").unlink()
    tree(folder, {"rows": "2"})
    assert "other files, such as 'rows'" in work("check", folder, source, replaces=False)
    assert work("check", folder, source, replaces=True) == ""


def test_the_compose_file_is_whole_when_a_move_fails_halfway(tmp_path):
    source = tree(tmp_path / "source", {"a": "x" * 2**23, "compose.yaml": "new"})
    with mounted(tmp_path / "disk", "ext4", "8M") as disk:
        tree(disk, {"compose.yaml": "old"})
        assert "No space" in work("put", disk, source, own=["compose.yaml"])
        assert (disk / "compose.yaml").read_text() == "old"
        assert (disk / "lost+found").is_dir()


def test_a_disk_that_is_too_small_or_mounted_inside_is_refused(tmp_path):
    source = tree(tmp_path / "source", {"rows": "x" * 2**23})
    with mounted(tree(tmp_path / "folder", {"a": ""}) / "disk", "ext4", "8M") as disk:
        assert "lacks the room" in work("check", disk, source, replaces=True)
        assert "another file system" in work("check", disk.parent, source, replaces=True)


def test_a_file_on_overlayfs_is_refused_only_if_it_is_a_mount(tmp_path):
    source = tree(tmp_path / "source", {"rows": "old"})
    folder = tree(tmp_path / "folder", {"rows": "new"})
    with mounted(tmp_path / "disk", "ext4", "8M") as disk:
        for name in ("upper", "work"):
            (disk / name).mkdir()
        layers = f"lowerdir={folder},upperdir={disk}/upper,workdir={disk}/work,xino=off"
        subprocess.run(["mount", "-t", "overlay", "-o", layers, "overlay", folder], check=True)
        try:
            assert (folder / "rows").stat().st_dev != folder.stat().st_dev
            assert work("check", folder, source, replaces=True) == ""
            subprocess.run(["mount", "--bind", source / "rows", folder / "rows"], check=True)
            assert "another file system" in work("check", folder, source, replaces=True)
        finally:
            subprocess.run(["umount", "--recursive", folder], check=True)
