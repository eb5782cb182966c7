"""A listing in pages is the same listing, and its file stays one gzip stream."""

import gzip
from random import Random

import pytest

from edgek.storage.worker import listing
from edgek.storage.worker.listing import Entry
from edgek.storage.worker.transfer import emptying, listing_file, pages, spare_note
from tests.support.paths import FIXTURES

TOP = Entry(b"data", 0o40755, 0, 0, 0, 0, 0, 1, False, False, 0)


def file(rng, prefix=b"data/"):
    path = prefix + rng.randbytes(8).hex().encode()
    return TOP._replace(path=path, mode=0o100644, size=9, used=9, inode=rng.getrandbits(40))


def library(rng, count):
    return sorted([TOP, *(file(rng) for _ in range(count))], key=listing.sort_key)


@pytest.mark.parametrize("moved_bytes_max", [0, 1 << 20])
def test_random_changes_are_stored_as_plain_gzip(tmp_path, monkeypatch, moved_bytes_max):
    monkeypatch.setattr(listing_file, "_MOVED_BYTES_MAX", moved_bytes_max)
    rng = Random(0)
    path = tmp_path / "listing"
    entries = library(rng, 1000)
    listing.write(entries, path)
    for _ in range(15):
        start = rng.randrange(1, len(entries))
        changes = {entry.path: None for entry in entries[start : start + rng.choice([1, 300])]}
        added = (file(rng, b"data/7") for _ in range(rng.choice([1, 300])))
        changes = dict(sorted((changes | {entry.path: entry for entry in added}).items()))
        entries = list(listing.updated(entries, changes))
        listed = pages.updated(listing_file.load(path), changes)
        listing_file.store(path, listed)
        assert gzip.decompress(path.read_bytes()) == b"".join(map(listing.pack, entries))
        assert list(listing.read(path)) == entries
        assert listing_file.load(path) == listed


def test_a_new_file_moves_no_other_page(tmp_path):
    rng = Random(0)
    listed = pages.of(library(rng, 10_000))
    whole = listing_file.store(tmp_path / "listing", listed)
    new = file(rng, b"data/1")
    listed = pages.updated(listed, {new.path: new})
    assert 0 < listing_file.store(tmp_path / "listing", listed) < whole / 10
    assert listing_file.store(tmp_path / "listing", listed) == 0


def test_a_listing_that_was_cut_short_is_refused(tmp_path):
    path = tmp_path / "listing"
    listing_file.store(path, pages.of(library(Random(0), 1000)))
    path.write_bytes(path.read_bytes()[:15_000])
    with pytest.raises(listing.Failed, match="incomplete"):
        listing_file.load(path)


@pytest.mark.parametrize(("left", "is_emptied"), [(1999, False), (1100, False), (900, True)])
def test_only_the_whole_listing_decides_that_a_volume_was_emptied(left, is_emptied):
    entries = library(Random(0), 2000)
    counts = emptying.deciding_counts(pages.of(entries), pages.of(entries[:left]))
    assert any(2 * new < old for new, old in counts) == is_emptied


def test_a_stored_note_is_read_only_for_its_generation():
    assert spare_note.read(FIXTURES / "copies", 7) == {b"data/db", b"data/\xff"}
    assert spare_note.read(FIXTURES / "copies", 8) is None


def test_a_damaged_note_has_all_paths_compared(tmp_path):
    whole = (FIXTURES / "copies/spare.json").read_text()
    edited = [whole.replace('"data/db", ', other) for other in ("", '"data/dc", ', "null, ")]
    for text in ("", "null", "[]", "{}", whole[:40], *edited):
        (tmp_path / "spare.json").write_text(text)
        assert spare_note.read(tmp_path, 7) is None, text
