"""Detects failed members with direct and indirect probes (SWIM §3.1, Lifeguard). Pure.

Each interval, the next member of a shuffled ring is pinged, so every member is probed once per
round. If the ack is late, several helpers are asked to ping the member. It is also pinged again,
including at its last source address, and called over TCP. If nothing has answered by the deadline,
the member is suspected. A helper that gets no ack sends a Nack, so a silent helper indicates a
problem on this host.

The times grow with the member's measured round trip, so a slow link causes no extra packets.

Unlike in SWIM, a helper that succeeded is reused. If only one host can reach a member, such as a
gateway between two networks, a random choice would usually miss it and cause a false suspicion.

A node that hears a suspicion probes the member itself. This confirms a true suspicion and lets the
member refute a false one at once, because every ping carries the sender's view of the receiver.
This node declares a member dead only after a probe has just failed, unless PROBES_MAX probes are
open. It accepts another member's declaration once it has itself suspected that member for a while.
"""

from __future__ import annotations

from edgek.cluster.gossip.member import Member
from edgek.cluster.gossip.messages import Ack, Address, Claim, Nack, Ping, PingReq
from edgek.cluster.gossip.outbox import Outbox
from edgek.cluster.gossip.rng import Rng
from edgek.cluster.gossip.roster import Roster
from edgek.cluster.gossip.settings import Settings
from edgek.cluster.gossip.suspicion import Awareness
from edgek.cluster.gossip.timers import Timers
from edgek.util.classes import Factory, define, field, frozen

# Open probes: one per round and one per suspect. More suspects than this means that this host is
# cut off, and further probes would add nothing.
PROBES_MAX = 64
RELAYS_MAX = 256  # pings for others in flight; then their requests are not answered: 100 bytes each
# A repeated ping flips this bit of the sequence number, so that its ack is not taken for that of
# the first, by which the link is measured.
REPEATED = 1 << 31
GREETING = 0  # the sequence number of a ping that is no probe, so that its loss proves nothing
SEND_VIEW_INTERVAL_S = 1.0  # a member held dead that still sends packets is told so, this often
NACK_SHARE = 0.8  # of the probe timeout: the Nack must arrive before the asker gives up


@define
class Probe:
    target: str
    sent_s: float
    routine: bool  # a regular probe, not the check of a suspicion
    helpers: set[str] = field(factory=set)  # asked
    silent: set[str] = field(factory=set)  # the helpers that have not sent a Nack
    late: bool = False  # the first ping timed out, so helpers and all addresses were tried


@frozen
class Relay:
    """An indirect probe that another member requested."""

    asker: Address
    seq: int  # the asker's
    target: str
    incarnation: int  # of the target, as the asker knows it


@define(eq=False, repr=False, slots=False)
class Prober:
    _settings: Settings
    _roster: Roster
    _timers: Timers
    _outbox: Outbox
    _awareness: Awareness
    _rng: Rng
    _ring: list[str] = Factory(list)
    _at: int = 0
    _probes: dict[int, Probe] = Factory(dict)
    _relays: dict[int, Relay] = Factory(dict)
    _via: str = ""  # node id of the helper that last reached any member for us
    failed: int = 0  # probes without any answer

    # --- asking ----------------------------------------------------------------------------------

    def add(self, node_id: str, now: float) -> None:
        """Adds a member at a random position, so that not all probe it at once (SWIM §4.3).

        One that has never answered is pinged now, because its turn may be many seconds away.
        """
        member = self._roster.members.get(node_id)
        if member is not None and not member.has_answered:
            self._outbox.send(member.address, Ping(GREETING, node_id, member.claim))
        if node_id not in self._ring:
            self._ring.insert(self._rng.randint(0, len(self._ring)), node_id)
        if ("tick", "") not in self._timers:
            self._timers.set(
                ("tick", ""), now + self._rng.random() * self._settings.probe_interval_s
            )

    def tick(self, now: float) -> None:
        """Starts the next regular probe and sets the timer, unless there is nobody to probe."""
        target = self._next()
        if target is None:
            return
        wait = self._settings.probe_interval_s * self._awareness.factor
        self._timers.set(("tick", ""), now + wait * self._rng.uniform(0.9, 1.1))
        if target.reachable:
            self._start(target, now, routine=True)

    def verify(self, node_id: str, now: float) -> None:
        """Checks a suspected member. In a large cluster, only a random sample of nodes does so."""
        member = self._roster.members.get(node_id)
        if member is not None and member.reachable:
            share = self._settings.verifiers / max(1, self._roster.live_count - 2)
            self._check(member, share, now)

    def judge(self, node_id: str, now: float) -> None:
        """Handles a suspicion timeout by declaring the member dead if a probe has just failed.

        Otherwise the member is probed once more, because the network may have recovered.
        """
        member = self._roster.members.get(node_id)
        if member is None:
            return
        deadline_s = self._deadline_s(member)
        if now - member.failed_s <= deadline_s or len(self._probes) >= PROBES_MAX:
            self._roster.expire(node_id, now)
        else:
            self._start(member, now, routine=False)
            self._timers.set(("suspect", node_id), now + deadline_s)

    def send_view(self, member: Member, now: float) -> None:
        """Sends the member our view of it, so that it can refute it. Rate-limited.

        It may be reachable only through a gateway, so a helper that has succeeded before pings it
        too and forwards the refutation.
        """
        if now - member.view_sent_s < SEND_VIEW_INTERVAL_S:
            return
        member.view_sent_s = now
        seq = self.warn(member, member.claim)
        helper = self._proven_helper(member)
        if helper is not None and member.address is not None:
            request = PingReq(seq, member.node_id, member.claim, member.address)
            self._outbox.send(helper.address, request)

    def warn(self, member: Member, claim: Claim) -> int:
        """Pings all the member's addresses with a claim about it. Returns the sequence number."""
        ping = Ping(self._seq(), member.node_id, claim)
        for place in member.addresses:
            self._outbox.send(place, ping)
        return ping.seq

    def awaits_slow_answer(self, now: float) -> bool:
        """Whether the answer to a probe may still be on its way over a slow link."""
        asked = ((p, self._roster.members.get(p.target)) for p in self._probes.values())
        return any(m is not None and now - p.sent_s < m.link.allowance_s for p, m in asked)

    def void(self) -> None:
        """Cancels all open probes, which prove nothing after this process was paused."""
        for seq in list(self._probes):
            self._end(seq)

    def _start(self, member: Member, now: float, *, routine: bool) -> None:
        if len(self._probes) >= PROBES_MAX:
            return
        seq = self._seq()
        self._probes[seq] = Probe(member.node_id, now, routine)
        member.link.sent(seq, now, routine=routine)
        self._outbox.send(member.address, Ping(seq, member.node_id, member.claim))
        timeout_s = self._settings.probe_timeout_s * self._awareness.factor
        self._timers.set(("ping", seq), now + timeout_s + member.link.allowance_s)
        self._timers.set(("probe", seq), now + self._deadline_s(member))

    def _deadline_s(self, member: Member) -> float:
        """A probe has time for two round trips: the first ping's, and the helpers'."""
        usual_s = self._settings.probe_deadline_s * self._awareness.factor
        return usual_s + 2 * member.link.allowance_s

    def ask_others(self, seq: int) -> None:
        """The direct ping was not answered in time."""
        probe = self._probes.get(seq)
        member = self._roster.members.get(probe.target) if probe else None
        if probe is None or member is None or member.address is None:
            return
        request = PingReq(seq, member.node_id, member.claim, member.address)
        for helper in self._helpers(member):
            probe.helpers.add(helper.node_id)
            probe.silent.add(helper.node_id)
            self._outbox.send(helper.address, request)
        probe.late = True
        again = Ping(seq ^ REPEATED, member.node_id, member.claim)
        for place in member.addresses:
            self._outbox.send(place, again)
        self._outbox.call(member.address, again)

    def _helpers(self, member: Member) -> list[Member]:
        """Chooses the helper that has succeeded before, if any, and random ones."""
        others = [m for m in self._roster.reachable_others() if m is not member]
        count = min(self._settings.indirect_probes, len(others))
        proven = self._proven_helper(member)
        first = [proven] if proven is not None and count else []
        return first + self._rng.sample([m for m in others if m is not proven], count - len(first))

    def _proven_helper(self, member: Member) -> Member | None:
        """Returns the helper that last reached this member, or else any member, for us."""
        known = (self._roster.members.get(node_id) for node_id in (member.via, self._via))
        return next((m for m in known if m is not None and m is not member and m.reachable), None)

    def conclude(self, seq: int, now: float) -> None:
        """Fails a probe that reached its deadline without an ack."""
        probe = self._probes.get(seq)
        if probe is None:
            return
        self._end(seq)
        self.failed += 1
        self._roster.accuse(probe.target, now)  # before this failure raises our health score
        if probe.routine:  # Lifeguard §IV.A: silent helpers point at us
            self._awareness.change(len(probe.silent) if probe.helpers else 1)
        member = self._roster.members.get(probe.target)
        if member is None:
            return
        member.via, member.failed_s = "", now
        if member.suspicion is not None:
            self._check(member, 1.0, now)  # repeated until it answers or is dead

    def _check(self, member: Member, share: float, now: float) -> None:
        """Starts an extra probe with probability `share`, less after recent false suspicions.

        Two groups of hosts connected only through a third would otherwise probe each other
        constantly, because refutations get through and direct pings do not.
        """
        if self._rng.random() * (1.0 + member.grudge.amount(now)) < share:
            self._start(member, now, routine=False)

    # --- answers ---------------------------------------------------------------------------------

    def hear_ack(self, ack: Ack, sender: str, source: Address | None, now: float) -> None:
        """Handles an ack. `source` is the datagram's source address, or None for TCP."""
        relay = self._relays.get(ack.seq)
        if relay is not None and relay.target == sender:
            self._pass_on(relay, ack, now)
            self.end_relay(ack.seq)
        if source is not None:
            self._roster.note_ack(sender, ack, now)
        seq = ack.seq if ack.seq in self._probes else ack.seq ^ REPEATED
        probe = self._probes.get(seq)
        if probe is None:
            return
        member = self._roster.members.get(probe.target)
        if sender == probe.target:
            if member is not None:
                member.awareness = ack.awareness
                if source is not None:
                    self._roster.note_source(member, source, late=probe.late)
        elif sender not in probe.helpers:
            return  # somebody we did not ask
        elif member is not None:
            member.via = self._via = sender
            self._roster.note_path(member, direct=False)
        if probe.routine:
            self._awareness.change(-1)
        self._end(seq)

    def hear_nack(self, nack: Nack, sender: str) -> None:
        probe = self._probes.get(nack.seq)
        if probe is not None:
            probe.silent.discard(sender)

    # --- for others ------------------------------------------------------------------------------

    def relay(self, request: PingReq, asker: Address, now: float) -> None:
        if len(self._relays) >= RELAYS_MAX:
            return
        seq = self._seq()
        self._relays[seq] = Relay(asker, request.seq, request.target, request.claim.incarnation)
        self._outbox.send(request.address, Ping(seq, request.target, request.claim))
        self._timers.set(("nack", seq), now + NACK_SHARE * self._settings.probe_timeout_s)
        member = self._roster.members.get(request.target)
        allowance_s = 0.0 if member is None else member.link.allowance_s
        self._timers.set(("relay", seq), now + self._settings.probe_deadline_s + allowance_s)

    def _pass_on(self, relay: Relay, ack: Ack, now: float) -> None:
        """Forwards an ack, with the target's newer announcement if the requester missed it.

        An ack alone clears no suspicion, so the requester would still declare the target dead.
        """
        member = self._roster.members.get(relay.target)
        answer = Ack(relay.seq, ack.awareness)
        if member is not None and member.live and member.incarnation > relay.incarnation:
            self._outbox.send(relay.asker, member.announcement(now), answer)
        else:
            self._outbox.send(relay.asker, answer)

    def say_nack(self, seq: int) -> None:
        """Tells the requester that the target has not answered us yet either."""
        relay = self._relays.get(seq)
        if relay is not None:
            self._outbox.send(relay.asker, Nack(relay.seq))

    # ---------------------------------------------------------------------------------------------

    def _next(self) -> Member | None:
        """Returns the ring's next live member, and drops dead or removed ones from it."""
        while self._ring:
            if self._at >= len(self._ring):
                self._at = 0
                self._rng.shuffle(self._ring)
            member = self._roster.members.get(self._ring[self._at])
            if member is not None and member.live:
                self._at += 1
                return member
            self._ring.pop(self._at)
        return None

    def _seq(self) -> int:
        """Returns a random sequence number, so that a replayed ack matches no probe."""
        while True:
            seq = self._rng.getrandbits(32)
            if seq not in self._probes and seq not in self._relays:
                return seq

    def _end(self, seq: int) -> None:
        self._probes.pop(seq, None)
        self._timers.cancel(("ping", seq))
        self._timers.cancel(("probe", seq))

    def end_relay(self, seq: int) -> None:
        self._relays.pop(seq, None)
        self._timers.cancel(("nack", seq))
        self._timers.cancel(("relay", seq))
