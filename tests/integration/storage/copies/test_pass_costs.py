"""A pass handles what has changed, and its shortcuts survive accidents."""

import fcntl
import shutil
import subprocess
import sys
import time

import pytest

from tests.integration.storage.copies.copying import disk, tree
from tests.integration.storage.copies.library_passes import isolated, renew
from tests.site import photos
from tests.support import privileges
from tests.support.storage.copy_workers import Broken, Replica, mounted

pytestmark = pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
NO_WHOLE_MIRROR = "from edgek.storage.worker.transfer import spare; del spare.link_tree"
DIES_AT_LINK = "import os; os.link = lambda *_, **__: os._exit(9)"


@pytest.fixture
def replica(tmp_path):
    with disk(tmp_path / "ext4.img", "ext4", "100M") as place:
        replica = Replica(place / "source", place / "class")
        replica.command = isolated
        photos.make_library(replica.source, 300)
        time.sleep(0.1)
        replica.renew()
        yield replica


def test_neither_the_listing_nor_the_spare_is_handled_whole(replica):
    renew(replica, 0, first=NO_WHOLE_MIRROR)
    assert b'"changes"' in replica.stream
    assert len(replica.stream) < 8000
    assert tree(replica.place / "spare/data") == tree(replica.source)


def test_several_passes_ahead_walk_the_volume_once(replica):
    always_slow = "from edgek.storage.worker.transfer import receiver as r; "
    always_slow += "r.SHORT_PASS_S = r.LITTLE_BYTES = -1"
    shutil.rmtree(replica.directory)
    renew(replica, 0, first=always_slow)
    assert replica.asked.count(b'"last": false') > 1
    assert replica.walks() == 1


def test_a_pass_without_a_change_writes_nothing(replica):
    def times():
        return {path: path.lstat().st_ctime_ns for path in replica.directory.rglob("*")}

    def command(do, **job):
        return isolated(do, **job | ({"skips_unchanged": True} if do == "receive" else {}))

    replica.command = command
    before = times()
    assert "same_as" in replica.renew()
    assert times() == before
    renew(replica, 0)


@pytest.mark.long
def test_a_disk_that_is_mounted_inside_is_walked(replica):
    with disk(replica.source / "inner.img", "ext4", "8M") as inner:
        replica.renew(lambda: (inner / "new").write_text("new"))
    assert b'"changes"' not in replica.stream
    assert (replica.data() / inner.name / "new").read_text() == "new"


@pytest.mark.long
@pytest.mark.parametrize("is_removed", [False, True])
def test_a_spare_that_was_left_half_made_is_completed(replica, is_removed):
    if is_removed:
        shutil.rmtree(replica.place / "spare")
    with pytest.raises(Broken, match="code 9"):
        renew(replica, 0, first=DIES_AT_LINK)
    renew(replica, 1)


@pytest.mark.long
def test_a_spare_whose_catching_up_is_lost_in_a_power_cut_catches_up_again(replica, tmp_path):
    renew(replica, 0)
    with (replica.place / "spare.json").open() as file:
        # EXT4_IOC_SHUTDOWN with NOLOGFLUSH loses all that is not on the disk yet.
        fcntl.ioctl(file, 0x8004587D, (2).to_bytes(4, sys.byteorder))
    subprocess.run(["cp", "--sparse=always", "ext4.img", "cut.img"], cwd=tmp_path, check=True)
    with mounted(tmp_path / "cut.img") as place:
        renew(Replica(place / "source", place / "class"), 1, first=NO_WHOLE_MIRROR)
