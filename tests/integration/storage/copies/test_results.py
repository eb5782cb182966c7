"""The workers that copy a pod's results, on real files and disks."""

import io
import json
import os
import shutil
import socket
import stat
from pathlib import Path
from random import Random

import pytest

from edgek.storage.copies.results import VERSION
from edgek.storage.trees.limit import PATH_BYTES_MAX
from edgek.storage.worker import results, wire
from tests.support import release
from tests.support.paths import ROOT
from tests.support.storage import deep_trees, disks
from tests.support.storage.copy_workers import frames
from tests.support.storage.result_workers import LOGS, Copy, Cut

MB = 1 << 20
LOG = {"main.log": LOGS["main"]}
FIXTURE = ROOT / "fixtures" / "results" / f"v{VERSION}.stream"


@pytest.fixture
def copy(tmp_path):
    for name in ("out", "claim", "outside"):
        (tmp_path / name).mkdir()
    return Copy(tmp_path / "out", tmp_path / "claim")


@pytest.fixture
def disk(tmp_path, copy):
    """The claim has 128 MB of its own."""
    if reason := disks.lacking():
        pytest.skip(reason)
    disk = disks.Disk(copy.claim, tmp_path / "disk.img")
    disk.create(128 * MB)
    yield disk
    disk.remove()


def tree(top):
    """Return each file's content, each link's target, and None for each folder."""

    def content(path):
        if path.is_symlink():
            return os.readlink(path)
        return None if path.is_dir() else path.read_bytes()

    return {str(path.relative_to(top)): content(path) for path in top.rglob("*")}


def write(copy, name, size):
    (copy.source / name).parent.mkdir(parents=True, exist_ok=True)
    (copy.source / name).write_bytes(Random(os.fsencode(name)).randbytes(size))


def at(wanted, act):
    """Return a `before` that acts at the step with this number, or before the commit."""
    return lambda step, message: wanted in (step, message.get("do")) and act()


def cut():
    raise Cut


def expect_whole(copy):
    assert tree(copy.folder) == tree(copy.source) | LOG
    assert not (copy.claim / results.INCOMING).exists()


def test_odd_names_and_inner_links_arrive_as_they_are(copy):
    for name in ("a b\n\x1b[2J", "-rf", ".edgek-incoming/x", "é" * 127, os.fsdecode(b"\xff\xfe")):
        write(copy, name, 10)
    write(copy, "deep/empty", 0)
    write(copy, "deep/block", wire.CHUNK_BYTES)
    (copy.source / "deep/up").symlink_to("../-rf")
    (copy.source / "dangling").symlink_to("deep/none")
    os.link(copy.source / "-rf", copy.source / "hard")

    assert copy.run()

    expect_whole(copy)
    assert not copy.offer["skipped"]
    assert (copy.folder / "hard").stat().st_mtime_ns == (copy.source / "hard").stat().st_mtime_ns


def test_what_could_lead_outside_is_skipped_and_named(copy, monkeypatch):
    links = {"abs": "/etc/passwd", "up": "../1", "sub/up": "../../1", "via": "here/.."}
    write(copy, "sub/kept", 10)
    (copy.source / "here").symlink_to(".")
    expected = tree(copy.source)
    for name, target in links.items():
        (copy.source / name).symlink_to(target)
    os.mkfifo(copy.source / "pipe\n")
    monkeypatch.chdir(copy.source)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("socket")

    assert copy.run()

    found = tree(copy.folder)
    lines = found.pop("skipped.txt").decode().splitlines()
    assert found == expected | LOG
    named = sorted(line.partition(" is ")[0] for line in lines)
    assert named == sorted(map(repr, [*links, "pipe\n", "socket"]))
    assert copy.offer["skipped"].endswith(" and 3 more")


INNER_LINKS = {  # each with its target in the pod, and in the claim
    "s/dot": ("./../f", "../f"),
    "s/absolute": ("/out/f", "../f"),
    "s/top": ("/out", ".."),
    "back": ("s/t/../../f", "f"),
    "around": ("../out/f", "f"),
    "deep": ("/out/s/t/", "s/t"),
    "through": ("deep/../g", "s/g"),
    "s/t/part": ("/mnt/part/g", "../g"),
}


@pytest.mark.parametrize("receiver", ["this", *release.since(release.LEVEL_7)])
def test_links_that_stay_inside_arrive_however_they_are_written(copy, tmp_path, receiver):
    if receiver != "this":
        release.export(receiver, tmp_path)
        copy.trees = {"receive": tmp_path}
    for name in ("f", "s/g", "s/t/h"):
        write(copy, name, 10)
    expected = tree(copy.source) | {name: to for name, (_, to) in INNER_LINKS.items()}
    outward = {"a": "/outer/f", "b": "/out/../etc", "c": "c/../f", "d": "s/top/../f"}
    for name, target in ({name: to for name, (to, _) in INNER_LINKS.items()} | outward).items():
        os.symlink(target, copy.source / name)
    copy.mounts = {"/out/": "", "/mnt/part": "s"}
    copy.texts = {"run.info": b"{}"}

    assert copy.run()

    found = tree(copy.folder)
    assert [line[1] for line in found.pop("skipped.txt").decode().splitlines()] == [*outward]
    assert found == expected | LOG | copy.texts


def test_files_on_another_file_system_arrive(copy, tmp_path):
    if reason := disks.lacking():
        pytest.skip(reason)
    (copy.source / "subvolume").mkdir()
    inner = disks.Disk(copy.source / "subvolume", tmp_path / "inner.img")
    inner.create(32 * MB)
    try:
        write(copy, "subvolume/file", 10)
        assert copy.run()
        expect_whole(copy)
    finally:
        inner.remove()


def test_a_deep_tree_arrives_whole(copy):
    write(copy, "d/" * 300 + "file", 1)

    assert copy.run()

    expect_whole(copy)


def test_a_path_that_would_stop_the_claims_copies_fails_the_copy(copy):
    deep_trees.put(copy.source, deep_trees.path_of(PATH_BYTES_MAX - len("fit/0/")))

    assert not copy.run()

    assert "is longer than 4,060 bytes" in copy.failure["message"]
    assert not copy.folder.exists()


def test_a_result_keeps_the_name_of_the_log_or_of_a_text(copy):
    write(copy, "main.log", 10)
    (copy.source / "main.1.log").symlink_to("main.log")
    write(copy, "run.info", 10)
    copy.texts = {"run.info": b"{}"}

    assert copy.run()

    added = {"main.2.log": LOGS["main"], "run.1.info": b"{}"}
    assert tree(copy.folder) == tree(copy.source) | added


@pytest.mark.skipif(os.geteuid() != 0, reason="it gives files to other users")
def test_all_can_read_the_results_and_none_has_a_set_id_bit(copy):
    write(copy, "private/secret", 1)
    write(copy, "tool", 1)
    for name, mode in (("private/secret", 0o600), ("private", 0o2700), ("tool", 0o6700)):
        os.chown(copy.source / name, 1234, 1234)
        os.chmod(copy.source / name, mode)
    os.chown(copy.claim, 70, 71)
    os.chmod(copy.claim, 0o2770)

    assert copy.run()

    found = {path.name: path.stat() for path in copy.claim.rglob("*")}
    assert {(status.st_uid, status.st_gid) for status in found.values()} == {(70, 71)}
    assert {name: stat.S_IMODE(status.st_mode) for name, status in found.items()} == {
        **dict.fromkeys(("fit", "0", "private", "tool"), 0o775),
        **dict.fromkeys(("secret", "main.log"), 0o664),
    }


def test_holes_take_no_room(copy, disk):
    with (copy.source / "sparse").open("wb") as file:
        file.seek(150 * MB)
        file.write(b"end")

    assert copy.run()

    assert (copy.folder / "sparse").stat().st_size == 150 * MB + 3
    assert len(copy.stream) < MB


def test_neither_side_reads_holes_also_when_the_copy_resumes(copy):
    with (copy.source / "sparse").open("wb") as file:
        file.seek(1024 * MB + 5)
        file.write(b"middle")
        file.truncate(2048 * MB + 7)
    read = []

    def count():
        read.extend(int(Path(f"/proc/{w.pid}/io").read_text().split()[1]) for w in copy.workers)

    assert not copy.run(at("commit", lambda: count() or cut()))
    with (copy.hidden / "sparse").open("r+b") as file:
        file.write(b"torn")
    assert copy.run(at("commit", count))

    assert len(read) == 4
    assert max(read) < 30 * MB
    with (copy.folder / "sparse").open("rb") as file:
        assert file.read(4) == bytes(4)
        assert os.pread(file.fileno(), 8, 1024 * MB + 4) == b"\0middle\0"
        assert file.seek(0, os.SEEK_END) == 2048 * MB + 7


@pytest.mark.parametrize("when", ["before", 1, "commit"])
def test_the_first_to_arrive_wins_and_the_other_leaves_nothing(copy, tmp_path, when):
    write(copy, "result", 2 * MB)
    (tmp_path / "outside" / "result").write_text("first")
    first = Copy(tmp_path / "outside", copy.claim, uid="pod-2")
    copy.texts = {"run.info": b"of a retry"}
    if when == "before":
        assert not copy.run(at(1, cut))
        assert first.run()

    assert copy.run(at(when, first.run))

    expect_whole(first)


def test_a_sender_whose_answer_was_lost_sends_nothing_again(copy):
    write(copy, "result", MB)
    assert copy.run()

    assert copy.run()

    assert not copy.stream
    expect_whole(copy)


def test_an_empty_folder_in_the_way_is_not_taken_for_results(copy):
    write(copy, "result", 1)
    copy.folder.mkdir(parents=True)

    assert copy.run()

    expect_whole(copy)


def test_a_copy_resumes_within_a_file_and_mends_a_torn_block(copy):
    write(copy, "large", 8 * MB)
    assert not copy.run(at(8, cut))
    assert not copy.folder.exists()
    held = (copy.hidden / "large").stat().st_size
    with (copy.hidden / "large").open("r+b") as file:
        file.seek(MB)
        file.write(bytes(4096))

    assert copy.run()

    expect_whole(copy)
    assert held >= 4 * MB
    assert len(copy.stream) < 8 * MB - held + 2 * wire.CHUNK_BYTES


def test_files_that_the_source_has_lost_meanwhile_are_not_published(copy):
    write(copy, "lost", 10)
    write(copy, "shorter", MB)
    assert not copy.run(at("commit", cut))
    (copy.source / "lost").unlink()
    write(copy, "shorter", 10)

    assert not copy.run()
    assert copy.run()

    expect_whole(copy)


@pytest.mark.parametrize("step", [0, "commit"])
@pytest.mark.parametrize(
    "place", ["fit", "fit/0", ".edgek-incoming", "HIDDEN", "HIDDEN/sub", "HIDDEN/sub/z"]
)
def test_nothing_is_written_through_a_link_that_another_pod_plants(copy, tmp_path, place, step):
    write(copy, "sub/a", MB)
    write(copy, "sub/z", MB)
    outside = tmp_path / "outside"
    (outside / "z").write_text("stays")
    link = copy.claim / place.replace("HIDDEN", str(copy.hidden))
    assert not copy.run(at(2, cut))

    def plant():
        link.parent.mkdir(parents=True, exist_ok=True)
        if link.exists():
            link.rename(copy.claim / "aside")
        link.symlink_to(outside / "z" if place.endswith("z") else outside)

    is_done = copy.run(at(step, plant))

    assert tree(outside) == {"z": b"stays"}
    if is_done:
        assert tree(copy.folder) == tree(copy.source) | LOG


def test_a_link_in_the_place_of_the_folder_is_named_with_its_remedy(copy, tmp_path):
    copy.folder.parent.symlink_to(tmp_path / "outside")

    assert not copy.run()

    assert copy.failure["message"].endswith("folder fit/0; remove it with `edgek volume rm`")


def test_nothing_is_written_through_a_hard_link(copy):
    write(copy, "result", MB)
    assert not copy.run(at(1, cut))
    (copy.claim / "other").write_text("stays")
    (copy.hidden / "result").unlink()
    os.link(copy.claim / "other", copy.hidden / "result")

    assert copy.run()

    expect_whole(copy)
    assert (copy.claim / "other").read_text() == "stays"


def test_results_that_do_not_fit_take_no_room(copy, disk):
    write(copy, "large", shutil.disk_usage(copy.claim).free - 8 * MB)

    assert not copy.run()

    assert copy.failure["full"]
    assert "must stay free" in copy.failure["message"]
    assert not tree(copy.claim)


def test_room_that_other_copies_need_is_left_to_them(copy, disk):
    write(copy, "large", 20 * MB)
    copy.job["promised"] = 90 * MB

    assert not copy.run()

    assert not copy.failure["full"]
    assert not tree(copy.claim)


def test_a_copy_stops_when_the_disk_fills_and_resumes_later(copy, disk):
    write(copy, "large", 20 * MB)
    filler = copy.claim / "filler"

    def fill():
        with filler.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(copy.claim).free - 20 * MB)

    assert not copy.run(at(24, fill))
    assert copy.failure["full"]
    assert shutil.disk_usage(copy.claim).free > 15 * MB
    filler.unlink()

    assert copy.run()

    expect_whole(copy)
    assert len(copy.stream) < 10 * MB


@pytest.mark.parametrize("step", [3, "commit", "afterwards"])
def test_a_power_cut_leaves_whole_results_or_none(copy, disk, step):
    write(copy, "large", 4 * MB)
    for number in range(20):
        write(copy, f"a/{number}", 3000)

    def cut_power():
        disk.cut_power()
        cut()

    if copy.run(at(step, cut_power)):
        disk.cut_power()
    disk.power_on()

    assert copy.folder.exists() == (step == "afterwards")
    if step != "afterwards":
        assert copy.run()
    assert tree(copy.folder) == tree(copy.source) | LOG


def test_the_stream_of_this_version_is_unchanged(copy):
    """A change needs a new VERSION, and a new fixture: the bytes of `copy.stream`."""
    (copy.source / "sub").mkdir()
    (copy.source / "sub" / "fit.csv").write_text("1,2\n")
    os.utime(copy.source / "sub" / "fit.csv", ns=(10**18, 10**18))
    (copy.source / "latest").symlink_to("sub/fit.csv")
    assert copy.run()
    assert copy.stream == FIXTURE.read_bytes()
    shutil.rmtree(copy.folder)

    assert copy.receive(0, frames(io.BytesIO(FIXTURE.read_bytes())))

    expect_whole(copy)


@pytest.mark.skipif(not release.is_available(), reason="needs the releases in git")
@pytest.mark.parametrize("commit", release.since(release.LEVEL_7))
@pytest.mark.parametrize("turns", [("receive", "send"), ("send", "receive")], ids=["up", "down"])
def test_each_version_resumes_the_copy_that_the_other_began(copy, tmp_path, commit, turns):
    release.export(commit, tmp_path)
    write(copy, "deep/large", 8 * MB)
    (copy.source / "latest").symlink_to("deep/large")
    copy.trees = {turns[0]: tmp_path}
    assert not copy.run(at(8, cut))

    copy.trees = {turns[1]: tmp_path}
    assert copy.run()

    expect_whole(copy)
    assert len(copy.stream) < 5 * MB


@pytest.mark.parametrize(
    "record",
    [
        {"op": "file", "path": "../../../outside/x", "size": 0},
        {"op": "directory", "path": ".."},
        {"op": "link", "path": "./././x", "target": "../../other"},
    ],
)
def test_a_record_that_leads_outside_is_refused(copy, tmp_path, record):
    frame = wire.frame(False, json.dumps(record | {"bytes": 0}).encode() + b"\n")

    assert not copy.receive(0, [({}, frame)])

    assert not tree(tmp_path / "outside")
    assert not tree(copy.hidden)
