"""What unreachable hosts mean for the verdicts of all kinds. The functions are pure.

Work that waits only for a part-time host is Settled. A decision that has waited too long for its
home node or for a majority is Unsettled.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.copies import REPLICA
from edgek.api.core import Node
from edgek.api.kinds.node import PART_TIME
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.registry import KINDS
from edgek.api.remedies.steps import Command, Step, Steps, edgek, remedy_of
from edgek.cluster.cache import claims, node_liveness, part_time, port_reports
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import known_copies
from edgek.controllers.partition import home
from edgek.controllers.settled import (
    NAMED_MAX,
    PATIENCE_S,
    SETTLED,
    SETTLING,
    UNSETTLED,
    Caution,
    Explanation,
    Verdict,
    named,
    seconds_since,
)
from edgek.projects import wording
from edgek.status.explain import remedies
from edgek.status.explain.hosts import contact
from edgek.status.explain.volumes import failovers
from edgek.util.classes import evolve

_WITH_SCHEDULE = ("CronJob", "BackupSchedule")  # Their own verdicts know when a run is due.
_BRING_BACK = Step("bring it back: check its power, its network and its agent")
LONG_OFF_S = 7 * 86400.0  # A part-time host that is off for longer may have been forgotten.


def of_unreachable_node(node: Node, snapshot: Snapshot, now: float) -> Verdict:
    """If probes show that the host is on, their finding comes first."""
    name = node.metadata.name
    found = contact.of_running_host(name, snapshot, now)
    if node.is_part_time():
        return found or of_part_time_node(name, snapshot, now)
    away = of_node(name, snapshot, now)
    if found is None or found.told is None or away.told is None:
        return away
    facts = " ".join(filter(None, (found.told.now, away.told.now)))
    told = evolve(away.told, happened=found.told.happened, now=facts)
    steps = (*found.steps, *(step for step in away.steps if step != _BRING_BACK))
    reason = f"{away.reason}; {found.reason}"
    return evolve(away, reason=reason, told=told, remedy=steps, topic=found.topic)


def of_part_time_node(node: str, snapshot: Snapshot, now: float) -> Verdict:
    """Return the verdict of a part-time node that is unreachable.

    Nothing records when it went, so the time counts from this agent's start at the earliest.
    """
    away = snapshot.presence.away[node]
    since_s = max(0.0, now - away.since)
    reason = f"it is a part-time host, and is away since {away.when()}"
    verdict = Verdict(SETTLED, reason, since_s, awaited_hosts=(node,))
    if since_s < LONG_OFF_S:
        return evolve(verdict, changes_in_s=LONG_OFF_S - since_s)
    steps = Step("switch it on, and check its network and its agent"), *_ways_if_gone(node)
    told = Explanation(
        f"The part-time host {node} has been off for more than a week", is_host_wide=True
    )
    text = "it is a part-time host, and has been off for more than a week"
    return evolve(verdict, warnings=(Caution(text, remedy_of(steps), steps=steps, told=told),))


def of_node(node: str, snapshot: Snapshot, now: float) -> Verdict:
    """Return the verdict of a full-time node that is unreachable."""
    presence, away = snapshot.presence, snapshot.presence.away[node]
    volumes = snapshot.indexed(PersistentVolume, "node", node)
    here = [claim for volume in volumes if (claim := claims.claim_of(volume, snapshot))]
    projects = sorted({c.key.namespace for c in here if COMPOSE_PROJECT in c.metadata.labels})
    waiting = failovers.waiting_for(node, snapshot)
    gated = "cannot start after a boot until it is back or you run the failover"
    goes_on = ", and the cluster goes on without it" if node in presence.off else ""
    reason, facts = node_liveness.away_message(node, away) + goes_on, []
    how = " (it announced that it was leaving)" if away.left else ""
    happened = f"Host {node} is away since {away.when()}{how}{goes_on}"
    if _is_kept_out(node, snapshot):
        facts.append(f"Its edgek is older than {levels.PREVIOUS_RELEASE}, so it is kept out.")
    if projects:
        reason += f"; it has the data of {', '.join(projects)}"
        facts.append(f"It has the data of {', '.join(projects)}.")
    if waiting:
        reason += f"; {', '.join(waiting)} {gated}"
        facts.append(f"{', '.join(waiting)} {gated}.")
    marked = part_time.hosts(snapshot)
    if is_pinned := node in part_time.pinning(snapshot.list(Member), marked, presence):
        facts.append("The full-time hosts are no majority, so its Jobs and backups wait for it.")
    best = {claim.key: known_copies.of(claim, snapshot)[0].kind for claim in here}
    replicated = {key for key, kind in best.items() if kind == REPLICA}
    # A failover sees to the claims whose best copy is a replica.
    stranded = [c for c in here if node in presence.off or c.key not in replicated]
    steps = _ways_without(node, stranded, bool(replicated or waiting or is_pinned), snapshot)
    told = Explanation(happened, " ".join(facts), projects=(*projects, *waiting), is_host_wide=True)
    return Verdict(UNSETTLED, reason, max(0.0, now - away.since), remedy=steps, told=told)


def _is_kept_out(node: str, snapshot: Snapshot) -> bool:
    member = snapshot.get(Member, "", node)
    return member is not None and levels.is_kept_out(member)


def _ways_without(
    node: str, stranded: list[PersistentVolumeClaim], failover_helps: bool, snapshot: Snapshot
) -> Iterator[Step]:
    """Its claims are listed only as what an absent node affects, so its steps include theirs."""
    back = _BRING_BACK
    if _is_kept_out(node, snapshot):
        yield Step("switch it on if it is off, and upgrade it with", edgek("node", "upgrade"))
    failover = Step("switch it off and run", edgek("node", "failover", node))
    if node in snapshot.presence.off:
        yield back
    else:
        first = evolve(failover, condition="unless it is about to return"), back
        last = back, evolve(failover, condition="to go on without it")
        yield from first if failover_helps else last
        mark = Step("run", edgek("label", "node", node, f"{PART_TIME}=true", "--overwrite"))
        if wording.has_compose(snapshot):
            mark = Step("mark it as", edgek("help", "clusters"), " shows")
        yield evolve(mark, condition="if it is often off on purpose")
    copies = list(dict.fromkeys(map(_copies, sorted(stranded, key=lambda claim: claim.key))))
    for command in copies[:NAMED_MAX]:
        has_more = command in copies[NAMED_MAX - 1 : -1]
        more = " and likewise for its other data" if has_more else ""
        yield Step("see", command, more, condition="for the data that a replica does not have")
    yield from _ways_if_gone(node)


def _ways_if_gone(node: str) -> Iterator[Step]:
    replace = edgek("node", "add", "USER@HOST", "--replace", node)
    yield Step("run", replace, condition="if it is gone for good")
    yield Step("run", edgek("node", "remove", node), condition="if no host will take its place")


def _copies(claim: PersistentVolumeClaim) -> Command:
    """Return the command that lists the copies of a claim's data."""
    if COMPOSE_PROJECT in claim.metadata.labels:
        return edgek("project", "history", claim.key.namespace)
    return known_copies.recover_command(claim.key)


def excused(
    obj: Object, verdict: Verdict, snapshot: Snapshot, hosts_of: Callable[[Object], tuple[str, ...]]
) -> Verdict:
    """Return a Settled verdict if the object waits only for part-time hosts, or else `verdict`.

    `hosts_of` returns the `awaited_hosts` of another object's verdict.
    """
    absent = port_reports.switched_off(snapshot)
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
    return Verdict(
        SETTLED, reason, verdict.since_s, warnings=verdict.warnings, awaited_hosts=tuple(names)
    )


def if_overdue(obj: Object, verdict: Verdict, snapshot: Snapshot, now: float) -> Verdict:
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


def overdue(obj: Object, reason: str, since_s: float, snapshot: Snapshot) -> Verdict:
    """Return the verdict of an object whose decision is overdue."""
    node = home.home_of(obj, snapshot)
    is_reported = node in snapshot.presence.away.keys() - port_reports.switched_off(snapshot)
    causes = (ObjectKey(Node.KIND, "", node),) if is_reported else ()
    remedy = way_on(obj, snapshot)
    return Verdict(UNSETTLED, reason, since_s, remedy=remedy, causes=causes, topic=f"home {node}")


def way_on(obj: Object, snapshot: Snapshot, noun: str = "node") -> Steps:
    """Return the remedy for an object about which no reachable node can decide."""
    node, presence = home.home_of(obj, snapshot), snapshot.presence
    missing = sorted(presence.away.keys() - presence.off)
    if node in missing or (node in presence.off and not missing):
        return remedies.of_absence(node, snapshot, noun)
    if not missing or home.prevails(snapshot):
        return (Step(f"see what holds up its home {noun}:", edgek("why", f"node/{node}")),)
    back = f"bring {named(noun, missing)} back"
    if part_time.absent(snapshot).issuperset(missing):
        return (Step(back),)
    mark = edgek("label", "node", "NAME", f"{PART_TIME}=true")
    return (Step(f"{back}, and mark each that is off on purpose:", mark),)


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
