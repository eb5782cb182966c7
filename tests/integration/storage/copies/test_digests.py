"""A restore point has the digest of each file, and a changed byte is never restored unnoticed."""

import os
import random
import time

import pytest

from edgek.errors import Conflict
from edgek.storage.copies.interface import copy_name
from edgek.storage.worker.transfer import damage, digest_file
from edgek.storage.worker.transfer.generation import DIGEST_LOG, DIGESTS
from tests.integration.storage.copies.copying import MIB, pair, pytestmark, tree  # noqa: F401
from tests.integration.storage.copies.digested import actual, digests
from tests.integration.storage.copies.point_project import Project
from tests.support.storage.copy_workers import Broken, Point
from tests.support.storage.damaging import flip

SETTLED_S = 0.07  # A file that changed more recently is compared by content in any case.
FILES = ["dir/a", "dir/b", "large", "odd\n\udcff", "sparse", "twin", "zeros"]


@pytest.fixture
def source(tmp_path):
    top = tmp_path / "source"
    (top / "dir").mkdir(parents=True)
    for name in ("dir/a", "dir/b", "odd\n\udcff"):
        (top / name).write_text("balance=100")
    (top / "twin").hardlink_to(top / "dir/b")
    (top / "large").write_bytes(os.urandom(2 * MIB + 1))
    (top / "zeros").write_bytes(bytes(MIB + 5))
    with (top / "sparse").open("wb") as file:
        file.seek(3 * MIB + 9)
        file.write(b"x")
        file.truncate(100 << 30)
    (top / "link").symlink_to("large")
    time.sleep(SETTLED_S)
    return top


def take(source, number, *, basis=None, completes=True, **hooks):
    point = Point(
        source, source.parent / "class", f"snapshot-u-{number}", basis.name if basis else ""
    )
    point.records_digests = True
    assert point.renew(**hooks)["has_digests"]
    if completes:
        point.ask("complete_digests")
    return point


def damaged(point):
    problems = damage.Damage(str(point.data().parent)).problems
    return {os.fsdecode(path.removeprefix(b"data/")) for path in problems}


def test_a_transfer_hashes_what_passes_and_the_rest_is_read_afterwards(source):
    point = take(source, 1, completes=False, paused=lambda: (source / "late").write_text("x"))
    assert digests(point).keys() == {*FILES} - {"twin"}
    point.ask("complete_digests")
    assert digests(point) == actual(source)
    assert not (point.data().parent / DIGEST_LOG).exists()


def test_a_shared_file_inherits_its_digest_and_so_shows_an_earlier_flip(source):
    first = take(source, 1)
    flip(first.data() / "large", 5)
    second = take(source, 2, basis=first)
    assert digests(second) == actual(source)
    second.ask("check_contents")
    assert damaged(second) == damaged(first) == {"large"}

    third = take(source, 3, basis=second)
    assert (third.data() / "large").read_bytes() == (source / "large").read_bytes()
    assert third.ask("check_contents")["compared"] == len(FILES)
    assert not damaged(third)


@pytest.mark.parametrize("seed", range(3))
def test_digests_follow_every_kind_of_change(source, seed):
    rng = random.Random(seed)
    (source / "sparse").unlink()

    def change():
        for _ in range(4):
            path, other = (source / name for name in rng.sample([*FILES, "new"], 2))
            kind = rng.choice(["remove", "write", "patch", "link", "rename"])
            if kind == "patch" and path.exists():
                with path.open("r+b") as file:
                    file.write(rng.randbytes(3))
                continue
            path.unlink(missing_ok=True)
            if kind == "write":
                path.write_bytes(rng.randbytes(rng.choice([0, 9, 5000])) + bytes(4100))
            elif kind == "link" and other.exists():
                path.hardlink_to(other)
            elif kind == "rename" and other.exists():
                other.rename(path)

    point = None
    for number in range(3):
        change()
        point = take(source, number, basis=point, completes=False, paused=change)
        if rng.random() < 0.5:  # A second round of the same point
            point = take(source, number, basis=point, completes=False, paused=change)
        assert digests(point).items() <= actual(point.data()).items()
        point.ask("complete_digests")
        assert digests(point) == actual(point.data()) == actual(source)


def test_a_renewed_snapshot_keeps_no_digest_of_its_former_files(source):
    take(source, 1)
    (source / "dir/a").write_text("balance=250")
    assert digests(take(source, 1)) == actual(source)


def test_a_restore_checks_only_what_it_will_write_and_again_as_it_writes(source):
    point = take(source, 1)
    for name in ("dir/a", "large"):
        flip(point.data() / name, 8)
    (source / "dir/a").write_text("balance=250")
    with pytest.raises(Broken, match="other contents than were copied: 'dir/a'"):
        point.survey()
    assert damaged(point) == {"dir/a"}

    (source / "large").write_text("changed after the check")
    present = take(source, 2, basis=point)
    with pytest.raises(Broken, match="'large' has other contents in the point"):
        point.rewind(present, left_out=["dir/a"])
    assert damaged(point) == {"dir/a", "large"}
    assert not [path for path in source.iterdir() if "large" in path.name or "edgek" in path.name]
    present.rewind(None)
    assert (source / "large").read_text() == "changed after the check"


def test_a_live_file_that_has_rotted_is_named_and_then_rewritten(source):
    point = take(source, 1)
    assert point.ask("check_contents", live=str(source))["differing"]["count"] == 0
    # No call changes a file without its ctime, so the copy gets the other contents instead.
    flip(point.data() / "dir/a", 8)
    with (point.data().parent / DIGESTS).open("wb") as file:
        writer = digest_file.Writer(file)
        for name, digest in sorted(actual(point.data()).items()):
            writer.add(b"data/" + os.fsencode(name), digest)
        writer.close()
    assert point.ask("check_contents", live=str(source))["differing"]["first"] == ["dir/a"]
    assert not damaged(point)
    point.rewind(take(source, 2, basis=point), is_just_saved=True)
    assert (source / "dir/a").read_bytes() == (point.data() / "dir/a").read_bytes()


def test_a_check_does_not_read_again_what_the_last_point_shares(source):
    first = take(source, 1)
    second = take(source, 2, basis=first)
    second.ask("check_contents")
    flip(first.data() / "large", 0)
    first.ask("check_contents", checked=second.name)
    assert not damaged(first)
    first.ask("check_contents")
    assert damaged(first) == {"large"}
    flip(first.data() / "large", 0)
    first.ask("check_contents")
    assert not damaged(first)


def test_a_point_without_digests_is_restored_and_counts_as_not_compared(source):
    point = Point(source, source.parent / "class", "snapshot-u-1")
    assert "has_digests" not in point.renew()
    point.ask("complete_digests")
    answer = point.ask("check_contents")
    assert (answer["compared"], answer["without_digest"]) == (0, len(FILES))
    (source / "dir/a").write_text("balance=250")
    present = take(source, 2, basis=point)
    assert digests(present) == actual(source)
    point.rewind(present)
    assert (source / "dir/a").read_text() == "balance=100"


async def test_a_rotten_file_is_named_before_anything_stops_and_then_left_out(pair):  # noqa: F811
    project = Project(pair)
    for name in ("ledger", "notes"):
        (project.live / name).write_text("balance=100")
    await project.take("one")
    await project.volumes.copies.checks.complete_digests(copy_name(project.uid, "one"))
    flip(await project.path("one") / "ledger", 8)
    for name in ("ledger", "notes"):
        (project.live / name).write_text("balance=250")
    with pytest.raises(Conflict, match="'ledger' has other contents than were copied") as refusal:
        await project.survey("one")
    project.volumes.damage.agree(refusal.value.facts["damage"], None)
    await project.take("present")
    await project.begin_restore("one", "present")
    await project.restored()
    assert (project.live / "ledger").read_text() == "balance=250"
    assert (project.live / "notes").read_text() == "balance=100"


async def test_a_restore_of_one_path_compares_its_contents_and_no_others(pair):  # noqa: F811
    project = Project(pair)
    (project.live / "books").mkdir()
    for name in ("books/ledger", "notes"):
        (project.live / name).write_text("balance=100")
    await project.take("one")
    await project.volumes.copies.checks.complete_digests(copy_name(project.uid, "one"))
    gate, data = project.volumes.damage, await project.path("one")
    flip(data / "books/ledger", 8)
    assert await gate.check(data, "that point", replaces=True, within="notes") == []
    for path in ("books/ledger", "books"):
        with pytest.raises(Conflict, match="'books/ledger' has other contents than were copied"):
            await gate.check(data, "that point", replaces=True, within=path)
