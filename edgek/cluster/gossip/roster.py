"""The member table and the rule for merging claims about members. Pure.

The roster also holds this node's incarnation number. It sends nothing itself: updates go to
`Broadcasts`, deadlines to `Timers` and notifications to `events`.

A claim is (incarnation, state). The greater claim wins, with ALIVE < SUSPECT < DEAD < LEFT within
an incarnation (SWIM §4.2). Merging is commutative and idempotent, so messages may be late,
duplicated or lost. Only the member itself raises its incarnation, to refute a claim. That is not on
disk: after a restart, a member continues from the incarnation that the others remember.

If two live ids have the same name, every node gives it to the one admitted first. The other stays
in the table, so that it can learn of the conflict, but appears in no view.

A member that announces an agent restart (`pause`) stays alive for the announced time. It is not
probed, and suspicions of that incarnation are ignored. If it is not back in time, it is suspected.

A member whose link has stalled is suspected for `stall_s`, and gets no requests meanwhile. Each
node learns that by itself, from how long its suspicions lasted. A new process or a longer outage
teaches nothing. A member whose host still accepts connections is suspected for `busy_s`.

Each process has a random instance id. If an instance reappears after another has replaced it, two
live processes share a node id. `clones.py` detects this for the local node.
"""

from __future__ import annotations

from collections import deque

from attrs import evolve

from edgek.cluster.gossip.broadcast import Broadcasts
from edgek.cluster.gossip.clones import CLONE_PROOFS, CloneWatch
from edgek.cluster.gossip.events import Changed, Clone, Event
from edgek.cluster.gossip.extension import (
    adrift,
    away_s,
    level,
    moved,
    with_adrift,
    with_away,
    with_moved,
)
from edgek.cluster.gossip.link import Link
from edgek.cluster.gossip.member import Member
from edgek.cluster.gossip.messages import Ack, Address, Alive, Claim, Dead, Known, Suspect
from edgek.cluster.gossip.names import Names
from edgek.cluster.gossip.settings import Settings
from edgek.cluster.gossip.suspicion import Awareness, Grudge, Suspicion, patience
from edgek.cluster.gossip.timers import Timers
from edgek.cluster.membership import Peer, State

MEMBERS_MAX = 2048  # a few hundred hosts are the aim; beyond, newcomers are not heard
EVENTS_MAX = 4096  # waiting for the shell, which takes them after every call; then the oldest go
MISSED_MAX = 3  # one is a lost packet of a host with two addresses; at 5 % loss, three in 1,000


class Roster:
    def __init__(
        self,
        me: Alive,
        settings: Settings,
        timers: Timers,
        news: Broadcasts,
        awareness: Awareness,
        now: float,
    ) -> None:
        self.me = me
        self.settings = settings
        self.members: dict[str, Member] = {}  # node id -> the others
        self.refused: frozenset[str] = frozenset()  # node ids not to be spoken to
        self.leaving = False
        self.silent = False  # a clone that yields
        self.events: deque[Event] = deque(maxlen=EVENTS_MAX)
        self.suspected: list[str] = []  # newly suspected, to be probed
        self.disputed: list[tuple[str, Claim]] = []  # dead in another table; they must refute it
        self.joined: list[str] = []  # became live since last asked
        self.returned: list[str] = []  # of those, the ones that were held dead
        self.live_count = 1  # this node included
        self.dead: set[str] = set()  # node ids in state DEAD
        self.changed_s = now
        self.turned_away = 0  # newcomers beyond MEMBERS_MAX
        # By node id, also of members not yet heard of. Our own has the stalls of all the others.
        self.links = {me.node_id: Link(settings)}
        self._timers = timers
        self._news = news
        self._awareness = awareness
        self._started_s = now
        self._names = Names(me.node_id, self._is_live, self._age, self._address_of)
        self._names.add(me.name, me.node_id)
        self._clones = CloneWatch(me.instance, now, moved=moved(me))

    # --- reading ---------------------------------------------------------------------------------

    @property
    def _own_link(self) -> Link:
        return self.links[self.me.node_id]

    def reachable_others(self) -> list[Member]:
        return [m for m in self.members.values() if m.reachable]

    def peers(self) -> dict[str, Peer]:
        """Maps each name to the member that owns it, including this node."""
        return {name: self._peer(self._holder(name)) for name in self._names.names()}

    def knowns(self, now: float) -> list[Known]:
        """The whole table, ourselves first."""
        mine = Known(State.ALIVE, 0, self.my_announcement(now))
        others = (
            Known(m.state, int(now - m.since_s), m.announcement(now)) for m in self.members.values()
        )
        return [mine, *others]

    def is_current(self, claim: Claim) -> bool:
        """Whether this claim about us matches our latest announcement."""
        said = (self.me.incarnation, self.me.instance)
        return self.leaving or (claim.incarnation, claim.instance) == said

    def is_unfounded(self, dead: Dead, now: float) -> bool:
        """Whether a live member is declared dead before it has had time to refute a suspicion here.

        A host that was cut off has declared all others dead, and tells them so when it returns.
        """
        member = self.members.get(dead.node_id)
        if dead.left or member is None or not member.live:
            return False
        return member.state is State.ALIVE or now < member.since_s + self.settings.probe_deadline_s

    def my_announcement(self, now: float) -> Alive:
        """This node's current announcement."""
        return evolve(self.me, uptime_s=int(now - self._started_s))

    # --- hearing ---------------------------------------------------------------------------------

    def hear_alive(self, alive: Alive, now: float, source: Address | None = None) -> None:
        """`source`: where the packet came from, if the member itself sent it."""
        if alive.node_id in self.refused:
            return
        if alive.node_id == self.me.node_id:
            self._hear_of_me(State.ALIVE, alive.incarnation, alive.instance, now, alive)
            return
        if source is not None and not alive.address:
            alive = evolve(alive, address=source[0], gossip_port=alive.gossip_port or source[1])
        member = self.members.get(alive.node_id)
        if member is None:
            member = self._add(alive, State.ALIVE, now)
        elif alive.incarnation <= member.incarnation:
            return
        else:
            self._renew(member, alive, now)
        if member is not None:
            self._note_pause(member, now)
            self._news.push(alive.node_id, alive)

    def hear_suspect(self, suspect: Suspect, now: float) -> None:
        if suspect.node_id == self.me.node_id:
            self._hear_of_me(State.SUSPECT, suspect.incarnation, None, now)
            return
        member = self.members.get(suspect.node_id)
        if member is None or member.announced_restart(suspect.incarnation):
            return
        if member.state is State.SUSPECT and member.incarnation == suspect.incarnation:
            self._confirm(member, suspect, now)
        elif not member.supersedes(State.SUSPECT, suspect.incarnation):
            self._suspect(member, suspect, now)

    def hear_dead(self, dead: Dead, now: float) -> None:
        state = State.LEFT if dead.left else State.DEAD
        if dead.node_id == self.me.node_id:
            self._hear_of_me(state, dead.incarnation, None, now)
            return
        member = self.members.get(dead.node_id)
        if member is None or member.supersedes(state, dead.incarnation):
            return
        if not dead.left and member.announced_restart(dead.incarnation):
            return
        self._become(member, state, dead.incarnation, now)
        self._news.push(member.node_id, dead)

    def hear_known(
        self, known: Known, sender: str, now: float, source: Address | None = None
    ) -> None:
        """Merges one entry of another member's table.

        A DEAD entry is not accepted until the member has had a chance to refute it. Otherwise the
        sides of a healed partition would declare each other dead.
        """
        alive = known.alive
        member = self.members.get(alive.node_id)
        if alive.node_id == self.me.node_id:
            self._hear_of_me(known.state, alive.incarnation, alive.instance, now, alive)
        elif known.state is State.ALIVE:
            self.hear_alive(alive, now, source if alive.node_id == sender else None)
        elif known.state is State.SUSPECT:
            if member is None:
                self.hear_alive(alive, now)
            self.hear_suspect(Suspect(alive.node_id, alive.incarnation, sender), now)
        elif member is None:
            if known.age_s < self.settings.reap_s and alive.node_id not in self.refused:
                self._add(alive, known.state, now - known.age_s)
        elif known.state is State.LEFT:
            self.hear_dead(Dead(alive.node_id, alive.incarnation, alive.node_id, True), now)
        elif member.announced_restart(alive.incarnation):
            return
        elif not member.supersedes(State.DEAD, alive.incarnation):
            claim = Claim(State.DEAD, alive.incarnation, alive.instance)
            self.disputed.append((alive.node_id, claim))

    def hear_claim(self, claim: Claim, now: float) -> None:
        """Handles a ping sender's view of this node."""
        self._hear_of_me(claim.state, claim.incarnation, claim.instance, now)

    def accuse(self, node_id: str, now: float) -> None:
        """Suspects a member after our own probe failed."""
        member = self.members.get(node_id)
        if member is not None and member.live:
            self.hear_suspect(Suspect(node_id, member.incarnation, self.me.node_id), now)

    def expire(self, node_id: str, now: float) -> None:
        """Declares a suspected member dead."""
        member = self.members.get(node_id)
        if member is not None and member.state is State.SUSPECT:
            self.hear_dead(Dead(node_id, member.incarnation, self.me.node_id), now)

    # --- ourselves -------------------------------------------------------------------------------

    def restate(self, me: Alive, now: float) -> None:
        """Announces a change of this node's address, port or version."""
        before = self.me.name
        if me.name != before:
            self._names.add(me.name, me.node_id)
            self._names.drop(before, me.node_id)
        self.me = evolve(me, incarnation=self.me.incarnation, instance=self.me.instance)
        self._look_at_names(before, me.name)
        self._raise(self.me.incarnation + 1, now)

    def leave(self, now: float) -> None:
        self.leaving = True
        mine = self.me.node_id
        self._news.push(mine, Dead(mine, self.me.incarnation, mine, True))

    def pause(self, seconds: float, now: float) -> None:
        """Announces that this agent is restarting and will be back within `seconds`."""
        self.me = with_away(self.me, seconds)
        self._raise(self.me.incarnation + 1, now)

    def stay(self, now: float) -> None:
        """Clears `moved`, so that this process wins against a clone that starts later."""
        if moved(self.me):
            self._clones.stay()
            self.me = with_moved(self.me, False)
            self._raise(self.me.incarnation + 1, now)

    def drift(self, yes: bool, now: float) -> None:
        """Announces that this node's replication has stalled or recovered."""
        if adrift(self.me) != yes:
            self.me = with_adrift(self.me, yes)
            self._raise(self.me.incarnation + 1, now)

    def end_pause(self, node_id: str, now: float) -> None:
        """Suspects a member that did not return within its announced restart time."""
        member = self.members.get(node_id)
        if member is not None and member.back_by_s is not None:
            self._forget_pause(member)
            self.events.append(Changed(live=False))
            self.accuse(node_id, now)

    def announce(self, now: float) -> None:
        self._news.push(self.me.node_id, self.my_announcement(now))

    def meet_rival(self, alive: Alive, now: float) -> None:
        """Handles a direct response from a second process with our id, which proves a clone."""
        self._clones.hear(alive, now, fresh=True)
        self._judge_rival(now_sure=True)

    def note_source(self, member: Member, source: Address, *, late: bool) -> None:
        """Records an ack's source. `late` means that it came after all addresses were tried.

        After several late acks in a row, that source becomes the member's address.
        """
        if not late or source == member.address:
            member.missed = 0
            return
        member.missed += 1
        if member.missed >= MISSED_MAX:
            member.missed = 0
            member.reached = None if source == member.named else source
            self.events.append(Changed(live=False))

    def note_ack(self, node_id: str, ack: Ack, now: float) -> None:
        """Measures the link by an ack that came as a datagram."""
        member = self.members.get(node_id)
        busy = ack.busy or ack.awareness > 0 or now < self._awareness.busy_until_s
        if member is not None and member.link.answered(ack.seq, now, busy=busy):
            self.events.append(Changed(live=False))

    def note_stall(self, node_id: str) -> None:
        """Records that a member whose link is known to stall has not refuted a suspicion."""
        self.members[node_id].stalled = True
        self.events.append(Changed(live=False))

    def note_connection(self, address: Address, now: float) -> None:
        """Gives a suspected member time, because its host has accepted a connection."""
        for member in self.members.values():
            suspicion = member.suspicion
            if suspicion and member.address == address and not member.is_busy:
                suspicion.accepted_s = now
                suspicion.min_s = max(suspicion.min_s, self.settings.busy_s)
                self._timers.set(("suspect", member.node_id), max(now, suspicion.ends_s))
                self.events.append(Changed(live=False))

    def note_path(self, member: Member, *, direct: bool) -> None:
        """Records whether the member answered us directly or through a helper."""
        before = member.indirect, member.has_answered
        member.detours = 0 if direct else member.detours + 1
        member.has_answered = True
        if (member.indirect, member.has_answered) != before:
            self.events.append(Changed(live=False))

    def refuse(self, node_ids: frozenset[str], now: float) -> None:
        self.refused = node_ids - {self.me.node_id}
        for node_id in [i for i in self.members if i in self.refused]:
            self._remove(node_id, now)

    def reap(self, now: float) -> None:
        """Removes members that died or left at least `reap_s` ago."""
        for member in list(self.members.values()):
            if not member.live and now - member.since_s >= self.settings.reap_s:
                self._remove(member.node_id, now)

    def extend_suspicions(self, lost_s: float) -> None:
        """Extends all suspicion timeouts by the time for which this process was paused."""
        for member in self.members.values():
            if member.suspicion is not None:
                member.suspicion.started_s += lost_s
                self._timers.set(("suspect", member.node_id), member.suspicion.ends_s)

    def _hear_of_me(
        self,
        state: State,
        incarnation: int,
        instance: int | None,
        now: float,
        alive: Alive | None = None,
    ) -> None:
        foreign = instance is not None and instance != self.me.instance
        if alive is not None and foreign:
            self._clones.hear(alive, now)
        if self.leaving or incarnation < self.me.incarnation:
            return
        if state is State.ALIVE and not foreign:
            return
        if instance is not None and foreign:
            self._clones.overtaken(instance, incarnation)
            self._judge_rival()
            if self.silent:
                return
        if state in (State.SUSPECT, State.DEAD) and not foreign:
            self._awareness.change(1)  # Lifeguard: having to refute suggests that we are slow
        self._raise(incarnation + 1, now)
        if instance is not None and foreign:
            self._clones.answered(instance, self.me.incarnation)

    def _raise(self, incarnation: int, now: float) -> None:
        self.me = evolve(self.me, incarnation=incarnation)
        self.announce(now)
        self.events.append(Changed(live=False))

    def _judge_rival(self, *, now_sure: bool = False) -> None:
        rival = self._clones.proven(now_sure=now_sure)
        if rival is not None:
            self.silent = self._clones.yields()
            addresses = (self.me.address, rival.address)
            self.events.append(
                Clone(self.me.name, self.me.node_id, addresses, mine=True, yields=self.silent)
            )

    # --- others ----------------------------------------------------------------------------------

    def _note_pause(self, member: Member, now: float) -> None:
        seconds = away_s(member.alive) if member.state is State.ALIVE else 0
        if not seconds:
            self._forget_pause(member)
            return
        member.back_by_s = now + seconds
        self._timers.set(("pause", member.node_id), member.back_by_s)

    def _forget_pause(self, member: Member) -> None:
        member.back_by_s = None
        self._timers.cancel(("pause", member.node_id))

    def _add(self, alive: Alive, state: State, since_s: float) -> Member | None:
        if len(self.members) >= MEMBERS_MAX:
            self.turned_away += 1
            return None
        grudge = Grudge(self.settings.grudge_half_s)
        link = self.links.setdefault(alive.node_id, Link(self.settings))
        member = Member(alive, state, alive.incarnation, since_s, grudge, link)
        self.members[alive.node_id] = member
        self._names.add(alive.name, alive.node_id)
        if member.live:
            self.live_count += 1
            self.joined.append(alive.node_id)
            self.changed_s = since_s
        elif state is State.DEAD:
            self.dead.add(alive.node_id)
        self.events.append(Changed(live=member.live))
        self._look_at_names(alive.name)
        return member

    def _renew(self, member: Member, alive: Alive, now: float) -> None:
        """Applies a member's newer announcement, which also clears any suspicion."""
        if member.state is not State.ALIVE and alive.instance == member.alive.instance:
            member.grudge.add(now)  # a false suspicion: the same process is alive
            accepted_s = member.suspicion.accepted_s if member.suspicion else now
            if now - accepted_s < self.settings.probe_deadline_s:  # or else its link has worked
                member.link.stalls.add(member.doubted_s, now)
                self._own_link.stalls.add(member.doubted_s, now)
            if now - member.doubted_s > self.settings.stall_s:
                member.link.forget_unanswered()
        if alive.instance != member.alive.instance:
            member.link.forget_unanswered()
            self._watch_instance(member, alive)
        name = member.alive.name
        if alive.name != name:
            self._names.drop(name, member.node_id)
            self._names.add(alive.name, member.node_id)
        before, member.alive = member.named, alive
        if member.named != before:
            member.reached = None
        self._become(member, State.ALIVE, alive.incarnation, now)
        self._look_at_names(name)

    def _watch_instance(self, member: Member, alive: Alive) -> None:
        if alive.instance in member.past:
            member.comebacks += 1
            if member.comebacks == CLONE_PROOFS - 1:
                addresses = (member.alive.address, alive.address)
                self.events.append(
                    Clone(alive.name, alive.node_id, addresses, mine=False, yields=False)
                )
        member.past.append(member.alive.instance)

    def _suspect(self, member: Member, suspect: Suspect, now: float) -> None:
        stretch = patience(
            self.settings, member.grudge.amount(now), member.awareness, self._awareness.score
        )
        shortest = self.settings.suspicion_s(self.live_count) * stretch + member.link.allowance_s
        needed = max(0, min(self.settings.confirmations, self.live_count - 2))
        longest = shortest * self.settings.suspicion_max_mult
        self._become(member, State.SUSPECT, suspect.incarnation, now)
        if member.link.stalls.expected(now):
            usual_s = self.settings.suspicion_s(self.live_count) + member.link.allowance_s
            self._timers.set(("stall", member.node_id), now + usual_s)
            shortest = max(shortest, self.settings.stall_s)
        if self._own_link.stalls.expected(
            now
        ):  # If nobody confirms it, our own link may be the cause.
            longest = max(longest, self.settings.stall_s)
        member.suspicion = Suspicion(now, shortest, longest, needed, {suspect.accuser})
        self._timers.set(("suspect", member.node_id), member.suspicion.ends_s)
        self._news.push(member.node_id, suspect)
        self.suspected.append(member.node_id)

    def _confirm(self, member: Member, suspect: Suspect, now: float) -> None:
        if member.suspicion is not None and member.suspicion.confirm(suspect.accuser):
            # Never in the past, because a late timer counts as a pause of this process.
            self._timers.set(("suspect", member.node_id), max(now, member.suspicion.ends_s))
            self._news.push(member.node_id, suspect)

    def _become(self, member: Member, state: State, incarnation: int, now: float) -> None:
        was_live = member.live
        if member.state is State.ALIVE:
            member.doubted_s = now
        if member.state is not state:
            member.since_s = now
        member.state, member.incarnation = state, incarnation
        member.suspicion, member.stalled = None, False
        self._timers.cancel(("stall", member.node_id))
        (self.dead.add if state is State.DEAD else self.dead.discard)(member.node_id)
        self._timers.cancel(("suspect", member.node_id))
        self._forget_pause(member)
        if member.live != was_live:
            member.detours = 0
            self.live_count += 1 if member.live else -1
            self.changed_s = now
            if member.live:
                self.joined.append(member.node_id)
                self.returned.append(member.node_id)
        self.events.append(Changed(live=member.live != was_live))
        self._look_at_names(member.alive.name)

    def _remove(self, node_id: str, now: float) -> None:
        member = self.members.pop(node_id)
        del self.links[node_id]
        self.dead.discard(node_id)
        self._timers.cancel(("stall", node_id))
        self._timers.cancel(("suspect", node_id))
        self._timers.cancel(("pause", node_id))
        self._news.drop(node_id)
        self._names.drop(member.alive.name, node_id)
        if member.live:
            self.live_count -= 1
            self.changed_s = now
        self.events.append(Changed(live=member.live))
        self._look_at_names(member.alive.name)

    # --- names -----------------------------------------------------------------------------------

    def _holder(self, name: str) -> str:
        return self.me.node_id if name == self.me.name else self._names.holder(name)

    def _look_at_names(self, *names: str) -> None:
        for name in dict.fromkeys(names):
            self.events += self._names.look(name)

    def _is_live(self, node_id: str) -> bool:
        return node_id == self.me.node_id or self.members[node_id].live

    def _age(self, node_id: str) -> tuple[float, str]:
        alive = self.me if node_id == self.me.node_id else self.members[node_id].alive
        return alive.born_ms or float("inf"), node_id

    def _address_of(self, node_id: str) -> str:
        alive = self.me if node_id == self.me.node_id else self.members[node_id].alive
        return alive.address

    def _peer(self, node_id: str) -> Peer:
        member = self.members.get(node_id)
        alive = self.me if member is None else member.alive
        place = None if member is None else member.address
        return Peer(
            name=alive.name,
            node_id=node_id,
            address=alive.address if place is None else place[0],
            gossip_port=alive.gossip_port if place is None else place[1],
            peer_port=alive.peer_port,
            state=State.ALIVE if member is None else member.state,
            incarnation=alive.incarnation if member is None else member.incarnation,
            since_s=self._started_s if member is None else member.since_s,
            rtt_s=None if member is None else member.link.rtt_s,
            version=alive.version,
            level=level(alive),
            witness=alive.witness,
            restarting=member is not None and member.back_by_s is not None,
            adrift=adrift(alive),
            indirect=member is not None and member.indirect,
            stalls=member is not None and self._own_link.stalls.expected(member.since_s),
            stalled=member is not None and member.stalled,
            busy=member is not None and member.is_busy,
            hearsay=member is not None and not member.has_answered,
            link_fault=None if member is None else member.link.fault,
            link_doubtful=member is not None and member.link.is_doubtful,
        )
