"""The workers of a release and of this version serve one replica in turns."""

import os
import time
from functools import partial

import pytest

from edgek.storage.layout import on_disk
from tests.integration.storage.copies.copying import disk, tree
from tests.integration.storage.copies.library_passes import isolated, renew
from tests.site import photos
from tests.support import privileges, release
from tests.support.storage.copy_workers import Replica

pytestmark = [
    pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking()),
    pytest.mark.skipif(not release.is_available(), reason="the git history is missing"),
]
WITH_STREAM_3 = release.since(release.LEVEL_6)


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
def workers(commit, tmp_path):
    """Makes a worker's command. The release does the job `old`, on a volume of that epoch."""
    release.export(commit, tmp_path)

    def command(old, do, epoch=1, **job):
        if do == "receive":
            job["record"]["epoch"] = epoch
        *start, code, location, text = isolated(do, **job)
        if do == old:
            location = str(tmp_path)
            if commit == release.LEVEL_5:
                code = code.replace("storage.worker.main", "storage.copies.worker")
        return [*start, code, location, text]

    return command


@pytest.mark.parametrize(
    "commit", [pytest.param(release.LEVEL_5, marks=pytest.mark.long), *WITH_STREAM_3]
)
def test_each_version_sends_to_the_other_and_renews_its_copy(replica, workers, commit):
    has_stream_3 = commit in WITH_STREAM_3
    replica.command = isolated
    replica.renew()
    for number, old in enumerate(["receive", "", "send", "receive", "send", ""]):
        replica.command = partial(workers, old)
        replica.version = 3 if has_stream_3 or old != "send" else 2
        renew(replica, number)
        assert (replica.place / "spare.json").exists() == (has_stream_3 or old != "receive")
        assert (b'"changes"' in replica.stream) == (has_stream_3 or not old)


@pytest.mark.parametrize("commit", WITH_STREAM_3)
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
