"""The redo journal's codec: what is whole is read back, what is not ends the scan."""

from __future__ import annotations

import json
from base64 import b64decode

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.cluster.store.disk import journal
from edgek.cluster.store.disk.journal import (
    BLOCK_BYTES,
    TAIL_BYTES_MIN,
    Changes,
    check_header,
    decode_changes,
    encode_changes,
    encode_header,
    encode_record,
    padded,
    scan,
)
from edgek.cluster.store.layout import DATABASES
from edgek.errors import StoreUnavailable
from tests.support.paths import ROOT

FIXTURES = ROOT / "fixtures" / "journal"
GENERATION, OTHER = b"thisone!", b"another!"
SECTOR_BYTES = 512

values = st.none() | st.binary(max_size=60) | st.binary(max_size=1).map(lambda b: b * 1500)
items = st.dictionaries(st.binary(min_size=1, max_size=20), values, max_size=3)
changes = st.dictionaries(st.sampled_from(DATABASES), items, max_size=2)  # up to three blocks


def journal_of(groups: list[Changes], generation: bytes = GENERATION, first: int = 1) -> bytes:
    return b"".join(encode_record(generation, n, g) for n, g in enumerate(groups, first))


def scanned(data: bytes, generation: bytes = GENERATION) -> list[Changes]:
    return [found for _, found in scan(data, generation)]


@given(st.lists(changes, max_size=2), st.binary(max_size=300))
def test_records_come_back_in_order_and_garbage_ends_them(groups, tail):
    data = journal_of(groups)
    assert scanned(data + tail) == groups
    ends = [end for end, _ in scan(data + tail, GENERATION)]
    assert ends == [len(journal_of(groups[: n + 1])) for n in range(len(groups))]
    assert all(end % BLOCK_BYTES == 0 for end in ends)


@given(st.lists(st.tuples(st.binary(max_size=40), st.integers(0, 2)), min_size=1, max_size=8))
def test_what_values_end_in_alike_is_written_once(values):
    bodies = (b"", b"x" * TAIL_BYTES_MIN, bytes(range(256)) * 4)
    group = {"log": {b"%d" % i: head + bodies[n] for i, (head, n) in enumerate(values)}}
    body = encode_changes(group)
    assert decode_changes(body) == group
    assert len(body) <= 60 * (len(values) + 1) + sum(map(len, bodies)) + 50 * len(values)


def test_a_record_and_its_log_entry_share_their_body():
    body = b'{"spec":' + b"v" * 1000 + b"}"
    group = {"records": {b"k": b"head" + body}, "log": {b"n": b"another head" + body}}
    assert len(encode_changes(group)) < len(body) + 100
    assert decode_changes(encode_changes(group)) == group


@given(st.lists(changes, min_size=1, max_size=2), st.data())
def test_any_changed_byte_of_a_record_ends_the_scan_there(groups, data):
    whole = journal_of(groups)
    hit = data.draw(st.integers(0, len(groups) - 1))
    start = len(journal_of(groups[:hit]))
    used = len(encode_record(GENERATION, hit + 1, groups[hit]).rstrip(b"\0"))
    at = start + data.draw(st.integers(0, max(0, used - 1)))
    damaged = bytearray(whole)
    damaged[at] ^= data.draw(st.integers(1, 255))
    assert scanned(bytes(damaged)) == groups[:hit]


@given(changes, st.binary(min_size=1, max_size=9000), st.data())
def test_a_record_written_in_part_does_not_count(group, old, data):
    """Any subset of its sectors over whatever stood there: all of it, or nothing."""
    new = encode_record(GENERATION, 1, group)
    image = bytearray(old.ljust(len(new), b"\0"))
    for at in range(0, len(new), SECTOR_BYTES):
        if data.draw(st.booleans()):
            image[at : at + SECTOR_BYTES] = new[at : at + SECTOR_BYTES]
    assert scanned(bytes(image)) in ([], [group])
    if bytes(image[: len(new)]) == new:
        assert scanned(bytes(image)) == [group]


@given(st.lists(changes, min_size=1, max_size=2), st.lists(changes, min_size=1, max_size=2))
def test_what_an_earlier_generation_left_behind_does_not_count(old, new):
    left = journal_of(old, OTHER)
    over = journal_of(new)
    assert scanned(over + left[len(over) :]) == new
    assert scanned(left) == []


def test_a_record_out_of_its_place_does_not_count():
    group: Changes = {"meta": {b"k": b"v"}}
    assert scanned(journal_of([group], first=2)) == []
    assert scanned(journal_of([group]) + journal_of([group])) == [group]


@given(st.binary(max_size=2000))
def test_random_bytes_are_no_records_and_no_header(data):
    assert scanned(data) == []
    assert scanned(GENERATION + data) == []
    with pytest.raises(StoreUnavailable):
        check_header(data)


@given(st.binary(max_size=400))
def test_random_changes_are_an_error_or_some_changes(body):
    try:
        found = decode_changes(body)
    except ValueError:
        return
    assert all(isinstance(items, dict) for items in found.values())


@given(changes, st.data())
def test_changes_cut_short_are_an_error_or_fewer(group, data):
    body = encode_changes(group)
    cut = body[: data.draw(st.integers(0, len(body)))]
    try:
        found = decode_changes(cut)
    except ValueError:
        return
    assert sum(map(len, found.values())) <= sum(map(len, group.values()))


def test_the_header_says_the_version():
    check_header(encode_header())
    head = journal.MAGIC + bytes([journal.VERSION + 1])
    with pytest.raises(StoreUnavailable, match="version 2") as caught:
        check_header(padded(head + journal._digest(head)))
    assert "newer" in caught.value.hint
    with pytest.raises(StoreUnavailable, match="damaged"):
        check_header(padded(head + b"digested"))


def test_the_current_version_has_its_fixture():
    assert (FIXTURES / f"v{journal.VERSION}.json").exists()


@pytest.mark.parametrize("path", sorted(FIXTURES.glob("v*.json")), ids=lambda p: p.stem)
def test_every_version_that_ever_was_is_read(path):
    fixture = json.loads(path.read_text())
    check_header(padded(b64decode(fixture["header"])))
    data = b"".join(padded(b64decode(r)) for r in fixture["records"])
    found = [
        {
            db: {k.decode(): None if v is None else v.decode() for k, v in items.items()}
            for db, items in group.items()
        }
        for group in scanned(data, bytes.fromhex(fixture["generation"]))
    ]
    assert found == fixture["expected"]
