"""Types for this node's current view of cluster membership.

Gossip (`edgek/cluster/gossip`) produces a `View`, and the controllers, the dataplane, replication
and the API read it. Each node computes its own view, which is never replicated or stored. A node
without peers uses the view of `Alone`.

A node is *live* while it is alive or only suspected, so suspicion alone moves no work. A node whose
replication has stalled (`adrift`) is not live to its peers, nor they to it. It stays in `others`,
so connections to it are still attempted. Times are seconds on this host's monotonic clock (trio's).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import Enum
from functools import cached_property
from typing import Protocol

from edgek.util.classes import field, frozen


class State(Enum):
    """SWIM's states. A LEFT member announced its departure, and a DEAD one stopped answering."""

    ALIVE = "alive"
    SUSPECT = "suspect"
    DEAD = "dead"
    LEFT = "left"


@frozen(kw_only=True)
class LinkFault:
    """What is wrong with the link to a member (`gossip/link.py`)."""

    rtt_s: float
    is_slow: bool = False  # for the gossip preset in use
    loss: float = 0.0  # the share of pings without an answer, or 0 if they are few
    drops_out: bool = False  # It has blackouts of seconds, again and again.
    wan_helps: bool = True  # The preset in use is less patient than "wan".

    @property
    def loses(self) -> bool:
        return bool(self.loss) or self.drops_out

    @property
    def kinds(self) -> tuple[str, ...]:
        found = {"slow": self.is_slow, "lossy": self.loses}
        return tuple(kind for kind, is_so in found.items() if is_so)


@frozen
class BadLink:
    to: tuple[str, ...]  # the nodes at its other end
    fault: LinkFault


@frozen(kw_only=True)
class Peer:
    """One member as this node knows it (itself included)."""

    name: str  # node name: what objects are bound to
    node_id: str  # 16 hex digits: what marks and origins carry (store/layout.node_id)
    address: str = ""  # IPv4 or IPv6 address, "" while unknown
    gossip_port: int = 0
    peer_port: int = 0  # mutual TLS: replication, API, joining
    state: State = State.ALIVE
    incarnation: int = 0
    since_s: float = 0.0  # when it entered that state, by our clock
    rtt_s: float | None = None  # the median of recent probes; None: not measured
    version: str = ""  # edgek's
    level: int = 1  # the feature level of its running agent
    witness: bool = False  # votes and stores, runs no pods
    restarting: bool = False  # alive, and its agent announced a restart
    adrift: bool = False  # alive, but its replication has stalled, so its statuses are stale
    indirect: bool = False  # alive, but it answers only probes that another member relays
    stalls: bool = False  # stalls of some link were expected when it entered its state
    stalled: bool = False  # It would be dead by now, were its link not known to stall.
    busy: bool = False  # It is suspected, but its host accepts connections.
    hearsay: bool = False  # This agent knows of it only from others, and has had no answer yet.
    link_fault: LinkFault | None = None
    link_doubtful: bool = False  # Its link has a fault, or the first signs of one.

    @property
    def live(self) -> bool:
        return self.state in (State.ALIVE, State.SUSPECT)


@frozen(kw_only=True)
class View:
    """All members by node name. `changed_s`: when the set of live names last changed."""

    me: str
    peers: Mapping[str, Peer] = field(factory=dict)
    changed_s: float = 0.0
    alone: bool = False  # no peer answers (`gossip/silence.py`), even if none is dead yet
    unasked: frozenset[str] = frozenset()  # `alone` was found while their agents were restarting
    removed_by: str = ""  # no peer answers, and this member reports that we were removed
    live: frozenset[str] = field(init=False)

    @live.default
    def _live(self) -> frozenset[str]:
        mine = self.peers.get(self.me)
        if mine is not None and mine.adrift:
            return frozenset((self.me,))
        there = (p.name for p in self.peers.values() if p.live and not p.adrift)
        return frozenset(there) | {self.me}

    def is_live(self, name: str) -> bool:
        return name in self.live

    @cached_property
    def answering(self) -> frozenset[str]:
        """The nodes that packets may be sent to. While no peer answers, all peers are excluded,
        because requests to them would time out until each is declared dead. One answer ends that.
        Nodes that are reachable only indirectly are excluded too: gossip and replication can pass
        through a third host, but pod traffic cannot. So are those whose link has stalled. The pods
        of a busy or restarting node answer without its agent."""
        unheard = self.live - self.unasked if self.alone else frozenset()
        silent = (p for p in self.others() if p.name in unheard or p.indirect or p.stalled)
        return self.live - {p.name for p in silent if not p.busy}

    def bad_links(self) -> dict[str, BadLink]:
        """The bad links by node. If most of several peers seem to have one, it is this node's."""
        others = self.others()
        faults = {p.name: p.link_fault for p in others if p.link_fault}
        doubtful = tuple(p.name for p in others if p.link_doubtful)
        if faults and len(doubtful) > max(1, len(others) / 2):
            return {self.me: BadLink(doubtful, min(faults.values(), key=lambda f: f.rtt_s))}
        return {name: BadLink((self.me,), fault) for name, fault in faults.items()}

    def others(self) -> tuple[Peer, ...]:
        """The other members that are alive or suspected, sorted by name."""
        return tuple(p for _, p in sorted(self.peers.items()) if p.live and p.name != self.me)


Listener = Callable[[View], None]  # called in trio's thread; must be quick and must not raise


class Membership(Protocol):
    @property
    def view(self) -> View: ...
    def listen(self, listener: Listener) -> None:
        """Call `listener(view)` after every change. It stays for the life of the agent."""
        ...


class Alone:
    """The membership of a node without peers."""

    def __init__(self, me: Peer) -> None:
        self._view = View(me=me.name, peers={me.name: me})

    @property
    def view(self) -> View:
        return self._view

    def listen(self, listener: Listener) -> None:
        """Nothing ever changes."""
