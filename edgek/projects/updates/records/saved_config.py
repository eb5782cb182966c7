"""Saves what a template gets from ConfigMaps and Secrets, and says when a pod uses those copies.

Values are saved while the spec has the template and a ready pod runs on them. They must have been
unchanged for a moment, because an apply writes them before the template that they belong to. A
change that makes no new template is saved once the pods have had it for a probation. A Compose
service with restore points and no rollback policy saves its file's values at once. The functions
are pure.

After `rollout undo`, a Compose service under a rollback rule keeps the copies until its next apply
or restart. Without copies, if only values changed and no new pod was ever ready, no pod starts on
restored data until the values are corrected or retried.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import cast

from attrs import evolve

from edgek.api import records
from edgek.api.core import Secret
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.certificate import ISSUED_FOR
from edgek.api.kinds.pod import CONFIG_CURRENT
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.meta import Object, ObjectKey, ObjectMeta, get_condition
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.podspec import references
from edgek.api.stored import saved_config
from edgek.api.stored.group_record import RESTORE
from edgek.api.stored.point_requests import is_busy
from edgek.api.stored.restarts import CONFIG_HASH, restarts_of
from edgek.api.stored.update_record import PASSED, ROLLED_BACK, update_of, wanted
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.cache import hosts
from edgek.cluster.cache.node_liveness import BACK_S, away_since
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.admission.chain import Room
from edgek.controllers.policies import policy_for
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.types import DONE, Result
from edgek.controllers.runtime.writes import controller_of, create, delete, edit, with_annotations
from edgek.host.mounts import staleness
from edgek.projects.project import compose_name
from edgek.projects.updates import history, probation
from edgek.projects.updates.restarts import QUIET_S

# A node notes "HASH TIME" under it: the versions to save, and since when it has seen them.
PREFIX = f"{records.PREFIX}values-"
ValuesByKey = dict[ObjectKey, saved_config.Values]


def step(workload: Workload, snapshot: Snapshot, now: float, me: str) -> Result:
    """Return the writes that are due to save ConfigMaps and Secrets, or to delete saved ones."""
    own = history.of(workload.key.namespace, snapshot)
    if own and is_busy(own):  # A restore's copies arrive before the records that need them.
        return DONE
    for urgent in (_transfer_to_history, _save_applied, _save_restored):
        if writes := tuple(urgent(workload, snapshot)):
            return Result(writes)
    saves = is_saving(workload, snapshot)
    mine = PREFIX + short_hash(me, length=10)
    if surplus := _surplus(workload, snapshot, saves):
        if hosts.may_lack_news(snapshot):  # It may not know of a need yet.
            return Result(requeue_after_s=BACK_S)
        return Result(tuple(map(delete, surplus)))
    due, needed_s = _objects_to_save(workload, snapshot) if saves else ([], 0.0)
    if not due:
        return Result(edit(workload, with_annotations(workload, {mine: None})))
    metas = (obj.metadata for obj in map(snapshot.find, due) if obj)
    versions = [(meta.uid, meta.generation) for meta in metas]  # Viewers can read the note.
    digest = short_hash(probation.template_id(wanted(workload)), due, versions, length=10)
    noted, _, since = workload.metadata.annotations.get(mine, "").partition(" ")
    if noted != digest or float(since) > now:
        return Result(edit(workload, with_annotations(workload, {mine: f"{digest} {now}"})))
    left_s = float(since) + needed_s - now
    if left_s > 0:
        return Result(requeue_after_s=left_s)
    return Result(tuple(_save(workload, due, snapshot)) if _ready(workload, snapshot) else ())


def is_saving(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether the workload's configuration is saved: it takes restore points, or a policy
    gives its group a rollback rule."""
    takes_points = workload.REVISIONED and history.takes_points(workload, snapshot)
    return takes_points or _has_group_rule(workload, snapshot)


def _has_group_rule(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether a policy gives a member of the workload's group a rollback rule."""
    policy = policy_for(workload, "together", snapshot)
    if not (policy and policy.spec.together and workload.REVISIONED):
        return False
    kinds = (cls for cls in WORKLOADS.values() if cls.REVISIONED)
    others = (each for cls in kinds for each in snapshot.list(cls, workload.key.namespace))
    ruled = (each for each in others if policy_for(each, "rollback", snapshot))
    return any(policy_for(each, "together", snapshot) == policy for each in ruled)


def for_pod(
    pod: Pod, workload: Workload, snapshot: Snapshot
) -> dict[ObjectKey, saved_config.Values]:
    """Return the saved ConfigMaps and Secrets that the pod reads in place of the current ones."""
    template = _template_of(pod, workload, snapshot)
    copies = copies_in_use(workload, template, snapshot) if template else {}
    return {key: saved_config.original(copy) for key, copy in copies.items()}


def may_lack_copies(pod: Pod, workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether this node, still catching up, may lack the pod's saved configuration."""
    template = _template_of(pod, workload, snapshot) if is_saving(workload, snapshot) else None
    return bool(
        template and _is_superseded(workload, template) and unsaved(workload, template, snapshot)
    )


def copies_in_use(
    workload: Workload, template: PodTemplateSpec, snapshot: Snapshot
) -> dict[ObjectKey, Secret]:
    """Return the saved ConfigMaps and Secrets that the template's pods use."""
    if not _owned(workload.key, snapshot):
        return {}
    copies = _copies(workload.key, template, snapshot)
    is_left = _is_superseded(workload, template)
    return {
        k: copy
        for k, copy in copies.items()
        if is_left or _changes_with_template(workload, k, snapshot)
    }


def differs(copy: Secret, snapshot: Snapshot) -> bool:
    """Return whether the stored ConfigMap or Secret has changed since this copy was saved."""
    template, key = saved_config.source_of(copy)
    return _with_values(copy, template, key, _stored(key, snapshot)) != copy


def unsaved(workload: Workload, template: PodTemplateSpec, snapshot: Snapshot) -> list[ObjectKey]:
    """Return the template's ConfigMaps and Secrets that have not been saved for it."""
    copies = _copies(workload.key, template, snapshot)
    return [key for key in _used(workload.key, template, snapshot) if key not in copies]


def _used(workload: ObjectKey, template: PodTemplateSpec, snapshot: Snapshot) -> list[ObjectKey]:
    """Return the template's ConfigMaps and Secrets, less certificates: no renewal is undone."""
    refs = references.of_pod(template.spec)
    used = {ObjectKey(ref.kind, workload.namespace, ref.name) for ref in refs}
    found = ((key, snapshot.find(key)) for key in sorted(used))
    return [key for key, obj in found if not (obj and ISSUED_FOR in obj.metadata.annotations)]


def _is_superseded(workload: Workload, template: PodTemplateSpec) -> bool:
    """Return whether the live configuration belongs to another template, or to a failed update."""
    is_wanted = probation.template_id(template) == probation.template_id(wanted(workload))
    return not is_wanted or _state(workload) == ROLLED_BACK


def _changes_with_template(workload: Workload, key: ObjectKey, snapshot: Snapshot) -> bool:
    """Return whether editing this ConfigMap or Secret puts a new template on probation."""
    if history.takes_points(workload, snapshot) and not _has_group_rule(workload, snapshot):
        return False
    obj = snapshot.find(key)
    is_hashed = CONFIG_HASH in workload.template().metadata.annotations
    is_of_project = is_hashed and obj is not None and bool(compose_name(obj))
    return is_of_project or f"{key.kind} {key.name}" in restarts_of(workload).versions


def _save_applied(workload: Workload, snapshot: Snapshot) -> Iterator[Write]:
    """Yield the writes that save a service's ConfigMaps and Secrets at once, as it may be deleted
    or updated before it is ready. An edit made while an update waits is in the good template."""
    if not history.takes_points(workload, snapshot) or _state(workload) == ROLLED_BACK:
        return
    template = history.running(workload, snapshot)
    is_wanted = probation.is_same(template, wanted(workload))
    if _has_stored_values(workload, template) and not (
        is_wanted and _has_group_rule(workload, snapshot)
    ):
        stored = filter(None, map(snapshot.find, unsaved(workload, template, snapshot)))
        values = {obj.key: _stored(obj.key, snapshot) for obj in stored if compose_name(obj)}
        yield from save_values(values, workload.key, template, snapshot, Room(snapshot))


def _has_stored_values(workload: Workload, template: PodTemplateSpec) -> bool:
    """Return whether the template was applied with the same configuration as the spec's."""
    stored_for = workload.template().metadata.annotations.get(CONFIG_HASH)
    return template.metadata.annotations.get(CONFIG_HASH) == stored_for


def _save_restored(workload: Workload, snapshot: Snapshot) -> Iterator[Write]:
    """Yield the writes that recreate a restored workload's saved ConfigMaps and Secrets from its
    restore point. A node that had not heard of the restore may have removed them."""
    update = update_of(workload)
    group = update.group if update and update.state == ROLLED_BACK else None
    if update and update.good and group and group.purpose == RESTORE:
        lacking = unsaved(workload, update.good, snapshot)
        of_target = of_point(workload.key, group.snapshot, snapshot)
        values = {key: of_target[key] for key in lacking if key in of_target}
        yield from save_values(values, workload.key, update.good, snapshot, Room(snapshot))


def _objects_to_save(workload: Workload, snapshot: Snapshot) -> tuple[list[ObjectKey], float]:
    """Return the ConfigMaps and Secrets to save, and for how long they must first be unchanged."""
    template = wanted(workload)
    state = _state(workload)
    if state == ROLLED_BACK or restarts_of(workload).pending:
        return [], 0.0
    pods = _ready(workload, snapshot)
    conditions = (get_condition(pod.status.conditions, CONFIG_CURRENT) for pod in pods)
    older = list(filter(None, conditions))
    needed = {(r.kind, r.name) for r in references.of_pod(template.spec) if not r.source.optional}

    def runs_on(key: ObjectKey) -> bool:
        """Return whether the ready pods run on the object as it is stored now."""
        is_there = snapshot.find(key) is not None or (key.kind, key.name) not in needed
        return is_there and not any(staleness.is_stale(condition, key) for condition in older)

    new = list(filter(runs_on, unsaved(workload, template, snapshot)))
    if new:
        return new, QUIET_S
    copies = _copies(workload.key, template, snapshot) if pods and state == PASSED else {}
    free = (key for key in sorted(copies) if not _changes_with_template(workload, key, snapshot))
    rule = probation.rule_of(workload, snapshot)
    needed_s = max(QUIET_S, rule.probation.seconds if rule and rule.probation else 0)
    return [key for key in free if runs_on(key) and differs(copies[key], snapshot)], needed_s


def _save(workload: Workload, due: list[ObjectKey], snapshot: Snapshot) -> Iterator[Write]:
    """Yield the writes that save the `due` ConfigMaps and Secrets for the wanted template."""
    values = {key: _stored(key, snapshot) for key in due}
    return save_values(values, workload.key, wanted(workload), snapshot, Room(snapshot))


def save_values(
    values: ValuesByKey,
    workload: ObjectKey,
    template: PodTemplateSpec,
    snapshot: Snapshot,
    room: Room,
    point: str = "",
) -> Iterator[Write]:
    """Yield the writes that save these ConfigMaps and Secrets for a template or a restore point.

    A copy that would exceed a quota is left out, so that the workload is not held up."""
    owner = snapshot.find(workload)
    if point or owner is None or history.takes_points(owner, snapshot):
        owner = history.of(workload.namespace, snapshot)
    if owner is None:
        return
    identity = probation.template_id(template)
    copies = {} if point else _copies(workload, template, snapshot)
    scope = (workload, point) if isinstance(owner, ProjectHistory) else ()
    for key, value in values.items():
        if key in copies:
            yield from edit(copies[key], _with_values(copies[key], identity, key, value))
            continue
        name = short_hash(owner.metadata.uid, identity, key, *scope, length=12)
        meta = ObjectMeta(name=saved_config.NAME_PREFIX + name, namespace=key.namespace)
        empty = _with_owner(owner, Secret(metadata=meta, type="Opaque"), workload, point)
        new = _with_values(empty, identity, key, value)
        if snapshot.find(new.key) is None and room.take(new) is None:
            yield create(new)


def values_of(key: ObjectKey, template: PodTemplateSpec, snapshot: Snapshot) -> ValuesByKey:
    """Return the ConfigMaps and Secrets that a template runs on, as far as they are known."""
    workload = snapshot.find(key)
    if not isinstance(workload, Workload):
        return _originals(_copies(key, template, snapshot).values())
    saved = _originals(copies_in_use(workload, template, snapshot).values())
    if not _has_stored_values(workload, template):
        return saved
    last = _originals(_copies(key, template, snapshot).values())  # for those that were deleted
    used = _used(key, template, snapshot)
    return {source: _stored(source, snapshot) or last.get(source) for source in used} | saved


def of_point(workload: ObjectKey, point: str, snapshot: Snapshot) -> ValuesByKey:
    """Return the ConfigMaps and Secrets that a restore point has saved for a workload."""
    return _originals(_in_history(workload, point, snapshot))


def not_in_point(
    workload: ObjectKey, template: PodTemplateSpec, point: str, snapshot: Snapshot
) -> list[ObjectKey]:
    """Return the template's ConfigMaps and Secrets that a restore point has not saved."""
    saved = of_point(workload, point, snapshot)
    return [key for key in _used(workload, template, snapshot) if key not in saved]


def any_changed(values: ValuesByKey, snapshot: Snapshot) -> bool:
    """Return whether a stored ConfigMap or Secret differs from these values."""
    data_of = saved_config.data_of
    return any(data_of(value) != data_of(_stored(key, snapshot)) for key, value in values.items())


def remove_orphans(own: ProjectHistory, snapshot: Snapshot) -> Iterator[Write]:
    """Yield the deletions of configuration saved for deleted points and forgotten workloads."""
    namespace = own.key.namespace
    for copy in _owned_by(own, snapshot):
        kind, _, name = copy.metadata.annotations.get(saved_config.WORKLOAD, "").partition(" ")
        key = ObjectKey(kind, namespace, name)
        if point := copy.metadata.annotations.get(saved_config.POINT):
            key = ObjectKey(RestorePoint.KIND, namespace, point)
        if snapshot.is_deleted(key) and not history.entry_of(key, snapshot):
            yield delete(copy)


def _transfer_to_history(workload: Workload, snapshot: Snapshot) -> Iterator[Write]:
    """Yield the writes that make the ProjectHistory the owner of a service's saved ConfigMaps and
    Secrets, so that they outlast the service."""
    own = history.of(workload.key.namespace, snapshot)
    if own and history.takes_points(workload, snapshot):
        for copy in _owned_by(workload, snapshot):
            yield from edit(copy, _with_owner(own, copy, workload.key, ""))


def _with_owner(owner: Object, copy: Secret, workload: ObjectKey, point: str) -> Secret:
    """Return a saved ConfigMap or Secret with this owner. If that is the ProjectHistory,
    annotations name the workload and the restore point."""
    if isinstance(owner, ProjectHistory):
        title = f"{workload.kind} {workload.name}"
        copy = with_annotations(
            copy, {saved_config.WORKLOAD: title, saved_config.POINT: point or None}
        )
    return evolve(copy, metadata=evolve(copy.metadata, owner_references=(controller_of(owner),)))


def _with_values(
    copy: Secret, template: str, key: ObjectKey, values: saved_config.Values
) -> Secret:
    """Return the Secret `copy`, filled with the `values` of the ConfigMap or Secret at `key`."""
    record = saved_config.record_of(template, key, values)
    marked: Secret = with_annotations(copy, {saved_config.RECORD: record})
    return evolve(marked, data=saved_config.data_of(values))


def _stored(key: ObjectKey, snapshot: Snapshot) -> saved_config.Values:
    return cast("saved_config.Values", snapshot.find(key))


def _originals(copies: Iterable[Secret]) -> ValuesByKey:
    """Return the ConfigMaps and Secrets as they were when they were saved in `copies`."""
    return {saved_config.source_of(copy)[1]: saved_config.original(copy) for copy in copies}


def _surplus(workload: Workload, snapshot: Snapshot, saves: bool) -> list[Secret]:
    """Return the workload's saved ConfigMaps and Secrets that no template needs any more.

    A rollback outlasts its policy, and so do its values."""
    update = update_of(workload)
    is_undone = _state(workload) == ROLLED_BACK
    needed = update.templates() if update and (saves or is_undone or update.new) else []
    if saves and not is_undone:
        revisions = probation.revisions(workload, snapshot)
        needed += (template for template, pods in revisions if any(map(podstate.is_active, pods)))
        needed.append(wanted(workload))
    hashes = set(map(probation.template_id, needed))
    return [
        copy
        for copy in _owned(workload.key, snapshot)
        if saved_config.source_of(copy)[0] not in hashes
    ]


def _copies(
    workload: ObjectKey, template: PodTemplateSpec, snapshot: Snapshot
) -> dict[ObjectKey, Secret]:
    """Return the ConfigMaps and Secrets saved for this template, by the keys of their originals."""
    identity = probation.template_id(template)
    copies = {}
    for copy in _owned(workload, snapshot):
        saved_for, original = saved_config.source_of(copy)
        if saved_for == identity:
            copies[original] = copy
    return copies


def _owned(workload: ObjectKey, snapshot: Snapshot) -> list[Secret]:
    """Return the workload's saved ConfigMaps and Secrets, except those of restore points."""
    return [*_owned_by(snapshot.find(workload), snapshot), *_in_history(workload, "", snapshot)]


def _in_history(workload: ObjectKey, point: str, snapshot: Snapshot) -> list[Secret]:
    """Return the workload's saved configuration that the history owns for this point, or none."""
    return [
        copy
        for copy in _owned_by(history.of(workload.namespace, snapshot), snapshot)
        if copy.metadata.annotations.get(saved_config.WORKLOAD)
        == f"{workload.kind} {workload.name}"
        and copy.metadata.annotations.get(saved_config.POINT, "") == point
    ]


def _owned_by(owner: Object | None, snapshot: Snapshot) -> list[Secret]:
    """Return the saved ConfigMaps and Secrets that have this owner."""
    secrets = snapshot.owned(Secret, owner.metadata.uid or "") if owner else ()
    return [
        secret
        for secret in secrets
        if saved_config.is_copy(secret.key) and saved_config.RECORD in secret.metadata.annotations
    ]


def _ready(workload: Workload, snapshot: Snapshot) -> list[Pod]:
    """Return the ready pods of the wanted template whose nodes are within reach."""
    pods = filter(podstate.is_ready, probation.pods_of(workload, snapshot).new)
    return [p for p in pods if podstate.is_active(p) and away_since(p, snapshot.presence) is None]


def _template_of(pod: Pod, workload: Workload, snapshot: Snapshot) -> PodTemplateSpec | None:
    """Return the template of the revision that the pod belongs to."""
    revisions = probation.revisions(workload, snapshot)
    return next(
        (template for template, pods in revisions if any(p.key == pod.key for p in pods)), None
    )


def _state(workload: Workload) -> str:
    """Return the state of the workload's last update, or "" if it has had none."""
    update = update_of(workload)
    return update.state if update else ""
