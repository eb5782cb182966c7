"""The worker that receives a tree of inputs, on real files and disks."""

import os
import shutil
import stat
import tarfile
import time
from random import Random

import pytest

from edgek.storage.inputs import on_disk
from edgek.storage.inputs.basis import Basis
from edgek.storage.inputs.listing import Listing
from edgek.storage.worker.transfer import digest_file
from edgek.storage.worker.wire import PIECE
from tests.support.paths import FIXTURES
from tests.support.storage import disks
from tests.support.storage.input_trees import Transfer, listing_of, rot

MB = 1 << 20


@pytest.fixture
def folder(tmp_path):
    (folder := tmp_path / "folder").mkdir()
    (folder / "data").write_bytes(Random(1).randbytes(8 * MB))
    (folder / "fit.py").write_text("first")
    return folder


@pytest.fixture
def owner(tmp_path):
    (tmp_path / "state").mkdir()
    return tmp_path / "state" / "inputs" / "ana_u1"


@pytest.fixture
def disk(tmp_path, owner):
    if reason := disks.lacking():
        pytest.skip(reason)
    disk = disks.Disk(tmp_path / "state", tmp_path / "disk.img")
    disk.create(64 * MB)
    yield disk
    disk.remove()


def arrive(owner, folder, **how):
    transfer = Transfer(owner, folder, **how)
    assert transfer.failure is None
    assert listing_of(transfer.files) == listing_of(folder)
    return transfer


def change(folder, rng):
    paths = sorted(folder.rglob("*"))
    directories = [folder, *(it for it in paths if it.is_dir() and not it.is_symlink())]
    files = [it for it in paths if it.is_file() and not it.is_symlink()]
    new = rng.choice(directories) / rng.choice(["a", "-b\n", "é", "\udcff", "draft"])
    if os.path.lexists(new):
        shutil.rmtree(new) if new in directories else new.unlink()
        return
    match rng.choice(["folder", "link", "file", "copy", "patch", "mode"] if files else ["file"]):
        case "folder":
            new.mkdir()
        case "link":
            new.symlink_to(rng.choice(["a", "..", "none"]))
        case "file":
            new.write_bytes(rng.randbytes(rng.choice([0, 1, 4096, 70_000, MB + 1])))
        case "copy":
            shutil.copy(rng.choice(files), new)
        case "patch":
            with rng.choice(files).open("r+b") as file:
                file.seek(rng.randrange(2 * MB))
                file.write(rng.choice([bytes, rng.randbytes])(rng.randrange(200_000)))
                file.truncate(rng.choice([file.tell(), 2 * MB]))
        case "mode":
            rng.choice(files).chmod(rng.choice([0o600, 0o700]))


@pytest.mark.parametrize("seed", range(3))
def test_each_version_arrives_whole_through_kills_and_changes_no_older_one(owner, folder, seed):
    rng, versions = Random(seed), {}
    for _ in range(5):
        for _ in range(6):
            change(folder, rng)
        transfer = Transfer(owner, folder, cut_at=rng.randrange(MB))
        if not transfer.tree.exists():
            arrive(owner, folder)
        versions[transfer.files] = listing_of(folder)

    assert {files: listing_of(files) for files in versions} == versions


def test_anybody_can_read_the_files_but_nobody_else_the_namespaces_directory(owner, folder):
    (folder / "sub").mkdir(0o700)
    (folder / "sub/empty").touch(0o600)
    (folder / "fit.py").chmod(0o4700)

    files = arrive(owner, folder).files

    names = (".", "sub", "sub/empty", "data", "fit.py", "../..")
    modes = [stat.S_IMODE((files / name).stat().st_mode) for name in names]
    assert modes == [0o755, 0o755, 0o644, 0o644, 0o755, 0o700]


def test_a_changed_script_among_many_files_costs_little(owner, folder):
    for number in range(2000):
        (folder / f"sample-{number}").write_text(str(number))
    first = arrive(owner, folder)
    (folder / "fit.py").write_text("second")
    (folder / "data").rename(folder / "renamed")

    second = arrive(owner, folder)

    assert second.sent < 30_000
    assert (second.files / "renamed").samefile(first.files / "data")
    assert not (owner / on_disk.INCOMING).exists()


def test_of_a_large_file_only_the_changed_blocks_travel(owner, folder):
    arrive(owner, folder)
    with (folder / "data").open("ab") as data:
        data.write(b"one more row")

    assert arrive(owner, folder).sent < 1000


def test_an_upload_resumes_although_the_folder_has_changed(owner, folder):
    assert not Transfer(owner, folder, cut_at=6 * MB).tree.exists()
    (folder / "fit.py").write_text("second")

    assert arrive(owner, folder).sent < 4 * MB


def test_a_damaged_file_of_an_older_tree_is_not_inherited(owner, folder):
    (arrive(owner, folder).files / "fit.py").write_text("FIRST")
    (folder / "new").touch()

    arrive(owner, folder)


def test_the_first_tree_of_a_day_reads_the_files_that_it_shares(owner, folder):
    first = arrive(owner, folder)
    two_days_ago = time.time() - 2 * 86400
    os.utime(first.files / "fit.py", (two_days_ago - 1, two_days_ago - 1))
    os.utime(first.tree / on_disk.LISTING, (two_days_ago, two_days_ago))
    rot(first.files / "fit.py", "FIRST")
    (folder / "new").touch()

    arrive(owner, folder)


def test_a_later_tree_of_that_day_reads_none(owner, folder, monkeypatch):
    first = arrive(owner, folder)
    monkeypatch.setattr(time, "time_ns", lambda: (first.tree / on_disk.LISTING).stat().st_mtime_ns)
    for file in first.files.iterdir():  # They may be of the listing's tick.
        os.utime(file, (1, 1))
    monkeypatch.delattr(digest_file, "digest_of")

    files = Basis(owner, ()).files

    assert [place.has(content) for content, place in files.items()] == [True, True]


@pytest.mark.parametrize("content", ["other", "", "longer than listed"])
def test_a_file_that_differs_from_the_listing_is_refused(owner, folder, content):
    listing = listing_of(folder)
    (folder / "fit.py").write_text(content)

    transfer = Transfer(owner, folder, listing)

    assert transfer.failure["message"] == "'fit.py' changed while it was sent"
    assert not on_disk.trees(owner)


def test_a_piece_beyond_its_file_is_not_written(owner, folder):
    (folder / "data").unlink()

    def moved(data):
        return data.replace(PIECE.pack(0, 5) + b"first", PIECE.pack(1 << 40, 5) + b"first")

    assert "changed while" in Transfer(owner, folder, alter=moved).failure["message"]
    assert [it.stat().st_size for it in (owner / on_disk.INCOMING).iterdir()] == [5]


def test_a_listing_that_has_another_digest_is_refused(owner, folder):
    transfer = Transfer(owner, folder, digest=f"sha256:{'0' * 64}")

    assert "list of the inputs' files is damaged" in transfer.failure["message"]
    assert transfer.sent < 1000


def test_a_tree_over_the_quota_is_refused_before_its_bytes(owner, folder):
    transfer = Transfer(owner, folder, quota="disk", quota_bytes=8 * MB)

    assert transfer.failure["message"].startswith("exceeded quota: disk")
    assert transfer.sent < 1000


def test_folders_count_against_the_quota_in_each_tree(owner, tmp_path):
    for number in range(150):
        (tmp_path / "empty" / str(number)).mkdir(parents=True)
    quota = {"quota": "disk", "quota_bytes": MB}
    counted = [on_disk.digest_of(arrive(owner, tmp_path / "empty", **quota).tree)]
    (tmp_path / "empty" / "more").mkdir()

    transfer = Transfer(owner, tmp_path / "empty", counted=counted, **quota)

    assert transfer.failure["message"].startswith("exceeded quota: disk")


def test_unfinished_uploads_do_not_pile_up_beyond_the_quota(owner, folder):
    for seed in range(3):
        (folder / "data").write_bytes(Random(seed).randbytes(8 * MB))
        Transfer(owner, folder, cut_at=6 * MB, quota="disk", quota_bytes=9 * MB)

    assert sum(it.stat().st_size for it in (owner / on_disk.INCOMING).iterdir()) < 9 * MB


def test_a_tree_that_would_make_the_disk_short_is_refused_before_its_bytes(owner, folder, disk):
    transfer = Transfer(owner, folder, reserve_bytes=shutil.disk_usage(disk.place).free - MB)

    assert transfer.failure["full"]
    assert transfer.sent < 1000


def test_a_power_cut_leaves_no_part_of_a_tree_and_keeps_a_whole_one(owner, folder, disk):
    Transfer(owner, folder, cut_at=6 * MB)
    disk.cut_power()
    disk.power_on()
    assert not on_disk.trees(owner)

    transfer = arrive(owner, folder)
    disk.cut_power()
    disk.power_on()
    assert listing_of(transfer.files) == Listing.parse(on_disk.read_pages(transfer.tree))


def test_a_stored_tree_has_the_name_that_its_files_get_today_and_is_a_basis(owner, tmp_path):
    with tarfile.open(FIXTURES / "inputs" / "v1.tar") as archive:
        archive.extractall(owner, filter="data")
    (tree,) = on_disk.trees(owner)
    assert listing_of(tree / on_disk.FILES) == Listing.parse(on_disk.read_pages(tree))
    folder = shutil.copytree(tree / on_disk.FILES, tmp_path / "next", symlinks=True)
    (folder / "new").touch()

    assert (arrive(owner, folder).files / "fit.sh").samefile(tree / on_disk.FILES / "fit.sh")
