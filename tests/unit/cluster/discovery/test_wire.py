"""Discovery's two datagrams: the bytes, what is not answered, and that we never send more."""

from ipaddress import IPv4Network

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from edgek.cluster.discovery import task, wire
from edgek.cluster.discovery.task import DiscoveryResponder
from edgek.cluster.discovery.wire import Found
from tests.support.paths import FIXTURES

FIXTURE = FIXTURES / "discovery" / "datagrams-v1.hex"
NONCE = bytes(range(8))
NODE1 = Found("node1", wire.cluster_hash("c"), 7373)
ASKED = wire.question(NONCE)
LAN = "192.0.2.7"


def answering():
    return DiscoveryResponder(NODE1, IPv4Network("10.42.0.0/16"))


def test_the_bytes_of_version_1_stay_as_they_are():
    asked, told = (bytes.fromhex(line) for line in FIXTURE.read_text().split())
    assert (wire.question(NONCE), wire.answer(NONCE, NODE1)) == (asked, told)
    assert wire.read_question(asked) == NONCE
    assert wire.read_answer(told, NONCE) == NODE1


def test_a_newer_version_may_append():
    assert wire.read_question(ASKED + b"more") == NONCE
    assert wire.read_answer(wire.answer(NONCE, NODE1) + b"more", NONCE) == NODE1


def test_the_longest_answer_is_shorter_than_any_question_that_is_answered():
    longest = wire.answer(NONCE, Found("a" * wire.NAME_CHARS_MAX, NODE1.cluster, 65535))
    assert wire.read_answer(longest, NONCE) is not None
    assert len(longest) < wire.QUESTION_BYTES
    assert wire.read_question(ASKED[:-1]) is None


@pytest.mark.parametrize("name", ["", "-a", "A", "a.b", "a" * 64, "a\x1b[2J", "a\n", "é"])
def test_a_name_that_is_none_is_no_answer(name):
    told = wire.answer(NONCE, NODE1)[:-6] + bytes([len(name.encode())]) + name.encode()
    assert wire.read_answer(told, NONCE) is None


@pytest.mark.parametrize("told", [
    wire.answer(bytes(8), NODE1), wire.answer(NONCE, NODE1)[:-1],
    wire.answer(NONCE, Found("node1", NODE1.cluster, 0)), ASKED,
    b"edgek!\x02" + wire.answer(NONCE, NODE1)[7:],
])  # fmt: skip
def test_what_does_not_answer_our_question_is_passed_over(told):
    assert wire.read_answer(told, NONCE) is None


def test_two_clusters_differ_and_their_ids_are_not_revealed():
    assert wire.cluster_hash("c") == NODE1.cluster != wire.cluster_hash("d")
    assert len(NODE1.cluster) == 16


@example(b"edgek?\x02".ljust(96, b"\0"))
@given(st.binary(max_size=200) | st.binary(max_size=60).map(lambda b: ASKED[:-60] + b.ljust(60)))
def test_whatever_comes_the_answer_is_shorter_or_none(data):
    told = answering().answer(data, LAN, 0.0)
    assert told is None or len(told) < len(data)
    wire.read_answer(data, NONCE)


@given(st.binary(max_size=40), st.integers(0, 30))
def test_a_damaged_answer_is_read_or_passed_over(noise, at):
    whole = wire.answer(NONCE, NODE1)
    found = wire.read_answer(whole[:at] + noise + whole[at + len(noise) :], NONCE)
    assert found is None or 0 < len(found.name) <= wire.NAME_CHARS_MAX


def test_a_flood_is_answered_in_a_trickle():
    ours = answering()
    told = sum(ours.answer(ASKED, LAN, n / 1000) is not None for n in range(10_000))
    assert told == task.ANSWERS_BURST + 9.999 * task.ANSWERS_PER_S // 1
    assert ours.answer(ASKED, LAN, 20.0) is not None


def test_pods_get_no_answer():
    assert answering().answer(ASKED, "10.42.3.4", 0.0) is None
    assert answering().answer(ASKED, "10.43.3.4", 0.0) is not None
