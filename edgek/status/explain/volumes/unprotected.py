"""Judges a workload that asked for a backup, a replica or a rollback of its data, and has a place
without it. The functions are pure, and read only that workload's places."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

from attrs import evolve

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command, namespace_flag, namespace_words
from edgek.api.remedies.steps import Command, Expanded, Step, Steps, edgek
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims.replicas import replicas_of
from edgek.controllers.policies import policy_for
from edgek.controllers.settled import UNSETTLED, Explanation, Verdict
from edgek.controllers.storage import places
from edgek.controllers.storage.places import FOLDER, IMAGE, SHARE, WorkloadPlace
from edgek.controllers.workloads.snapshots import restoring
from edgek.host.mounts import folders
from edgek.projects import wording
from edgek.projects.project import compose_name
from edgek.projects.updates.attempts import coverage

_AS_CLAIM = Step("make it a claim, as", edgek("help", "data"), " shows")
_CREATE = edgek("create", "-f", "-")
_APPLY = "apply the project again, and follow what it prints about a grant"
Lack = tuple[WorkloadPlace, str, Steps]  # the place, what it lacks, and how it gets that


def settled(obj: Object, snapshot: Snapshot, verdict: Verdict) -> Verdict:
    """Return the verdict of an object that is otherwise Settled."""
    if isinstance(obj, Pod) and not podstate.is_active(obj):
        return verdict
    own = [place for place in places.of(snapshot, obj) if place.volume or place.claim is None]
    every = (*_backups(obj, own, snapshot), *_replicas(own, snapshot), *_undo(obj, own, snapshot))
    if not (lacks := [lack for lack in every if not lack[0].waived]):
        return verdict
    place, what, cover = lacks[0]
    if more := len({each.title() for each, _, _ in lacks}) - 1:
        what += f" (and {more} more; see `edgek data{namespace_flag(obj.key)}`)"
    reason, told = f"{place.title()} {what}", None
    if service := wording.service_of(obj, snapshot):
        title = wording.place_title(place, snapshot)
        told = Explanation(
            f"Service {service} of {place.namespace}: {title} {what}", service=service
        )
    cover = tuple((it is _AS_CLAIM and _in_compose(place, snapshot)) or it for it in cover)
    waive = edgek("data", "--waive", place.name, *namespace_words(obj.key))
    steps = (*cover, Step("accept that with", waive))
    return Verdict(
        UNSETTLED, reason, warnings=verdict.warnings, remedy=steps, told=told, topic=place.title()
    )


def in_compose(place: WorkloadPlace, snapshot: Snapshot) -> str:
    """Return how a place of a Compose project becomes a claim, or "" for any other."""
    return step.text() if (step := _in_compose(place, snapshot)) else ""


def _in_compose(place: WorkloadPlace, snapshot: Snapshot) -> Step | None:
    for user in filter(None, map(snapshot.find, place.users)):
        if top := folders.of_project(Path(place.path), user):
            return evolve(folders.keeping_owners(top, place.node), after=f", {folders.APPLY_AGAIN}")
        if compose_name(user):
            if not (target := _target(place, user)):
                return Step(_APPLY)
            key = f"x-edgek: {{data: {{{json.dumps(target, ensure_ascii=False)}: true}}}}"
            return Step(
                f"if it is a link or outside the project's folder, add `{key}` to its service "
                f"(`false` leaves it unprotected); then {_APPLY}"
            )
    return None


def _target(place: WorkloadPlace, user: Object) -> str:
    """Return where the workload's containers have a host folder, or ""."""
    if not isinstance(user, Workload):
        return ""
    spec = user.template().spec
    paths = {volume.name: volume.host_path.path for volume in spec.volumes if volume.host_path}
    mounts = (m for c in spec.containers for m in c.volume_mounts if m.name in paths)
    own = (m for m in mounts if Path(paths[m.name], m.sub_path or "") == Path(place.path))
    return next((mount.mount_path for mount in own), "")


def _backups(obj: Object, own: list[WorkloadPlace], snapshot: Snapshot) -> Iterator[Lack]:
    """A schedule with a selector is meant only for the workloads of the claims that it selects."""
    labels = [place.claim.metadata.labels for place in own if place.claim is not None]
    for schedule in snapshot.list(BackupSchedule):
        asked = [{}] if schedule.spec.selector is None else labels
        if not schedule.spec.suspend and any(
            places.selects(schedule, obj.key.namespace, each) for each in asked
        ):
            for place in own:
                # Until a pod has a node, it is not known whose folder it would write to.
                if not place.schedules and (place.node or place.kind != FOLDER):
                    what = "is in no backup"
                    if any(map(place.is_below, schedule.spec.paths)):
                        what += ", because it is behind a symbolic link or in an excluded directory"
                    yield place, what, _how_to_save(place, schedule, snapshot)


def _how_to_save(place: WorkloadPlace, schedule: BackupSchedule, snapshot: Snapshot) -> Steps:
    spec, claim = schedule.spec, place.claim
    if place.kind == IMAGE:
        return (_AS_CLAIM,)
    if include := places.inclusion(place, schedule):
        return (Step("include it with", Command((Expanded(include),))),)
    if claim and place.kind != SHARE and spec.selector and not spec.selector.match_expressions:
        pairs = [f"{key}={value}" for key, value in spec.selector.match_labels.items()]
        if not places.selects(schedule, place.namespace, claim.metadata.labels):
            return (Step("select it with", command("label", claim.key, *pairs, "--overwrite")),)
    if (claim and place.kind != SHARE) or not place.path:
        return (Step("add it with", command("edit", schedule.key)),)
    pods = (pod for pod in snapshot.list(Pod, place.namespace) if pod.spec.node_name)
    entry = {"node": place.node or next((p.spec.node_name for p in pods), ""), "path": place.path}
    path, value = ("/spec/paths/-", entry) if spec.paths else ("/spec/paths", [entry])
    patch = json.dumps([{"op": "add", "path": path, "value": value}])
    run = command("patch", schedule.key, "--type", "json", "-p", patch)
    saves = Step("save its files, which is not safe for a database, with", run)
    return (saves,) if place.kind == SHARE else (_AS_CLAIM, saves)


def _replicas(own: list[WorkloadPlace], snapshot: Snapshot) -> Iterator[Lack]:
    """A share needs none, because it outlives the host."""
    found = [replicas_of(place.claim.key, snapshot) if place.claim else [] for place in own]
    if (model := next((each[0] for each in found if each), None)) is None:
        return
    for place in (p for p, has in zip(own, found, strict=True) if not has and p.kind != SHARE):
        spec = {"claimName": place.name, "interval": str(model.spec.interval)}
        spec |= {"nodeName": model.spec.node_name} if model.spec.node_name else {}
        meta = {"name": place.name, "namespace": place.namespace}
        doc = {"apiVersion": model.API_VERSION, "kind": model.KIND, "metadata": meta, "spec": spec}
        create = Command(("echo", json.dumps(doc), Expanded("|"), *_CREATE.words))
        step = Step("give it one with", create) if place.claim else _AS_CLAIM
        yield place, "has no replica", (step,)


def _undo(obj: Object, own: list[WorkloadPlace], snapshot: Snapshot) -> Iterator[Lack]:
    """A claim that cannot be restored holds the update back, and `rollback.py` says so then."""
    asks = isinstance(obj, Workload) and policy_for(obj, "rollback", snapshot)
    if asks and isinstance(obj, Workload) and restoring(obj, snapshot):
        left_out = coverage.left_out(obj.key.namespace, snapshot)
        for place in own:
            if place.claim is None and place.name not in left_out:
                yield place, "would not be restored by a rollback", (_AS_CLAIM,)
