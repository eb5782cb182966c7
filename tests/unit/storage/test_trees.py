"""The two walks, and all that is built on them, at any depth and at the one limit of paths."""

import io
import json
import os
import resource
import stat
import subprocess
import sys
import tarfile

import pytest

from edgek.storage import archive
from edgek.storage.files.receiving import Receiver
from edgek.storage.files.records import Records
from edgek.storage.files.sending import send_tree
from edgek.storage.layout import on_disk
from edgek.storage.trees import by_path
from edgek.storage.trees.by_descriptor import opened, survey
from edgek.storage.trees.errors import Refused
from edgek.storage.trees.limit import PATH_BYTES_MAX, PathTooLong
from edgek.storage.worker import listing
from edgek.storage.worker.folders import sub_folders
from edgek.storage.worker.transfer import stored
from edgek.util.open_directories import OPEN_MAX
from tests.support.storage import deep_trees
from tests.support.storage.deep_trees import DEEPEST

TOO_LONG = deep_trees.path_of(PATH_BYTES_MAX)
RUNAWAY = "downward/" * 1100 + "main.db"


@pytest.fixture
def volume(tmp_path):
    """The process has fewer descriptors than a deep tree has levels."""
    (top := tmp_path / "volume").mkdir()
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (len(os.listdir("/proc/self/fd")) + 300, hard))
    yield top
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    deep_trees.remove(*tmp_path.iterdir())


def by_archive(source, copy):
    archive.unpack(io.BytesIO(b"".join(archive.pack(str(source)))), str(copy))


def by_resumed_archive(source, copy):
    by_archive(source, copy)
    archive.unpack(io.BytesIO(b"".join(archive.pack(str(source)))), str(copy), resume=True)


def records_of(source):
    sink = io.BytesIO()
    with opened(str(source), os.O_PATH) as top:
        send_tree(Records(io.BytesIO(), sink), top, ".", ".")
    return sink.getvalue()


def receive(stream, copy):
    with opened(str(copy.parent), os.O_PATH) as parent:
        receiver = Receiver(Records(io.BytesIO(stream), io.BytesIO()), in_volume=False)
        receiver.receive(parent, copy.name, copy.name, "")


def by_records(source, copy):
    receive(records_of(source), copy)


def by_cp(source, copy):
    stored.duplicate(str(source), str(copy))


@pytest.mark.parametrize("copy", [by_archive, by_resumed_archive, by_records, by_cp])
def test_the_deepest_tree_within_the_limit_is_copied_and_deleted(volume, copy):
    deep_trees.put(volume, DEEPEST)
    (volume / "d").chmod(0o750)
    copy(volume, target := volume.with_name("copy"))
    assert deep_trees.read(target, DEEPEST) == "deep"
    assert stat.S_IMODE((target / "d").stat().st_mode) == 0o750
    listing.delete(os.fsencode(target))
    assert not target.exists()


def listed(volume):
    with by_path.short_path(str(volume)) as top:
        return list(listing.walk(os.fsencode(top)))


@pytest.mark.parametrize("write", [listed, records_of, lambda top: list(archive.pack(str(top)))])
def test_each_writer_refuses_one_byte_more_and_names_the_place(volume, write):
    deep_trees.put(volume, TOO_LONG[:-1])
    write(volume)
    deep_trees.put(volume, TOO_LONG)
    with pytest.raises(PathTooLong, match=r"4,060 bytes.*edgek volume rm -r") as caught:
        write(volume)
    start, _, end = caught.value.filename.partition("...")
    assert (TOO_LONG[:200], TOO_LONG[-100:]) == (start, end)


def test_each_reader_refuses_one_byte_more(volume):
    deep_trees.put(volume, TOO_LONG[:-1])
    name = TOO_LONG.rpartition("/")[2]
    stream = records_of(volume).replace(f'"{name[:-1]}"'.encode(), f'"{name}"'.encode())
    with pytest.raises(PathTooLong):
        receive(stream, volume.with_name("copy"))
    member = tarfile.TarInfo(TOO_LONG).tobuf(tarfile.PAX_FORMAT)
    with pytest.raises(Refused, match="4,060 bytes"):
        archive.unpack(io.BytesIO(member + bytes(1024)), None)


def test_what_only_looks_at_a_volume_or_gives_it_a_group_has_no_limit(volume):
    deep_trees.put(volume, RUNAWAY)
    (last,) = (found for found in survey(str(volume)) if found.name == "main.db")
    assert last.depth == 1101
    assert last.path.endswith("/downward/.../main.db")
    group = 1234 if os.geteuid() == 0 else os.getgid()
    requests = [{"do": verb} for verb in ("has_files", "written_at", "shares_files")]
    requests.append({"do": "apply_group", "gid": group, "always": True})
    done = subprocess.run(
        [sys.executable, "-I", "-S", on_disk.__file__], capture_output=True, check=True,
        input=json.dumps([{**request, "path": str(volume)} for request in requests]).encode(),
    )  # fmt: skip
    answers = [answer["ok"] for answer in json.loads(done.stdout)]
    assert answers == [True, last.status.st_mtime, False, None]
    given = {(found.status.st_gid, found.status.st_mode & 0o060) for found in survey(str(volume))}
    assert given == {(group, 0o060)}
    folders = sub_folders.measure(str(volume), ())
    assert [folder["has_database"] for folder in folders] == [True] * 5


def test_both_walks_have_one_order_and_follow_no_link(volume):
    for path in ("a/z", "a-b", "a/b/c", "b"):
        deep_trees.put(volume, path)
    (volume / "link").symlink_to("a")
    expected = [".", "a", "a/b", "a/b/c", "a/z", "a-b", "b", "link"]
    paths = (os.fsdecode(path) for path, _ in by_path.walk(os.fsencode(volume)))
    assert [os.path.relpath(path, volume) for path in paths] == expected
    assert [found.path for found in survey(str(volume))] == expected


def test_a_file_that_vanishes_is_left_out_unless_the_tree_may_not_change(volume):
    def rest(walk):
        deep_trees.put(volume, "a")
        deep_trees.put(volume, "b")
        next(walk), next(walk)
        (volume / "b").unlink()
        return list(walk)

    assert not rest(survey(str(volume)))
    assert not rest(by_path.walk(os.fsencode(volume)))
    with pytest.raises(FileNotFoundError):
        rest(by_path.walk(os.fsencode(volume), may_change=False))


def test_a_walk_that_is_left_early_keeps_no_descriptor(volume):
    deep_trees.put(volume, "d/" * 2 * OPEN_MAX + "f")
    before = len(os.listdir("/proc/self/fd"))
    assert on_disk.has_files(str(volume))
    assert len(os.listdir("/proc/self/fd")) == before
