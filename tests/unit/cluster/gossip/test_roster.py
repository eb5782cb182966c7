"""How claims about members merge: any order, twice, late; defence; names; limits."""

from __future__ import annotations

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from edgek.cluster.gossip import names
from edgek.cluster.gossip import roster as roster_module
from edgek.cluster.gossip.events import Changed, Clone, NameClash, NameClashEnded
from edgek.cluster.gossip.extension import moved, with_adrift, with_moved
from edgek.cluster.gossip.messages import Claim, Dead, Known, Suspect
from edgek.cluster.gossip.roster import EVENTS_MAX, Roster
from edgek.cluster.gossip.settings import LAN
from edgek.cluster.membership import State, View
from tests.unit.cluster.gossip.claims import ME, A, B, C, alive, hear, roster


def said(r: Roster, kind: type) -> list:
    return [e for e in r.events if isinstance(e, kind)]


# --- merging ---------------------------------------------------------------------------------

words = st.one_of(
    st.builds(lambda i: alive(incarnation=i), st.integers(1, 4)),
    st.builds(lambda i, who: Suspect(A, i, who), st.integers(1, 4), st.sampled_from([B, C])),
    st.builds(lambda i, left: Dead(A, i, B, left), st.integers(1, 4), st.booleans()),
)


@given(st.lists(words, max_size=8), st.data())
def test_order_and_repetition_do_not_matter(claims, data):
    """Once a member is known, what is believed is the greatest claim heard."""
    once, other = roster(alive()), roster(alive())
    for word in claims:
        hear(once, word, 1.0)
    again = data.draw(st.permutations(claims + claims))
    for word in again:
        hear(other, word, 1.0)
    mine, theirs = once.members[A], other.members[A]
    assert (mine.state, mine.incarnation) == (theirs.state, theirs.incarnation)


@given(st.lists(words, max_size=12))
def test_counts_and_timers_follow_the_table(claims):
    r = roster(alive(B))
    for word in claims:
        hear(r, word, 1.0)
        assert r.live_count == 1 + sum(m.live for m in r.members.values())
        assert r.dead == {i for i, m in r.members.items() if m.state is State.DEAD}
        doubted = {i for i, m in r.members.items() if m.state is State.SUSPECT}
        assert {k[1] for k in r._timers.pending()} == doubted


@pytest.mark.parametrize(
    ("held", "claim", "state"),
    [
        (alive(incarnation=3), Suspect(A, 2, B), State.ALIVE),  # stale accusation
        (alive(incarnation=3), Suspect(A, 3, B), State.SUSPECT),
        (alive(incarnation=3), Dead(A, 2, B), State.ALIVE),
        (alive(incarnation=3), Dead(A, 3, B), State.DEAD),
        (alive(incarnation=3), Dead(A, 3, A, True), State.LEFT),
        (Dead(A, 3, B), alive(incarnation=3), State.DEAD),  # needs a newer word
        (Dead(A, 3, B), alive(incarnation=4), State.ALIVE),
        (Suspect(A, 3, B), alive(incarnation=3), State.SUSPECT),
        (Suspect(A, 3, B), alive(incarnation=4), State.ALIVE),
        (Dead(A, 3, A, True), Suspect(A, 3, B), State.LEFT),
    ],
)
def test_precedence(held, claim, state):
    r = roster(alive())
    hear(r, held, 1.0)
    hear(r, claim, 2.0)
    assert r.members[A].state is state


def test_claims_about_strangers_are_not_believed():
    r = roster()
    r.hear_suspect(Suspect(A, 1, B), 1.0)
    r.hear_dead(Dead(A, 1, B), 1.0)
    assert not r.members


# --- suspicion -------------------------------------------------------------------------------


def test_doubt_shrinks_with_accusers_and_ends_in_death():
    r = roster(*(alive(f"{n:016x}") for n in range(1, 8)))
    r.hear_suspect(Suspect(A, 1, B), 10.0)
    key = ("suspect", A)
    alone = r._timers.at(key)
    r.hear_suspect(Suspect(A, 1, B), 10.1)
    assert r._timers.at(key) == alone  # the same accuser again
    r.hear_suspect(Suspect(A, 1, C), 10.2)
    two = r._timers.at(key)
    r.hear_suspect(Suspect(A, 1, "0000000000000004"), 10.3)
    three = r._timers.at(key)
    assert (alone, three) == (10 + 4 * LAN.suspicion_s(8), 10 + LAN.suspicion_s(8))
    assert alone > two > three
    r.expire(A, three)
    assert r.members[A].state is State.DEAD


def test_of_two_members_nobody_can_confirm_so_doubt_is_short():
    r = roster(alive())
    r.accuse(A, 5.0)
    assert r._timers.at(("suspect", A)) == 5 + LAN.suspicion_s(2)


def test_a_wrongly_accused_member_is_doubted_longer_for_a_while():
    r = roster(alive())
    r.accuse(A, 5.0)
    r.hear_alive(alive(incarnation=2), 5.5)
    r.accuse(A, 6.0)
    assert r._timers.at(("suspect", A)) == pytest.approx(6 + 2 * LAN.suspicion_s(2), abs=0.05)
    r.hear_alive(alive(incarnation=3), 6.5)
    r.accuse(A, 6.5 + 10 * LAN.grudge_half_s)
    late = r._timers.at(("suspect", A))
    assert late == pytest.approx(6.5 + 10 * LAN.grudge_half_s + LAN.suspicion_s(2), abs=0.05)


def test_patience_has_a_limit():
    r = roster(alive())
    r.members[A].awareness = 200
    r.accuse(A, 0.0)
    assert r._timers.at(("suspect", A)) == LAN.patience_max * LAN.suspicion_s(2)


def test_lost_time_is_given_back_to_the_doubted():
    r = roster(alive())
    r.accuse(A, 5.0)
    r.extend_suspicions(30.0)
    assert r._timers.at(("suspect", A)) == 35 + LAN.suspicion_s(2)


# --- ourselves -------------------------------------------------------------------------------


@pytest.mark.parametrize("claim", [Suspect(ME, 5, A), Dead(ME, 5, A), Dead(ME, 5, ME, True)])
def test_we_contradict_what_is_said_of_us(claim):
    r = roster(alive())
    hear(r, claim, 1.0)
    assert r.me.incarnation == 6
    hear(r, claim, 2.0)  # once more, late: nothing new
    assert r.me.incarnation == 6


def test_who_has_to_defend_itself_thinks_worse_of_itself():
    r = roster(alive())
    r.hear_claim(Claim(State.SUSPECT, 1, r.me.instance), 1.0)
    assert r._awareness.score == 1


def test_after_a_restart_we_go_on_from_what_others_remember():
    r = roster(alive())
    r.hear_claim(Claim(State.ALIVE, 9, 12345), 1.0)  # our earlier process
    assert r.me.incarnation == 10
    assert r._awareness.score == 0
    assert not said(r, Clone)


def test_whoever_leaves_does_not_object():
    r = roster(alive())
    r.leave(1.0)
    r.hear_dead(Dead(ME, 1, ME, True), 2.0)
    assert r.me.incarnation == 1


def test_an_answer_above_each_of_ours_thrice_is_a_clone_and_the_younger_yields():
    for uptime_s, yields in ((1000, True), (0, False)):
        r = roster(alive())
        rival = alive(ME, instance=777, uptime_s=uptime_s)
        for incarnation in (1, 3, 5, 7):  # each one above what we have answered
            assert not said(r, Clone)
            r.hear_alive(evolve(rival, incarnation=incarnation), 100.0)
        clone = said(r, Clone)[0]
        assert (clone.mine, clone.yields, r.silent) == (True, yields, yields)


@pytest.mark.parametrize(
    ("mine", "theirs", "uptime_s", "yields"),
    [
        (True, False, 0, True),  # we are the older process, but our place was elsewhere
        (False, True, 1000, False),
        (True, True, 1000, True),  # alike: the older process stays
        (False, False, 0, False),
    ],
)
def test_of_two_clones_the_one_stays_that_is_where_it_was(mine, theirs, uptime_s, yields):
    r = roster(me=with_moved(alive(ME), mine))
    rival = with_moved(alive(ME, instance=777, uptime_s=uptime_s), theirs)
    for incarnation in (1, 3, 5, 7):
        r.hear_alive(evolve(rival, incarnation=incarnation), 100.0)
    assert said(r, Clone)[0].yields is yields


def test_who_has_stayed_for_long_is_at_home():
    r = roster(me=with_moved(alive(ME)))
    r.stay(60.0)
    assert not moved(r.me)
    assert r.me.incarnation == 2
    rival = alive(ME, instance=777, uptime_s=0)
    for incarnation in (3, 5, 7, 9):
        r.hear_alive(evolve(rival, incarnation=incarnation), 1000.0)
    assert not said(r, Clone)[0].yields
    r.stay(61.0)
    assert said(r, Clone), "and says so once"


def test_old_words_of_an_earlier_process_are_no_clone():
    r = roster(alive())
    for incarnation in (5, 9, 20, 30, 42):  # from ever farther corners, never in answer to us
        r.hear_alive(alive(ME, instance=777, incarnation=incarnation), 1.0)
    assert not said(r, Clone)
    assert r.me.incarnation == 43


# --- tables ----------------------------------------------------------------------------------


def test_hearsay_of_a_death_is_put_to_the_member_first():
    r = roster(alive())
    r.hear_known(Known(State.DEAD, 10, alive(incarnation=3)), B, 1.0)
    assert r.members[A].state is State.ALIVE
    assert [(i, c.state, c.incarnation) for i, c in r.disputed] == [(A, State.DEAD, 3)]


def test_unknown_dead_are_taken_with_their_age_unless_long_gone():
    r = roster()
    r.hear_known(Known(State.DEAD, 100, alive()), B, 500.0)
    assert r.members[A].since_s == 400.0
    r.hear_known(Known(State.DEAD, int(LAN.reap_s), alive(B)), B, 500.0)
    assert B not in r.members
    r.reap(400.0 + LAN.reap_s)
    assert not r.members


def test_the_living_are_not_forgotten_however_long_nothing_happened_to_them():
    r = roster(alive())
    r.reap(10 * LAN.reap_s)
    assert A in r.members


def test_a_moved_member_is_looked_for_where_it_says_once_it_says_something_else():
    r = roster(alive())
    member = r.members[A]
    for _ in range(2):
        r.note_source(member, ("10.0.0.9", 7946), late=True)
    assert member.address == ("10.0.0.1", 7946)
    r.note_source(member, ("10.0.0.9", 7946), late=True)
    assert r.peers()["n1"].address == "10.0.0.9"
    r.hear_alive(alive(incarnation=2), 1.0)  # it still has not noticed
    assert member.address == ("10.0.0.9", 7946)
    r.hear_alive(alive(incarnation=3, address="10.0.0.5"), 2.0)
    assert member.address == ("10.0.0.5", 7946)


def test_lost_packets_of_a_host_with_two_addresses_do_not_move_it():
    r = roster(alive())
    member = r.members[A]
    for _ in range(9):
        r.note_source(member, ("10.0.0.9", 7946), late=True)
        r.note_source(member, ("10.0.0.9", 7946), late=False)
    assert member.address == ("10.0.0.1", 7946)


def test_a_whole_table_makes_the_same_table():
    r = roster(alive(A), alive(B), alive(C))
    r.hear_dead(Dead(B, 1, A), 5.0)
    r.hear_dead(Dead(C, 1, C, True), 5.0)
    copy = roster(me=alive("00000000000000ff"))
    for known in r.knowns(10.0):
        copy.hear_known(known, ME, 10.0)
    states = {i: m.state for i, m in copy.members.items()}
    assert states == {ME: State.ALIVE, A: State.ALIVE, B: State.DEAD, C: State.LEFT}


def test_newer_fields_of_a_record_are_kept():
    r = roster(alive(extension=b"newer"))
    assert r.knowns(1.0)[1].alive.extension == b"newer"


# --- names, refusal, limits ------------------------------------------------------------------


@pytest.mark.parametrize("order", [(A, B), (B, A)])
def test_the_elder_keeps_a_name_in_whatever_order_they_come(order):
    twins = {A: alive(A, name="x", born_ms=9), B: alive(B, name="x", born_ms=5)}
    r = roster(*(twins[i] for i in order))
    assert r.peers()["x"].node_id == B
    r = roster()
    for node_id in order:
        r.hear_alive(twins[node_id], 1.0)
    clash = said(r, NameClash)
    assert [(c.kept, c.refused, c.mine) for c in clash] == [(B, A, False)]


def test_a_dead_elder_does_not_hold_its_name():
    r = roster(alive(A, name="x", born_ms=1), alive(B, name="x", born_ms=2))
    r.hear_dead(Dead(A, 1, C), 1.0)
    assert r.peers()["x"].node_id == B


def test_our_own_name_is_ours_in_our_view_and_we_are_told():
    r = roster(me=alive(ME, name="x", born_ms=5))
    r.hear_alive(alive(A, name="x", born_ms=1), 1.0)
    assert r.peers()["x"].node_id == ME
    assert said(r, NameClash)[0].mine


def test_a_clash_ends_once_when_one_of_the_two_is_removed_dies_or_takes_another_name():
    """A host that was set up again meets its earlier life, until everybody refuses that."""
    ends = {
        "removed": lambda r: r.refuse(frozenset({A}), 2.0),
        "dead": lambda r: r.hear_dead(Dead(A, 1, C), 2.0),
        "renamed": lambda r: r.hear_alive(alive(A, name="y", incarnation=2, born_ms=1), 2.0),
        "we are renamed": lambda r: r.restate(alive(ME, name="z", born_ms=5), 2.0),
    }
    for how, end in ends.items():
        r = roster(me=alive(ME, name="x", born_ms=5))
        r.hear_alive(alive(A, name="x", born_ms=1), 1.0)
        assert said(r, NameClash)[0].mine, how
        assert said(r, NameClashEnded) == [], how
        end(r)
        assert said(r, NameClashEnded) == [NameClashEnded("x", A, ME, mine=True)], how
        r.hear_alive(alive(B, name="x", born_ms=9), 3.0)
        assert said(r, NameClashEnded) == [NameClashEnded("x", A, ME, mine=True)], how


def test_who_turns_out_to_be_the_elder_takes_the_name_over():
    r = roster(me=alive(ME, name="x"))
    r.hear_alive(alive(A, name="x", born_ms=7), 1.0)
    r.restate(alive(ME, name="x", born_ms=3), 2.0)
    assert [(c.kept, c.refused, c.mine) for c in said(r, NameClash)] == [
        (A, ME, True),
        (ME, A, False),
    ]
    assert [c.mine for c in said(r, NameClashEnded)] == [True]


def test_clashes_beyond_the_limit_are_forgotten_oldest_first():
    book = names.Names("me", lambda _: True, lambda i: (0.0, i), lambda _: "")
    for n in range(names.CLASHES_MAX + 1):
        book.add(f"name{n}", f"a{n}")
        book.add(f"name{n}", f"b{n}")
        assert len(book.look(f"name{n}")) == 1
    for n, ended in ((0, 0), (1, 1)):
        book.drop(f"name{n}", f"b{n}")
        assert len(book.look(f"name{n}")) == ended, "the oldest is not told any more"


def test_a_node_of_unknown_age_is_the_younger():
    r = roster(alive(A, name="x"), alive(B, name="x", born_ms=5))
    assert r.peers()["x"].node_id == B


def test_a_changed_name_moves_in_the_view():
    r = roster(alive(A, name="x"))
    r.hear_alive(alive(A, name="y", incarnation=2), 1.0)
    assert set(r.peers()) == {"n0", "y"}


def test_the_refused_are_forgotten_and_not_heard():
    r = roster(alive(A), alive(B))
    r.refuse(frozenset((A, ME)), 1.0)
    assert set(r.members) == {B}
    r.hear_alive(alive(A, incarnation=9), 2.0)
    r.hear_known(Known(State.DEAD, 1, alive(A)), B, 2.0)
    assert set(r.members) == {B}
    assert r.live_count == 2


def test_members_beyond_the_limit_are_turned_away(monkeypatch):
    monkeypatch.setattr(roster_module, "MEMBERS_MAX", 2)
    r = roster(alive(A), alive(B), alive(C))
    assert set(r.members) == {A, B}
    assert r.turned_away == 1


def test_events_nobody_takes_are_bounded():
    r = roster(alive())
    for incarnation in range(2, EVENTS_MAX + 10):
        r.hear_alive(alive(incarnation=incarnation), 1.0)
    assert len(said(r, Changed)) == EVENTS_MAX


def test_who_is_adrift_says_so_and_is_live_to_nobody():
    def live() -> set[str]:
        return set(View(me="n0", peers=r.peers()).live)

    r = roster(with_adrift(alive(A), True), alive(B))
    assert live() == {"n0", "n2"}
    others = View(me="n0", peers=r.peers()).others()
    assert [p.name for p in others] == ["n1", "n2"], "streams are tried on"
    r.hear_alive(alive(A, incarnation=2), 2.0)
    assert live() == {"n0", "n1", "n2"}
    before = r.me.incarnation
    r.drift(True, 3.0)
    r.drift(True, 4.0)
    assert r.me.incarnation == before + 1, "said once"
    assert live() == {"n0"}
    r.drift(False, 5.0)
    assert live() == {"n0", "n1", "n2"}
