"""VolumeReplicas. One is Unsettled while its passes fail or its copy is too old.

A project's replicas pass together, so it also names the claim or the update that holds it up.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import RESTORED, VolumeReplica
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step, Steps
from edgek.cluster.cache import claims, part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.claims import known_copies, replicas
from edgek.controllers.claims.problems import why_unusable
from edgek.controllers.settled import (
    PATIENCE_S,
    SETTLED,
    SETTLING,
    UNSETTLED,
    Explanation,
    Verdict,
    seconds_since,
)
from edgek.controllers.storage import promotion, replica_points, stops
from edgek.projects.updates.points import replica_holds
from edgek.status.behaviours.base import Behaviour
from edgek.status.explain.volumes import claim_words, replica_checks
from edgek.status.printers.ages import age, human
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, labels
from edgek.status.printers.tables import AGE, NAME, NONE, Column, at
from edgek.util.classes import evolve
from edgek.util.humanize import binary_size


def _told(replica: VolumeReplica, snapshot: Snapshot, now: float, rest: str) -> Explanation | None:
    line = _copy_line(replica, snapshot, now, "host")
    return replica_checks.told(replica, snapshot, rest, line[0].upper() + line[1:])


def _copy_line(replica: VolumeReplica, snapshot: Snapshot, now: float, noun: str = "node") -> str:
    copy = replica.status.copy
    if copy is None:
        return "there is no complete copy yet"
    volume = replicas.volume_of(replica, snapshot)
    if volume is not None and volume.node() == copy.node and volume.epoch() > copy.epoch:
        return f"there is no complete copy on another {noun} yet"  # This one was promoted.
    # A pass without a change writes nothing, so a restart can forget it.
    most = human(max(0.0, replicas.age_s(copy, now)))
    line = f"the copy on {noun} {copy.node} is at most {most} old"
    is_missing = replicas.disk_problem(replica, copy.node, snapshot)
    return f"{line} ({known_copies.NO_DISK})" if is_missing else line


def lines_for_claim(claim: PersistentVolumeClaim, snapshot: Snapshot, now: float) -> Iterator[str]:
    """Yield what `why` says about a claim's replicas."""
    every, volume = replicas.replicas_of(claim.key, snapshot), claims.volume_of(claim, snapshot)
    for replica in every:
        yield f"replica {replica.key.name}: {_copy_line(replica, snapshot, now)}"
    if _why_no_source(claim, volume, snapshot) and any(r.status.copy for r in every):
        yield known_copies.advice(claim, snapshot)


def _why_no_source(
    claim: PersistentVolumeClaim, volume: PersistentVolume | None, snapshot: Snapshot
) -> str:
    """Say why the claim's volume cannot be copied because it is lost, or return ""."""
    if volume is None:
        return "the claim has no usable volume" if why_unusable(claim, snapshot) else ""
    node, stop = volume.node(), stops.of(volume)
    if stop is not None and stop.problem:
        return f"node {node} cannot use the volume, and has stopped its pods"
    if replicas.is_lost(node, snapshot):
        return f"the volume's node {node} {'is lost' if stop is None else 'has shut down'}"
    return ""


def _settled(replica: VolumeReplica, snapshot: Snapshot, now: float) -> Verdict:
    spec, copy, line = replica.spec, replica.status.copy, _copy_line(replica, snapshot, now)
    made_s = seconds_since(replica.metadata.creation_timestamp, now)
    claim, volume = replicas.claim_of(replica, snapshot), replicas.volume_of(replica, snapshot)
    delete, edit = command("delete", replica.key), command("edit", replica.key)
    told = partial(_told, replica, snapshot, now)
    if claim is None:
        left_s = 60 - made_s  # A StatefulSet that was applied with it creates its claims first.
        reason = f"the claim {spec.claim_name} does not exist"
        if left_s > 0:
            return Verdict(SETTLING, reason, made_s, changes_in_s=left_s)
        ways = Step("create the claim"), Step("run:", delete)
        return Verdict(UNSETTLED, reason, made_s, remedy=ways)
    if volume is not None and (problem := replicas.why_unsupported(volume, snapshot)):
        return Verdict(UNSETTLED, problem, made_s, remedy=Step("remove it:", delete))
    since_s = seconds_since(copy.time, now) if copy else made_s
    is_used = volume is None or volume.has_data()
    if is_used and (lost := _why_no_source(claim, volume, snapshot)):
        if damaged := replica_checks.verdict_without_source(replica, lost, snapshot, since_s):
            return damaged
        advice = f"`{known_copies.recover_command(claim.key)}` lists the claim's copies"
        ways = Step("bring the volume back"), claim_words.recover(claim.key, "go on from a copy:")
        reason, words = f"{lost}; {line}; {advice}", told(" has nothing to copy from")
        return Verdict(UNSETTLED, reason, since_s, remedy=ways, told=words, causes=(claim.key,))
    if volume is None or not is_used:
        return Verdict(SETTLED, f"waits until a pod uses the claim {spec.claim_name}", made_s)
    epochs = {volume.epoch(), volume.epoch() - volume.is_folder()}  # Filling a folder adds one.
    restored = replica.metadata.annotations.get(RESTORED, "") in map(str, epochs)
    if restored and not replica.status.node and len(snapshot.list(Node)) == 1:
        return Verdict(SETTLED, "it was restored, and has no copy until a host joins", made_s)
    if failed := _failed(replica, volume, snapshot, now):
        return evolve(failed, since_s=since_s)
    if verdict := replica_checks.verdict(replica, snapshot, now):
        return verdict
    if waiting := _waiting(replica, volume, snapshot, now, since_s):
        return waiting
    if copy is None or copy.epoch < volume.epoch():
        from edgek.controllers.storage import recovery  # An idle agent does not need its memory.

        due_s = min(made_s, max(0.0, now - recovery.began_at(volume)))
        which = " of the claim's new volume" if copy else ""
        fact = ": making the first copy of its present data"
        words = replica_checks.told(replica, snapshot, fact)
        return Verdict(SETTLING, f"making the first copy{which}", due_s, told=words)
    left_s = spec.stale_after_s() - since_s
    if left_s <= 0:
        grace_s = snapshot.presence.stable_in_s(PATIENCE_S, now)  # A host may just have returned.
        if grace_s > 0 and part_time.hosts(snapshot) & {volume.node(), copy.node}:
            reason, words = f"waits for a pass; {line}", told(" waits for a pass")
            return Verdict(SETTLING, reason, -left_s, changes_in_s=grace_s, told=words)
        limit = human(spec.stale_after_s())
        reason = f"{line}, more than its staleAfter of {limit}"
        ways = Step("check the link between the two hosts"), Step("allow it more time:", edit)
        words = told(f" has not been renewed for over {limit}")
        return Verdict(UNSETTLED, reason, -left_s, remedy=ways, told=words)
    if replicas.disk_problem(replica, copy.node, snapshot):
        reason, words = f"making a copy on another node; {line}", told(" moves to another host")
        return Verdict(SETTLING, reason, since_s, changes_in_s=left_s, told=words)
    return Verdict(SETTLED, line, made_s, changes_in_s=left_s)


def _failed(
    replica: VolumeReplica, volume: PersistentVolume, snapshot: Snapshot, now: float
) -> Verdict | None:
    if not (failure := _failure(replica, volume, snapshot, now)):
        return None
    nodes = {volume.node(), replica.status.node or ""} & snapshot.presence.away.keys()
    has_target = replica.status.node and failure == replica.status.problem
    if not (nodes or has_target):  # After a failover, it waits for the old host.
        nodes = set(snapshot.presence.away)
    causes = tuple(ObjectKey(Node.KIND, "", node) for node in sorted(nodes))
    first = "give it a second host with room for the copy"
    if failure == replica.status.problem:
        first = "remove the cause, and the pass is repeated by itself"
    remedy: str | Steps = Step(first), Step("change it:", command("edit", replica.key))
    if not (causes or replicas.target(replica, volume, snapshot, now)[0]):
        remedy = _awaited_host(snapshot) or remedy
    reason = f"{failure}; {_copy_line(replica, snapshot, now)}"
    words = _told(replica, snapshot, now, f": {_failure(replica, volume, snapshot, now, 'host')}")
    return Verdict(UNSETTLED, reason, remedy=remedy, told=words, causes=causes)


def _awaited_host(snapshot: Snapshot) -> str:
    """Return the remedy if an unfinished replacement has removed a host, or ""."""
    from edgek.status.explain import remedies  # An idle agent does not need its memory.

    nodes = remedies.being_replaced(snapshot)
    return remedies.of_replacement(nodes[0], snapshot) if nodes else ""


def _failure(
    replica: VolumeReplica,
    volume: PersistentVolume,
    snapshot: Snapshot,
    now: float,
    noun: str = "node",
) -> str:
    """Say why the replica has no target or its last pass failed, or return ""."""
    _, problem = replicas.target(replica, volume, snapshot, now, noun)
    return problem or replica.status.problem or ""


def _waiting(
    replica: VolumeReplica, volume: PersistentVolume, snapshot: Snapshot, now: float, since_s: float
) -> Verdict | None:
    """Return the verdict of a replica whose passes wait for an update, a restore or another claim
    of its project, or None. `since_s` is the age of its copy."""
    line = _copy_line(replica, snapshot, now)
    left_s = replica.spec.stale_after_s() - since_s
    hold = replica_holds.of(replica.key.namespace, snapshot)
    if hold:
        reason = f"{line}, and no pass is made until {hold.until}"
        left_s += replica_holds.PATIENCE_S
        if left_s > 0 and replica.status.copy:
            return Verdict(SETTLED, reason, since_s, changes_in_s=left_s)
        fact, risk = f" is not renewed until {hold.until}", "a failover would lose all later writes"
        words = _told(replica, snapshot, now, fact if left_s > 0 else f"{fact}, and {risk}")
        if left_s > 0:
            return Verdict(SETTLING, reason, since_s, changes_in_s=left_s, told=words)
        return Verdict(UNSETTLED, f"{reason}; {risk}", -left_s, remedy=hold.remedy, told=words)
    for other, source in replicas.siblings(replica, volume, snapshot):
        # A first copy is made apart from the others, unless the agent has restarted during it.
        is_awaited = other.status.copy is not None or left_s <= 0
        if not (is_awaited and replica.status.node and other.status.node == replica.status.node):
            continue
        stop = stops.of(source)
        failure = (stop.problem if stop else "") or _failure(other, source, snapshot, now)
        if failure:
            claim = other.spec.claim_name
            reason = f"{line}, and is only renewed together with the claim {claim}: {failure}"
            without = Step("go on without a copy of it:", command("delete", other.key))
            ways = Step("mend that"), without
            return Verdict(UNSETTLED, reason, since_s, remedy=ways, causes=(other.key,))
    return None


def _why(replica: VolumeReplica, snapshot: Snapshot, now: float) -> Iterator[str]:
    spec, copy, volume = replica.spec, replica.status.copy, replicas.volume_of(replica, snapshot)
    where = f" from node {volume.node()}" if volume is not None and volume.node() else ""
    yield f"copies the claim {spec.claim_name}{where} every {spec.interval}"
    if copy is None:
        return
    yield f"{_copy_line(replica, snapshot, now)} and holds {binary_size(copy.size_bytes)}"
    if copy.skipped:
        yield f"the copy lacks {copy.skipped}"
    yield from _point_lines(replica, snapshot)
    yield from replica_checks.lines(replica, snapshot, now)
    if (written := replica.status.written_bytes_per_day) is not None:
        yield f"its passes write {binary_size(written)} a day"
    if replica.status.longest_freeze is not None:
        yield f"its longest freeze of the last day took {replica.status.longest_freeze}"
    if cause := replica.status.unwatched:
        yield f"each freeze lists all files: they cannot be watched, because {cause}"
    claim = replicas.claim_of(replica, snapshot)
    if claim is None or not _why_no_source(claim, volume, snapshot):
        return
    if promotion.is_final(replica, copy, snapshot):
        yield "the copy is final: it was taken after the pods had ended"
    if spec.auto_promote is not None:
        due = promotion.automatic_in_s(replica, copy, snapshot, now, 0.0)
        if isinstance(due, str):
            yield f"it is not promoted automatically: {due}"
        elif due > promotion.SETTLE_S:
            yield f"it is promoted in {human(due)} at the earliest, unless the node returns"
        else:
            yield "it is promoted as soon as no pod can run on the old volume"
        if COMPOSE_PROJECT in claim.metadata.labels:
            yield "its project's claims are promoted together, once that is possible for each"
    yield known_copies.advice(claim, snapshot)


def _point_lines(replica: VolumeReplica, snapshot: Snapshot) -> Iterator[str]:
    """Yield what the project's copies on the replica's node have in common, and what they lack."""
    for point in replica_points.of(replica.key.namespace, snapshot):
        if replica.status.copy is None or point.node != replica.status.copy.node:
            continue
        if len(point.parts) > 1:
            moment = "one instant" if point.is_one_instant else "different moments"
            yield f"the copies of {', '.join(point.claims)} there are from {moment}"
        if point.spans_hosts:
            yield "the project's volumes are on several hosts, whose copies share no instant"
        if point.lacks:
            yield f"node {point.node} has no copy of {', '.join(point.lacks)}"


def _copy(doc: Document) -> Document:
    return (doc.get("status") or {}).get("copy") or {}


def _node(doc: Document, _now: float) -> str:
    return _copy(doc).get("node") or (doc.get("status") or {}).get("node") or NONE


def _copy_age(doc: Document, now: float) -> str:
    return age(_copy(doc)["time"], now) if _copy(doc) else NONE


def _describe(page: Page, doc: Document, _reader: Reader, now: float) -> None:
    spec = doc.get("spec", {})
    labels(page, doc["metadata"])
    page.field("Claim", spec.get("claimName", NONE))
    page.field("Node", _node(doc, now))
    page.field("Interval", spec.get("interval", NONE))
    page.field("Freeze Limit", spec.get("freezeLimit", NONE))
    policy = spec.get("autoPromote")
    page.field("Auto Promote", f"up to an age of {policy['maxAge']}" if policy else "no")
    page.field("Copy Age", _copy_age(doc, now))
    status = doc.get("status") or {}
    written = status.get("writtenBytesPerDay")
    page.field("Written a Day", NONE if written is None else binary_size(written))
    page.field("Longest Freeze", status.get("longestFreeze", NONE))
    page.field("Problem", status.get("problem") or NONE)


VOLUME_REPLICA = Behaviour(
    kind=VolumeReplica,
    settled=_settled,
    why=_why,
    describe=_describe,
    columns=(
        NAME,
        Column("Claim", at("spec", "claimName")),
        Column("Node", _node),
        Column("Interval", at("spec", "interval")),
        Column("Copy Age", _copy_age),
        AGE,
    ),
)
