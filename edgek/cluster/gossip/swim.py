"""The membership protocol as a state machine without I/O. Pure.

    receive(data, address, now)   handles a datagram      serve(...)        answers a TCP frame
    to_send()                     datagrams and calls     answered/failed   report a call's result
    get_timer()                   returns the next deadline
    handle_timer(now)             handles the deadlines that have passed
    next_event()                  returns the next event, or None

After each input, the caller must send what `to_send` returns, read the timer again and drain the
events. Data is plaintext here, and `seal.py` encrypts it for the network. `now` is monotonic time
in seconds. All randomness comes from `rng`, so a seed reproduces a run.

This module dispatches messages to `Roster` (member states), `Prober` (failure detection) and
`Syncer` (full state exchange), coordinates them, and sends the updates queued in `Broadcasts`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from edgek.cluster.gossip.broadcast import Broadcasts
from edgek.cluster.gossip.events import Event
from edgek.cluster.gossip.messages import (
    Ack,
    Address,
    Alive,
    Dead,
    Known,
    Message,
    Nack,
    Packet,
    Ping,
    PingReq,
    Suspect,
    Sync,
    decode_packet,
)
from edgek.cluster.gossip.outbox import Call, Datagram, Outbox
from edgek.cluster.gossip.probe import Prober
from edgek.cluster.gossip.rng import Rng
from edgek.cluster.gossip.roster import Roster
from edgek.cluster.gossip.settings import Settings
from edgek.cluster.gossip.silence import TIMER as SILENCE
from edgek.cluster.gossip.silence import Silence
from edgek.cluster.gossip.suspicion import Awareness
from edgek.cluster.gossip.sync import Syncer
from edgek.cluster.gossip.timers import Key, Timers
from edgek.cluster.membership import State, View
from edgek.errors import BadRequest

BUSY_INTERVALS = 4  # A late timer marks this host as busy for so many probe intervals.


class Swim:
    def __init__(
        self, me: Alive, settings: Settings, rng: Rng, now: float, seeds: Iterable[Address] = ()
    ) -> None:
        """`me.instance` must be random and new for each process."""
        self._settings = settings
        self._rng = rng
        self._timers = Timers()
        self._news = Broadcasts()
        self.awareness = Awareness(settings.awareness_max)
        self._outbox = Outbox(me.node_id, me.instance, settings, self._news)
        self.roster = Roster(me, settings, self._timers, self._news, self.awareness, now)
        self._prober = Prober(
            settings, self.roster, self._timers, self._outbox, self.awareness, rng
        )
        self._syncer = Syncer(settings, self.roster, self._timers, self._outbox, self._prober, rng)
        self.silence = Silence(settings, self.roster, self._timers, self._prober, rng, now)
        self.counts: Counter[str] = Counter()
        self._counted = 0  # the live member count that `retransmits` was last computed for
        self._syncer.add_seeds(seeds, now)

    # --- the five calls --------------------------------------------------------------------------

    def receive(self, data: bytes, address: Address, now: float) -> None:
        """Handles a decrypted datagram. Malformed ones are counted and dropped."""
        packet = self._read(data)
        if packet is None:
            return
        self._note_lag(now)
        answers = self._take(packet, address, now)
        if answers:
            self._outbox.send(address, *answers)
        self._settle(now)

    def serve(self, data: bytes, address: Address, now: float) -> bytes | None:
        """Handles a decrypted TCP frame and returns the response frame, if any."""
        packet = self._read(data)
        if packet is None:
            return None
        answers = self._take(packet, None, now)
        sync = next((m for m in packet.messages if isinstance(m, Sync)), None)
        if sync is not None and not sync.reply:
            self._learn(packet, address, now)
            answers = self._syncer.table(sync.seq, now, reply=True)
        self._settle(now)
        return self._outbox.frame(*answers) if answers and not self.roster.silent else None

    def to_send(self) -> list[Datagram | Call]:
        waiting = self._outbox.waiting
        sending = [] if self.roster.silent else list(waiting)
        waiting.clear()
        return sending

    def get_timer(self) -> float | None:
        return None if self.roster.silent else self._timers.next()

    def handle_timer(self, now: float) -> None:
        self._note_lag(now)
        due = self._timers.next()
        if due is not None and now - due > self._settings.late_s:
            self._wake_late(now, now - due)
        while (key := self._timers.pop(now)) is not None:
            self._fire(key, now)
        self._settle(now)

    def next_event(self) -> Event | None:
        return self.roster.events.popleft() if self.roster.events else None

    # --- calls of ours ---------------------------------------------------------------------------

    def connected(self, address: Address, now: float) -> None:
        """The host at that address has accepted a call, for which its agent need not run."""
        self.roster.note_connection(address, now)

    def answered(self, number: int, data: bytes, address: Address, now: float) -> None:
        """The frame that came back for a call."""
        packet = self._read(data)
        if packet is None:
            self.failed(number, "the answer is not in a gossip format that this edgek reads", now)
            return
        self._hear_answer(packet, now)
        sync = next((m for m in packet.messages if isinstance(m, Sync)), None)
        if sync is None:
            self._take(packet, None, now)
        elif self._syncer.is_answer(number, sync):
            self._take_table(number, packet, address, now)
        self._settle(now)

    def failed(self, number: int, error: str, now: float) -> None:
        self._syncer.fail(number, error)
        self._settle(now)

    # --- what the host wants ---------------------------------------------------------------------

    def join(self, address: Address, now: float) -> None:
        """Starts a full state exchange with that address. `Exchanged` reports the result."""
        self._syncer.exchange(address, now, wanted=True)

    def add_seeds(self, seeds: Iterable[Address], now: float) -> None:
        self._syncer.add_seeds(seeds, now)

    def leave(self, now: float) -> None:
        """Announces that this node is leaving. `told` is true once the update has been sent."""
        self.roster.leave(now)
        for key in (("tick", ""), ("sync", ""), ("reconnect", ""), ("seeds", ""), SILENCE):
            self._timers.cancel(key)
        self._settle(now)

    def pause(self, seconds: float, now: float) -> None:
        """Announces a restart within `seconds`, also directly to every reachable member.

        `told` is true once the update has been sent.
        """
        self.roster.pause(seconds, now)
        announcement = self.roster.my_announcement(now)
        for member in self.roster.reachable_others():
            self._outbox.send(member.address, announcement)
        self._settle(now)

    def stay(self, now: float) -> None:
        """Clears `moved`, making the current address this node's own."""
        self.roster.stay(now)
        self._settle(now)

    def drift(self, yes: bool, now: float) -> None:
        """Announces that this node's replication has stalled or recovered."""
        self.roster.drift(yes, now)
        self._settle(now)

    @property
    def told(self) -> bool:
        """Whether every queued update has been sent."""
        return not self._news

    def restate(self, me: Alive, now: float) -> None:
        """Our own address, port, name or version changed."""
        self.roster.restate(me, now)
        self._settle(now)

    def refuse(self, node_ids: frozenset[str], now: float) -> None:
        """Replaces the set of node ids that are ignored and left out of the view."""
        self.roster.refuse(node_ids, now)
        self._settle(now)

    def shrink_packets(self) -> None:
        """Reduces the datagram size after a link refused one as too long."""
        self._outbox.shrink()

    def view(self) -> View:
        roster = self.roster
        return View(
            me=roster.me.name,
            peers=roster.peers(),
            changed_s=roster.changed_s,
            alone=self.silence.alone,
            unasked=self.silence.unasked if self.silence.alone else frozenset(),
        )

    def known_addresses(self) -> list[Address]:
        """The seeds for the next start: members that did not leave, and unanswered seeds."""
        members = self.roster.members.values()
        found = {m.address for m in members if m.state is not State.LEFT}
        return sorted({a for a in found if a is not None} | set(self._syncer.uncovered()))

    def statistics(self) -> dict[str, int]:
        return {
            **self.counts,
            "members": len(self.roster.members) + 1,
            "live": self.roster.live_count,
            "incarnation": self.roster.me.incarnation,
            "awareness": self.awareness.score,
            "news": len(self._news),
            "timers": len(self._timers),
            "probes_failed": self._prober.failed,
            "exchanges": self._syncer.exchanges,
            "turned_away": self.roster.turned_away,
        }

    # --- messages --------------------------------------------------------------------------------

    def _read(self, data: bytes) -> Packet | None:
        """Decodes a packet. Returns None if it is malformed or refused, or if we have yielded."""
        if self.roster.silent:
            return None
        try:
            packet = decode_packet(data)
        except BadRequest:
            self.counts["malformed"] += 1
            return None
        if packet.sender in self.roster.refused:
            self.counts["refused"] += 1
            return None
        return packet

    def _take(self, packet: Packet, source: Address | None, now: float) -> list[Message]:
        """Handles all messages except tables and returns the replies. `source` is None for TCP."""
        answers: list[Message] = []
        for message in packet.messages:
            if not isinstance(message, Sync | Known):
                self._take_one(message, packet, source, answers, now)
        self._note_sender(packet, source, now)
        return answers

    def _take_one(
        self,
        message: Message,
        packet: Packet,
        source: Address | None,
        answers: list[Message],
        now: float,
    ) -> None:
        match message:
            case Ping():
                if message.target == self.roster.me.node_id:
                    self.roster.hear_claim(message.claim, now)
                    if not self.roster.is_current(message.claim):  # the sender missed an update
                        # It comes first, so that a helper passes it on.
                        answers.append(self.roster.my_announcement(now))
                    busy = now < self.awareness.busy_until_s
                    answers.append(Ack(message.seq, self.awareness.score, busy))
            case PingReq():
                if source is not None:
                    self._prober.relay(message, source, now)
            case Ack():
                self._hear_answer(packet, now)
                self._prober.hear_ack(message, packet.sender, source, now)
            case Nack():
                self._prober.hear_nack(message, packet.sender)
            case Alive():
                from_subject = message.node_id == packet.sender
                self.roster.hear_alive(message, now, source if from_subject else None)
            case Suspect():
                self.roster.hear_suspect(message, now)
            case Dead() if self.roster.is_unfounded(message, now):
                doubt = Suspect(message.node_id, message.incarnation, message.accuser)
                self.roster.hear_suspect(doubt, now)
            case Dead():
                self.roster.hear_dead(message, now)

    def _note_sender(self, packet: Packet, source: Address | None, now: float) -> None:
        """Contacts an unknown sender, and sends our view to a dead or restarted one."""
        if source is None or packet.sender == self.roster.me.node_id:
            return
        member = self.roster.members.get(packet.sender)
        if member is None:
            self._syncer.contact(source, now)
            return
        member.heard = source
        if not member.live or packet.instance != member.alive.instance:
            self._prober.send_view(member, now)

    def _hear_answer(self, packet: Packet, now: float) -> None:
        """Records a response, but only from another known member."""
        if (member := self.roster.members.get(packet.sender)) is not None:
            self.silence.answered(now)
            self.roster.note_path(member, direct=True)

    def _take_table(self, number: int, packet: Packet, source: Address, now: float) -> None:
        """Merges the table that answered our own exchange and is therefore fresh."""
        me = self.roster.me
        if packet.sender == me.node_id:
            for known in packet.messages:
                if isinstance(known, Known) and known.alive.instance == packet.instance:
                    if packet.instance == me.instance:
                        self._syncer.met_self(number)
                        return
                    if known.alive.node_id == me.node_id:
                        self.roster.meet_rival(known.alive, now)
        self._learn(packet, source, now)
        self._syncer.succeed(number)

    def _learn(self, packet: Packet, source: Address, now: float) -> None:
        for message in packet.messages:
            if isinstance(message, Known):
                self.roster.hear_known(message, packet.sender, now, source)

    # --- timers ----------------------------------------------------------------------------------

    def _fire(self, key: Key, now: float) -> None:
        match key:
            case ("tick", _):
                self._prober.tick(now)
            case ("ping", int(seq)):
                self._prober.ask_others(seq)
            case ("probe", int(seq)):
                self._prober.conclude(seq, now)
            case ("nack", int(seq)):
                self._prober.say_nack(seq)
            case ("relay", int(seq)):
                self._prober.end_relay(seq)
            case ("suspect", str(node_id)):
                self._prober.judge(node_id, now)
            case ("stall", str(node_id)):
                self.roster.note_stall(node_id)
            case ("pause", str(node_id)):
                self.roster.end_pause(node_id, now)
            case ("gossip", _):
                self._spread(now)
            case ("sync", _):
                self._syncer.repair(now)
            case ("reconnect", _):
                self._syncer.reconnect(now)
            case ("silence", _):
                self.silence.fire(now)
            case ("seeds", _):
                self._syncer.try_seeds(now)

    def _note_lag(self, now: float) -> None:
        """Notices that this host is busy, so that nobody blames a link for late answers."""
        due = self._timers.next()
        if due is not None and now - due > self._settings.probe_timeout_s / 3:
            self.awareness.busy_until_s = now + BUSY_INTERVALS * self._settings.probe_interval_s

    def _wake_late(self, now: float, lost_s: float) -> None:
        """Handles a pause of this process: cancels open probes and extends timeouts."""
        self.counts["late"] += 1
        self.awareness.change(1)
        self._prober.void()
        self.silence.restart(now)
        self.roster.extend_suspicions(lost_s)
        suspects = (m for m in self.roster.members.values() if m.suspicion is not None)
        self.roster.suspected.extend(m.node_id for m in suspects)

    def _spread(self, now: float) -> None:
        """Sends updates to a few members, including recently dead ones so they can refute."""
        audience = [
            m
            for m in self.roster.members.values()
            if m.reachable
            or (m.state is State.DEAD and now - m.since_s < self._settings.gossip_to_dead_s)
        ]
        if not audience:  # a member that joins later gets the whole table
            for subject in [self.roster.me.node_id, *self.roster.members]:
                self._news.drop(subject)
            return
        for member in self._rng.sample(audience, min(self._settings.gossip_fanout, len(audience))):
            self._outbox.send_news(member.address)
        if self._news:
            self._timers.set(("gossip", ""), now + self._settings.gossip_interval_s)

    def _settle(self, now: float) -> None:
        """Performs the follow-up work that the last message or timer caused."""
        roster = self.roster
        if roster.joined or roster.returned or roster.suspected:
            self._follow_up(now)
        if roster.live_count != self._counted:
            self._counted = roster.live_count
            self._outbox.retransmits = self._settings.retransmits(roster.live_count)
        while roster.disputed:
            node_id, claim = roster.disputed.pop()
            if node_id in roster.members:
                self._prober.warn(roster.members[node_id], claim)
        if self._news and ("gossip", "") not in self._timers:
            # A short delay lets updates from the next packets share the datagram.
            pause = self._rng.random() * self._settings.gossip_interval_s / 2
            self._timers.set(("gossip", ""), now + pause)
        if not roster.leaving:
            self._syncer.arm(now)
            self.silence.arm(now)

    def _follow_up(self, now: float) -> None:
        """Starts probes and exchanges for members that joined, returned or are suspected."""
        roster = self.roster
        for node_id in _drain(roster.joined):
            self._prober.add(node_id, now)
        for node_id in _drain(roster.returned):
            if node_id in roster.members:
                self._syncer.contact(roster.members[node_id].address, now)
        for node_id in _drain(roster.suspected):
            self._prober.verify(node_id, now)


def _drain(items: list[str]) -> list[str]:
    taken, items[:] = items[:], []
    return taken
