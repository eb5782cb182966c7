"""An agent that restarts in good order: what it says, how long it is believed, what it is worth."""

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from edgek.cluster.gossip import messages
from edgek.cluster.gossip.extension import AWAY_S_MAX, away_s, moved, with_away, with_moved
from edgek.cluster.gossip.messages import EXTENSION_BYTES_MAX, Dead, Known, Packet, Suspect
from edgek.cluster.gossip.settings import LAN
from edgek.cluster.membership import State
from tests.support.cluster.gossipkit import encode_packet
from tests.unit.cluster.gossip.claims import ME, A, B, C, alive, hear, roster

GONE = with_away(alive(incarnation=3), 60)


# --- the field -------------------------------------------------------------------------------


@given(st.integers(0, AWAY_S_MAX), st.binary(max_size=EXTENSION_BYTES_MAX - 4))
def test_the_field_is_added_replaced_and_taken_away(seconds, rest):
    plain = evolve(alive(), extension=rest)
    known = away_s(plain)
    word = with_away(plain, seconds)
    assert away_s(word) == seconds
    assert away_s(with_away(word, 7)) == 7
    if not known:
        assert with_away(word, 0).extension == rest, "what others wrote is passed on as it came"


@given(st.binary(max_size=EXTENSION_BYTES_MAX))
def test_no_bytes_of_a_peer_break_the_reading(data):
    assert 0 <= away_s(evolve(alive(), extension=data)) <= AWAY_S_MAX


def test_nobodys_word_is_believed_beyond_the_bound():
    assert away_s(evolve(alive(), extension=b"\x01\x02\xff\xff")) == AWAY_S_MAX
    assert away_s(with_away(alive(), 1e9)) == AWAY_S_MAX


@given(st.binary(max_size=EXTENSION_BYTES_MAX - 6))
def test_the_fields_stand_beside_each_other(rest):
    plain = evolve(alive(), extension=rest)
    if moved(plain) or away_s(plain):
        return
    word = with_moved(with_away(plain, 60))
    assert (away_s(word), moved(word)) == (60, True)
    assert (away_s(with_away(word, 0)), moved(with_away(word, 0))) == (0, True)
    assert with_moved(with_away(word, 0), False) == plain


def test_without_room_nothing_is_said():
    full = evolve(alive(), extension=b"\xff" * EXTENSION_BYTES_MAX)
    assert with_away(full, 60) == full


def test_it_travels_through_a_member_of_the_version_before():
    """Whose reader keeps what follows the fields it knows, and sends it on."""
    data = encode_packet(Packet(B, 1, (GONE,)))
    (read,) = messages.decode_packet(data).messages
    assert read == GONE
    assert encode_packet(Packet(B, 1, (read,))) == data


# --- believing -------------------------------------------------------------------------------

earlier = st.one_of(
    st.builds(lambda i: alive(incarnation=i), st.integers(1, 2)),
    st.builds(lambda i, who: Suspect(A, i, who), st.integers(1, 2), st.sampled_from([B, C])),
    st.builds(lambda i: Dead(A, i, B), st.integers(1, 2)),
)


@given(st.lists(earlier, max_size=10), st.data())
def test_no_earlier_claim_about_it_counts_whenever_it_comes(claims, data):
    r = roster(alive())
    for word in data.draw(st.permutations([*claims, GONE, GONE])):
        hear(r, word, 1.0)
    member = r.members[A]
    assert (member.state, member.incarnation) == (State.ALIVE, 3)
    assert r.peers()["n1"].restarting
    assert r.live_count == 2
    assert set(r._timers.pending()) == {("pause", A)}


@pytest.mark.parametrize("word", [Suspect(A, 3, B), Dead(A, 3, B)])
def test_no_doubt_of_its_incarnation_counts_while_it_lasts(word):
    r = roster(alive(), GONE)
    hear(r, word, 1.0)
    assert r.members[A].state is State.ALIVE
    assert r.peers()["n1"].restarting


@pytest.mark.parametrize(
    ("word", "state"),
    [
        (alive(incarnation=4), State.ALIVE),
        (Suspect(A, 4, B), State.SUSPECT),
        (Dead(A, 4, B), State.DEAD),
        (Dead(A, 3, A, True), State.LEFT),
    ],
)
def test_what_is_newer_ends_it(word, state):
    r = roster(alive(), GONE)
    hear(r, word, 2.0)
    assert r.members[A].state is state
    assert not r.peers()["n1"].restarting
    assert ("pause", A) not in r._timers


def test_our_own_doubt_does_not_count_and_hearsay_is_not_followed():
    r = roster(GONE)
    r.accuse(A, 2.0)
    assert r.members[A].state is State.ALIVE
    r.hear_known(Known(State.DEAD, 5, alive(incarnation=3)), B, 2.0)
    r.hear_known(Known(State.SUSPECT, 5, alive(incarnation=3)), B, 2.0)
    assert r.members[A].state is State.ALIVE
    assert r.disputed == []


def test_when_its_time_is_over_it_is_suspected_and_then_dead():
    r = roster(GONE)
    assert r._timers.at(("pause", A)) == 60.0
    r.end_pause(A, 60.0)
    assert r.members[A].state is State.SUSPECT
    assert not r.peers()["n1"].restarting
    r.expire(A, r._timers.at(("suspect", A)))
    assert r.members[A].state is State.DEAD


def test_others_are_told_what_is_left_of_its_time():
    r = roster(GONE)
    known = next(k for k in r.knowns(45.0) if k.alive.node_id == A)
    assert away_s(known.alive) == 15
    late = roster()
    late.hear_known(known, B, 100.0)
    assert late._timers.at(("pause", A)) == 115.0
    r.end_pause(A, 60.0)
    known = next(k for k in r.knowns(60.0) if k.alive.node_id == A)
    assert away_s(known.alive) == 0, "nobody is told to wait anew"


def test_whoever_restarts_is_neither_asked_nor_told():
    r = roster(GONE, alive(B))
    assert [m.node_id for m in r.reachable_others()] == [B]


def test_a_forgotten_one_leaves_no_timer():
    r = roster(GONE)
    r.refuse(frozenset((A,)), 1.0)
    assert not r._timers.pending()


def test_we_say_it_with_a_newer_word():
    r = roster(alive())
    before = r.me.incarnation
    r.pause(60.0, 5.0)
    assert (away_s(r.me), r.me.incarnation, r.me.node_id) == (60, before + 1, ME)
    assert LAN.leave_timeout_s > 0
