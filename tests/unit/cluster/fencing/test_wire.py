"""The wire and the record: what goes in comes out, and nothing else is let in."""

import struct

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from edgek.cluster.fencing import messages as m
from edgek.cluster.fencing import wire
from edgek.cluster.fencing.epochs import (
    NOBODY,
    NONE,
    UNDECIDED,
    VOTERS_MAX,
    Ballot,
    Epoch,
    EpochChoice,
    first,
    joined,
    settled,
)
from edgek.cluster.fencing.messages import Ruling
from edgek.cluster.fencing.record import VoterRecord
from edgek.errors import BadRequest
from tests.support.paths import ROOT

FIXTURES = ROOT / "fixtures" / "fencing"
CLUSTER = "00000000-0000-4000-8000-00000000fe2c"
A, B, C, D = (f"{n:016x}" for n in (0xA, 0xB, 0xC, 0xD))
OLD = first([A, B, C], 15.0)
JOINT = joined(OLD, [B, C, D], 20.0)
BALLOT = Ballot(7, B, 3)
# Never change one: append, and write its fixture.
EXAMPLES: dict[str, m.Message] = {
    "ask": m.Ask(A, 3, 41, 2, (m.Item("StatefulSet/default/db-0"), m.Item("Job/ns/é", 1 << 40))),
    "release": m.Release(A, 3, 41, ("StatefulSet/default/db-0",)),
    "query": m.EpochQuery(),
    "learn": m.Learn(settled(JOINT)),
    "prepare": m.Prepare(1, BALLOT),
    "accept": m.Accept(1, BALLOT, JOINT),
    "answer": m.Answer(
        3, 41, 2, (m.Reply(Ruling.GRANTED, high=1 << 40), m.Reply(Ruling.HELD, 12.5))
    ),
    "known": m.Known(OLD),
    "known-none": m.Known(NONE),
    "promise": m.Promise(1, BALLOT, NOBODY, None),
    "promise-accepted": m.Promise(1, BALLOT, Ballot(2, A, 1), JOINT),
    "accepted": m.Accepted(1, BALLOT),
    "refused": m.BallotRefused(2, BALLOT, Ballot(9, C, 1), 3.25),
}
RECORDS = {
    "record": VoterRecord(4, JOINT, EpochChoice(BALLOT, Ballot(2, A, 1), settled(JOINT)), 1 << 33),
    "record-fresh": VoterRecord(),
}

u64 = st.integers(0, 2**64 - 1)
tokens = st.integers(0, wire.TOKEN_MAX)
nodes = st.integers(1, 2**64 - 1).map(lambda n: f"{n:016x}")
identities = st.text(min_size=1, max_size=100)
ballots = st.builds(Ballot, u64, nodes, u64)
milliseconds = st.integers(2000, 300_000).map(lambda ms: ms / 1000)
lists = st.lists(nodes, min_size=1, max_size=VOTERS_MAX, unique=True)
stable = st.builds(lambda v, s, n: Epoch(n, tuple(sorted(v)), lease_s=s), lists, milliseconds,
                   st.integers(1, 2**31 - 4))  # fmt: skip
epochs = st.one_of(stable, st.builds(joined, stable, lists, milliseconds))
durations = st.integers(0, 2**32 - 1).map(lambda ms: ms / 1000)
replies = st.builds(m.Reply, st.sampled_from(Ruling), durations, tokens)
u32 = st.integers(0, 2**32 - 1)
some = st.one_of(
    st.builds(m.Ask, nodes, u64, u64, u32, st.lists(
        st.builds(m.Item, identities, tokens), max_size=m.ITEMS_MAX).map(tuple)),
    st.builds(m.Release, nodes, u64, u64, st.lists(identities, max_size=9).map(tuple)),
    st.just(m.EpochQuery()),
    st.builds(m.Learn, epochs),
    st.builds(m.Prepare, u32, ballots),
    st.builds(m.Accept, u32, ballots, epochs),
    st.builds(m.Answer, u64, u64, u32, st.lists(replies, max_size=m.ITEMS_MAX).map(tuple)),
    st.builds(m.Known, st.one_of(epochs, st.just(NONE))),
    st.builds(m.Promise, u32, ballots, ballots, epochs),
    st.builds(m.Accepted, u32, ballots),
    st.builds(m.BallotRefused, u32, ballots, ballots, durations),
)  # fmt: skip


@given(durations)
@example(520.383)
def test_whole_milliseconds_stay_what_they_are(seconds: float):
    message = m.Answer(1, 2, 3, (m.Reply(Ruling.GRANTED, seconds, 0),))
    assert opened(wire.encode(CLUSTER, message)) == message


def opened(frame: bytes) -> m.Message:
    (size,) = wire.LENGTH.unpack_from(frame)
    assert size == len(frame) - wire.LENGTH.size
    return wire.decode(CLUSTER, frame[wire.LENGTH.size :])


@given(some)
@example(
    m.BallotRefused(1, BALLOT, BALLOT, 32.185)
)  # as milliseconds a hair more than a whole number
def test_what_is_said_is_heard(message: m.Message):
    assert opened(wire.encode(CLUSTER, message)) == message


@given(st.floats(0, 1e6))
def test_whoever_is_told_to_wait_never_waits_too_little(wait_s: float):
    heard = opened(wire.encode(CLUSTER, m.BallotRefused(1, BALLOT, BALLOT, wait_s)))
    assert isinstance(heard, m.BallotRefused)
    assert wait_s - 1e-6 <= heard.wait_s <= wait_s + 0.0011


@given(st.binary(max_size=300))
def test_random_bytes_are_refused_with_a_message(raw: bytes):
    with pytest.raises(BadRequest):
        wire.decode(CLUSTER, raw)


@given(some, st.data())
def test_a_damaged_frame_is_refused_or_is_another_message(message: m.Message, data):
    """Never another exception, never more than a message's limits."""
    body = bytearray(wire.encode(CLUSTER, message)[wire.LENGTH.size :])
    for _ in range(data.draw(st.integers(1, 4))):
        body[data.draw(st.integers(0, len(body) - 1))] = data.draw(st.integers(0, 255))
    cut = data.draw(st.integers(0, len(body)))
    for damaged in (bytes(body), bytes(body[:cut]), bytes(body) + b"\0"):
        try:
            found = wire.decode(CLUSTER, damaged)
        except BadRequest:
            continue
        assert opened(wire.encode(CLUSTER, found)) == found


@given(st.binary(max_size=300))
def test_a_damaged_record_is_refused(raw: bytes):
    try:
        found = wire.decode_record(raw)
    except BadRequest:
        return
    assert wire.decode_record(wire.encode_record(found)) == found


@pytest.mark.parametrize("name", EXAMPLES)
def test_version_1_is_read_for_ever(name: str):
    raw = (FIXTURES / "v1" / f"{name}.bin").read_bytes()
    assert opened(raw) == EXAMPLES[name]
    assert wire.encode(CLUSTER, EXAMPLES[name]) == raw


@pytest.mark.parametrize("name", RECORDS)
def test_records_of_version_1_are_read_for_ever(name: str):
    raw = (FIXTURES / "v1" / f"{name}.bin").read_bytes()
    assert wire.decode_record(raw) == RECORDS[name]
    assert wire.encode_record(RECORDS[name]) == raw


def test_another_cluster_and_a_future_version_are_named():
    body = wire.encode(CLUSTER, m.EpochQuery())[wire.LENGTH.size :]
    with pytest.raises(BadRequest, match="another cluster"):
        wire.decode("0" * 32, body)
    with pytest.raises(BadRequest, match="format 2"):
        wire.decode(CLUSTER, b"\x02" + body[1:])
    with pytest.raises(BadRequest, match="format 9"):
        wire.decode_record(b"\x09" + wire.encode_record(VoterRecord())[1:])


def test_every_limit_is_reached_and_held():
    whole = m.Ask(A, 1, 1, 1, (m.Item("x" * m.IDENTITY_BYTES_MAX),) * m.ITEMS_MAX)
    frame = wire.encode(CLUSTER, whole)
    assert opened(frame) == whole
    assert len(frame) <= wire.FRAME_BYTES_MAX
    # One item more, one byte more, one voter more, one token too high.
    head = frame[4 : 4 + 18 + 28]
    with pytest.raises(BadRequest, match="65 exceeds the limit of 64"):
        wire.decode(CLUSTER, head + b"\x41")
    with pytest.raises(BadRequest, match="513 exceeds the limit of 512"):
        wire.decode(CLUSTER, head + b"\x01" + struct.pack(">H", 513) + b"x" * 521)
    with pytest.raises(BadRequest, match="exceeds the limit of"):
        wire.decode(CLUSTER, head + b"\x01\0\x01x" + b"\xff" * 8)
    voters = tuple(f"{n:016x}" for n in range(1, VOTERS_MAX + 2))
    eight = wire.encode(CLUSTER, m.Known(Epoch(1, voters)))[4:]
    with pytest.raises(BadRequest, match="8 exceeds the limit of 7"):
        wire.decode(CLUSTER, eight)


def test_a_promise_accepts_under_a_ballot_or_not_at_all():
    frame = wire.encode(CLUSTER, m.Promise(1, BALLOT, NOBODY, JOINT))
    with pytest.raises(BadRequest, match="both a ballot and"):
        opened(frame)


def test_nothing_of_no_epoch_is_taken_for_one():
    with pytest.raises(BadRequest):
        opened(wire.encode(CLUSTER, m.Learn(NONE)))
    assert wire.decode_record(wire.encode_record(VoterRecord())).choice == UNDECIDED
