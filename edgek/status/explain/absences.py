"""What unreachable hosts mean for the verdicts of all kinds. The functions are pure.

Work that waits only for a part-time host is Settled. A decision that has waited too long for its
home node or for a majority is Unsettled.
"""

from __future__ import annotations

from collections.abc import Callable

from edgek.api.core import Node
from edgek.api.kinds.node import PART_TIME
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.registry import KINDS
from edgek.cluster.cache import part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.partition import home
from edgek.controllers.settled import (
    PATIENCE_S,
    SETTLED,
    SETTLING,
    UNSETTLED,
    Settled,
    named,
    seconds_since,
)
from edgek.status.explain import remedies
from edgek.util.classes import evolve

_WITH_SCHEDULE = ("CronJob", "BackupSchedule")  # Their own verdicts know when a run is due.


def excused(
    obj: Object, verdict: Settled, snapshot: Snapshot, hosts_of: Callable[[Object], tuple[str, ...]]
) -> Settled:
    """Return a Settled verdict if the object waits only for part-time hosts, or else `verdict`.

    `hosts_of` returns the `awaited_hosts` of another object's verdict.
    """
    absent = part_time.absent(snapshot)
    if not absent or snapshot.presence.removed:
        return verdict
    if node := _own_node(obj):  # What fails on a host that is on is a problem, whatever its cause.
        hosts = {node} & absent
    elif verdict.state == UNSETTLED and not verdict.findings:
        causes = filter(None, map(snapshot.find, (*verdict.causes, *verdict.quotes)))
        awaited = [hosts_of(cause) for cause in causes]
        hosts = {name for names in awaited for name in names} if all(awaited) else set()
    else:
        return verdict
    if not hosts:
        return verdict
    names = sorted(hosts)
    reason = f"waiting for the part-time {named('host', names)}"
    return Settled(
        SETTLED, reason, verdict.since_s, warnings=verdict.warnings, awaited_hosts=tuple(names)
    )


def if_overdue(obj: Object, verdict: Settled, snapshot: Snapshot, now: float) -> Settled:
    """Return the verdict, which is Unsettled if it has waited too long for a decision."""
    if verdict.state != SETTLING or verdict.quotes or not _needs_decision(obj, snapshot):
        return verdict
    if not (waiting := home.waiting(obj, snapshot)):
        return verdict
    age_s = seconds_since(obj.metadata.creation_timestamp, now)
    waited_s = min(age_s, undecided_s(obj, snapshot, now))
    if (left_s := PATIENCE_S - waited_s) > 0:
        return evolve(verdict, changes_in_s=min(left_s, verdict.changes_in_s or left_s))
    return overdue(obj, waiting, waited_s, snapshot)


def undecided_s(obj: Object, snapshot: Snapshot, now: float) -> float:
    """Return for how many seconds the hosts have been missing that a decision about it needs."""
    presence = snapshot.presence
    away = presence.away.get(home.home_of(obj, snapshot)) or presence.cut_off
    return max(0.0, now - (away.since if away else presence.changed))


def overdue(obj: Object, reason: str, since_s: float, snapshot: Snapshot) -> Settled:
    """Return the verdict of an object whose decision is overdue."""
    node = home.home_of(obj, snapshot)
    is_reported = node in snapshot.presence.away.keys() - part_time.absent(snapshot)
    causes = (ObjectKey(Node.KIND, "", node),) if is_reported else ()
    remedy = way_on(obj, snapshot)
    return Settled(UNSETTLED, reason, since_s, remedy=remedy, causes=causes, topic=f"home {node}")


def way_on(obj: Object, snapshot: Snapshot) -> str:
    """Return the remedy for an object about which no reachable node can decide."""
    node, presence = home.home_of(obj, snapshot), snapshot.presence
    missing = sorted(presence.away.keys() - presence.off)
    if node in missing or (node in presence.off and not missing):
        return remedies.of_absence(node, snapshot)
    if not missing or home.prevails(snapshot):
        return f"see what holds up its home node: edgek why node/{node}"
    remedy = f"bring {named('node', missing)} back"
    if part_time.absent(snapshot).issuperset(missing):
        return remedy
    return f"{remedy}, and mark each that is off on purpose: edgek label node NAME {PART_TIME}=true"


def lacks_pins(snapshot: Snapshot) -> bool:
    """Return whether part-time hosts went off before the home nodes were pinned."""
    if not part_time.absent(snapshot):
        return False
    kinds = (KINDS.by_name[name].cls for name in (*_WITH_SCHEDULE, "StatefulSet"))
    return any(_awaits_majority(obj, snapshot) for cls in kinds for obj in snapshot.list(cls))


def _awaits_majority(obj: Object, snapshot: Snapshot) -> bool:
    is_reachable = home.home_of(obj, snapshot) not in snapshot.presence.away
    return is_reachable and not home.prevails(snapshot) and bool(home.waiting(obj, snapshot))


def _own_node(obj: Object) -> str:
    """Return the node that alone can bring the object to rest, or ""."""
    if isinstance(obj, Pod):
        return obj.spec.node_name or ""
    is_deleted = obj.metadata.deletion_timestamp is not None
    return obj.node() if is_deleted and isinstance(obj, PersistentVolume) else ""


def _needs_decision(obj: Object, snapshot: Snapshot) -> bool:
    """Return whether an object that is Settling needs its home node to go on."""
    if obj.metadata.deletion_timestamp is not None or not home.home_of(obj, snapshot):
        return False
    if isinstance(obj, Pod):
        return not obj.spec.node_name
    if isinstance(obj, PersistentVolumeClaim):
        return not obj.is_decided()
    if isinstance(obj, PersistentVolume):
        return not obj.claim_uid()
    return obj.KIND not in _WITH_SCHEDULE
