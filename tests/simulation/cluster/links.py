"""Replication's streams between simulated agents: ordered and whole while they live, as TCP is.

Owns what the shell `edgek/cluster/replication/task.py` does: dials the neighbours that lack a
stream, lets go of those that are dead or no neighbours, carries bytes, closes what the exchange
calls failed. A cut link holds its bytes until it heals or somebody gives it up; a machine that lost
its power loses those that it had not got rid of, says nothing, and is found out by the view or by
the exchange's own patience.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from attrs import define, field

from edgek.cluster.membership import View
from edgek.cluster.replication.foreign import ForeignWrite
from edgek.cluster.replication.session import BATCH_BYTES, CONTROL_MAX, IN_FLIGHT_BYTES
from edgek.cluster.replication.topology import dials, neighbours, wanted
from edgek.cluster.store.api import Adopted
from edgek.errors import Diverged, EdgekError
from tests.simulation.controllers.host import Broken
from tests.support.cluster.replicas import false_alarms

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent

KEEP_S = (0.2, 0.5)  # until the next look for missing streams; the shell's pauses are as short
LINGER_S = 5.0
CUT_SHARE = 0.2  # of what is sent arrives in two parts: TCP knows no messages
RECORD_BYTES = 4 << 10  # A slow link delivers a message in parts.
ROUNDS_MAX = 10_000  # of commits that one piece of news causes; more is a loop


@define(eq=False)
class Link:
    """One connection. `held`: what waits, by receiver, while the way there is cut."""

    ends: tuple[Agent, Agent]
    born_s: float
    clear_s: dict[str, float] = field(factory=dict)
    held: dict[str, list[bytes]] = field(factory=dict)
    committing: set[str] = field(factory=set)  # ends that read nothing until their disk answers
    dark: bool = False  # an end has lost its power

    def other(self, agent: Agent) -> Agent:
        return self.ends[1] if self.ends[0] is agent else self.ends[0]


class Links:
    """The streams of one agent."""

    def __init__(self, agent: Agent) -> None:
        self.agent = agent
        self.net = agent.world.net
        self.open: dict[str, Link] = {}  # node id -> link
        self._seen: View | None = None  # what the next four are of
        self._live: dict[str, str] = {}  # node id -> address
        self._wanted: frozenset[str] = frozenset()
        self._dialed: frozenset[str] = frozenset()  # of those, by this end
        self._lingering: frozenset[str] = frozenset()  # wanted no more
        self._keeping = False
        self._keep()

    # --- which there are -------------------------------------------------------------------------

    def keep(self) -> None:
        """Something about them changed: look at it in a moment."""
        if not self._keeping:
            self._keeping = True
            self.net.after(self.net.rng.uniform(*KEEP_S), self._keep, self.agent.place)

    def follow_anew(self) -> None:
        """The agent has joined, so it may dial every member."""
        if self._seen is not None and self._wanted != wanted(
            self.agent.node_id, self._seen.others()
        ):
            self._seen = None
            self.keep()

    def _keep(self) -> None:
        self._keeping = False
        agent = self.agent
        if agent.gone:
            return
        if agent.view is not self._seen:
            self._follow(agent.view)
        for peer in sorted(self.open):
            over = peer in self._lingering and self.net.now > self.open[peer].born_s + LINGER_S
            if over or peer not in self._live:
                self.close(peer)
        for peer in sorted(self._dialed - self.open.keys()):
            self._dial(self._live[peer])
            self.keep()
        self._lingering = self._lingering.intersection(self.open)
        if self._lingering:
            self.keep()

    def _follow(self, view: View) -> None:
        """A stream that only the other end wants is his to dial, and to end."""
        me, others = self.agent.node_id, view.others()
        self._seen, self._live = view, {p.node_id: p.address for p in others}
        dialable = self.agent.directory.dialable(others)
        before, self._wanted = self._wanted, wanted(me, dialable)
        self._lingering = (self._lingering | before) - self._wanted
        self._dialed = self._wanted - {p for p in neighbours(me, self._live) if dials(p, me)}

    def _dial(self, place: str) -> None:
        agent, net = self.agent, self.net
        if not (net.reaches(agent.place, place) and net.reaches(place, agent.place)):
            return

        def accept() -> None:
            there = agent.world.agent_at(place)
            if there is None or agent.gone or agent.node_id in there.shunned:
                return
            if there.directory.must_wait(agent.node_id) or agent.directory.must_wait(there.node_id):
                return
            if agent.machine.walled or there.machine.walled:
                return
            link = Link((agent, there), net.now)
            for end in link.ends:
                end.links.adopt(link)

        net.after(3 * net.late_s(), accept, place)

    def adopt(self, link: Link) -> None:
        peer = link.other(self.agent).node_id
        self.close(peer)
        self.open[peer] = link
        self.keep()
        self.agent.exchange.connect(peer, self.net.now)
        self.agent.drain()

    def close(self, peer: str, *, told: bool = True) -> None:
        link = self.open.pop(peer, None)
        if link is None:
            return
        self.agent.exchange.disconnect(peer, self.net.now)
        self.keep()
        if told:
            self.hang_up(link)
        self.agent.drain()
        self.agent.wake()

    def hang_up(self, link: Link) -> None:
        """The other end hears that this one is closed, if anything gets there."""
        other = link.other(self.agent)
        if self.net.reaches(self.agent.place, other.place):
            self.net.after(self.net.late_s(), lambda: other.links.hear_end(link), other.place)

    def hear_end(self, link: Link) -> None:
        peer = link.other(self.agent).node_id
        if not self.agent.gone and self.open.get(peer) is link:
            self.close(peer, told=False)

    # --- bytes -----------------------------------------------------------------------------------

    def drain(self) -> None:
        """What the shell's writers do."""
        exchange, now = self.agent.exchange, self.net.now
        while exchange.woken:
            peer = min(exchange.woken)
            exchange.woken.discard(peer)
            while data := exchange.next_bytes(peer, now):
                if peer in self.open:
                    self._send(self.open[peer], data)
        for peer in sorted(exchange.failed):
            self.close(peer)

    def _send(self, link: Link, data: bytes) -> None:
        to = link.other(self.agent)
        cut = 0
        if self.net.rng.random() < CUT_SHARE:
            cut = self.net.rng.randrange(len(data))
        parts = [data[:cut], data[cut:]]
        if to.machine.bytes_per_s < math.inf:
            parts = [data[at : at + RECORD_BYTES] for at in range(0, len(data), RECORD_BYTES)]
        for part in parts:
            arrives = max(self.net.now + self.net.late_s(), link.clear_s.get(to.name, 0.0))
            arrives += len(part) / to.machine.bytes_per_s
            link.clear_s[to.name] = arrives
            if part:
                self.net.when(arrives, lambda part=part: to.links.arrive(link, part), to.place)

    def arrive(self, link: Link, data: bytes) -> None:
        sender = link.other(self.agent)
        if self.agent.gone or self.open.get(sender.node_id) is not link:
            return
        reached = self.net.reaches(sender.place, self.agent.place)
        if not reached and link.dark:
            return  # nobody sends it again
        link.held.setdefault(self.agent.name, []).append(data)
        if reached:
            self.release(link)

    def release(self, link: Link) -> None:
        """Everything that waits, in its order."""
        name = self.agent.name
        if link.held.get(name) and name not in link.committing and self._stands(link):
            self._hear(link, b"".join(link.held.pop(name)))

    def _stands(self, link: Link) -> bool:
        return self.open.get(link.other(self.agent).node_id) is link

    def go_dark(self) -> None:
        """The machine has lost its power, and what it would have sent again."""
        for link in self.open.values():
            link.dark = True
            link.held.clear()

    def healed(self) -> None:
        for peer in sorted(self.open):
            link = self.open.get(peer)
            if link is not None:
                self.release(link)

    def _hear(self, link: Link, data: bytes) -> None:
        peer, agent = link.other(self.agent).node_id, self.agent
        before = agent.exchange.comparisons.differences.get(peer, frozenset())
        try:
            writes = agent.exchange.receive(peer, data, self.net.now)
        except EdgekError as error:
            self._end(peer, error)
            return
        agent.hold(commits=bool(writes))
        reported = agent.exchange.comparisons.differences.get(peer, before) - before
        if equal := false_alarms(agent.store, link.other(agent).store, reported):
            raise Broken(f"false alarm: {agent.name} reports that {equal} differ")
        if writes and agent.disk.is_slow:
            link.committing.add(agent.name)
            agent.disk.later(lambda: self._commit_late(link, writes))
            agent.drain()
        else:
            self._commit(peer, writes)

    def _commit_late(self, link: Link, writes: list[ForeignWrite]) -> None:
        link.committing.discard(self.agent.name)
        peer = link.other(self.agent).node_id
        if self._stands(link):
            self._commit(peer, writes)
            self.release(link)
            return
        with suppress(EdgekError):  # it is written all the same, and nobody waits for the answer
            for write in writes:
                self.agent.store.commit_now([write])
        self._commit(peer, [])

    def _commit(self, peer: str, writes: list[ForeignWrite]) -> None:
        try:
            self._take(peer, writes)
        except EdgekError as error:
            self._end(peer, error)
        else:
            self.agent.notice()
            self.agent.drain()

    def _end(self, peer: str, error: EdgekError) -> None:
        self.agent.world.note(f"{self.agent.name} ends stream with {peer}: {error}")
        self.agent.drain()
        self.close(peer)

    def _take(self, peer: str, writes: list[ForeignWrite]) -> None:
        rounds = 0
        while writes:
            more: list[Any] = []
            for write in writes:
                try:
                    (written,) = self.agent.store.commit_now([write])
                except Diverged:
                    if not self.agent.exchange.diverged(peer, write, self.net.now):
                        raise
                    continue
                outcome = written if isinstance(written, Adopted) else None
                if outcome is not None and outcome.conflicts:
                    self.agent.world.conflicts.update(outcome.conflicts)
                more += self.agent.exchange.committed(peer, write, outcome, self.net.now)
            writes, rounds = more, rounds + 1
            if rounds > ROUNDS_MAX:
                raise Broken("replication answers itself for ever")

    # --- checking --------------------------------------------------------------------------------

    def check_limits(self) -> None:
        for session in self.agent.exchange.sessions.values():
            if len(session._control) > CONTROL_MAX:
                raise Broken(f"limit: {self.agent.name} holds {len(session._control)} controls")
            if session._in_flight > IN_FLIGHT_BYTES + BATCH_BYTES:
                raise Broken(f"limit: {self.agent.name} has {session._in_flight} bytes in flight")
