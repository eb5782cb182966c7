"""A stored copy is compared with its listing, and its damage passes into no later copy."""

import json
import os
import socket
import subprocess
import time
from contextlib import chdir

import pytest

from edgek.storage.copies.workers import worker_command
from edgek.storage.worker.transfer import damage as comparison
from edgek.storage.worker.transfer import repairs
from edgek.storage.worker.transfer.skipped import write_skipped
from tests.integration.storage.copies.copying import MIB, tree
from tests.support import privileges, release
from tests.support.storage.copy_workers import Point, Replica
from tests.support.storage.damaging import KINDS, damage

pytestmark = pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())


@pytest.fixture
def source(tmp_path):
    """A volume with a file, a directory and a hard link for each kind of damage."""
    top = tmp_path / "source"
    for kind in KINDS:
        (top / f"{kind}.d/below").mkdir(parents=True)
        (top / f"{kind}.d/below/file").write_text(kind)
        (top / f"{kind}\n\udcff").write_text(kind)
        (top / f"{kind}.first").write_text(kind)
        (top / f"{kind}.second").hardlink_to(top / f"{kind}.first")
    (top / "large").write_bytes(os.urandom(MIB + 1))
    (top / "link").symlink_to("nowhere")
    os.mkfifo(top / "fifo")
    with chdir(top), socket.socket(socket.AF_UNIX) as server:
        server.bind("socket")
    time.sleep(0.07)  # A file that changed more recently is compared by content in any case.
    return top


def damage_all(data):
    names = ("{}.d", "{}\n\udcff", "{}.first")
    return {damage(data / name.format(kind), kind) for kind in KINDS for name in names}


def found(copy):
    problems = comparison.Damage(str(copy.data().parent)).problems
    return {copy.data().parent / os.fsdecode(path) for path in problems}


def overwrite(path):
    with path.open("r+b") as file:
        file.write(b"rot")


def test_the_comparison_names_each_kind_of_damage_and_changes_nothing(source, tmp_path):
    replica = Replica(source, tmp_path / "class")
    replica.renew()
    answer = comparison.compare(str(replica.place))
    assert (answer["compared"], answer["count"]) == (len(list(source.rglob("*"))) + 1, 0)

    damaged = damage_all(replica.data())
    before = tree(replica.place)
    assert damaged <= found(replica)
    assert all(path.name.startswith((*KINDS, "stray", "below", "file")) for path in found(replica))
    answer = comparison.compare(str(replica.place))
    assert (answer["count"], len(answer["first"])) == (len(found(replica)), 10)
    assert ("chmod\n\udcff", comparison.OTHER_ACCESS) in answer["first"]
    assert tree(replica.place) == before


def test_a_new_point_takes_what_is_damaged_from_the_volume(source, tmp_path):
    first = Point(source, tmp_path / "class", "snapshot-1")
    first.renew()
    damage_all(first.data())
    overwrite(first.data() / "large")
    before = tree(first.data())

    second = Point(source, tmp_path / "class", "snapshot-2", first.name)
    second.renew()
    assert tree(second.data()) == tree(source)
    assert not found(second)
    assert tree(first.data()) == before
    shared = "add.d/below/file"
    assert (second.data() / shared).samefile(first.data() / shared)


def test_a_replica_is_repaired_on_request_and_counts_as_damaged_until_then(source, tmp_path):
    replica = Replica(source, tmp_path / "class")
    replica.renew()
    (source / "new").touch()
    replica.renew()
    damaged = damage_all(replica.data())
    rotten = replica.data() / "large"
    status = rotten.stat()
    overwrite(rotten)
    os.utime(rotten, ns=(status.st_atime_ns, status.st_mtime_ns))
    (witness := tmp_path / "witness").hardlink_to(rotten)

    repairs.refetch(str(replica.place), ["large"])
    assert damaged <= found(replica)
    for number in range(3):  # The later passes start from the spare.
        replica.renew()
        assert tree(replica.data()) == tree(source)
        assert not repairs.to_refetch(str(replica.data().parent))
        (source / f"new-{number}").touch()
    assert witness.read_bytes().startswith(b"rot")


def copy_with_release(source, directory):
    """Make a replica and two points with the workers of the release in which this runs."""
    from pathlib import Path

    from tests.support.storage.copy_workers import Point, Replica

    copies = [Replica(Path(source), Path(directory))]
    copies += (
        Point(Path(source), Path(directory), f"snapshot-{n}", "snapshot-1" * (n > 1))
        for n in (1, 2)
    )
    for number, copy in enumerate([copies[0], *copies]):
        Path(source, "add.first").write_text(f"version {number}")
        copy.renew()
    return [str(copy.place) for copy in copies]


@pytest.mark.skipif(not release.is_available(), reason="the git history is missing")
def test_the_copies_of_the_last_release_raise_no_false_alarm(source, tmp_path):
    os.lchown(source / "link", 7, 8)
    (source / "large").chmod(0o6750)
    with (source / "open").open("w"):
        places = release.call(
            release.LAST, tmp_path, copy_with_release, str(source), str(tmp_path / "class")
        )
    for place in places:
        answer = comparison.compare(place)
        assert (answer["compared"], answer["first"]) == (len(list(source.rglob("*"))) + 1, [])


@pytest.mark.parametrize("record", ["listing", "skipped"])
@pytest.mark.parametrize("is_checked", [True, False])
def test_a_pass_renews_a_replica_whose_listing_cannot_be_read(source, tmp_path, record, is_checked):
    replica = Replica(source, tmp_path / "class")
    replica.renew()
    damage_all(replica.data())
    write_skipped(replica.data().parent, {b"data/large": {b"security.NTACL"}})
    os.truncate(replica.data().with_name(record), 40)
    assert comparison.compare(str(replica.place))["first"] == [(".", comparison.NO_LISTING)]

    if is_checked:
        repairs.refetch(str(replica.place), [])
    replica.renew()
    assert tree(replica.data()) == tree(source)
    assert not found(replica)


def test_damage_in_the_spare_tree_does_not_return_after_a_check(source, tmp_path):
    replica = Replica(source, tmp_path / "class")
    for number in range(6):
        (source / f"new-{number}").touch()
        replica.renew()
        if number == 2:  # The next pass makes this tree the spare.
            (replica.data() / "remove.d/below/file").unlink()
        elif number == 3:
            assert not comparison.compare(str(replica.place))["count"]
        elif number > 3:
            assert tree(replica.data()) == tree(source)


def test_the_files_of_a_missing_directory_hide_no_other_damage(source, tmp_path):
    for number in range(comparison.SHOWN_MAX):
        (source / f"add.d/{number}").touch()
    replica = Replica(source, tmp_path / "class")
    replica.renew()
    for name in ("add.d", "large"):
        damage(replica.data() / name, "remove")
    first = comparison.compare(str(replica.place))["first"]
    assert first[:2] == [("add.d", comparison.MISSING), ("large", comparison.MISSING)]


@pytest.mark.parametrize("record", ["listing", "skipped"])
def test_a_point_with_an_unreadable_record_blocks_no_new_one(source, tmp_path, record):
    first = Point(source, tmp_path / "class", "snapshot-1")
    first.renew()
    first.data().with_name(record).write_text("garbled")
    job = {"folder": str(source), "only": "", "basis": str(first.data().parent), "left_out": []}
    cost = json.loads(subprocess.check_output(worker_command("snapshot_cost", **job)))
    assert cost["written_bytes"] == cost["size_bytes"] > MIB

    second = Point(source, tmp_path / "class", "snapshot-2", first.name)
    second.renew()
    assert tree(second.data()) == tree(source)
