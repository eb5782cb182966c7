"""A replica that the workers of any release wrote is checked, continued and promoted."""

import json
import os
import shutil
import subprocess
import time
from random import Random

import pytest

from edgek.storage.copies.workers import worker_command
from edgek.storage.worker.transfer import damage
from tests.integration.storage.copies.copying import MIB, put, tree
from tests.support import privileges, release
from tests.support.storage.copy_workers import NAME, Replica

pytestmark = [
    pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking()),
    pytest.mark.skipif(not release.is_available(), reason="the git history is missing"),
]
RSYNC = 1  # as a version of the stream
NEEDS_RSYNC = pytest.mark.skipif(not shutil.which("rsync"), reason="rsync is not installed")
# A release and the stream that it received. 2026.12.0 had no replicas.
WRITERS = [
    pytest.param(release.LEVEL_2, RSYNC, marks=[NEEDS_RSYNC, pytest.mark.long]),
    pytest.param(release.LEVEL_3, 2, marks=pytest.mark.long),
    pytest.param(release.LEVEL_4, 2, marks=pytest.mark.long),
    pytest.param(release.LEVEL_5, 2, marks=pytest.mark.long),
    pytest.param(release.LEVEL_6, 3, marks=pytest.mark.long),
    pytest.param(release.LEVEL_7, RSYNC, marks=NEEDS_RSYNC),
    pytest.param(release.LEVEL_7, 4),
]


class PowerCut(Exception):
    pass


def cut_power():
    raise PowerCut


def start_of_worker(package):
    """Return the command of a worker, without its job, in the release in which this runs."""
    from importlib import import_module

    return import_module(f"edgek.{package}.copies.node").worker_command("send")[:-1]


def released_workers(commit, stream, folder):
    """Return a function that makes the commands of a release's workers."""
    is_first = commit == release.LEVEL_2
    start = release.call(commit, folder, start_of_worker, "pods" if is_first else "storage")

    def command(do, **job):
        if do == "receive" and is_first:
            del job["guarded"], job["moved"]
        elif do == "receive":
            job["version"] = stream
        return [*start, json.dumps({"do": do, **job})]

    return command


def fill(top):
    (top / "directory").mkdir(parents=True)
    (top / "directory/stays\n\udcff").write_text("the same")
    (top / "first").write_text("version 0")
    (top / "second").hardlink_to(top / "first")
    (top / "large").write_bytes(Random(0).randbytes(2 * MIB))
    (top / "link").symlink_to("nowhere")
    os.lchown(top / "link", 7, 8)
    os.mkfifo(top / "fifo")
    time.sleep(0.07)  # A file that changed more recently is compared by content in any case.


def change(top, number):
    (top / "first").write_text(f"version {number}")
    (top / "directory").chmod(0o750 + number)
    put(top / "large", number * 100_000, b"changed")


def assert_is_whole(replica):
    answer = damage.compare(str(replica.place))
    assert (answer["compared"], answer["first"]) == (len(list(replica.source.rglob("*"))) + 1, [])


def promote(directory):
    """Make the replica in a class directory a volume, and return the volume's path."""
    job = {"directory": str(directory), "name": NAME, "target": f"{directory}/pvc", "record": {}}
    subprocess.run(worker_command("activate", **job, keep=False, in_use=False), check=True)
    return directory / "pvc"


@pytest.mark.parametrize(("commit", "stream"), WRITERS)
def test_a_replica_with_an_interrupted_pass_is_promoted_and_continued(tmp_path, commit, stream):
    fill(source := tmp_path / "source")
    replica = Replica(source, tmp_path / "class")
    replica.command = released_workers(commit, stream, tmp_path)
    for number in range(3):
        change(source, number)
        replica.renew()
        assert_is_whole(replica)
    complete = tree(source)
    with pytest.raises(PowerCut):
        replica.renew(lambda: change(source, 3), cut_power)
    if (commit, stream) == (release.LEVEL_7, RSYNC):
        assert any(replica.place.glob("*/basis"))

    subprocess.run(["cp", "--archive", replica.directory, tmp_path / "promoted"], check=True)
    assert tree(promote(tmp_path / "promoted")) == complete

    replica.command = worker_command
    unchanged = (replica.data() / "directory/stays\n\udcff").stat().st_ino
    for number in range(4, 6):  # The second pass starts from the spare.
        change(source, number)
        replica.renew()
        assert tree(replica.data()) == tree(source)
        assert_is_whole(replica)
        assert not any(replica.place.glob("*/basis"))
    assert (replica.data() / "directory/stays\n\udcff").stat().st_ino == unchanged
    assert tree(promote(replica.directory)) == tree(source)
