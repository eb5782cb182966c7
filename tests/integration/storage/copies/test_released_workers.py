"""The workers of the last release and of this version serve one replica in turns."""

import os
import time
from functools import partial

import pytest

from edgek.storage.layout import on_disk
from edgek.storage.worker import wire
from tests.integration.storage.copies.copying import disk, tree
from tests.integration.storage.copies.library_passes import isolated, renew
from tests.site import photos
from tests.support import privileges, release
from tests.support.storage.copy_workers import Replica

pytestmark = [
    pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking()),
    pytest.mark.skipif(not release.is_available(), reason="the git history is missing"),
]


class PowerCut(Exception):
    pass


def cut_power():
    raise PowerCut


@pytest.fixture
def replica(tmp_path):
    with disk(tmp_path / "ext4.img", "ext4", "100M") as place:
        replica = Replica(place / "source", place / "class")
        photos.make_library(replica.source, 300)
        time.sleep(0.1)
        yield replica


@pytest.fixture
def workers(tmp_path):
    """Makes a worker's command. The release does the job `old`, on a volume of that epoch."""
    release.export(release.LAST, tmp_path)

    def command(old, do, epoch=1, **job):
        if do == "receive":
            job["record"]["epoch"] = epoch
            if old == "receive":
                job["version"] = wire.VERSION  # Its agent takes that from the offer.
        *start, code, location, text = isolated(do, **job)
        if do == old:
            location = str(tmp_path)
        return [*start, code, location, text]

    return command


def test_each_version_sends_to_the_other_and_renews_its_copy(replica, workers):
    replica.command = isolated
    replica.renew()
    for number, old in enumerate(["receive", "", "send", "receive", "send", ""]):
        replica.command = partial(workers, old)
        renew(replica, number)
        assert (replica.place / "spare.json").exists()
        assert b'"changes"' in replica.stream


def test_the_releases_receiver_takes_changes_in_each_pass_ahead(replica, workers):
    always_slow = "from edgek.storage.worker.transfer import receiver as r; "
    always_slow += "r.SHORT_PASS_S = r.LITTLE_BYTES = -1"
    replica.command = partial(workers, "receive")
    renew(replica, 0, first=always_slow)
    assert replica.asked.count(b'"last": false') > 1
    assert replica.walks() == 1


@pytest.mark.parametrize("turns", [("receive", "send"), ("send", "receive")], ids=["up", "down"])
@pytest.mark.parametrize("epoch", [2, 1], ids=["same-volume", "another-volume"])
def test_each_version_heeds_the_origin_that_the_other_noted(replica, workers, turns, epoch):
    """Without `origin.json`, the unfinished first copy would count as one of epoch 1."""
    (photo := replica.source / "photo").write_text("the only one")
    replica.command = partial(workers, turns[0], epoch=2)
    with pytest.raises(PowerCut):
        replica.renew(cut_power)
    assert (replica.place / "1/origin.json").exists()

    photo.write_bytes(os.urandom(20))
    replica.command = partial(workers, turns[1], epoch=epoch)
    replica.renew()
    assert tree(replica.data()) == tree(replica.source)
    trashed = [path.read_text() for path in (replica.directory / on_disk.TRASH).rglob("photo")]
    assert trashed == ([] if epoch == 2 else ["the only one"])
