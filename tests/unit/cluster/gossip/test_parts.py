"""The small parts of gossip: timers, news, doubt, settings; and the machine's own limits."""

from __future__ import annotations

from itertools import pairwise
from random import Random

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from edgek.cluster.gossip import broadcast, outbox, probe, settings, sync
from edgek.cluster.gossip.broadcast import Broadcasts
from edgek.cluster.gossip.messages import (
    SEAL_BYTES,
    Ack,
    Alive,
    Claim,
    Dead,
    Known,
    Nack,
    Packet,
    Ping,
    PingReq,
    Suspect,
    Sync,
    decode_packet,
    encode,
)
from edgek.cluster.gossip.outbox import EVERYBODY, Call, Datagram, Outbox
from edgek.cluster.gossip.settings import LAN, PRESETS, preset
from edgek.cluster.gossip.suspicion import Awareness, Grudge, Suspicion, timeout_s
from edgek.cluster.gossip.swim import Swim
from edgek.cluster.gossip.timers import Timers
from edgek.cluster.membership import State
from edgek.errors import Invalid
from tests.support.cluster.gossipkit import encode_packet

A, B, C = (f"{n:016x}" for n in range(1, 4))
PLACE = ("10.0.0.2", 7946)


def alive(node_id=A, incarnation=1) -> Alive:
    number = int(node_id, 16)
    return Alive(
        node_id=node_id,
        incarnation=incarnation,
        instance=number,
        gossip_port=7946,
        name=f"n{number}",
        address=f"10.0.0.{number + 1}",
    )


# --- timers ----------------------------------------------------------------------------------


@given(st.lists(st.tuples(st.integers(0, 9), st.floats(0, 100) | st.none()), max_size=200))
def test_timers_are_a_map_with_an_earliest(steps):
    timers, model = Timers(), {}
    for key, at in steps:
        if at is None:
            timers.cancel(("k", key))
            model.pop(key, None)
        else:
            timers.set(("k", key), at)
            model[key] = at
        assert timers.next() == min(model.values(), default=None)
    fired = []
    while (popped := timers.pop(50.0)) is not None:
        fired.append(popped[1])
    assert sorted(fired) == sorted(k for k, at in model.items() if at <= 50)
    assert [model[k] for k in fired] == sorted(model[k] for k in fired)
    assert len(timers) == len(model) - len(fired)


def test_timers_set_again_and_again_do_not_pile_up():
    timers = Timers()
    for n in range(10_000):
        timers.set(("k", n % 3), float(n))
    assert len(timers._heap) <= 66


# --- news ------------------------------------------------------------------------------------


def test_news_is_passed_on_so_often_and_no_more():
    news = Broadcasts()
    news.push(A, alive())
    for _ in range(3):
        assert news.take(1000, 3) == [encode(alive())]
    assert news.take(1000, 3) == []
    assert not len(news)


def test_newer_news_replaces_older_but_accusers_stand_beside_each_other():
    news = Broadcasts()
    news.push(A, alive())
    news.push(A, Suspect(A, 1, B))
    news.push(A, Suspect(A, 1, C))
    assert sorted(news.take(1000, 9)) == sorted([encode(Suspect(A, 1, x)) for x in (B, C)])
    news.push(A, Dead(A, 1, B))
    assert news.take(1000, 9) == [encode(Dead(A, 1, B))]


def test_the_least_sent_goes_first_and_what_does_not_fit_waits():
    news = Broadcasts()
    news.push(A, Dead(A, 1, B))
    size = len(encode(Dead(A, 1, B)))
    assert len(news.take(size, 9)) == 1
    news.push(B, Dead(B, 1, C))
    assert news.take(size, 9) == [encode(Dead(B, 1, C))]
    assert news.take(size - 1, 9) == []


def test_the_queue_is_bounded_and_the_most_told_goes(monkeypatch):
    monkeypatch.setattr(broadcast, "QUEUE_MAX", 3)
    news = Broadcasts()
    news.push(A, Dead(A, 1, B))
    news.take(1000, 9)
    for n in range(10, 13):
        news.push(f"{n:016x}", Dead(f"{n:016x}", 1, B))
    assert len(news) == 3
    assert encode(Dead(A, 1, B)) not in news.take(1000, 9)


# --- doubt -----------------------------------------------------------------------------------


@given(st.integers(1, 10), st.integers(0, 12))
def test_doubt_falls_from_longest_to_shortest(needed, confirmations):
    now = timeout_s(1.0, 6.0, confirmations, needed)
    assert 1.0 <= now <= 6.0
    assert now >= timeout_s(1.0, 6.0, confirmations + 1, needed)
    if confirmations == 0:
        assert now == 6.0
    if confirmations >= needed:
        assert now == 1.0


def test_enough_accusers_are_enough():
    doubt = Suspicion(0.0, 1.0, 4.0, 2, {A})
    assert doubt.confirm(B)
    assert not doubt.confirm(B)
    assert doubt.confirm(C)
    assert not doubt.confirm("00000000000000aa")
    assert doubt.ends_s == 1.0


def test_awareness_stays_within_its_bounds():
    own = Awareness(8)
    own.change(100)
    assert (own.score, own.factor) == (8, 9)
    own.change(-100)
    assert (own.score, own.factor) == (0, 1)


def test_a_grudge_halves():
    grudge = Grudge(60.0)
    grudge.add(0.0)
    grudge.add(60.0)
    assert grudge.amount(60.0) == pytest.approx(1.5)
    assert grudge.amount(180.0) == pytest.approx(0.375)


# --- settings --------------------------------------------------------------------------------


@pytest.mark.parametrize("name", PRESETS)
def test_presets_hang_together(name):
    s = preset(name)
    assert s.probe_timeout_s < s.probe_deadline_s <= s.probe_interval_s
    assert s.packet_bytes_max >= settings.PACKET_BYTES_MIN
    assert s.suspicion_s(2) > s.probe_deadline_s
    assert s.suspicion_s(100) == 2 * s.suspicion_s(10)
    assert s.push_pull_s(300) > s.push_pull_s(32) == s.push_pull_interval_s


def test_no_such_preset():
    with pytest.raises(Invalid, match='"moon" is not one of lan, wan, local'):
        preset("moon")


# --- the outbox ------------------------------------------------------------------------------


def test_packets_carry_as_much_news_as_fits_and_shrink_to_the_floor():
    news = Broadcasts()
    box = Outbox(A, 1, LAN, news)
    box.retransmits = 1000
    for n in range(10, 80):
        news.push(f"{n:016x}", alive(f"{n:016x}"))
    sizes = []
    for _ in range(8):
        box.send(PLACE, Ack(1, 0))
        sizes.append(len(box.waiting[-1].data) + SEAL_BYTES)
        box.shrink()
    assert LAN.packet_bytes_max - 100 < sizes[0] <= LAN.packet_bytes_max
    assert settings.PACKET_BYTES_MIN - 100 < sizes[-1] <= settings.PACKET_BYTES_MIN


def test_what_nobody_sends_is_bounded(monkeypatch):
    box = Outbox(A, 1, LAN, Broadcasts())
    for _ in range(outbox.OUTBOX_MAX + 10):
        box.send(PLACE, Nack(1))
    box.send(None, Nack(1))
    assert len(box.waiting) == outbox.OUTBOX_MAX


# --- the machine -----------------------------------------------------------------------------


class Machine:
    """A `Swim` and what it wants sent, decoded."""

    def __init__(self, **change) -> None:
        self.swim = Swim(alive(), evolve(LAN, **change), Random(1), 0.0)

    def hear(self, sender, *messages, place=PLACE, instance=None, now=0.0):
        instance = int(sender, 16) if instance is None else instance
        packet = Packet(sender, instance, messages)
        self.swim.receive(encode_packet(packet), place, now)
        return self.sent()

    def sent(self):
        return [(i.address, decode_packet(i.data).messages, i) for i in self.swim.to_send()]

    def replies(self, sender, *messages, **options):
        sent = self.hear(sender, *messages, **options)
        return [m for _, ms, i in sent for m in ms if isinstance(i, Datagram)]


def test_a_ping_is_acked_only_by_its_target():
    m = Machine()
    claim = Claim(State.ALIVE, 1, 1)
    assert Ack(7, 0) in m.replies(B, alive(B), Ping(7, A, claim))
    assert m.replies(B, Ping(8, C, claim)) == []  # this address was somebody else's


def test_who_is_out_of_date_gets_our_word():
    m = Machine()
    m.hear(B, alive(B))
    old = m.replies(B, Ping(7, A, Claim(State.DEAD, 0, 1)))
    assert any(isinstance(x, Alive) and x.node_id == A for x in old)


def test_a_ping_for_somebody_is_passed_on_and_its_answer_back():
    m = Machine()
    m.hear(B, alive(B), alive(C))
    asker, target = ("10.0.0.3", 7946), ("10.0.0.4", 7946)
    request = PingReq(99, C, Claim(State.ALIVE, 1, 3), target)
    ((to, (ping, *_), _),) = m.hear(B, request, place=asker)
    assert (to, ping.target) == (target, C)
    assert m.replies(B, Ack(ping.seq, 0), place=asker) == []  # not from the target
    ((to, (ack, *_), _),) = m.hear(C, Ack(ping.seq, 3), place=target)
    assert (to, ack) == (asker, Ack(99, 3))


def test_a_helper_passes_on_the_defence_that_the_asker_has_missed():
    m = Machine()
    m.hear(B, alive(B), alive(C, 2))
    m.swim._news.drop(C)  # it is news to nobody else any more
    (ping, *_) = m.replies(B, PingReq(99, C, Claim(State.SUSPECT, 1, 3), PLACE))
    assert m.replies(C, alive(C, 2), Ack(ping.seq, 0))[:2] == [alive(C, 2), Ack(99, 0)]


def test_an_answer_counts_though_its_helper_had_said_nack():
    m = Machine()
    m.hear(B, alive(B), alive(C))
    m.swim.handle_timer(m.swim._timers.at(("tick", "")))
    ((seq, asked),) = m.swim._prober._probes.items()
    m.swim._prober.ask_others(seq)
    (helper,) = {B, C} - {asked.target}
    m.hear(helper, Nack(seq))
    m.hear(helper, Ack(seq, 0))
    assert seq not in m.swim._prober._probes


def test_a_ping_for_somebody_silent_ends_in_a_nack_and_is_forgotten():
    m = Machine()
    m.hear(B, alive(B))
    m.hear(B, PingReq(99, C, Claim(State.ALIVE, 1, 3), PLACE), now=10.0)
    m.swim.handle_timer(10.0 + 0.8 * LAN.probe_timeout_s + 0.001)
    assert any(Nack(99) in messages for _, messages, _ in m.sent())
    m.swim.handle_timer(10.0 + LAN.probe_deadline_s + 0.001)
    assert not m.swim._prober._relays


def test_pings_for_others_are_bounded(monkeypatch):
    monkeypatch.setattr(probe, "RELAYS_MAX", 2)
    m = Machine()
    m.hear(B, alive(B))
    for seq in range(5):
        m.hear(B, PingReq(seq, C, Claim(State.ALIVE, 1, 3), PLACE))
    assert len(m.swim._prober._relays) == 2


def test_own_probes_are_bounded(monkeypatch):
    monkeypatch.setattr(probe, "PROBES_MAX", 2)
    m = Machine(verifiers=1000)
    ids = [f"{n:016x}" for n in range(2, 8)]
    m.hear(B, *(alive(i) for i in ids))
    m.hear(B, *(Suspect(i, 1, C) for i in ids if i != B))
    assert len(m.swim._prober._probes) == 2


def test_an_ack_by_somebody_not_asked_proves_nothing():
    m = Machine()
    m.hear(B, alive(B), alive(C))
    m.swim.handle_timer(m.swim._timers.at(("tick", "")))
    ((_, (ping, *_), _),) = [s for s in m.sent() if isinstance(s[1][0], Ping)]
    stranger = B if ping.target == C else C
    m.hear(stranger, Ack(ping.seq, 0))
    assert ping.seq in m.swim._prober._probes
    m.hear(ping.target, Ack(ping.seq, 0))
    assert ping.seq not in m.swim._prober._probes


def test_exchanges_at_once_are_bounded_but_for_a_persons(monkeypatch):
    monkeypatch.setattr(sync, "CALLS_OPEN_MAX", 2)
    m = Machine()
    for n in range(5):
        m.swim._syncer.exchange((f"10.1.0.{n}", 1), 0.0)
    assert len(m.swim.to_send()) == 2
    m.swim.join(("10.1.0.9", 1), 0.0)
    assert len(m.swim.to_send()) == 1


def test_seeds_are_bounded(monkeypatch):
    monkeypatch.setattr(sync, "SEEDS_MAX", 3)
    m = Machine()
    m.swim.add_seeds([(f"10.1.0.{n}", 1) for n in range(9)], 0.0)
    assert len(m.swim.known_addresses()) == 3


def test_seeds_are_tried_ever_more_seldom_but_for_ever():
    m = Machine()
    m.swim.add_seeds([("10.1.0.1", 1)], 0.0)
    instants, called_out = [], []
    for _ in range(12):
        at = m.swim.get_timer()
        m.swim.handle_timer(at)
        for item in m.swim.to_send():
            if isinstance(item, Call):
                m.swim.failed(item.number, "refused", at)
            else:
                assert item.address == (EVERYBODY, m.swim.roster.me.gossip_port)
                called_out.append(at)
        instants.append(at)
    assert len(called_out) > 3, "whoever has moved, too, is called for"
    assert all(b - a >= LAN.call_out_interval_s for a, b in pairwise(called_out))
    gaps = [b - a for a, b in pairwise(instants)]
    assert gaps[0] < 1.3
    assert LAN.seed_interval_max_s * 0.74 < gaps[-1] < LAN.seed_interval_max_s * 1.26


def test_strangers_are_asked_who_they_are_not_too_often():
    m = Machine()
    calls = [
        i for n in range(9) for _, _, i in m.hear(C, Nack(1), now=n / 10) if isinstance(i, Call)
    ]
    assert len(calls) == 1


def test_an_answer_to_a_question_we_did_not_ask_is_ignored():
    m = Machine()
    m.swim.join(PLACE, 0.0)
    (call,) = m.swim.to_send()
    asked = decode_packet(call.data).messages[0]
    table = Known(State.ALIVE, 0, alive(B))
    for sync_ in (Sync(asked.seq ^ 1, True), Sync(asked.seq, False)):
        forged = encode_packet(Packet(B, 2, (sync_, table)))
        m.swim.answered(call.number, forged, PLACE, 0.0)
        assert not m.swim.roster.members
    answer = encode_packet(Packet(B, 2, (Sync(asked.seq, True), table)))
    m.swim.answered(call.number, answer, PLACE, 0.0)
    assert set(m.swim.roster.members) == {B}


def test_a_late_wake_voids_probes_and_gives_the_doubted_their_time_back():
    m = Machine()
    m.hear(B, alive(B), alive(C))
    m.hear(B, Suspect(C, 1, B), now=1.0)
    while m.swim.get_timer() <= 1.1:  # the round goes on, and C is being checked
        m.swim.handle_timer(m.swim.get_timer())
    assert m.swim._prober._probes
    before, due = m.swim._timers.at(("suspect", C)), m.swim.get_timer()
    score = m.swim.awareness.score
    m.swim.handle_timer(due + 50.0)
    assert m.swim._timers.at(("suspect", C)) >= before + 50.0
    assert m.swim.roster.members[C].state is State.SUSPECT
    assert m.swim.roster.members[B].state is State.ALIVE
    assert m.swim.awareness.score == score + 1
    assert m.swim.statistics()["late"] == 1
    open_ = [p.sent_s for p in m.swim._prober._probes.values()]
    assert min(open_) == due + 50.0  # what was open is void; C is asked anew


def test_garbage_is_counted():
    m = Machine()
    m.swim.receive(b"\xff" * 40, PLACE, 0.0)
    assert m.swim.serve(b"", PLACE, 0.0) is None
    assert m.swim.statistics()["malformed"] == 2


@given(st.lists(st.binary(max_size=120), max_size=10), st.integers(0, 1 << 32))
def test_no_message_body_breaks_the_machine(bodies, seed):
    """Sealed by a member, but nonsense inside: as a bug or a liar with the key would send."""
    rng = Random(seed)
    m = Machine()
    m.hear(B, alive(B))
    raw = encode_packet(Packet(B, 2, ()))
    for number, body in enumerate(bodies):
        kind = rng.randint(0, 12)
        message = bytes((kind,)) + len(body).to_bytes(2, "big") + body
        m.swim.receive(raw + message, PLACE, float(number))
        m.swim.serve(raw + message, PLACE, float(number))
        m.swim.handle_timer(float(number) + 0.9)
        m.swim.to_send()
