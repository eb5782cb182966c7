"""The estimate of a new snapshot, beside an earlier one that is damaged."""

import pytest

from edgek.storage.worker import listing
from edgek.storage.worker.folders.rewind_plan import Generation
from edgek.storage.worker.transfer.generation import LISTING, UNSURE
from edgek.storage.worker.transfer.skipped import SKIPPED
from edgek.storage.worker.wire import Failed


def test_a_damaged_record_of_skipped_metadata_hinders_only_a_restore(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "data").mkdir()
    listing.write(listing.walk(), LISTING)
    (tmp_path / UNSURE).touch()
    (tmp_path / SKIPPED).write_bytes(b"rot")

    basis = Generation(".")

    assert [entry.path for entry in basis.entries()] == [listing.ROOT]
    with pytest.raises(Failed, match="is damaged"):
        basis.has_skipped(listing.ROOT)
