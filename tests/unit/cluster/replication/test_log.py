"""The hash chain: any changed, missing or reordered entry is found."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.cluster.replication.log import (
    GENESIS,
    Broken,
    ReplicatedEntry,
    append,
    decode_entry,
    verify,
)

contents = st.lists(st.tuples(st.binary(max_size=20), st.binary(max_size=50)), max_size=8)


def build(rows: list[tuple[bytes, bytes]]) -> list[tuple[int, ReplicatedEntry]]:
    head, out = GENESIS, []
    for seq, (key, delta) in enumerate(rows, 1):
        head, data = append(head, seq, key, delta)
        out.append((seq, decode_entry(data)))
    return out


@given(contents)
def test_a_chain_verifies_whole_and_from_any_base(rows):
    entries = build(rows)
    hashes = [GENESIS, *(e.hash for _, e in entries)]
    for base, base_hash in enumerate(hashes):
        assert verify(entries[base:], base, base_hash) == hashes[-1]
    assert [(e.key, e.delta) for _, e in entries] == rows


@given(contents.filter(len), st.data())
def test_a_changed_or_missing_entry_breaks_it(rows, data):
    entries = build(rows)
    i = data.draw(st.integers(0, len(entries) - 1))
    seq, entry = entries[i]
    for forged in (
        ReplicatedEntry(entry.hash, entry.key, entry.delta + b"!"),
        ReplicatedEntry(entry.hash, entry.key + b"!", entry.delta),
        ReplicatedEntry(bytes(32), entry.key, entry.delta),
    ):
        with pytest.raises(Broken):
            verify([*entries[:i], (seq, forged), *entries[i + 1 :]], 0, GENESIS)
    if i < len(entries) - 1:
        with pytest.raises(Broken):
            verify([*entries[:i], *entries[i + 1 :]], 0, GENESIS)


def test_where_key_ends_and_delta_begins_is_part_of_the_hash():
    assert append(GENESIS, 1, b"ab", b"c")[0] != append(GENESIS, 1, b"a", b"bc")[0]


def test_an_entry_of_a_newer_format_is_refused():
    _, data = append(GENESIS, 1, b"k", b"d")
    with pytest.raises(ValueError, match="format 9"):
        decode_entry(b"\x09" + data[1:])
