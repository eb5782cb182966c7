"""This node's one view of the hosts: the state of each, and the majorities. All of it is pure.

It combines what gossip has seen (`node_liveness.py`) with what people have stored on the Members.

There are two ways to count, which differ in the hosts that a person has said to be switched off:

    members    Those hosts count. Rules about data use this, because such a host may hold the
               newest copy, and the person may be wrong.
    deciders   They do not count. Rules about who decides use this, so that the rest can go on.

The label `edgek.dev/part-time` changes no state and no count (`part_time.py`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from enum import Enum

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.stored.home import oldest
from edgek.cluster import majority
from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.cluster.cache.snapshot import Snapshot
from edgek.config import Config

RECHECK_S = 1.0  # A host can become dependable without a change of any object.


class HostState(Enum):
    ALIVE = "alive"
    SUSPECT = "suspect"  # It has missed probes, and may yet answer.
    UNKNOWN = "unknown"  # This agent has just started, and has not heard it yet.
    RESTARTING = "restarting"  # Its agent has announced a restart, and its pods run on.
    AWAY = "away"  # It is unreachable: dead, or behind a broken link.
    OFF = "off"  # It is unreachable, and a person has said that it is switched off.
    REMOVED = "removed"  # A person has removed it from the cluster.


def state(name: str, snapshot: Snapshot) -> HostState:
    return HostState.REMOVED if is_removed(name, snapshot) else _seen(name, snapshot.presence)


def _seen(name: str, presence: NodeLiveness) -> HostState:
    if name in presence.off:
        return HostState.OFF
    if name in presence.away:
        return HostState.AWAY
    if name in presence.unknown:
        return HostState.UNKNOWN
    if name in presence.suspect:
        return HostState.SUSPECT
    if name in presence.restarting:
        return HostState.RESTARTING
    return HostState.ALIVE


def awaits_members(snapshot: Snapshot, config: Config) -> bool:
    """Return whether this host has joined a cluster, and has not received its members yet."""
    return config.joined and snapshot.get(Member, "", config.node_name) is None


def is_removed(name: str, snapshot: Snapshot) -> bool:
    """Return whether a person removed the host. One that is merely missing does not count."""
    member = snapshot.get(Member, "", name)
    if member is not None:
        return member.metadata.deletion_timestamp is not None
    keys = (ObjectKey(kind.KIND, "", name) for kind in (Member, Node))
    return bool(name) and any(map(snapshot.is_deleted, keys))


def is_written_off(name: str, snapshot: Snapshot) -> bool:
    """Return whether a person has said that the host does nothing: it is removed, or off."""
    return state(name, snapshot) in (HostState.REMOVED, HostState.OFF)


def is_reachable(name: str, snapshot: Snapshot) -> bool:
    """Return whether this agent has heard the host, and has not lost it since."""
    reached = (HostState.ALIVE, HostState.SUSPECT, HostState.RESTARTING)
    return _seen(name, snapshot.presence) in reached


def may_lack_news(snapshot: Snapshot) -> bool:
    """Return whether this agent has just started, or a host whose writes it lacks has returned."""
    return bool(snapshot.presence.starting or snapshot.presence.back)


def is_isolated(presence: NodeLiveness) -> bool:
    """Return whether this node has lost most members, or has yet to reach half of them.

    Gossip knows that before it has a verdict on each of them.
    """
    return presence.cut_off is not None or presence.unheard


# --- pods ------------------------------------------------------------------------------------


def is_serving(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether the pod is ready on a reachable host."""
    return podstate.is_ready(pod) and is_reachable(pod.spec.node_name or "", snapshot)


def are_dependable(pods: Iterable[Pod], snapshot: Snapshot) -> bool:
    """Return whether the pods' statuses are current enough to stop another pod because of them.

    Each host must be alive, and must have had time to report. Pods on hosts that are away do not
    matter, because no controller counts them as ready.
    """
    presence = snapshot.presence
    names = {pod.spec.node_name for pod in pods if pod.spec.node_name} - presence.away.keys()
    are_alive = all(_seen(name, presence) is HostState.ALIVE for name in names)
    return are_alive and names.isdisjoint(presence.unsure())


# --- majorities of the members ---------------------------------------------------------------


def members(snapshot: Snapshot) -> set[str]:
    return names_of(snapshot.list(Member))


def names_of(found: Iterable[Member]) -> set[str]:
    """Return the names of those that are not being removed."""
    return {it.metadata.name for it in found if it.metadata.deletion_timestamp is None}


def reachable(snapshot: Snapshot) -> set[str]:
    """Return the reachable members, which include this node."""
    return {name for name in members(snapshot) if is_reachable(name, snapshot)}


def reaches_majority(snapshot: Snapshot) -> bool:
    return majority.is_majority(len(reachable(snapshot)), len(members(snapshot)))


def is_majority_with_me(peers: Collection[str], snapshot: Snapshot) -> bool:
    """Return whether this node and those other members are a majority of the members."""
    every = members(snapshot)
    return majority.is_majority(len(every.intersection(peers)) + 1, len(every))


def meets_every_majority(names: Collection[str], snapshot: Snapshot) -> bool:
    """Return whether no majority of the members can form without one of those hosts."""
    every = members(snapshot)
    return not majority.is_minority(len(every.intersection(names)), len(every))


# --- majorities of the deciders --------------------------------------------------------------


def deciders(snapshot: Snapshot) -> set[str]:
    return members(snapshot) - snapshot.presence.off


def has_majority(snapshot: Snapshot) -> bool:
    """Return whether this node is in step with a majority of the deciders."""
    every = deciders(snapshot)
    in_step = every - _apart(snapshot) - snapshot.presence.unknown
    is_enough = majority.is_majority(len(in_step), len(every)) or not every
    return is_enough and not is_isolated(snapshot.presence)


def is_split_in_half(snapshot: Snapshot) -> bool:
    """Return whether this node is in step with exactly half of the deciders, as one of two."""
    every, apart = deciders(snapshot), _apart(snapshot)
    is_known = every.isdisjoint(snapshot.presence.unknown)
    return bool(apart) and is_known and majority.is_half(len(apart), len(every))


def wins_tie(snapshot: Snapshot) -> bool:
    """Of two equal halves, the one with the oldest member wins."""
    counted = (it for it in snapshot.list(Member) if it.key.name not in snapshot.presence.off)
    return is_split_in_half(snapshot) and oldest(counted) not in _apart(snapshot)


def may_be_outvoted(snapshot: Snapshot) -> bool:
    """Return whether a majority of the deciders may have acted without this node."""
    is_outnumbered = majority.is_majority(len(_apart(snapshot)), len(deciders(snapshot)))
    return is_outnumbered or is_isolated(snapshot.presence)


def has_lost_majority(found: Iterable[Member], presence: NodeLiveness) -> bool:
    """Return whether a majority of the deciders is away now. A host that is back is not."""
    every = names_of(found) - presence.off
    return majority.is_majority(len(every.intersection(presence.away)), len(every))


def _apart(snapshot: Snapshot) -> set[str]:
    """A decider that has only just returned counts too, because its writes may not have arrived."""
    return deciders(snapshot) & {*snapshot.presence.away, *snapshot.presence.back}
