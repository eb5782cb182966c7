"""What a mount table says of disks and views, and which disks a path needs."""

from pathlib import Path

import pytest

from edgek.host.install.grants.text import unit_name
from edgek.host.mounts import table
from edgek.host.mounts.folders import VIEWS, Folder
from edgek.host.mounts.seen_disks import SeenDisks
from edgek.storage.layout import mounts
from edgek.storage.local.host_disks import expected
from edgek.util import mountinfo

FIXTURES = Path(__file__).parents[4] / "fixtures"
APP = Folder(Path("/srv/app"), 0, (0,), (0,), "/", keeps_owners=True)
ROOT = "1 0 8:1 / / rw - ext4 /dev/sda1 rw"
VIEW = f"2 1 8:1 /srv/app {APP.view(0)} rw,idmapped shared:4 - ext4 /dev/sda1 rw"
DATA = "3 1 8:17 / /srv/app/data rw - ext4 /dev/sdb1 rw"


def read(*lines):
    return table.Table(mountinfo.parse("".join(f"{line}\n" for line in (ROOT, *lines))))


def test_a_directory_on_itself_and_an_automount_are_no_disks():
    found = read(
        "2 1 8:1 /mnt /mnt rw - ext4 /dev/sda1 rw",  # as the agent's sandbox has it
        "3 2 0:9 / /mnt/nas rw - autofs systemd-1 rw",
        r"4 2 8:1 /var/disk /mnt/a\040b rw - ext4 /dev/sda1 rw",
    )
    points = ("/", "/mnt", "/mnt/nas", "/mnt/a b")
    assert [found.has_disk_at(Path(point)) for point in points] == [True, False, False, True]


def test_a_mount_that_a_later_disk_hides_does_not_count():
    found = read(DATA, "4 1 8:33 / /srv rw - ext4 /dev/sdc1 rw")
    assert found.holding(Path("/srv/app/data")).device == "8:33"
    assert found.below(APP.path) == []


def test_a_view_is_stale_only_for_the_paths_that_a_new_mount_concerns():
    assert APP.is_stale(read())
    assert not APP.is_stale(read(VIEW))
    late = read(VIEW, DATA)
    paths = (APP.path, APP.path / "data/db", APP.path / "config")
    assert [APP.is_stale(late, path) for path in paths] == [True, True, False]
    for device, is_stale in (("8:17", False), ("8:33", True)):
        part = f"4 2 {device} / {APP.view(0)}/data rw,idmapped - ext4 /dev/sdb1 rw"
        assert APP.is_stale(read(VIEW, DATA, part)) == is_stale
        assert APP.is_stale(read(VIEW, part))


def test_a_view_by_bindfs_is_stale_once_its_pool_is_mounted_anew():
    pool = "3 1 0:{} / /srv/app rw - fuse.mergerfs 1:2 rw"
    label = read(pool.format(50)).label(APP.path)
    view = f"4 1 0:51 / {APP.view(0)} rw - fuse {VIEWS}/tmp1/{label} rw"
    assert not APP.is_stale(read(pool.format(50), view))
    assert APP.is_stale(read(pool.format(52), view))


@pytest.mark.parametrize(
    ("path", "whole", "points"),
    [
        ("/srv/app/data/db", False, ["/srv/app/data"]),
        ("/srv/app/cd", False, ["/srv/app/cd"]),
        ("/srv/app", False, []),
        ("/srv/app", True, ["/srv/app/data", "/srv/app/usb"]),
        ("/srv/app/database", True, []),
    ],
)
def test_disks_below_a_path_are_expected_only_for_the_whole_tree(path, whole, points):
    named = mounts.parse_fstab(
        "LABEL=a /srv/app/data ext4 nofail\nLABEL=b /srv/app/cd iso9660 noauto\n"
        "/srv /srv none bind,shared\n"
    )
    assert expected(Path(path), whole, named, {Path("/srv/app/usb")}) == [*map(Path, points)]


@pytest.mark.parametrize("point", ["/mnt/usb", "/mnt/my-disk/é x", "/.data"])
def test_a_unit_names_its_mount_point(point):
    assert mounts.of_unit(unit_name(Path(point), "automount")).point == point


def test_the_stored_list_of_disks_is_read():
    seen = SeenDisks(FIXTURES)
    assert seen.all() == {Path("/mnt/usb")}
    assert seen.of_pool(Path("/mnt/pool")).all() == {Path("/mnt/disk1")}
    assert [seen.is_forgotten(Path(f"/mnt/{name}")) for name in ("old", "usb")] == [True, False]
