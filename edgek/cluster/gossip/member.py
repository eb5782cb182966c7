"""The local record of another member: what it announced, its state and its address. Pure.

A record only answers queries. `roster.py` holds the member table and merges updates into it.
"""

from __future__ import annotations

from collections import deque

from attrs import define, evolve, field

from edgek.cluster.gossip.extension import away_s, with_away
from edgek.cluster.gossip.link import Link
from edgek.cluster.gossip.messages import RANK, Address, Alive, Claim
from edgek.cluster.gossip.suspicion import Grudge, Suspicion
from edgek.cluster.membership import State

INSTANCES_KEPT = 4  # past processes of one member that a clone is recognised by
DETOURS_MAX = 3  # each means two failed pings and a failed TCP call, which loss rarely causes


@define
class Member:
    """Another member, as known here."""

    alive: Alive
    state: State
    incarnation: int  # of the state; the record may be older
    since_s: float
    grudge: Grudge
    link: Link
    suspicion: Suspicion | None = None
    stalled: bool = False  # It would be dead by now, were its link not known to stall.
    awareness: int = 0  # its own score, as it last said
    heard: Address | None = None  # where its last packet came from
    reached: Address | None = None  # where it answers, if not at the address it names
    missed: int = 0  # probes in a row that it answered from there only
    via: str = ""  # node id of the helper that last reached it for us
    has_answered: bool = False  # to this process, directly or through a helper
    detours: int = 0  # probes answered through helpers since its last direct answer
    failed_s: float = float("-inf")  # when a probe of ours last ended without any answer
    view_sent_s: float = float("-inf")  # when we last sent it our view of it
    past: deque[int] = field(factory=lambda: deque(maxlen=INSTANCES_KEPT))
    comebacks: int = 0
    back_by_s: float | None = None  # its agent is restarting, and is not suspected until then
    doubted_s: float = float("-inf")  # when it last ceased to be ALIVE

    @property
    def node_id(self) -> str:
        return self.alive.node_id

    @property
    def live(self) -> bool:
        return self.state in (State.ALIVE, State.SUSPECT)

    @property
    def reachable(self) -> bool:
        """Whether it is live and not restarting."""
        return self.live and self.back_by_s is None

    @property
    def is_busy(self) -> bool:
        """Whether its host has accepted a connection since it became suspected."""
        return self.suspicion is not None and self.suspicion.accepted_s < float("inf")

    @property
    def indirect(self) -> bool:
        """Whether it answers only indirect probes."""
        return self.detours >= DETOURS_MAX

    @property
    def address(self) -> Address | None:
        """Its confirmed address, else its announced one, else its last source address."""
        if self.reached is not None:
            return self.reached
        return self.named or self.heard

    @property
    def named(self) -> Address | None:
        """The address that it announced."""
        if self.alive.address and self.alive.gossip_port:
            return self.alive.address, self.alive.gossip_port
        return None

    @property
    def addresses(self) -> list[Address]:
        """All its known addresses."""
        known = dict.fromkeys((self.reached, self.named, self.heard))
        return [place for place in known if place is not None]

    @property
    def claim(self) -> Claim:
        return Claim(self.state, self.incarnation, self.alive.instance)

    def supersedes(self, state: State, incarnation: int) -> bool:
        """Whether what we hold is at least as great as that claim."""
        return (self.incarnation, RANK[self.state]) >= (incarnation, RANK[state])

    def announced_restart(self, incarnation: int) -> bool:
        """Whether it announced a restart at this incarnation or a later one."""
        return self.back_by_s is not None and incarnation <= self.incarnation

    def announcement(self, now: float) -> Alive:
        """Its announcement for forwarding, with only the remaining restart time."""
        alive = evolve(self.alive, incarnation=self.incarnation)
        if self.back_by_s is None:
            return with_away(alive, 0) if away_s(alive) else alive
        return with_away(alive, max(1.0, self.back_by_s - now))
