"""Voter, holder, claim and epochs, one decision at a time. Storms are in tests/simulation."""

import itertools
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.cluster.fencing import claim, epochs
from edgek.cluster.fencing import messages as m
from edgek.cluster.fencing.epochs import NONE, AcceptorState, Ballot, Epoch, first, joined, settled
from edgek.cluster.fencing.holder import (
    ROUNDS_MAX,
    WANTED_MAX,
    Held,
    Holder,
    Lost,
    Renewed,
    Stopping,
)
from edgek.cluster.fencing.messages import Ruling
from edgek.cluster.fencing.proposer import Proposer
from edgek.cluster.fencing.record import TOKENS_RESERVED, VoterRecord
from edgek.cluster.fencing.times import DRIFT, GRACE_SHARE, LeaseDurations
from edgek.cluster.fencing.voter import GRANTS_MAX, Voter, restarted

A, B, C, D = (f"{n:016x}" for n in (0xA, 0xB, 0xC, 0xD))
EPOCH = first([A, B, C], 10.0)
POD = "StatefulSet/default/db-0"


def ask(holder=A, round=1, token=0, life=1, epoch=1, identity=POD) -> m.Ask:
    return m.Ask(holder, life, round, epoch, (m.Item(identity, token),))


def voter(now=0.0, record=None) -> Voter:
    """One that has been silent for long enough."""
    made = Voter(B, record or VoterRecord(1, EPOCH), now - 100.0)
    assert made.silent_s(now) == 0.0
    return made


def verdict(v: Voter, request: m.Ask, now: float) -> m.Reply:
    response = v.answer(request, now)
    assert isinstance(response, m.Answer)
    (reply,) = response.replies
    return reply


# --- times -----------------------------------------------------------------------------------


@given(st.floats(2, 300), st.floats(1 - DRIFT, 1 + DRIFT), st.floats(1 - DRIFT, 1 + DRIFT))
def test_no_clock_within_the_bound_lets_a_voter_forget_first(lease_s, holder_rate, voter_rate):
    """True seconds that each waits, whatever its clock's rate."""
    lengths = LeaseDurations(lease_s)
    assert lengths.holds_s / holder_rate <= lengths.grants_s / voter_rate + 1e-9


def test_a_grace_never_eats_the_lease():
    assert LeaseDurations(15.0).grace(30.0) == 15.0 / GRACE_SHARE
    assert LeaseDurations(15.0).grace(1.0) == 1.0


# --- voter -----------------------------------------------------------------------------------


def test_a_voter_grants_nothing_for_a_lease_after_its_start():
    v = Voter(B, VoterRecord(1, EPOCH), 50.0)
    reply = verdict(v, ask(), 50.0)
    assert (reply.verdict, reply.wait_s) == (Ruling.SILENT, pytest.approx(11.1))
    assert verdict(v, ask(), 61.0).verdict is Ruling.SILENT
    assert verdict(v, ask(), 61.2).verdict is Ruling.GRANTED


def test_one_holder_at_a_time_until_lease_and_drift_are_over():
    v = voter()
    assert verdict(v, ask(A), 0.0).verdict is Ruling.GRANTED
    assert verdict(v, ask(C), 1.0) == m.Reply(Ruling.HELD, pytest.approx(10.1))
    assert verdict(v, ask(A, round=2), 5.0).verdict is Ruling.GRANTED
    assert verdict(v, ask(C), 16.0).verdict is Ruling.HELD
    assert verdict(v, ask(C), 16.2).verdict is Ruling.GRANTED
    assert v.holders(17.0) == {POD: C}


@pytest.mark.parametrize(
    ("holder", "life", "round", "free"),
    [(A, 1, 2, True), (A, 1, 3, True), (A, 1, 1, False), (A, 0, 9, False), (C, 1, 9, False)],
)
def test_only_the_holders_own_later_release_frees(holder, life, round, free):
    v = voter()
    verdict(v, ask(A, round=2), 0.0)
    v.answer(m.Release(holder, life, round, (POD,)), 1.0)
    assert (verdict(v, ask(D), 1.0).verdict is Ruling.GRANTED) == free


def test_an_earlier_agent_run_changes_nothing():
    v = voter()
    verdict(v, ask(A, life=5), 0.0)
    assert verdict(v, ask(A, life=4, round=9), 1.0).verdict is Ruling.STALE
    assert verdict(v, ask(A, life=6), 1.0).verdict is Ruling.GRANTED


def test_the_same_token_is_only_the_firsts():
    v = voter()
    assert verdict(v, ask(A, token=7), 0.0).high == 7
    assert verdict(v, ask(A, token=7, round=2), 1.0).high == 7
    assert verdict(v, ask(C, token=7), 60.0).high == 8
    assert verdict(v, ask(C, token=9, round=2), 60.0).high == 9


def test_tokens_do_not_fall_with_a_restart_and_cost_few_writes():
    v = voter()
    records = set()
    for token in range(1, TOKENS_RESERVED + 2):
        verdict(v, ask(A, token=token), 0.0)
        records.add(v.record)
    assert len(records) == 1
    again = voter(record=restarted(v.record))
    assert verdict(again, ask(C), 0.0).high >= TOKENS_RESERVED + 1


def test_grants_are_bounded_and_those_that_go_leave_their_tokens():
    v = voter()
    for n in range(GRANTS_MAX):
        reply = verdict(v, ask(A, token=n + 1, identity=f"pod-{n}"), 0.0)
        assert reply.verdict is Ruling.GRANTED
    assert verdict(v, ask(A, identity="more"), 1.0).verdict is Ruling.FULL
    assert verdict(v, ask(A, identity="pod-3"), 1.0).verdict is Ruling.GRANTED
    reply = verdict(v, ask(C, identity="more"), 11.5)
    assert (reply.verdict, reply.high) == (Ruling.GRANTED, GRANTS_MAX)


def test_of_another_epoch_it_says_what_it_knows():
    v = voter()
    assert v.answer(ask(epoch=2), 0.0) == m.Known(EPOCH)
    assert v.answer(m.Learn(joined(EPOCH, [A])), 0.0) == m.Known(joined(EPOCH, [A]))
    stranger = Voter(D, VoterRecord(1, EPOCH), -100.0)
    assert stranger.answer(ask(), 0.0) == m.Known(EPOCH)
    nobody = Voter(D, VoterRecord(), 0.0)
    assert nobody.answer(m.Prepare(0, Ballot(1, A, 1)), 0.0) == m.Known(NONE)


# --- epochs ----------------------------------------------------------------------------------


def test_a_joint_lease_needs_both_lists():
    joint = joined(EPOCH, [C, D])
    assert joint.is_quorum({A, B, C, D})
    assert joint.is_quorum({A, C, D})
    assert not joint.is_quorum({A, B, C})
    assert not joint.is_quorum({C, D})
    assert not NONE.is_quorum({A})


def test_only_a_true_successor_is_accepted():
    ballot = Ballot(1, A, 1)
    joint = joined(EPOCH, [C, D])
    for value in (settled(joint), Epoch(2, (C, D), lease_s=10.0), joined(first([A, B], 10.0), [C])):
        assert AcceptorState(EPOCH, epochs.UNDECIDED, 0.0).accept(ballot, value, 0.0) is not None
    assert AcceptorState(EPOCH, epochs.UNDECIDED, 0.0).accept(ballot, joint, 0.0) is None


def test_the_old_list_is_left_only_when_its_leases_are_over():
    joint = joined(EPOCH, [C, D], 2.0)
    ledger = AcceptorState(joint, epochs.UNDECIDED, 100.0)
    refusal = ledger.accept(Ballot(1, A, 1), settled(joint), 105.0)
    assert refusal.wait_s == pytest.approx(6.1)  # of the old, longer lease
    assert ledger.accept(Ballot(1, A, 1), settled(joint, forward=False), 105.0) is None
    assert AcceptorState(joint, epochs.UNDECIDED, 100.0).accept(
        Ballot(1, A, 1), settled(joint), 111.2
    ) is None  # fmt: skip


def test_going_back_to_the_old_list_remembers_its_longer_leases():
    """It is accepted at once, so leases of the old list may be alive in it."""
    back = settled(joined(EPOCH, [C, D], 2.0), forward=False)
    assert (back.voters, back.lease_s, back.quiet_s) == ((A, B, C), 2.0, pytest.approx(11.1))
    assert joined(back, [D], 2.0).quiet_s == pytest.approx(11.1)
    assert Voter(B, VoterRecord(1, back), 0.0).silent_s(0.0) == pytest.approx(11.1)


def test_a_promise_is_kept_and_reported():
    ledger = AcceptorState(EPOCH, epochs.UNDECIDED, 0.0)
    low, high = Ballot(1, A, 1), Ballot(2, B, 1)
    assert ledger.prepare(high) is None
    assert ledger.prepare(low).promised == high
    assert ledger.accept(low, joined(EPOCH, [A]), 0.0).promised == high
    assert ledger.choice.accepted is None
    assert ledger.accept(high, joined(EPOCH, [A]), 0.0) is None
    assert ledger.choice.accepted == joined(EPOCH, [A])


@pytest.mark.parametrize(
    ("voters", "lease_s"), [([], 10.0), ([f"{n:016x}" for n in range(1, 9)], 10.0), ([A], 0.5),
                            ([A], 301.0), ([A], 2.00001)],
)  # fmt: skip
def test_a_bad_list_is_no_list(voters, lease_s):
    with pytest.raises(ValueError, match=r"voters|lease"):
        first(voters, lease_s)


# --- claim -----------------------------------------------------------------------------------


def test_a_lease_lasts_as_long_as_its_youngest_majority():
    holds = EPOCH.lengths.holds_s
    assert claim.deadline(EPOCH, {A: 3.0}) == claim.NEVER
    assert claim.deadline(EPOCH, {A: 3.0, B: 1.0}) == 1.0 + holds
    assert claim.deadline(EPOCH, {A: 3.0, B: 1.0, C: 2.0}) == 2.0 + holds
    joint = joined(EPOCH, [D])
    assert claim.deadline(joint, {A: 3.0, B: 1.0, C: 2.0}) == claim.NEVER
    assert claim.deadline(joint, {A: 3.0, B: 1.0, C: 2.0, D: 0.5}) == 0.5 + holds


def test_a_token_rises_over_all_that_a_majority_knows():
    grants = claim.Grants()
    grants.granted(A, 0.0, 0, 5 << 40)
    assert grants.token(EPOCH, 0) == 0
    grants.granted(B, 0.0, 0, 3)
    token = grants.token(EPOCH, 0)
    assert token == (5 << 40) + 1
    grants.granted(A, 1.0, token, token)
    grants.granted(C, 1.0, token, token + 4)  # a later holder was there
    assert grants.token(EPOCH, token) == token + 5
    assert grants.sealed == {}
    assert claim.Grants({}, {}, {A: 0, B: 0}).token(EPOCH, 0) == (1 << claim.EPOCH_SHIFT) + 1


# --- holder ----------------------------------------------------------------------------------


class Table:
    """A holder and three voters that answer at once, or not."""

    def __init__(self) -> None:
        self.holder = Holder(A, 1, 0.0, Random(0))
        self.holder.learn(EPOCH, 0.0)
        self.voters = {n: Voter(n, VoterRecord(1, EPOCH), -100.0) for n in (A, B, C)}
        self.deaf: set[str] = set()
        self.sent = 0

    def turn(self, now: float) -> list:
        self.holder.handle_timer(now)
        while out := self.holder.to_send(now):
            for to, request in out:
                self.sent += 1
                if to not in self.deaf:
                    self.holder.receive(to, self.voters[to].answer(request, now), now)
        return list(iter(self.holder.next_event, None))

    def run(self, now: float, until: float) -> list:
        events = []
        while (at := self.holder.get_timer()) is not None and at <= until:
            now = max(now, at)
            events += [(round(now, 3), type(e)) for e in self.turn(now)]
        return events


def test_it_holds_renews_at_a_third_and_stops_before_the_end():
    table = Table()
    table.holder.want(POD, 2.0, 0.0)
    (held,) = [e for e in table.turn(0.0) if isinstance(e, Held)]
    assert held.lease.deadline == pytest.approx(8.9)
    assert held.lease.stop_at == pytest.approx(6.9)
    renewed = [at for at, kind in table.run(0.0, 20.0) if kind is Renewed]
    assert renewed[0] == pytest.approx(10 / 3, abs=0.01)
    assert max(b - a for a, b in itertools.pairwise(renewed) if b > a) < 4
    table.deaf = {B, C}
    last = renewed[-1]
    ends = [(at, kind) for at, kind in table.run(20.0, 40.0) if kind in (Stopping, Lost)]
    assert ends == [
        (pytest.approx(last + 6.9, abs=0.01), Stopping),
        (pytest.approx(last + 8.9, abs=0.01), Lost),
    ]
    assert table.holder.lease(POD, 40.0) is None


def test_held_back_it_asks_nothing_and_its_lease_runs_out():
    table = Table()
    table.holder.want(POD, 0.0, 0.0)
    table.turn(0.0)
    before = table.sent
    table.holder.hold_back(True, 1.0)
    assert [kind for _, kind in table.run(1.0, 60.0)] == [Stopping, Lost]
    assert table.sent == before
    table.holder.hold_back(False, 60.0)
    assert any(isinstance(e, Held) for e in table.turn(60.0))


def test_a_dropped_identity_is_free_at_once():
    table = Table()
    table.holder.want(POD, 0.0, 0.0)
    table.turn(0.0)
    table.holder.drop(POD, 1.0)
    table.turn(1.0)
    assert all(v.holders(1.0) == {} for v in table.voters.values())
    assert table.holder.get_timer() is None


def test_a_claimant_waits_as_told_and_gives_back_what_it_got_in_vain():
    table = Table()
    for n in (B, C):
        table.voters[n].answer(ask(D), 0.0)
    table.holder = Holder(A, 1, -1000.0, Random(0))
    table.holder.learn(EPOCH, 0.0)
    table.holder.want(POD, 0.0, 0.0)
    assert table.turn(0.0) == []
    assert set(table.holder.waiting(POD, 1.0)) == {B, C}
    assert table.voters[A].holders(0.1) == {}
    assert table.holder.get_timer() >= EPOCH.lengths.renew_s
    held = [at for at, kind in table.run(0.0, 30.0) if kind is Held]
    assert 11.1 <= held[0] < 11.1 + EPOCH.lengths.renew_s + 3


def test_many_go_in_bounded_messages_and_rounds():
    table = Table()
    for n in range(WANTED_MAX):
        assert table.holder.want(f"pod-{n}", 0.0, 0.0)
    assert not table.holder.want("one more", 0.0, 0.0)
    asks = [r for _, r in table.holder.to_send(0.0) if isinstance(r, m.Ask)]
    assert max(len(a.items) for a in asks) == m.ITEMS_MAX
    assert len(asks) == 3 * WANTED_MAX // m.ITEMS_MAX
    table.deaf = {A, B, C}
    table.run(0.0, 100.0)
    assert len(table.holder._rounds) == ROUNDS_MAX


# --- proposer --------------------------------------------------------------------------------


def test_a_change_that_yields_ends_with_any_other_list():
    """One that was chosen without a person must not take the place of a person's."""
    began, theirs = first([A], 10.0), joined(first([A], 10.0), [B])
    for yields in (True, False):
        p = Proposer(A, 1, Random(1))
        p.learn(began, 0.0)
        p.wish([A, B, C], None, 0.0, yields=yields)
        p.learn(theirs, 1.0)
        assert p.busy is not yields
    p = Proposer(A, 1, Random(1))
    p.learn(began, 0.0)
    p.wish([A, B, C], None, 0.0, yields=True)
    p.learn(joined(began, [C, B, A]), 1.0)
    assert p.busy, "half way to the very list"
    p.learn(settled(joined(began, [C, B, A])), 2.0)
    assert not p.busy


def test_only_the_last_change_can_be_given_up():
    p = Proposer(A, 1, Random(1))
    p.learn(first([A], 10.0), 0.0)
    earlier = p.wish([A, B, C], None, 0.0)
    later = p.wish([B], None, 1.0)
    p.give_up(earlier)
    assert p.busy
    p.give_up(later)
    assert not p.busy
