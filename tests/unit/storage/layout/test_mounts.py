"""Finding NFS exports and missing disks in mount tables."""

import pytest

from edgek.api.grant import Grant
from edgek.api.volume import NFSVolumeSource
from edgek.storage.layout import mounts

MOUNTINFO = r"""25 1 179:2 / / rw,noatime shared:1 - ext4 /dev/root rw
40 25 0:51 / /mnt/nas rw shared:9 - nfs4 NAS.lan:/export rw,vers=4.2,addr=192.0.2.5
41 25 0:51 / /mnt/my\040films rw - nfs4 nas.lan:/export/my\040films rw,addr=192.0.2.5
42 25 0:52 / /mnt/six rw - nfs [2001:db8::5]:/ rw,addr=2001:db8::5
43 40 8:1 / /mnt/nas/hidden rw - ext4 /dev/sda1 rw
44 25 0:53 / /mnt/auto rw - autofs systemd-1 rw,direct
45 25 0:54 / /mnt/ro ro - nfs4 nas.lan:/export/music ro,addr=192.0.2.5
"""
FSTAB = """
# /dev/sdc1 /srv ext4 defaults 0 2
/dev/root / ext4 defaults 0 1
/swapfile none swap sw 0 0
LABEL=ssd\t/mnt/ssd/  ext4 nofail 0 2
box:/data /mnt/auto nfs x-systemd.automount 0 0
nas.lan:/export /mnt/nas nfs defaults 0 0
"""
TABLES = mounts.MountTables(mounts.parse_mountinfo(MOUNTINFO), mounts.parse_fstab(FSTAB))


@pytest.mark.parametrize(
    ("server", "export", "path"),
    [
        ("nas.lan", "/export", "/mnt/nas"),
        ("nas.lan", "/export/a/b/", "/mnt/nas/a/b"),
        ("192.0.2.5", "/export/a", "/mnt/nas/a"),
        ("nas.lan", "/export/my films/old", "/mnt/my films/old"),
        ("nas.lan", "/export/music", "/mnt/nas/music"),  # a writable mount is preferred
        ("2001:db8::5", "/a", "/mnt/six/a"),
        ("box", "/data/a", "/mnt/auto/a"),
        ("nas.lan", "/exports", ""),
        ("nas.lan", "/export/../etc", ""),
        ("nas", "/export", ""),
    ],
)
def test_nfs_path(server, export, path):
    assert mounts.nfs_path(TABLES, NFSVolumeSource(server=server, path=export)) == path


def test_a_mount_that_another_hides_is_not_used():
    source = NFSVolumeSource(server="192.0.2.5", path="/export/hidden")
    assert mounts.nfs_path(TABLES, source) == ""


@pytest.mark.parametrize(
    ("path", "point"),
    [("/mnt/ssd", "/mnt/ssd"), ("/mnt/ssd/edgek", "/mnt/ssd"), ("/mnt/auto/a", "/mnt/auto"),
     ("/mnt/ssd2", ""), ("/srv/a", ""), ("/mnt/nas/a", "")],
)  # fmt: skip
def test_unmounted(path, point):
    assert mounts.unmounted(TABLES, path, {path: path}) == point


def test_a_granted_share_is_found_before_it_is_mounted():
    grant = Grant(type="share", name="six", options={"source": "[2001:db8::6]:/my films"})
    tables = mounts.MountTables([], [mounts.of_share(grant)])
    path = mounts.nfs_path(tables, NFSVolumeSource(server="2001:db8::6", path="/my films/a"))
    assert path == "/mnt/edgek-shares/six/a"
    assert mounts.unmounted(tables, path, {path: path}) == "/mnt/edgek-shares/six"
