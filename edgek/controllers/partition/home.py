"""Home nodes: which node may make a decision that must be made only once. The functions are pure.

Starting a StatefulSet's pod, starting a Job's run and choosing a claim's volume are such decisions.
Two sides of a partition must not both make them, so each such object records one home node
(`admission/steps/home.py`). The home node owns the object and all its dependents
(`runtime/sharding.py`). While it is unreachable, another node keeps the status current but decides
nothing.

    the home node decides       unless the members that it cannot reach are a majority, and so may
                                have replaced it. That does not apply to an object that a minority
                                created: it is pinned to its home node until the sides meet.
    a majority replaces it      when it is unreachable, unless a decision was due: it may have made
                                that one just before it noticed the partition.
    any node replaces it        when a person has removed it from the cluster, or has said that it
                                is off. Such a node does not count as a member here.

A node needs seconds to notice that it is cut off, or that it was paused. The home node therefore
binds a pod only after its peers have acknowledged the pod. A majority then either sees an unbound
pod and leaves the object alone, or can be sure that the pod does not start. Likewise a new home
node first waits for its peers to acknowledge it, which shows whether they chose another one. A
takeover needs the acknowledgements of a majority: while a partition is being noticed, one half of
the members may briefly seem to be more.

A part-time home node hands its objects to a full-time one. Where the full-time members are no
majority, each pins its objects. Only the pin gives a right to decide, and never the label. A pin
keeps the others away at once, but its node relies on it only after a majority has acknowledged it.
A concurrent takeover needs a majority too, so one of the two learns of the other, and gives way.
"""

from __future__ import annotations

from collections.abc import Mapping

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.registry import KINDS
from edgek.api.stored.home import HOME, HOME_PINNED, HOME_PINNING, HOME_REPLACES
from edgek.cluster.cache import hosts, part_time
from edgek.cluster.cache.claims import pinned_node
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.majority import is_majority, is_minority
from edgek.cluster.ownership import root
from edgek.cluster.replication.topology import FULL_MESH_MAX
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.sharding import unable
from edgek.controllers.runtime.types import DONE, Controller, MapToKeys, Notice, Result, every
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.util.classes import frozen

ACKNOWLEDGE_S = 0.05  # A write reaches the other members within about 15 ms on a LAN.
HAND_OVER_S = 5.0  # between a part-time host's attempts to hand an object over
RETRY_S = 1.0  # for waits that end without a change of any object


@frozen
class Gate:
    """Whether this node may decide now. The controller adds `result` to its own in any case."""

    open: bool
    result: Result = DONE

    def plus(self, other: Result) -> Result:
        delays = [r.requeue_after_s for r in (self.result, other) if r.requeue_after_s is not None]
        # A takeover expects an unchanged object, so it must precede any other write to it.
        writes, notices = self.result.writes + other.writes, other.notices + self.result.notices
        return Result(writes, notices, min(delays, default=None))


def gate(obj: Object, snapshot: Snapshot, me: str, now: float, *, due: bool = False) -> Gate:
    """Return whether the node `me`, which owns the object's key, may decide about it.

    `due` says that a decision is waiting which is not safe to make twice. A takeover is written
    only for an object that has no controller with a home node.
    """
    holder = holder_of(obj, snapshot)
    home = holder.metadata.annotations.get(HOME, "")
    if home == me:
        if _may_be_replaced(holder, snapshot):
            return _closed(snapshot)
        if HOME_REPLACES in holder.metadata.annotations:
            return _finish_takeover(obj, snapshot) if holder is obj else _closed(snapshot)
        found = acknowledged(holder, snapshot)
        if holder is not obj or not hosts.has_majority(snapshot):
            return found
        change = _follow_labels(obj, snapshot, me, may_leave=found.open and not due)
        return Gate(False, change) if change.writes else Gate(found.open, found.plus(change))
    if holder is not obj:
        return Gate(False)
    vacant = _is_vacant(home, snapshot)
    if not vacant and (due or home not in snapshot.presence.away or _must_stay(obj, snapshot)):
        return Gate(False)
    if not _may_replace(home, snapshot):
        return _closed(snapshot)
    notice = Notice(obj, "Normal", "HomeChanged", f"Node {me} replaces {home} as the home node")
    return Gate(False, Result(take_over(obj, me), (notice,) if home else ()))


def take_over(obj: Object, me: str) -> tuple[Write, ...]:
    """Return the write that makes `me` the home node. It decides once its peers have that."""
    former = obj.metadata.annotations.get(HOME)
    marks = {HOME: me, HOME_PINNED: None, HOME_PINNING: None, HOME_REPLACES: former or None}
    return edit(obj, with_annotations(obj, marks), expected=True)


def acknowledged(obj: Object, snapshot: Snapshot, *, by_majority: bool = False) -> Gate:
    """Return whether enough peers have this node's writes to the object.

    That is every connected peer that can write, and half of the members (or a majority) if there
    are so many peers.
    """
    copies, excused = snapshot.copies(obj), unable(snapshot) | snapshot.presence.restarting
    if copies.awaited - excused:
        return Gate(False, Result(requeue_after_s=ACKNOWLEDGE_S))
    total, confirmed = len(hosts.deciders(snapshot)), len(copies.confirmed) + 1
    enough = is_majority(confirmed, total) if by_majority else not is_minority(confirmed, total)
    too_few = by_majority and copies.live is not None and not is_majority(copies.live + 1, total)
    if enough or not (copies.awaited or copies.unlinked or too_few):
        return Gate(True)
    return Gate(False, Result(requeue_after_s=RETRY_S))


def may_bind(pod: Pod, snapshot: Snapshot, me: str, now: float) -> Gate:
    """Return whether the node `me` may choose a node for the pod."""
    ref = pod.metadata.controller_ref()
    kind = KINDS.get(ref.kind) if ref is not None else None
    if kind is None or not kind.home or (kind.name == "StatefulSet" and pinned_node(pod, snapshot)):
        return Gate(True)
    if holder_of(pod, snapshot) is pod:  # Its owner has not arrived yet, or was deleted.
        return Gate(False, Result(requeue_after_s=RETRY_S))
    found = gate(pod, snapshot, me, now)
    if not found.open:
        return Gate(False, Result(requeue_after_s=found.result.requeue_after_s or RETRY_S))
    return acknowledged(pod, snapshot)


def may_act(obj: Object, snapshot: Snapshot, me: str) -> bool:
    """Return whether the spec is still this one, and `me` is the home node and has caught up."""
    meta, now = obj.metadata, snapshot.find(obj.key)
    if now is None or (now.metadata.uid, now.metadata.generation) != (meta.uid, meta.generation):
        return False
    decides = snapshot.owns(now) and gate(now, snapshot, me, 0.0).open
    return decides and not may_be_stale(now, snapshot)


def may_be_stale(obj: Object, snapshot: Snapshot) -> bool:
    """Return whether other members may have changed the object without this node knowing yet.

    A node that catches up reads each member's log separately, so it can see a later write of one
    member before an earlier write of another.
    """
    return not _is_current(snapshot) or _may_be_replaced(obj, snapshot)


def prevails(snapshot: Snapshot) -> bool:
    """Return whether this node is up to date, and on the one side of a partition that may act."""
    return _is_current(snapshot) and (hosts.has_majority(snapshot) or hosts.wins_tie(snapshot))


def is_tied(snapshot: Snapshot) -> bool:
    """Return whether this node is up to date with exactly half of the members, as one of two."""
    is_half = hosts.is_split_in_half(snapshot)
    return is_half and _is_current(snapshot) and snapshot.presence.cut_off is None


def lacks_majority(obj: Object, snapshot: Snapshot) -> bool:
    """Return whether `may_be_stale` will hold until unreachable members return."""
    return bool(snapshot.presence.away) and _is_current(snapshot) and may_be_stale(obj, snapshot)


def waiting(obj: Object, snapshot: Snapshot) -> str:
    """Explain why no node that is reachable from here can decide about the object, or return ""."""
    holder = holder_of(obj, snapshot)
    home = holder.metadata.annotations.get(HOME, "")
    if home in snapshot.presence.away:
        where = f" -n {holder.metadata.namespace}" if holder.metadata.namespace else ""
        name = f"{holder.KIND.lower()}/{holder.metadata.name}{where}"
        return (
            f"waiting for its home node {home}, which is unreachable; if that host is switched "
            f"off, run `edgek node failover {home}`, or for this alone, "
            f"`edgek annotate {name} {HOME}=NODE --overwrite`"
        )
    if home in unable(snapshot):
        return f"waiting for its home node {home}, whose disk takes no writes"
    if HOME_REPLACES in holder.metadata.annotations:
        return f"waiting until a majority of the members has accepted {home} as its home node"
    if _may_be_replaced(holder, snapshot):
        return "waiting until a majority of the members is reachable; they may have taken it over"
    return ""


def holder_of(obj: Object, snapshot: Snapshot) -> Object:
    """Return the object whose home node applies: the root owner if it has one, or else `obj`."""
    top = root(obj, snapshot.find)
    return top if KINDS.of(type(top)).home else obj


def home_of(obj: Object, snapshot: Snapshot) -> str:
    """Return the name of the object's home node, or "" if it has none."""
    holder = holder_of(obj, snapshot)
    return holder.metadata.annotations.get(HOME, "") if KINDS.of(type(holder)).home else ""


def is_at_home(obj: Object, snapshot: Snapshot, me: str) -> bool:
    """Return whether `me` is the home node, and has finished any takeover. It needs no majority."""
    marks = holder_of(obj, snapshot).metadata.annotations
    return marks.get(HOME, me) == me and HOME_REPLACES not in marks


def inherited(creator: Object, snapshot: Snapshot) -> dict[str, str]:
    """Return the annotations that give a new object the home node of its creator."""
    pinned = _is_pinned(holder_of(creator, snapshot))
    return dict.fromkeys((HOME, HOME_PINNED) if pinned else (HOME,), home_of(creator, snapshot))


def watches(cls: type[Object]) -> Mapping[type[Object], MapToKeys]:
    """Return the watches that reconcile every object of a kind when a gate may have changed."""
    return {Node: every(cls), Member: every(cls)}


def controller(cls: type[Object], me: str) -> Controller:
    """Return one that only replaces home nodes, for a kind whose work a task does there."""

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        obj = snapshot.find(key)
        return gate(obj, snapshot, me, now).result if obj else DONE

    return Controller(cls.KIND.lower(), reconcile, {**watches(cls), cls: lambda obj, _: (obj.key,)})


def _is_current(snapshot: Snapshot) -> bool:
    return not (snapshot.presence.behind or hosts.may_lack_news(snapshot))


def _is_vacant(home: str, snapshot: Snapshot) -> bool:
    """Return whether no node is named, or a person has said that this one decides nothing."""
    return not home or hosts.is_written_off(home, snapshot)


def _may_replace(home: str, snapshot: Snapshot) -> bool:
    if hosts.has_majority(snapshot):
        return True
    return _is_vacant(home, snapshot) and hosts.wins_tie(snapshot)


def _follow_labels(obj: Object, snapshot: Snapshot, me: str, *, may_leave: bool) -> Result:
    """Pin the object, unpin it or hand it over. `me` is its home node, and has a majority."""
    marked, presence = part_time.hosts(snapshot), snapshot.presence
    if marked and me in part_time.pinning(snapshot.list(Member), marked, presence):
        return DONE if _is_pinned(obj) else _pin(obj, snapshot, me)
    if not obj.metadata.annotations.keys().isdisjoint((HOME_PINNED, HOME_PINNING)):
        return Result(edit(obj, with_annotations(obj, {HOME_PINNED: None, HOME_PINNING: None})))
    if me not in marked or not may_leave:
        return DONE
    unfit = marked | unable(snapshot) | presence.restarting
    if not (successor := part_time.preferred_home(snapshot.list(Member), unfit, presence)):
        return DONE
    if not _is_current(snapshot) or _must_stay(obj, snapshot):
        return Result(requeue_after_s=HAND_OVER_S)
    message = f"Node {successor} replaces the part-time host {me} as the home node"
    return Result(take_over(obj, successor), (Notice(obj, "Normal", "HomeChanged", message),))


def _pin(obj: Object, snapshot: Snapshot, me: str) -> Result:
    """Announce the pin, or put it into force once no takeover can succeed any more."""
    if obj.metadata.annotations.get(HOME_PINNED) != me:
        announced = with_annotations(obj, {HOME_PINNED: me, HOME_PINNING: me})
        return Result(edit(obj, announced, expected=True))
    members, confirmed = hosts.deciders(snapshot), snapshot.copies(obj).confirmed
    # In a larger cluster only the neighbours acknowledge, as for a takeover.
    is_confirmed = is_majority(len(members & confirmed) + 1, len(members))
    is_enough = is_confirmed or len(members) > FULL_MESH_MAX
    if is_enough and acknowledged(obj, snapshot, by_majority=True).open:
        return Result(edit(obj, with_annotations(obj, {HOME_PINNING: None}), expected=True))
    return Result(requeue_after_s=RETRY_S)


def _rival_pin(obj: Object, snapshot: Snapshot) -> str:
    """Return the member that pinned the object while an unfinished takeover began, or ""."""
    marks = obj.metadata.annotations
    node = marks.get(HOME_PINNED, "") if HOME_REPLACES in marks else ""
    return "" if node == marks.get(HOME) or _is_vacant(node, snapshot) else node


def _finish_takeover(obj: Object, snapshot: Snapshot) -> Gate:
    if rival := _rival_pin(obj, snapshot):
        return Gate(False, Result(edit(obj, with_annotations(obj, {HOME: rival}), expected=True)))
    if not _may_replace(obj.metadata.annotations[HOME_REPLACES], snapshot):
        return _closed(snapshot)
    found = acknowledged(obj, snapshot, by_majority=hosts.has_majority(snapshot))
    finished = edit(obj, with_annotations(obj, {HOME_REPLACES: None}), expected=True)
    return Gate(False, Result(finished)) if found.open else found


def _closed(snapshot: Snapshot) -> Gate:
    """Return a closed gate, with a retry if it may open without a change of any Node."""
    presence = snapshot.presence
    has_lost = hosts.has_lost_majority(snapshot.list(Member), presence)
    undecided = presence.cut_off is not None and not has_lost
    retry = undecided or presence.back or (presence.unheard and not presence.away)
    return Gate(False, Result(requeue_after_s=RETRY_S if retry else None))


def _may_be_replaced(obj: Object, snapshot: Snapshot) -> bool:
    return hosts.may_be_outvoted(snapshot) and not _is_pinned(obj)


def _is_pinned(obj: Object) -> bool:
    """Return whether the home node may rely on its pin."""
    marks = obj.metadata.annotations
    return _has_pin(obj) and marks.get(HOME_PINNING) != marks[HOME]


def _has_pin(obj: Object) -> bool:
    marks = obj.metadata.annotations
    return HOME_PINNED in marks and marks[HOME_PINNED] == marks.get(HOME)


def _must_stay(obj: Object, snapshot: Snapshot) -> bool:
    """Return whether the home node may still decide, or may have bound a pod unseen."""
    if _has_pin(obj) or _rival_pin(obj, snapshot):
        return True
    return any(holder_of(pod, snapshot) is obj for pod in snapshot.on_node(""))
