"""What a mount's type and options say about its features."""

import pytest

from edgek.storage.layout.file_systems import features, of_pool
from edgek.storage.layout.mounts import HostMount

ALL = {"locks": True, "hard_links": True, "reflinks": True}


def mount(type_, *options, device="8:1"):
    return HostMount("/mnt", type_, "source", options, device)


@pytest.mark.parametrize(
    ("disk", "found", "wanted"),
    [
        (mount("exfat"), {}, (True, True, False, False)),
        (mount("xfs"), {}, (True, True, True, None)),
        (mount("nfs4", "local_lock=none"), {}, (True, True, None, None)),
        (mount("nfs", "nolock"), ALL, (True, False, True, True)),
        (mount("cifs"), ALL, (None, None, True, True)),
        (mount("cifs", "nobrl"), {}, (None, False, None, None)),
        (mount("fuse.sshfs"), {}, (None, None, None, None)),
    ],
)
def test_what_is_not_certain_is_unknown(disk, found, wanted):
    assert tuple(features(disk, disk, found, shared=False).values()) == wanted


def test_bindfs_keeps_only_the_hard_links_of_the_disk_below():
    view = mount("fuse", device="0:50")
    for disk, links in ((mount("btrfs"), True), (mount("exfat"), False)):
        assert tuple(features(disk, view, {}, shared=False).values()) == (None, True, links, False)


def test_the_locks_of_fuse_are_not_promised_between_nodes():
    disk = mount("fuse.sshfs")
    assert features(disk, disk, ALL, shared=True)["locks"] is None


@pytest.mark.parametrize(
    ("policy", "ignores", "second", "wanted"),
    [
        ("mfs", "false", "xfs", True),
        ("epmfs", "false", "xfs", None),
        ("epmfs", "true", "xfs", True),
        ("mfs", "false", "exfat", None),
        ("", "", "xfs", None),
    ],
)
def test_a_pool_has_hard_links_only_if_they_work_everywhere(policy, ignores, second, wanted):
    settings = {"func.create": policy, "ignorepponrename": ignores}
    assert of_pool(settings, [mount("ext4"), mount(second)]).get("hard_links") is wanted
