"""Keeps the good template of a Compose service that takes restore points. The functions are pure.

Such a service always has an update record, whose good template matches the data. An edit that
changes no image becomes that template at once. A service that is created again gets its records
from the history, where `history_keeper.py` has put them.
"""

from __future__ import annotations

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory, WorkloadVersion
from edgek.api.pod import PodTemplateSpec
from edgek.api.stored import digests, update_record
from edgek.api.stored.group_record import FETCHING, STOPPING, WAITING, Group
from edgek.api.stored.update_record import OFF, PASSED, Update, update_of, wanted
from edgek.api.workload import Workload
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.policies import rollback_of
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.runtime.writes import edit
from edgek.projects.project import updatable
from edgek.projects.updates import history, probation
from edgek.projects.updates.records import versions
from edgek.util.classes import evolve

BEFORE_SWITCH = (WAITING, FETCHING, STOPPING)


def init_good_template(
    workload: Workload, snapshot: Snapshot, now: float, me: str
) -> tuple[Write, ...]:
    """Return the writes that give a service its first good template, if one is known by now.

    That ends the probation of a first version, which has nothing to go back to. Until then, nothing
    would record which version the data belongs to, or keep it off data that a newer one has had."""
    own = history.of(workload.key.namespace, snapshot)
    entry = history.inherited_entry(workload, snapshot)
    if own is None or entry is None:
        update = update_of(workload)
        if update and update.state != OFF:
            is_due = update.good is None and update.group is None
        else:
            is_due = not rollback_of(workload, snapshot)
        good = versions.good_template(workload, snapshot) if is_due else None
        return record_good(workload, good, now, me) if good else ()
    if entry.uid == workload.metadata.uid:
        return record_good(workload, entry.template, now, me)
    record = digests_from(entry, own, workload)
    with_digests = edit(workload, digests.with_record(workload, record, me))
    if resumed := _resumed(entry, own, snapshot):
        recorded = probation.record(workload, evolve(resumed, since=now), me).writes
        return *with_digests, *recorded
    good = versions.with_restart_of(workload, versions.last_run(entry).template)
    return *with_digests, *record_good(workload, good, now, me)


def awaits_history(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether a service that was created again must wait, because the hosts with its
    project's data may have updated or restored that without this node's knowledge."""
    entry = history.inherited_entry(workload, snapshot)
    if entry is None or entry.uid == workload.metadata.uid:
        return False
    presence = snapshot.presence
    own = snapshot.list(PersistentVolumeClaim, workload.key.namespace)
    hosts = {volume.node() for claim in own for volume in claims.volumes_of(claim, snapshot)}
    is_unheard = all(host in presence.away or host in presence.back for host in hosts)
    return bool(hosts) and (is_unheard or bool(presence.starting))


def is_plain_edit(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether the service's wanted template may run without an update of its group."""
    update = update_of(workload)
    if not (update and update.good and history.takes_points(workload, snapshot)):
        return False
    group = update.group
    has_switched = group and group.is_led and group.phase not in BEFORE_SWITCH
    if has_switched or probation.is_current(update, workload):
        return False
    return rollback_of(workload, snapshot) is None


def is_awaiting_first_pod(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether the service was created again or started, and has made no pod since."""
    if not history.entry_of(workload.key, snapshot):
        return False
    return not probation.stored_templates(workload, snapshot) or _is_starting(workload, snapshot)


def _is_starting(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether the service was stopped, and its controller has yet to act on its start."""
    if not (isinstance(workload, Deployment) and workload.desired()):
        return False
    if workload.status.observed_generation == workload.metadata.generation:
        return False
    replica_sets = snapshot.owned(ReplicaSet, workload.metadata.uid or "")
    return not any(replica_set.desired() for replica_set in replica_sets)


def record_good(
    workload: Workload, good: PodTemplateSpec, now: float, me: str
) -> tuple[Write, ...]:
    """Return the write that records this template as the good one, which matches the data."""
    last = update_of(workload)
    number = last.number + 1 if last else 1
    if probation.is_same(good, wanted(workload)):
        good = wanted(workload)
    update = Update(
        number=number,
        first=number,
        state=PASSED,
        since=now,
        revision=template_hash(good),
        good=good,
    )
    return probation.record(workload, update, me).writes


def digests_from(
    entry: WorkloadVersion, own: ProjectHistory, workload: Workload
) -> digests.Digests:
    """Return the record of digests for a service that was created again, with the new images that
    its `up` has taken."""
    kept = digests.merged(entry.records)
    last = versions.last_run(entry)
    new = versions.pinned(kept, versions.with_restart_of(workload, last.template), last.images)
    named = digests.names_in(last.template)
    failed = {
        i.image: list(i.digests) for i in history.undone(own) if i.digests and i.image in named
    }
    asked = digests.record_of(workload)
    taken = new.taken | kept.taken | asked.taken
    count = new.count + asked.count
    return evolve(new, count=count, taken=taken, ids=asked.ids | new.ids, failed=failed)


def _resumed(entry: WorkloadVersion, own: ProjectHistory, snapshot: Snapshot) -> Update | None:
    """Return the deleted service's open or rolled-back update, with the members' present uids.
    Return None if it had none, or if the other members have ended the update meanwhile."""
    update = update_record.merged(entry.records)
    if update is None or update.group is None:
        return update
    group = update.group
    if group.is_led and _is_superseded(update, own, snapshot):
        return None
    members = list[str]()
    judged = list[str]()
    cause = ""
    for other in own.spec.workloads:
        theirs = _same_attempt(other, update)
        if group.is_led and other.uid in group.members and not (theirs and theirs.is_led):
            return None
        member = snapshot.find(other.key_in(own.key.namespace))
        uid = member.metadata.uid if member else None
        if not (theirs and uid):
            continue
        members.append(uid)
        if other.uid in theirs.judged:
            judged.append(uid)
        if other.uid == theirs.cause:
            cause = uid
    leader = group.leader if group.is_led else ""
    group = evolve(group, members=tuple(members), judged=tuple(judged), cause=cause, leader=leader)
    return evolve(update, group=evolve(group, was_down=group.runs_new))


def _is_superseded(update: Update, own: ProjectHistory, snapshot: Snapshot) -> bool:
    """Return whether a deleted service's group has ended its open attempt, or begun another.
    No leader would advance that record again."""
    assert update.group is not None
    remembered = (update_record.merged(entry.records) for entry in own.spec.workloads)
    later = (other for other in remembered if other and other.since > update.since)
    present = filter(None, map(update_of, updatable(snapshot, own.key.namespace)))
    for other in (*present, *later):
        group = other.group
        if not (group and group.leader and group.policy == update.group.policy):
            continue
        is_same = other.number == update.number and group.snapshot == update.group.snapshot
        if group.is_over or not is_same:
            return True
    return False


def _same_attempt(entry: WorkloadVersion, update: Update) -> Group | None:
    """Return the entry's record of its group, if that is of the same attempt as `update`.

    An attempt that began while this service was down can have the number of its last one."""
    theirs = update_record.merged(entry.records)
    if not (theirs and theirs.group and update.group):
        return None
    is_same = theirs.number == update.number and theirs.group.snapshot == update.group.snapshot
    return theirs.group if is_same else None
