"""Determines which nodes are unreachable, since when, and how their Node objects appear.

These pure functions convert gossip's `View` (monotonic time) into what controllers and users read
(wall-clock time). The result is neither stored nor replicated, because each side of a partition
correctly sees the other as unreachable.

A node is *away* if the view or a Member object lists it but the view does not show it as live. For
START_GRACE_S after startup, a node that has not answered this agent is *unknown* instead, also if
others say that it lives. Only its death in that time makes it away, so that fencing is not delayed.
A node that returns counts as *back* for BACK_S. Its stored statuses are stale, so nothing is
removed elsewhere because of them until its agent has had time to update them.

A node is *off* while it is unreachable and a person has said that it is switched off
(`api/stored/failovers.py`). It then counts towards no majority, and gets no time at the start.

`hosts.py` turns this into one state for each host, and has the majorities.

Source: Kubernetes' node lifecycle controller (NodeStatusUnknown, the unreachable taint).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from edgek.api.core import Node
from edgek.api.kinds.node import ANNOUNCING
from edgek.api.machinery import times
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.cluster.majority import is_minority
from edgek.cluster.membership import BadLink, State, View
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.store.api import Document
from edgek.util.classes import evolve, field, frozen

# Joining takes one or two round trips, but after a power cut some hosts boot more slowly than
# others. A longer time delays the reaction of a host that starts during an outage.
START_GRACE_S = 10.0
# An agent publishes its pod statuses within a second of listing its containers, or at once when it
# reconnects. A longer time keeps surplus pods running for longer after each return.
BACK_S = 5.0
STEP_S = 1.0  # how far the wall clock may drift before the reported times are adjusted

# The agent announced a restart. Its pods keep running and are not replaced.
_RESTARTING: Mapping[str, Any] = {
    "type": "AgentRestarting",
    "status": "True",
    "reason": "AgentRestarting",
    "message": "its agent stopped cleanly and is expected back; its pods keep running",
}
AWAY_REASON = "NodeStatusUnknown"  # Kubernetes' reason for an unreachable node
BACK_REASON = "NodeReturned"
UNKNOWN_REASON = "NodeNotHeardYet"


@frozen
class Away:
    since: float  # seconds since the epoch, when this node noticed
    left: bool = False  # it announced that it was leaving
    # It may have gone long before `since`, because this agent had not been watching it.
    is_unseen: bool = field(default=False, eq=False)

    def when(self) -> str:
        """Return what is known of the time at which the node went."""
        return times.epoch_to_wire(self.since) + (" or earlier" if self.is_unseen else "")

    def for_s(self, now: float) -> float:
        """Return the duration in seconds. If the clock was set back, it counts as long enough."""
        return now - self.since if now >= self.since else float("inf")


@frozen
class Back:
    since: float  # seconds since the epoch
    away_s: float  # how long it had been away


@frozen
class Suspect:
    since: float = field(eq=False)  # seconds since the epoch
    is_busy: bool = False  # Its host accepts connections, so only its agent is silent.


@frozen
class NodeLiveness:
    away: Mapping[str, Away] = field(factory=dict)  # by node name
    back: Mapping[str, Back] = field(factory=dict)  # returned less than BACK_S ago
    cut_off: Away | None = None  # set while this node sees less than half of the members
    restarting: frozenset[str] = frozenset()  # live nodes whose agents are restarting
    unheard: bool = False  # this agent has not reached half of the members since it started
    starting: str = ""  # this node, while its agent has run for less than BACK_S among others
    # When a member last became reachable or unreachable, or else when this agent started.
    changed: float = field(default=0.0, eq=False)
    removed: bool = False  # a member has said that this host was removed
    clock_set: float = field(default=0.0, eq=False)  # when the wall clock was last set, or 0
    stalls: bool = field(default=False, eq=False)  # membership expects a link to stall
    bad_links: Mapping[str, BadLink] = field(factory=dict, eq=False, kw_only=True)  # by node name
    behind: Behind | None = None  # set by the cache while this node's store catches up
    replaying: frozenset[str] = frozenset()  # likewise, the ids of the peers that catch up
    awaited: frozenset[str] = frozenset()  # likewise, the ids of the members that it waits for
    started: float = field(default=0.0, eq=False)  # when this agent started
    off: frozenset[str] = frozenset()  # those of `away` that a person has said to be switched off
    unknown: frozenset[str] = frozenset()  # They have not answered this newly started agent.
    just_heard: frozenset[str] = frozenset()  # They were unknown less than BACK_S ago.
    suspect: Mapping[str, Suspect] = field(factory=dict)  # live nodes that have missed probes

    def stable_in_s(self, wait_s: float, now: float) -> float:
        """Return the seconds until the reachable members have been the same for `wait_s`."""
        return times.left_s(self.changed, wait_s, now)

    def unsure(self) -> set[str]:
        """Return the nodes whose stored statuses may be stale for the next few seconds.

        Those may have just booted: a node that is back, and any node for an agent that has just
        started, which cannot tell how long they have been up.
        """
        return {*self.back, *self.unknown, *self.just_heard, self.starting} - {""}

    def differing(self, other: NodeLiveness) -> frozenset[str]:
        """Names of nodes that look different in the two."""
        names = self._unusual() | other._unusual()
        return frozenset(n for n in names if self._of(n) != other._of(n))

    def is_other_for_pods(self, other: NodeLiveness) -> bool:
        """Return whether a pod's evaluation may have changed although no Node did."""
        was = (other.cut_off is None, other.unheard, other.behind, other.removed)
        return (self.cut_off is None, self.unheard, self.behind, self.removed) != was

    def _unusual(self) -> set[str]:
        return {*self.away, *self.back, *self.restarting, *self.unknown, *self.suspect}

    def _of(self, name: str) -> tuple[object, ...]:
        marks = name in self.restarting, name in self.off, name in self.unknown
        return self.away.get(name), self.back.get(name), self.suspect.get(name), *marks


EVERYBODY = NodeLiveness()


class LivenessTracker:
    """Tracks which nodes were seen, became unreachable and returned. Each agent has one."""

    def __init__(self, me: str, started: float) -> None:
        """`started`: when this agent began to listen, on the views' clock."""
        self._me = me
        self._started = started
        self._grace_until = started + START_GRACE_S
        self._starting_until = started + BACK_S
        self._once_live: frozenset[str] = frozenset()
        self._live, self._changed = frozenset((me,)), started
        self._away: dict[str, Away] = {}
        self._back: dict[str, tuple[float, Back]] = {}  # name -> (until, back)
        self._was_unknown: frozenset[str] = frozenset()
        self._just_heard: dict[str, float] = {}  # name -> until
        self._cut_off: Away | None = None
        self._heard_half = False
        self._offset_s: float | None = None  # of the wall clock from the monotonic one
        self._clock_set = 0.0
        self._due: float | None = None

    def look(
        self,
        view: View,
        members: Iterable[str],
        *,
        wall: float,
        mono: float,
        said_off: frozenset[str] = frozenset(),
    ) -> NodeLiveness:
        """`members`: names of Member objects. `wall`, `mono`: now, on the two clocks."""
        self._follow_clock(wall, mono)
        self._once_live |= view.live
        if view.live != self._live:
            self._live, self._changed = view.live, mono
        names = ({*view.peers, *members}) - {self._me}
        off = said_off & (names - view.live)
        unknown = self._unknown(view, names - off, mono)
        self._follow_first_answers(view, unknown, mono)
        self._follow_absences(view, names - unknown, wall, mono)
        self._follow_isolation(view, names - off, unknown, wall)
        starting = bool(names) and mono < self._starting_until
        dues = [until for until, _ in self._back.values()]
        dues += self._just_heard.values()
        dues += [self._grace_until] if unknown else []
        dues += [self._starting_until] if starting else []
        self._due = min(dues, default=None)
        suspects = (p for p in view.others() if p.state is State.SUSPECT and p.name in view.live)
        return NodeLiveness(
            away=dict(self._away),
            back={name: back for name, (_, back) in self._back.items()},
            cut_off=self._cut_off,
            restarting=frozenset(p.name for p in view.others() if p.restarting),
            unheard=not self._heard_half,
            starting=self._me if starting else "",
            changed=wall - (mono - self._changed),
            removed=bool(view.removed_by),
            clock_set=self._clock_set,
            stalls=any(p.stalls for p in view.others()),
            bad_links=view.bad_links(),
            started=wall - (mono - self._started),
            off=off,
            unknown=unknown,
            just_heard=frozenset(self._just_heard),
            suspect={p.name: Suspect(wall - (mono - p.since_s), p.busy) for p in suspects},
        )

    def _unknown(self, view: View, names: set[str], mono: float) -> frozenset[str]:
        if mono >= self._grace_until:
            return frozenset()
        hearsay = {p.name for p in view.others() if p.hearsay and p.name in view.live}
        return frozenset(hearsay | (names - self._once_live))

    def _follow_first_answers(self, view: View, unknown: frozenset[str], mono: float) -> None:
        self._just_heard |= dict.fromkeys(self._was_unknown - unknown, mono + BACK_S)
        heard = self._just_heard.items()
        self._just_heard = {n: until for n, until in heard if n in view.live and until > mono}
        self._was_unknown = unknown

    def _follow_absences(self, view: View, known: set[str], wall: float, mono: float) -> None:
        for name in self._away.keys() & view.live:
            gone = self._away.pop(name)
            self._back[name] = (mono + BACK_S, Back(wall, gone.for_s(wall)))
        missed = known - view.live
        for name in missed:
            peer = view.peers.get(name)
            left = peer is not None and peer.state is State.LEFT
            # At first, gossip may pass on that a member lives which has long been dead.
            is_unseen = name not in self._once_live or mono <= self._grace_until + START_GRACE_S
            gone = self._away.get(name) or Away(wall, is_unseen=is_unseen)
            self._away[name] = evolve(gone, left=left)
        self._away = {n: a for n, a in self._away.items() if n in missed}
        self._back = {n: b for n, b in self._back.items() if n in view.live and b[0] > mono}

    def _follow_isolation(
        self, view: View, names: set[str], unknown: frozenset[str], wall: float
    ) -> None:
        """Nodes that left do not count. Unknown ones neither cut this node off nor reassure it."""
        expected = {n for n in names if n not in self._away or not self._away[n].left}
        # Gossip detects isolation before it declares each member dead.
        answering = frozenset() if view.alone else view.live & expected
        total = len(expected) + 1
        if not is_minority(len(answering - unknown) + 1, total):
            self._heard_half = True
        silent = (unknown & expected) - view.live
        if is_minority(len(answering | silent) + 1, total):
            self._cut_off = self._cut_off or Away(wall)
        else:
            self._cut_off = None

    def due(self) -> float | None:
        """Return when `look` must be called again even if nothing changes, or None."""
        return self._due

    def _follow_clock(self, wall: float, mono: float) -> None:
        """Shift the recorded times when the wall clock is set, so that durations stay the same.

        This happens, for example, when a board without a battery-backed clock learns the time.
        """
        before, offset_s = self._offset_s, wall - mono
        if before is not None and abs(offset_s - before) < STEP_S:
            return
        self._offset_s, self._clock_set = offset_s, 0.0 if before is None else wall
        step = 0.0 if before is None else offset_s - before
        self._away = {n: evolve(a, since=a.since + step) for n, a in self._away.items()}
        self._back = {
            n: (until, evolve(b, since=b.since + step)) for n, (until, b) in self._back.items()
        }
        if self._cut_off is not None:
            self._cut_off = evolve(self._cut_off, since=self._cut_off.since + step)


# --- presenting ------------------------------------------------------------------------------


def present_node(doc: Document, presence: NodeLiveness) -> Document:
    """Return the Node document as readers should see it. The result is never stored.

    The document is unchanged if its host is reachable.
    """
    name = doc["metadata"]["name"]
    away, back = presence.away.get(name), presence.back.get(name)
    restarting = name in presence.restarting
    is_unknown = name in presence.unknown
    if away is None and back is None and not restarting and not is_unknown:
        return doc
    status = doc.get("status") or {}
    conditions = status.get("conditions") or ()
    shown: list[Mapping[str, Any]]
    if away is not None:
        shown = [_unknown(c, away) for c in conditions if c["type"] != "Ready"]
        ready = next((c for c in conditions if c["type"] == "Ready"), {"type": "Ready"})
        shown.append(_unknown(ready, away))
    elif is_unknown:
        shown = [_not_heard(c) for c in conditions]
    else:
        shown = [c if back is None else _returned(c, back) for c in conditions]
    if restarting:
        shown.append(_RESTARTING)
    return {**doc, "status": {**status, "conditions": shown}}


def present_pod(doc: Document, presence: NodeLiveness) -> Document:
    """Return the Pod document for clients, to whom readiness on an unreachable node is unknown.

    Controllers read the stored status and check node liveness themselves.
    """
    away = presence.away.get((doc.get("spec") or {}).get("nodeName") or "")
    status = doc.get("status") or {}
    if away is None or status.get("phase") in ("Succeeded", "Failed"):  # These phases are final.
        return doc
    conditions = status.get("conditions") or ()
    shown = [
        _unknown(c, away) if c["type"] in ("Ready", "ContainersReady") else c for c in conditions
    ]
    has_reported = any(c["type"] == "Ready" for c in conditions)
    created = doc["metadata"].get("creationTimestamp")
    if not has_reported and created and times.to_epoch(times.from_wire(created)) <= away.since:
        shown.append(_unknown({"type": "Ready"}, away))  # It may have run without a report.
    return {**doc, "status": {**status, "conditions": shown}}


def _unknown(condition: Mapping[str, Any], away: Away) -> dict[str, Any]:
    at = times.epoch_to_wire(away.since)
    why = "announced that it was leaving at" if away.left else "no contact since"
    # The host that takes over an address must see the epoch that it has to exceed.
    kept = condition.get("message") if condition["type"] == ANNOUNCING else None
    return {
        **condition,
        "status": "Unknown",
        "reason": AWAY_REASON,
        "message": kept or f"{why} {away.when()}",
        "lastTransitionTime": at,
    }


def _not_heard(condition: Mapping[str, Any]) -> Mapping[str, Any]:
    if condition["type"] != "Ready" or condition["status"] != "True":
        return condition
    message = "as last known; it has not answered since this host's agent started"
    return {**condition, "reason": UNKNOWN_REASON, "message": message}


def _returned(condition: Mapping[str, Any], back: Back) -> Mapping[str, Any]:
    if condition["type"] != "Ready" or condition["status"] != "True":
        return condition
    at = times.epoch_to_wire(back.since)
    message = f"reachable again since {at}, after {back.away_s:.0f}s; waiting for its pod statuses"
    return {**condition, "reason": BACK_REASON, "message": message, "lastTransitionTime": at}


# --- reading ---------------------------------------------------------------------------------


def away_message(name: str, away: Away) -> str:
    """For example, "node attic is away since 2026-11-25T03:00:00Z"."""
    how = " (it announced that it was leaving)" if away.left else ""
    return f"node {name} is away since {away.when()}{how}"


def away_since(pod: Pod, presence: NodeLiveness) -> Away | None:
    """Return the absence of the pod's node, or None if the node is reachable."""
    return presence.away.get(pod.spec.node_name or "")


def is_back(pod: Pod, presence: NodeLiveness) -> bool:
    """Return whether the pod's node has just returned, so that its status may be stale."""
    return (pod.spec.node_name or "") in presence.back


def is_unsure(pod: Pod, presence: NodeLiveness) -> bool:
    """Return whether the pod's stored status may be stale for the next few seconds."""
    return pod.spec.node_name in presence.unsure()


def is_unknown(node: Node) -> bool:
    """Return whether the Node is presented as one that has not answered this agent yet."""
    ready = get_condition(node.status.conditions, "Ready")
    return ready is not None and ready.reason == UNKNOWN_REASON


def concerns(node: Node, presence: NodeLiveness) -> bool:
    """Return whether this Node state (unreachable, unknown, just back) requires checking its pods.

    Controllers receive the previous state too, so they also notice when such a state ends.
    """
    if node.metadata.name in presence.away or node.metadata.name in presence.back:
        return True
    ready = get_condition(node.status.conditions, "Ready")
    return ready is not None and ready.reason in (AWAY_REASON, BACK_REASON, UNKNOWN_REASON)
