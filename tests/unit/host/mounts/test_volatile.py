"""Which places lose their files at a boot, by the mount tables of real kinds of hosts."""

from pathlib import Path

import pytest

from edgek.host.mounts.table import Table
from edgek.host.mounts.volatile import medium_of
from edgek.util.mountinfo import parse

STATE = Path("/var/lib/edgek")
DISK = "/ ext4 /dev/sda2 rw"
OVERLAYROOT = "/ overlay overlayroot rw,lowerdir=/media/root-ro,upperdir=/media/root-rw/overlay"
HIDDEN = "/ overlay overlay rw,lowerdir=/lower,upperdir=/upper/data,workdir=/upper/work"
IN_MEMORY = "an overlay whose changes are on a tmpfs"


def table(*mounts: str) -> Table:
    lines = ""
    for number, mount in enumerate(mounts, 1):
        point, rest = mount.split(" ", 1)
        lines += f"{number} {min(number - 1, 1)} 0:{number} / {point} rw - {rest}\n"
    return Table(parse(lines))


@pytest.mark.parametrize(
    ("mounts", "medium"),
    [
        ((DISK, "/run tmpfs tmpfs rw", "/var/lib/edgek-other tmpfs tmpfs rw"), ""),
        ((DISK, "/var/lib tmpfs tmpfs rw"), "a tmpfs"),
        ((DISK, "/var ext4 /dev/zram1 rw"), "a zram device"),
        (("/ rootfs rootfs rw",), "a rootfs"),
        ((OVERLAYROOT, "/media/root-rw tmpfs tmpfs-root rw"), IN_MEMORY),
        ((OVERLAYROOT, "/media/root-rw ext4 /dev/sda3 rw"), ""),
        ((OVERLAYROOT, "/media/root-rw tmpfs t rw", "/var/lib/edgek ext4 /dev/sda1 rw"), ""),
        ((HIDDEN,), "an overlay whose changes are on no mounted disk"),
    ],
)
def test_on_a_machine(mounts, medium):
    assert medium_of(STATE, table(*mounts), is_container=False) == medium


def test_a_containers_root_lasts_but_not_what_it_mounts_from_memory():
    assert medium_of(STATE, table(HIDDEN), is_container=True) == ""
    own = table(HIDDEN, "/run tmpfs t rw", "/var overlay o rw,lowerdir=/srv,upperdir=/run/upper")
    assert medium_of(STATE, own, is_container=True) == IN_MEMORY
