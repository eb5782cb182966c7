"""The real workers compare a replica's contents with the live files, by their digests."""

import json
import mmap
import os
import subprocess
import time

import pytest

from edgek.storage.copies.workers import worker_command
from edgek.storage.worker import wire
from edgek.storage.worker.folders import contents
from edgek.storage.worker.folders.contents import PIECE_BYTES
from edgek.storage.worker.transfer import repairs
from tests.support import privileges
from tests.support.storage.copy_workers import Replica

pytestmark = pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
ODD = "odd `\n\udcff"


@pytest.fixture
def replica(tmp_path):
    source = tmp_path / "source"
    (source / "a").mkdir(parents=True)
    for name in ("a/photo", "a.b", ODD, "mapped"):
        (source / name).write_text("content " * 1000)
    (source / "link").symlink_to("/etc/passwd")
    os.mkfifo(source / "fifo")
    (tmp_path / "disk").mkdir()
    return Replica(source, tmp_path / "disk")


def renew(replica):
    time.sleep(0.07)  # A file that changed more recently is read again by the next pass.
    replica.renew()


def query(do, more, **job):
    argv = worker_command(do, has_input=True, **job)
    done = subprocess.run(argv, input=wire.message("input", job=more), capture_output=True)
    assert not done.returncode, done.stderr
    return json.loads(done.stdout)


def digests(replica, tenth=None, only=None):
    pieces, after = [], None
    while step := contents.digests(str(replica.place), tenth, only, after):
        pieces += step
        after = step[-1][:2]
    return pieces


def not_same(replica):
    job = {"tenth": None, "only": None, "after": None}
    pieces = query("digests", job, place=str(replica.place))
    assert b"content" not in json.dumps(pieces).encode()
    outcomes = query("compare_digests", {"pieces": pieces}, source=str(replica.source))
    pairs = zip(pieces, outcomes, strict=True)
    return {piece[0]: outcome for piece, outcome in pairs if outcome != "same"}


def rot(path, offset=0):
    before = path.stat()
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(b"rot")
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def test_rot_in_a_replica_outlasts_passes_until_the_file_is_fetched_anew(replica):
    renew(replica)
    assert not_same(replica) == {}
    rot(replica.data() / ODD)
    assert not_same(replica) == {ODD: "differs"}

    (replica.source / "new").write_text("It makes a new generation.")
    repairs.refetch(str(replica.place), [])  # as for other files that differ from the listing
    renew(replica)
    assert (replica.data() / ODD).read_text().startswith("rot")
    assert [piece[0] for piece in digests(replica, only=[(ODD, 0)])] == [ODD]

    repairs.refetch(str(replica.place), [ODD])
    renew(replica)
    assert not_same(replica) == {}


def test_a_changed_or_removed_live_file_is_no_difference(replica):
    renew(replica)
    rot(replica.source / "a.b")  # It gets a new ctime.
    (replica.source / ODD).unlink()
    (replica.source / "a").rename(replica.source / "b")
    (replica.source / "a").symlink_to("b")  # No link is followed.

    assert not_same(replica) == dict.fromkeys(("a.b", ODD, "a/photo"), "changed")


def test_a_hidden_write_to_a_dirty_mapped_page_is_found_once_the_file_is_closed(replica):
    # The pages of a tmpfs stay dirty, and the sender cannot see the programs of other users.
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", replica.source], check=True)
    blind = ["unshare", "--pid", "--kill-child", "--mount-proc"]
    replica.command = lambda do, **job: blind * (do == "send") + worker_command(do, **job)
    try:
        (path := replica.source / "mapped").write_text("content")
        with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
            mapped[:3] = b"one"
            renew(replica)
            mapped[:3] = b"two"
            assert not_same(replica) == {"mapped": "open"}
        renew(replica)
        assert not_same(replica) == {"mapped": "differs"}
    finally:
        subprocess.run(["umount", "--lazy", replica.source], check=True)


def test_the_tenths_share_out_all_pieces_also_those_of_one_large_file(replica, monkeypatch):
    with (replica.source / "large").open("wb") as file:
        file.write(bytes(8192))  # The replica has a hole for these zeros.
        file.truncate(20 * PIECE_BYTES)
    renew(replica)
    every = digests(replica)
    assert not_same(replica) == {}
    monkeypatch.setattr(contents, "STEP_S", -1)  # Each step ends after one piece.

    tenths = [digests(replica, tenth) for tenth in range(10)]

    assert len(contents.digests(str(replica.place), None, None, None)) == 1
    assert sorted(piece for tenth in tenths for piece in tenth) == sorted(every)
    assert len(every) == 24
    assert [sum(piece[0] == "large" for piece in tenth) for tenth in tenths] == [2] * 10
    rot(replica.data() / "large", 19 * PIECE_BYTES)
    assert not_same(replica) == {"large": "differs"}


def test_a_check_writes_nothing_and_leaves_out_what_the_listing_shows_as_damaged(replica):
    renew(replica)
    os.truncate(replica.data() / "a.b", 1)
    files = [top / "a/photo" for top in (replica.source, replica.data())]
    before = [(file.stat().st_atime_ns, file.stat().st_ctime_ns) for file in files]

    assert not_same(replica) == {}

    assert [(file.stat().st_atime_ns, file.stat().st_ctime_ns) for file in files] == before
