"""The seal: only our cluster, only our keys, only once; a ring is replaced live."""

from __future__ import annotations

import contextlib
import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.cluster.gossip import seal
from edgek.cluster.gossip.messages import SEAL_BYTES
from edgek.cluster.gossip.seal import Channel, KeyRing, Sealer
from edgek.errors import Forbidden
from tests.support.paths import FIXTURES

FIXTURE = FIXTURES / "gossip" / "sealed-v1.hex"

OLD, NEW, OTHER = (bytes((n,)) * 32 for n in (1, 2, 3))


def sealer(*keys: bytes, cluster="c1", session=1, channel=Channel.DATAGRAM) -> Sealer:
    """Its session and salts are this number again and again."""
    return Sealer(KeyRing(1, keys), cluster, channel, lambda n: session.to_bytes(n, "big"))


def test_what_is_sealed_opens_once():
    a, b = sealer(OLD, session=1), sealer(OLD, session=2)
    sealed = a.seal(b"hello")
    assert b"hello" not in sealed
    assert len(sealed) == len(b"hello") + SEAL_BYTES == 5 + seal.OVERHEAD_BYTES
    assert b.open(sealed) == b"hello"
    with pytest.raises(Forbidden, match="seen before"):
        b.open(sealed)


@pytest.mark.parametrize(
    "other",
    [
        sealer(OTHER, session=2),
        sealer(OLD, cluster="c2", session=2),
        sealer(OLD, session=2, channel=Channel.FRAME),
    ],
    ids=["key", "cluster", "channel"],
)
def test_another_key_cluster_or_channel_does_not_open(other):
    with pytest.raises(Forbidden):
        other.open(sealer(OLD).seal(b"hello"))


@given(st.binary(max_size=200))
def test_random_bytes_never_open_and_leave_nothing(data):
    b = sealer(OLD)
    with pytest.raises(Forbidden):
        b.open(data)
    with pytest.raises(Forbidden):
        b.open(bytes((seal.FORMAT,)) + data)
    assert not b._senders


def test_every_flipped_bit_is_noticed():
    a, b = sealer(OLD, session=1), sealer(OLD, session=2)
    sealed = a.seal(b"hello")
    for bit in range(8 * len(sealed)):
        broken = bytearray(sealed)
        broken[bit // 8] ^= 1 << bit % 8
        with pytest.raises(Forbidden):
            b.open(bytes(broken))
    assert b.open(sealed) == b"hello"


def test_a_rotation_loses_nothing_and_a_retired_key_is_dead():
    a, b = sealer(OLD, session=1), sealer(OLD, session=2)
    b.open(a.seal(b"0"))
    b.replace(KeyRing(2, (OLD, NEW)))  # add
    assert b.open(a.seal(b"1")) == b"1"
    a.replace(KeyRing(3, (NEW, OLD)))  # use
    late = a.seal(b"2")
    assert b.open(late) == b"2"
    assert a.open(b.seal(b"back")) == b"back"  # b still seals with the old one
    b.replace(KeyRing(4, (NEW,)))  # drop
    assert b.open(a.seal(b"3")) == b"3"
    stale = sealer(OLD, session=3)
    with pytest.raises(Forbidden):
        b.open(stale.seal(b"x"))
    with pytest.raises(Forbidden, match="seen before"):
        b.open(late)  # the window outlives the key


@given(st.permutations(range(40)), st.data())
def test_any_order_passes_each_once(order, data):
    a, b = sealer(OLD, session=1), sealer(OLD, session=2)
    sealed = [a.seal(bytes((n,))) for n in range(40)]
    twice = list(order) + data.draw(st.lists(st.integers(0, 39), max_size=10))
    opened = []
    for n in twice:
        with contextlib.suppress(Forbidden):
            opened.append(b.open(sealed[n])[0])
    assert sorted(opened) == list(range(40))


def test_what_comes_too_late_is_refused():
    a, b = sealer(OLD, session=1), sealer(OLD, session=2)
    first, second = a.seal(b"1"), a.seal(b"2")
    for _ in range(seal.WINDOW - 2):
        a.seal(b"")
    b.open(a.seal(b"newest"))
    assert b.open(second) == b"2"
    with pytest.raises(Forbidden):
        b.open(first)


def test_senders_kept_are_bounded_and_the_last_heard_stay(monkeypatch):
    monkeypatch.setattr(seal, "SENDERS_MAX", 3)
    b = sealer(OLD, session=99)
    keep = sealer(OLD, session=1)
    for session in range(2, 9):
        b.open(keep.seal(b"x"))
        b.open(sealer(OLD, session=session).seal(b"x"))
    assert list(b._senders) == [7, 1, 8]


@pytest.mark.parametrize("keys", [(), (b"short",), (OLD,) * (seal.KEYS_MAX + 1)])
def test_a_ring_that_is_none_is_refused(keys):
    with pytest.raises(ValueError):
        KeyRing(1, keys)


def test_a_ring_does_not_show_its_keys():
    key = os.urandom(32)
    assert repr(key) not in repr(KeyRing(1, (key,)))


def test_a_machine_set_back_to_a_snapshot_is_heard_again_after_a_new_session():
    numbers = iter(range(1, 1000))
    ring = KeyRing(1, (OLD,))
    a = Sealer(ring, "c1", Channel.DATAGRAM, lambda n: next(numbers).to_bytes(n, "big"))
    b = sealer(OLD, session=99)
    for _ in range(20):
        b.open(a.seal(b"x"))
    a._counter = 5  # as the snapshot had it
    again = a.seal(b"y")
    with pytest.raises(Forbidden, match="seen before"):
        b.open(again)
    a.renew()
    assert b.open(a.seal(b"z")) == b"z"


def test_a_counter_used_twice_still_makes_two_nonces():
    salts = iter([b"12345678", b"aaaa", b"bbbb"])
    a = Sealer(KeyRing(1, (OLD,)), "c1", Channel.DATAGRAM, lambda n: next(salts))
    first = a.seal(b"same")
    a._counter = 0
    assert a.seal(b"same")[21:] != first[21:]


def test_version_1_seals_and_opens_as_ever():
    sealed = bytes.fromhex(FIXTURE.read_text())
    assert sealer(OLD, session=7).seal(b"what is sealed") == sealed
    assert sealer(NEW, OLD).open(sealed) == b"what is sealed"
