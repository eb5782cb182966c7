"""The records beside a copy and in a backup are read as they were stored, or count as damaged."""

import gzip
import io
import json
import os
import shutil

import pytest

from edgek.storage.layout import on_disk
from edgek.storage.offsite import layout, remarks, saved_attributes
from edgek.storage.offsite.restic import Failure
from edgek.storage.worker.transfer import damage, digest_file, repairs
from edgek.storage.worker.transfer.generation import Records, Unreadable
from tests.support import release
from tests.support.paths import FIXTURES

# It lists `a` with three bytes, `odd\n\xff` as unsure, and the skipped device node `null`.
KEPT = FIXTURES / "copies/trash-listing"
ODD = b"data/odd\n\xff"


def garbled(content):
    """Yield each truncation of a file, and the file with each byte changed in turn."""
    for at, byte in enumerate(content):
        yield content[:at]
        yield content[:at] + bytes([byte ^ 0x55]) + content[at + 1 :]


@pytest.fixture
def kept(tmp_path):
    """The hidden directory of the trash entry `entry`, whose file `a` has lost a byte."""
    (tmp_path / "entry").mkdir()
    (tmp_path / "entry/a").write_text("on")
    place = shutil.copytree(KEPT, tmp_path / ".entry")
    (place / "data").symlink_to("../entry")
    return place


def test_a_trash_entry_is_compared_with_its_stored_listing(kept):
    answer = damage.compare(str(kept), within="a")
    assert (answer["compared"], answer["claim_uid"]) == (4, "uid")
    assert damage.Damage(str(kept)).problems.keys() <= {b"data", b"data/a"}
    assert damage.Damage(str(kept)).problems[b"data/a"] == "has 2 bytes instead of 3"


def test_a_listing_goes_into_the_trash_as_it_was_stored(tmp_path):
    generation = shutil.copytree(KEPT, tmp_path / on_disk.COPIES / "replica-r/1")
    (generation / "data").mkdir()
    copy = {"name": "replica-r", "generation": 1, "taken_at": 0, "claim_uid": "uid"}
    on_disk.trash_copy(str(tmp_path), {"copy": copy, "entry": "entry"})
    place = tmp_path / on_disk.TRASH / ".entry"
    assert os.readlink(place / "data") == "../entry"
    assert {*os.listdir(place)} == {"data", *os.listdir(KEPT)}
    assert on_disk.read_copy(str(place)) == json.loads((KEPT / on_disk.COPY_RECORD).read_text())


def test_a_request_for_repairs_is_written_and_read_as_it_was(kept):
    repairs.refetch(str(kept), [os.fsdecode(ODD[5:]), "null"])
    assert (kept / "refetch").read_bytes() == (FIXTURES / "copies/refetch").read_bytes()
    assert repairs.to_refetch(str(kept)) == {b"data", b"data/a", ODD, b"data/null"}


def test_a_garbled_request_still_repairs_the_damage_and_names_only_listed_files(kept):
    for content in (*garbled((FIXTURES / "copies/refetch").read_bytes()), b"x" * 5000):
        (kept / "refetch").write_bytes(content)
        assert (
            {b"data/a"} <= repairs.to_refetch(str(kept)) <= {b"data", b"data/a", ODD, b"data/null"}
        )


def test_a_garbled_record_of_skipped_metadata_counts_as_damage(kept):
    whole = Records(kept).skipped()
    for content in garbled((KEPT / "skipped").read_bytes()):
        (kept / "skipped").write_bytes(content)
        if damage.Damage(str(kept)).lacks_listing:
            with pytest.raises(Unreadable, match="record of skipped metadata is damaged"):
                Records(kept).skipped()
        else:  # Some bytes of gzip's header have no meaning.
            assert Records(kept).skipped() == whole


def write_records(kept, folder):
    """Write the samples of a copy's and a backup's records."""
    import os

    from edgek.storage.offsite import saved_attributes
    from edgek.storage.worker.attributes import ACL, DEVICE, OWNER
    from edgek.storage.worker.transfer import damage, skipped

    lacks = {b"data/dev/urandom": {DEVICE}, b"data/photo": {b"security.NTACL", ACL}}
    skipped.write_skipped(folder, lacks | {b"data/r\xe9sum\xe9\n2": {OWNER}})
    damage.refetch(kept, [os.fsdecode(b"odd\n\xff"), "null"])
    os.chdir(folder)
    saved_attributes.write(
        {b"data/scan\xff": {b"security.NTACL": b"\0\1", b"user.unreadable": None}}
    )


@pytest.mark.skipif(not release.is_available(), reason="needs the releases in git")
def test_the_samples_are_what_their_release_writes(kept, tmp_path):
    release.call(release.LEVEL_7, tmp_path, write_records, kept, tmp_path)
    assert (kept / "refetch").read_bytes() == (FIXTURES / "copies/refetch").read_bytes()
    for sample in (FIXTURES / "copies/skipped", FIXTURES / "backup" / layout.ATTRIBUTES):
        written = (tmp_path / sample.name).read_bytes()
        assert gzip.decompress(written) == gzip.decompress(sample.read_bytes())


def test_a_record_of_attributes_is_read_whole():
    with (FIXTURES / "backup" / layout.ATTRIBUTES).open("rb") as file:
        found = dict(saved_attributes.read(file))
    assert found == {b"data/scan\xff": {b"security.NTACL": b"\0\1", b"user.unreadable": None}}


def test_a_record_with_a_links_target_mends_only_the_link_that_restic_garbled(tmp_path):
    shutil.copy(FIXTURES / "backup/attributes-with-links.gz", tmp_path / layout.ATTRIBUTES)
    (data := tmp_path / "data").mkdir()
    (data / "garbled").symlink_to("caf\ufffd")
    (data / "changed").symlink_to("tea")
    saved_attributes.complete(os.fsencode(tmp_path), skipped := {})
    targets = [os.readlink(os.fsencode(data / name)) for name in ("garbled", "changed")]
    assert (targets, skipped) == ([b"caf\xe9", b"tea"], {})


def test_a_garbled_record_of_attributes_is_refused():
    def read(content):
        try:
            return dict(saved_attributes.read(io.BytesIO(content)))
        except Failure as failure:
            return failure.reason

    stored = (FIXTURES / "backup" / layout.ATTRIBUTES).read_bytes()
    assert all(read(content) in (read(stored), "Damaged") for content in garbled(stored))
    assert read(stored) != "Damaged"


def test_the_tags_about_a_freeze_are_written_and_read_as_they_were():
    (part,) = layout.parse((FIXTURES / "backup/freeze-tags.json").read_bytes())
    reason = "their file system (fuse.mergerfs) does not report every change"
    written = *remarks.changing_tags([b"data/in, \xff"]), *remarks.unwatched_tags(reason, 4.2)
    assert part.tags[-2:] == written
    assert remarks.changing_note(part).endswith(r"saved as read: ./in, \xff")
    assert "took 4.20 s" in remarks.unwatched_note(part)
    assert remarks.unwatched_note(part).endswith(f"because {reason}")


def test_the_digests_are_read_and_computed_as_they_were_stored(tmp_path):
    shutil.copy(FIXTURES / "copies/digests", tmp_path)
    (tmp_path / "a").write_bytes(b"one" + bytes(1 << 20) + b"two\0")
    with (tmp_path / "a").open("rb") as file:
        computed = digest_file.digest_of(file.fileno())
    assert dict(Records(str(tmp_path)).digests()) == {b"data/a": computed, ODD: b"\1" * 16}


def test_garbled_digests_count_as_none(tmp_path):
    whole = list(Records(str(FIXTURES / "copies")).digests())
    for content in garbled((FIXTURES / "copies/digests").read_bytes()):
        (tmp_path / "digests").write_bytes(content)
        assert list(Records(str(tmp_path)).digests()) in (whole, [])
