"""Without restic's lock, only the files of the named snapshots leave a full repository."""

import os
from types import SimpleNamespace

import pytest

from edgek.storage.offsite import unlink
from edgek.storage.offsite.restic import Failure

NAMES = {"aa11", "aa22", "bb11", "11cc"}


@pytest.fixture
def restic(tmp_path):
    (tmp_path / "snapshots").mkdir()
    for name in NAMES:
        (tmp_path / "snapshots" / name).touch()
    return SimpleNamespace(run=lambda *_: "\n".join(os.listdir(tmp_path / "snapshots")).encode())


@pytest.mark.parametrize(
    ("ids", "removed"),
    [
        pytest.param(["aa1", "bb"], {"aa11", "bb11"}, id="short ids"),
        pytest.param(["11"], {"11cc"}, id="only the start counts"),
        pytest.param(["aa", ""], set(), id="ambiguous"),
        pytest.param(["dd", "bb"], {"bb11"}, id="already gone"),
    ],
)
def test_an_id_removes_at_most_its_own_file(restic, tmp_path, ids, removed):
    unlink.snapshots(restic, str(tmp_path), ids)
    assert set(os.listdir(tmp_path / "snapshots")) == NAMES - removed


def test_a_snapshot_that_stays_is_reported(restic):
    with pytest.raises(Failure, match="too full"):
        unlink.snapshots(restic, "rclone:box", ["bb"])
