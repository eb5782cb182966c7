"""The gossip codec: round trips, newer fields survive, nonsense is refused, old bodies are read."""

from __future__ import annotations

import contextlib

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from edgek.cluster.gossip import messages as m
from edgek.cluster.membership import State
from edgek.errors import BadRequest
from tests.support.cluster.gossipkit import encode_packet
from tests.support.paths import FIXTURES

FIXTURE = FIXTURES / "gossip" / "packet-v1.hex"

ids = st.binary(min_size=8, max_size=8).map(bytes.hex)
u16, u32, u64 = (st.integers(0, (1 << bits) - 1) for bits in (16, 32, 64))
incarnations = st.integers(0, m.INCARNATION_MAX)
states = st.sampled_from(m.STATES)
ips = st.ip_addresses().map(str)
texts = st.text(st.characters(codec="ascii", categories=["L", "N", "P"]), max_size=32)
claims = st.builds(m.Claim, states, incarnations, u64)
alives = st.builds(
    m.Alive,
    node_id=ids,
    incarnation=incarnations,
    instance=u64,
    uptime_s=u32,
    born_ms=u64,
    gossip_port=u16,
    peer_port=u16,
    witness=st.booleans(),
    name=texts.filter(bool),
    address=ips | st.just(""),
    version=texts,
    extension=st.binary(max_size=m.EXTENSION_BYTES_MAX),
)
any_message = st.one_of(
    st.builds(m.Ping, u32, ids, claims),
    st.builds(m.PingReq, u32, ids, claims, st.tuples(ips, u16)),
    st.builds(m.Ack, u32, st.integers(0, 255), st.booleans()),
    st.builds(m.Nack, u32),
    alives,
    st.builds(m.Suspect, ids, incarnations, ids),
    st.builds(m.Dead, ids, incarnations, ids, st.booleans()),
    st.builds(m.Sync, u32, st.booleans()),
    st.builds(m.Known, states, u32, alives),
)
packets = st.builds(m.Packet, ids, u64, st.lists(any_message, max_size=6).map(tuple))

ALIVE = m.Alive(
    node_id="00112233445566aa",
    incarnation=7,
    instance=0xDEADBEEF,
    uptime_s=60,
    born_ms=1_700_000_000_000,
    gossip_port=7946,
    peer_port=7373,
    witness=True,
    name="node1",
    address="192.0.2.1",
    version="2026.11.0",
    extension=b"later",
)
CLAIM = m.Claim(State.SUSPECT, 6, 0xDEADBEEF)
EVERYTHING = m.Packet(
    "ffeeddccbbaa9988",
    42,
    (
        m.Ping(1, ALIVE.node_id, CLAIM),
        m.PingReq(2, ALIVE.node_id, CLAIM, ("2001:db8::1", 7946)),
        m.Ack(3, 2),
        m.Nack(4),
        ALIVE,
        m.Suspect(ALIVE.node_id, 7, "ffeeddccbbaa9988"),
        m.Dead(ALIVE.node_id, 7, ALIVE.node_id, True),
        m.Sync(5, True),
        m.Known(State.DEAD, 3600, ALIVE),
    ),
)


@given(packets)
def test_what_is_written_is_read(packet):
    assert m.decode_packet(encode_packet(packet)) == packet


def test_version_1_reads_and_writes_as_ever():
    raw = bytes.fromhex(FIXTURE.read_text())
    assert m.decode_packet(raw) == EVERYTHING
    assert encode_packet(EVERYTHING) == raw


@given(st.binary(max_size=400))
def test_random_bytes_are_refused_or_a_packet(data):
    with contextlib.suppress(BadRequest):
        m.decode_packet(data)


@given(packets, st.data())
def test_damaged_packets_are_refused_or_a_packet(packet, data):
    raw = bytearray(encode_packet(packet))
    at = data.draw(st.integers(0, len(raw) - 1))
    raw[at] ^= data.draw(st.integers(1, 255))
    cut = data.draw(st.integers(0, len(raw)))
    for broken in (bytes(raw), bytes(raw[:cut])):
        with contextlib.suppress(BadRequest):
            m.decode_packet(broken)


@given(packets)
def test_a_cut_packet_never_passes_for_whole(packet):
    raw = encode_packet(packet)
    whole = [m.HEADER_BYTES]
    for message in packet.messages:
        whole.append(whole[-1] + len(m.encode(message)))
    for cut in set(range(len(raw))) - set(whole):
        with pytest.raises(BadRequest):
            m.decode_packet(raw[:cut])


def test_a_newer_versions_message_is_skipped_and_its_fields_survive():
    unknown = bytes((200,)) + (3).to_bytes(2, "big") + b"abc"
    longer = m.encode(m.Ack(3, 1))
    longer = longer[:1] + (len(longer) - 3 + 4).to_bytes(2, "big") + longer[3:] + b"more"
    raw = m.encode_header(ALIVE.node_id, 1) + unknown + longer + m.encode(ALIVE)
    packet = m.decode_packet(raw)
    assert packet.messages == (m.Ack(3, 1), ALIVE)
    passed_on = m.decode_packet(encode_packet(packet))
    assert passed_on.messages[1].extension == b"later"


def test_another_format_is_refused_by_name():
    raw = bytes((m.VERSION + 1,)) + m.encode_header(ALIVE.node_id, 1)[1:]
    with pytest.raises(BadRequest, match="format 2"):
        m.decode_packet(raw)


@pytest.mark.parametrize(
    "change",
    [
        {"name": ""},
        {"name": "x" * (m.NAME_BYTES_MAX + 1)},
        {"name": "esc\x1b[2J"},
        {"version": "v" * (m.VERSION_BYTES_MAX + 1)},
        {"extension": b"x" * (m.EXTENSION_BYTES_MAX + 1)},
        {"address": "node1.example"},
        {"incarnation": m.INCARNATION_MAX + 1},
    ],
)
def test_a_record_that_breaks_a_bound_is_refused(change):
    raw = encode_packet(m.Packet(ALIVE.node_id, 1, (evolve(ALIVE, **change),)))
    with pytest.raises(BadRequest):
        m.decode_packet(raw)


def test_more_messages_than_a_table_has_are_refused():
    nack = m.encode(m.Nack(1))
    header = m.encode_header(ALIVE.node_id, 1)
    assert len(m.decode_packet(header + nack * (m.MESSAGES_MAX - 1)).messages) == 4095
    with pytest.raises(BadRequest, match="more than"):
        m.decode_packet(header + nack * (m.MESSAGES_MAX + 1))


def test_the_largest_record_fits_beside_a_ping_in_the_smallest_packet():
    largest = evolve(
        ALIVE,
        name="n" * m.NAME_BYTES_MAX,
        address="2001:db8:1111:2222:3333:4444:5555:6666",
        version="v" * m.VERSION_BYTES_MAX,
        extension=b"x" * m.EXTENSION_BYTES_MAX,
    )
    size = m.SEAL_BYTES + m.HEADER_BYTES + len(m.encode(largest))
    assert size + len(m.encode(m.Ack(1, 1))) <= 576
