"""Decides whether a replica's copy may become its claim's volume. The functions are pure.

Only the node that has the copy promotes it. No pod may run on the old volume any more: its node has
said so (`stops.py`), a person has removed that node, or the pods' leases have run out. Otherwise a
person must accept the risk.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import ReplicaCopy, VolumeReplica
from edgek.api.machinery import times
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.stored.failovers import Order
from edgek.cluster.cache import claims, hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.replication.copies import Copies
from edgek.cluster.store.api import Write
from edgek.controllers.claims import known_copies, replica_checks, replicas
from edgek.controllers.claims.protection import consumers
from edgek.controllers.policies import LOST_AFTER_S, ends_by_itself
from edgek.controllers.storage import rewinds, stops, switch
from edgek.controllers.storage.losses import BEGINNING, Gap
from edgek.errors import Conflict

SETTLE_S = 1.0
CLOCK_SLACK_S = 5.0  # A copy from further in the future shows that a clock is wrong.


def pods_on(node: str, claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[Pod]:
    return [pod for pod in consumers(claim, snapshot) if pod.spec.node_name == node]


def fenced_in_s(
    claim: PersistentVolumeClaim, node: str, snapshot: Snapshot, now: float, lease_s: float | None
) -> float | None:
    """Return the seconds until no pod of the claim can run on the node, or None if that is unknown.

    `lease_s` is how long an unrenewed lease can last, or None without a majority of the voters. It
    is 0 if this node holds the pods' leases itself.
    """
    away, pods = snapshot.presence.away.get(node), pods_on(node, claim, snapshot)
    if away is None or lease_s is None or snapshot.presence.cut_off is not None:
        return None
    if not pods or not all(ends_by_itself(pod, snapshot) for pod in pods):
        return None
    return max(0.0, lease_s - away.for_s(now))


def plan(
    replica: VolumeReplica,
    copy: ReplicaCopy,
    snapshot: Snapshot,
    now: float,
    lease_s: float | None,
    former: PersistentVolume | None = None,
) -> tuple[str, tuple[Write, ...]]:
    """Return the risk of a promotion, or "", and its commit. Raises Conflict if it is impossible.

    `former` is the volume that the copy was taken from, for a claim that has none left. The commit
    comes before the copy is put in place, so a crash in between loses nothing.
    """
    claim, name = replicas.claim_of(replica, snapshot), replica.spec.claim_name
    if claim is None or claim.metadata.deletion_timestamp is not None:
        raise Conflict(f"the claim {name} {'is being deleted' if claim else 'does not exist'}")
    bound = claims.volumes_of(claim, snapshot)
    model = next(iter(bound), None) or former
    if model is None or model.claim_uid() != claim.metadata.uid:
        message = f"node {copy.node} has no record of the volume of the claim {name}"
        raise Conflict(message, hint=known_copies.advice(claim, snapshot))
    if copy.epoch > max(model.epoch(), claims.epoch_of(claim, snapshot)):
        message = f"node {copy.node} does not know the newest volume of the claim {name} yet"
        raise Conflict(message, hint="try again")
    final = is_final(replica, copy, snapshot)
    risks = (_risk(claim, v, copy, snapshot, now, lease_s) for v in bound)
    outdated = rewinds.why_outdated(model, copy.epoch)
    risk = "" if final else "; ".join(filter(None, (*risks, outdated)))
    taken = times.to_epoch(copy.time)
    cause = f"its replica on host {copy.node} was promoted{damage_clause([replica])}"
    since = taken if final else complete_until(claim, taken, now)
    gap = Gap(cause, since, since if final else max(now, taken + 1))
    from_copy = replicas.copy_name(replica, snapshot)
    new = switch.successor(model, copy.node, snapshot, from_copy=from_copy)
    return risk, switch.switch([new], snapshot, keep=True, gap=gap)


def complete_until(claim: PersistentVolumeClaim, taken: float, now: float) -> float:
    """Return the time up to which a copy is known to have the writes. A wrong clock has dated one
    from the future, which may therefore be of any age. That clock may have dated the claim too."""
    created = claim.metadata.creation_timestamp
    dates = (taken, times.to_epoch(created) if created else taken)
    return next((date for date in dates if date <= now + CLOCK_SLACK_S), BEGINNING)


def is_final(replica: VolumeReplica, copy: ReplicaCopy, snapshot: Snapshot) -> bool:
    """Return whether the copy has everything: its source shut down, and has not come back."""
    volume = replicas.volume_of(replica, snapshot)
    if volume is None or copy.epoch != volume.epoch() or damage_clause([replica]):
        return False
    stop = stops.trusted(volume, snapshot) if replicas.is_lost(volume.node(), snapshot) else None
    name = replicas.copy_name(replica, snapshot)
    return stop is not None and stop.final.get(name) == times.to_epoch(copy.time)


def damage_clause(promoted: Iterable[VolumeReplica]) -> str:
    """Return the end of a loss's cause that names these copies' damaged files, or "". The former
    volume may be the only place where they are whole, and the loss keeps it."""
    checks = filter(None, map(replica_checks.current, promoted))
    found = "; ".join(check.damage for check in checks if check.damage)
    return f", although that was damaged ({found})" if found else ""


def is_given_up(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether the volume's node cannot use it, and has stopped its pods."""
    stop = stops.trusted(volume, snapshot)
    return stop is not None and bool(stop.problem)


def _risk(
    claim: PersistentVolumeClaim,
    volume: PersistentVolume,
    copy: ReplicaCopy,
    snapshot: Snapshot,
    now: float,
    lease_s: float | None,
) -> str:
    node = volume.node()
    if hosts.is_removed(node, snapshot) or is_given_up(volume, snapshot):
        return ""
    if node not in snapshot.presence.away:
        if known_copies.problem_of(volume, snapshot):
            return f"node {node} cannot use the volume, but has not stopped its pods yet"
        if len(claims.volumes_of(claim, snapshot)) > 1:
            return f"node {node} can use the volume {volume.metadata.name}, which may be newer"
        raise _usable(claim, node, copy.node)
    left_s = fenced_in_s(claim, node, snapshot, now, lease_s)
    if left_s:
        return f"the leases of the pods on node {node} last for another {left_s + 0.5:.0f}s"
    if left_s is None:
        return (
            f"node {node} is unreachable, but it may still be running the pods, and what they "
            "write there would not reach the promoted volume"
        )
    return ""


def removal_warning(replaced: Iterable[PersistentVolume], snapshot: Snapshot) -> str:
    """A removal needs no further consent, but it stops no pod on a host that is cut off."""
    nodes = {v.node() for v in replaced if not is_given_up(v, snapshot)}
    return "; ".join(
        f"node {node} was removed, but if that host is still on, its pods may go on writing to the "
        "old volume, and the claim will lack those writes; make sure that it is switched off"
        for node in sorted(nodes)
        if hosts.is_removed(node, snapshot)
    )


def _usable(claim: PersistentVolumeClaim, node: str, other: str) -> Conflict:
    """Return the refusal for a volume whose node is reachable and can use it."""
    name = f"{claim.metadata.namespace}/{claim.metadata.name}"
    return Conflict(
        f"the volume of the claim {claim.metadata.name} is on node {node}, which is reachable",
        hint=f"to change its node without losing data, run `edgek volume move {name} {other}`",
    )


def why_unsafe(old_nodes: set[str], me: str, copies: Copies, snapshot: Snapshot) -> str:
    """Say how an old node could still boot without hearing of a promotion, or return "".

    `copies` tells who has acknowledged it. The members of a large cluster pass it on to the rest.
    """
    knowing = {me, *copies.confirmed}
    unaware = sorted(n for n in old_nodes - knowing if not hosts.is_removed(n, snapshot))
    if not unaware or hosts.meets_every_majority(knowing, snapshot):
        return ""
    if replicas.has_heard_enough(unaware, copies.confirmed, copies, snapshot):
        return ""
    return (
        f"only {len(knowing)} of {len(hosts.members(snapshot))} members know of this promotion. "
        f"If node {' or '.join(unaware)} boots together with a majority that does not, it runs the "
        f"pods on the old volume until they meet node {me}. Keep {me} running, and start the other "
        "hosts first"
    )


def pending(order: Order, snapshot: Snapshot) -> list[str]:
    """Return the claims that a person's order has yet to switch. It has none once their node has
    returned."""
    is_gone = hosts.is_written_off(order.lost, snapshot)
    if order.is_done or not is_gone:
        return []
    names = []
    for name, volume_name in sorted(order.volumes.items()):
        claim = snapshot.get(PersistentVolumeClaim, order.project, name)
        volume = claims.volume_of(claim, snapshot) if claim is not None else None
        is_same = volume and (volume.key.name, volume.node()) == (volume_name, order.lost)
        if claim is not None and is_same and not claim.metadata.deletion_timestamp:
            names.append(name)
    return names


def together(held: Iterable[VolumeReplica], snapshot: Snapshot) -> list[list[VolumeReplica]]:
    """Group those of the replicas that have `autoPromote` and whose volumes are in trouble.

    A group is promoted whole or not at all. It has the claims that a Compose project has on one
    node, or else those that the same pods use."""
    groups = defaultdict[object, list[VolumeReplica]](list)
    for replica in held:
        claim, volume = replicas.claim_of(replica, snapshot), replicas.volume_of(replica, snapshot)
        if claim is None or volume is None or claim.metadata.deletion_timestamp:
            continue
        is_lost = replicas.is_lost(volume.node(), snapshot) or is_given_up(volume, snapshot)
        is_well = not (is_lost or known_copies.problem_of(volume, snapshot))
        automatic = (r for r in replicas.replicas_of(claim.key, snapshot) if r.spec.auto_promote)
        if is_well or next(automatic, None) != replica:
            continue
        users = frozenset(pod.key for pod in consumers(claim, snapshot))
        scope = claim.metadata.labels.get(COMPOSE_PROJECT) or users or claim.key
        groups[claim.key.namespace, volume.node(), scope].append(replica)
    return list(groups.values())


def deciding(group: list[VolumeReplica], snapshot: Snapshot) -> list[VolumeReplica]:
    """Return the replicas of a group that must be due. A claim without pods merely goes along."""
    used = [r for r in group if (c := replicas.claim_of(r, snapshot)) and consumers(c, snapshot)]
    return used or group


def _copy_apart(replica: VolumeReplica, node: str, snapshot: Snapshot) -> VolumeReplica | None:
    """Return a replica that must be promoted with this one, but has its copy on another node."""
    for group in together(snapshot.list(VolumeReplica, replica.key.namespace), snapshot):
        if replica.key in (each.key for each in group):
            others = (each for each in deciding(group, snapshot) if each.key != replica.key)
            return next((r for r in others if r.status.copy and r.status.copy.node != node), None)
    return None


def automatic_in_s(
    replica: VolumeReplica, copy: ReplicaCopy, snapshot: Snapshot, now: float, lease_s: float | None
) -> float | str:
    """Return the seconds until the copy is promoted without a person, or why it will not be."""
    policy, claim = replica.spec.auto_promote, replicas.claim_of(replica, snapshot)
    volume = replicas.volume_of(replica, snapshot)
    if policy is None or claim is None or volume is None or claim.metadata.deletion_timestamp:
        return "it has no spec.autoPromote" if policy is None else "its claim has no single volume"
    first = next(r for r in replicas.replicas_of(claim.key, snapshot) if r.spec.auto_promote)
    if first.key != replica.key:  # Two nodes must not promote their copies at the same time.
        return f"only {first.metadata.name}, the claim's first with spec.autoPromote, is promoted"
    if apart := _copy_apart(replica, copy.node, snapshot):
        return f"it belongs with the claim {apart.spec.claim_name}, whose copy is on another node"
    if copy.epoch != volume.epoch():
        return "the copy is from an earlier volume of the claim"
    age_s = 0.0 if is_final(replica, copy, snapshot) else replicas.age_s(copy, now)
    if age_s < -CLOCK_SLACK_S:
        return "the copy's age is unknown, because the clocks differ"
    if age_s > policy.max_age.seconds:
        return f"the copy is older than its maxAge of {policy.max_age}"
    presence, node = snapshot.presence, volume.node()
    # Right after a start or a reunion, this node may lack writes that the others have.
    unsure_s = SETTLE_S if hosts.may_lack_news(snapshot) else 0.0
    if is_given_up(volume, snapshot):
        return unsure_s
    if node not in presence.away:
        return f"node {node} has not given up the volume"
    left_s = fenced_in_s(claim, node, snapshot, now, lease_s)
    if left_s is None:
        return "that needs pods under `onPartition: witness`, and a majority of the voters"
    unset_s = LOST_AFTER_S if stops.of(volume) is None else stops.REBOOT_S
    patience_s = stops.patience_s(claim, snapshot, unset_s)
    return max(left_s, unsure_s, patience_s - presence.away[node].for_s(now))
