"""The sync protocol's bytes: what goes in comes out, in any pieces; garbage raises one error."""

from __future__ import annotations

import json
from base64 import b64decode
from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from edgek.api.meta import ObjectKey
from edgek.cluster.replication import wire
from edgek.cluster.replication.foreign import ForeignStatus, SnapshotItem
from edgek.cluster.replication.wire import (
    At,
    Bye,
    Compare,
    Compared,
    Decoder,
    Entries,
    Have,
    Hello,
    Message,
    Ping,
    Pong,
    Repair,
    Snapshot,
    SnapshotAck,
    Status,
    Trace,
    Traced,
    Unwant,
    Want,
    WantSnapshot,
    encode,
)
from edgek.errors import PeerError
from tests.support.paths import ROOT

FIXTURES = ROOT / "fixtures" / "sync"
seqs = st.integers(0, (1 << 63) - 1)
texts = st.text(st.characters(codec="utf-8"), max_size=20)
origins = st.from_regex(r"[0-9a-f]{16}\.[1-9][0-9]{0,9}", fullmatch=True)
ats = st.builds(At, seqs, st.binary(max_size=8), seqs)
values = st.dictionaries(texts, st.integers(0, 9) | texts | st.lists(texts, max_size=2), max_size=3)
statuses = st.builds(
    ForeignStatus,
    texts,
    values,
    st.tuples(seqs, seqs, texts, seqs),
    st.dictionaries(origins, seqs, max_size=2),
)
bodies = st.binary(max_size=60)
items = st.lists(st.builds(SnapshotItem, bodies, bodies, st.booleans()), max_size=3).map(tuple)
keys = st.sampled_from([b"Job\0default\0batch", b"Node\0\0n1"])
heads = st.tuples(seqs, st.binary(min_size=32, max_size=32))
awaited = st.none() | st.dictionaries(texts, st.dictionaries(origins, seqs, max_size=2), max_size=2)
messages: st.SearchStrategy[Message] = st.one_of(
    st.builds(
        Hello,
        texts,
        texts,
        texts,
        st.dictionaries(origins, ats, max_size=3),
        st.dictionaries(origins, seqs, max_size=3),
        texts,
        seqs,
        awaited=awaited,
    ),
    st.builds(Compare, keys, texts, texts),
    st.builds(Compared, keys, texts, st.none() | keys, st.none() | st.dictionaries(keys, texts)),
    st.builds(Repair, items, st.booleans()),
    st.builds(
        Have,
        st.dictionaries(origins, ats, max_size=3),
        st.none() | st.lists(texts, max_size=3).map(tuple),
        seqs,
        awaited,
    ),
    st.builds(Want, origins, seqs),
    st.builds(Unwant, origins),
    st.builds(Entries, origins, st.lists(st.tuples(seqs, bodies), max_size=3).map(tuple)),
    st.builds(
        Status,
        st.lists(st.tuples(st.builds(ObjectKey, texts, texts, texts), statuses), max_size=2).map(
            tuple
        ),
    ),
    st.just(WantSnapshot()),
    st.builds(Snapshot, items, st.none() | st.dictionaries(origins, heads, max_size=2)),
    st.builds(SnapshotAck, seqs),
    st.builds(Trace, origins),
    st.builds(
        Traced, origins, seqs, st.lists(st.binary(min_size=8, max_size=8), max_size=3).map(tuple)
    ),
    st.builds(Ping, seqs),
    st.builds(Pong, seqs),
    st.builds(Bye, texts),
)


@settings(deadline=None)
@given(st.lists(messages, max_size=4), st.data())
def test_messages_survive_any_cutting(said, data):
    stream = b"".join(map(encode, said))
    decoder, heard = Decoder(), []
    while stream:
        cut = data.draw(st.integers(1, len(stream)))
        heard += list(decoder.receive(stream[:cut]))
        stream = stream[cut:]
    assert heard == said


@given(st.binary(max_size=200))
def test_garbage_is_refused_or_waited_for(data):
    with suppress(PeerError):
        assert list(Decoder().receive(data)) == [] or data[0] == wire.VERSION


@given(st.integers(0, 20), st.binary(max_size=120))
def test_a_frame_of_garbage_raises_one_error_or_is_skipped(code, payload):
    frame = wire._FRAME.pack(wire.VERSION, code, len(payload)) + payload
    try:
        heard = list(Decoder().receive(frame))
    except PeerError:
        return
    assert len(heard) <= 1
    if code not in wire._LOAD:
        assert heard == []


@given(messages, st.integers(0, 1 << 20), st.integers(0, 255))
def test_a_flipped_byte_never_gets_past_the_decoder_as_another_error(message, at, byte):
    frame = bytearray(encode(message))
    frame[at % len(frame)] = byte
    with suppress(PeerError):
        list(Decoder().receive(bytes(frame)))


def test_unknown_types_are_skipped_and_unknown_fields_ignored():
    unknown = wire._FRAME.pack(1, 200, 3) + b"new"
    newer = b'{"origin":"x","after":3,"colour":"blue"}'
    frames = unknown + wire._FRAME.pack(1, 3, len(newer)) + newer + encode(Ping(1))
    assert list(Decoder().receive(frames)) == [Want("x", 3), Ping(1)]


@pytest.mark.parametrize(
    ("frame", "message"),
    [
        (wire._FRAME.pack(2, 12, 0), "format 2"),
        (wire._FRAME.pack(1, 12, wire.FRAME_BYTES_MAX + 1), "the limit is"),
        (wire._FRAME.pack(1, 12, 2) + b"[]", "read sync stream"),
    ],
)
def test_what_is_refused(frame, message):
    with pytest.raises(PeerError, match=message):
        list(Decoder().receive(frame))


def test_a_list_beyond_its_limit_is_refused():
    with pytest.raises(PeerError, match=r"the limit is"):
        list(Decoder().receive(encode(Have({f"{n:016x}.1": At(1) for n in range(5000)}))))
    with pytest.raises(PeerError, match="at most"):
        list(Decoder().receive(encode(Have({}, tuple("x" * 20_000)))))


def test_a_hello_has_the_abilities_that_the_previous_release_looks_for():
    frame = encode(Hello("cluster", "node", "node.1"))
    said = json.loads(frame[frame.index(b'{"') :])
    assert (said["compares"], said["reports_logs"]) == (True, True)


def test_the_bytes_of_version_1_are_understood_for_ever():
    rows = [row for path in FIXTURES.glob("v1*.json") for row in json.loads(path.read_text())]
    heard = [m for row in rows for m in Decoder().receive(b64decode(row["frame"]))]
    assert [type(m).__name__ for m in heard] == [row["type"] for row in rows]
    assert {type(m) for m in heard} == set(wire._CODECS)
    # These two fields came later.
    sent = [repr(m).replace(", floor=0", "").replace(", awaited=None", "") for m in heard]
    # The fixture has the former Python names of two fields. Neither name is sent.
    assert sent == [r["repr"].replace("mark=", "stamp=").replace("aside=", "parked=") for r in rows]
