"""Words how a project's data is protected, and says what the client may do with that data.

It reads only the cache, so the page can ask again after every change. The routes that act check
the client's rights themselves.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from edgek.api.core import Node
from edgek.api.document import Doc
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.controllers.access import project_rights
from edgek.controllers.claims.replicas import is_lost
from edgek.controllers.settled import UNSETTLED
from edgek.controllers.storage import replica_points
from edgek.controllers.storage.places import WorkloadPlace
from edgek.errors import Forbidden
from edgek.projects.project import Project
from edgek.server.context import Context
from edgek.server.native.insight import DATA_KINDS
from edgek.status.behaviours.registry import settled
from edgek.status.reports import project_reports as reports
from edgek.storage.operations.context import is_administrator

_TONES = {"Protected": "ok", "Failing": "bad"}  # Every other state is a warning.
_TO_BACK_UP = "sudo edgek protect --to REPOSITORY"
_TO_REPLICATE = "sudo edgek protect --replicas"
_TO_REVIEW = "sudo edgek protect"


def in_brief(context: Context, project: Project, every_place: Sequence[WorkloadPlace]) -> Doc:
    """Return the state of the project's backup, and the hosts that it can fail over from."""
    places = [place for place in every_place if not place.read_only]
    counted = [place for place in places if not place.waived]
    backup = None
    if counted and _may_see(context, project):
        row = _backup(context, counted)
        last = _last_success(_schedules(context, counted))
        has_run = last and not _not_yet_saved(context, counted)
        time = times.epoch_to_wire(last) if has_run else None
        backup = {"state": row["state"], "tone": row["tone"], "time": time}
    lost = _lost_nodes(project, places) if is_administrator(context) else []
    points = {node: replica_points.best(project.name, project.snapshot, node) for node in lost}
    hosts = [node for node, point in points.items() if point and point.is_usable]
    return {"backup": backup, "failOverFrom": hosts}


def of(context: Context, project: Project, every_place: Sequence[WorkloadPlace]) -> Doc | None:
    """Return the page's facts on a project's data, or None if the client may not see them."""
    if not _may_see(context, project):
        return None
    rights = context.rights
    places = [place for place in every_place if not place.read_only]
    counted = [place for place in places if not place.waived]
    protection = [_replica(context, project, counted), _backup(context, counted)] if counted else []
    may_snapshot = _allows(partial(project_rights.require_snapshot, project.name, rights))
    return {
        "protection": protection,
        "notes": list(_notes(places)),
        "activity": reports.activity(project),
        "lostHosts": [_lost_host(project, node) for node in _lost_nodes(project, places)],
        "maySnapshot": may_snapshot and bool(reports.snapshot_plan(project)["claims"]),
        "mayRestore": [
            point.key.name
            for point in reports.points_of(project)
            if _allows(partial(project_rights.require_restore, point, rights))
        ],
        "isAdministrator": is_administrator(context),
    }


def _may_see(context: Context, project: Project) -> bool:
    kinds = (RestorePoint.KIND, VolumeReplica.KIND, *DATA_KINDS)
    return all(context.may("list", ObjectKey(kind, project.name, "")) for kind in kinds)


def _allows(require: Callable[[], None]) -> bool:
    try:
        require()
    except Forbidden:
        return False
    return True


def _lost_nodes(project: Project, places: Sequence[WorkloadPlace]) -> list[str]:
    nodes = {place.node for place in places if place.claim and place.node}
    return sorted(node for node in nodes if is_lost(node, project.snapshot))


def _lost_host(project: Project, node: str) -> Doc:
    text = f"{node} has data of {project.name}, and is unreachable."
    point = replica_points.best(project.name, project.snapshot, node)
    if point and point.is_usable:
        text += f" If it has died, an administrator can fail over to the replica on {point.node}."
    else:
        text += f" {project.name} has no replica to go on from, but other projects may."
        if any(place.schedules for place in project.places()):
            text += " To bring it back on another host, restore one of its backups below."
    return {"node": node, "text": text}


def _replica(context: Context, project: Project, places: Sequence[WorkloadPlace]) -> Doc:
    snapshot = project.snapshot
    row = partial(_row, "Replica")
    replicas = snapshot.list(VolumeReplica, project.name)
    verdicts = (settled(replica, snapshot, context.now()) for replica in replicas)
    faults = [verdict.reason for verdict in verdicts if verdict.state == UNSETTLED]
    point = replica_points.best(project.name, snapshot)
    if point is None and faults:
        return row("Failing", f"No other host has a copy: {faults[0]}.")
    if point is None and replicas:
        return row("Not yet", "The first copy is being made.")
    if point is None and len(snapshot.list(Node)) < 2:
        return row("None", "A replica needs a second host.", "edgek node add USER@HOST")
    if point is None:
        return row("None", "No other host has a copy to fail over to.", _TO_REPLICATE)
    text = f"{point.node} has the data of {times.epoch_to_wire(int(point.time))}."
    if not point.is_one_instant or point.spans_hosts:
        text += " Its parts are from different instants."
    if lacking := [place for place in places if place.name in point.lacks]:
        text += f" It lacks {_names(lacking)}."
    if not point.is_usable:
        return row("Failing", f"{text} That copy cannot be reached now.")
    if _lost_nodes(project, places):
        return row("Available", text)
    if faults:
        return row("Failing", f"{text} It has a problem: {faults[0]}.")
    return row("Partial", text, _TO_REVIEW) if lacking else row("Protected", text)


def _backup(context: Context, places: Sequence[WorkloadPlace]) -> Doc:
    """Only an administrator learns why a run failed, because that can name the repository."""
    snapshot = context.cache.snapshot
    row = partial(_row, "Backup")
    schedules = _schedules(context, places)
    if not schedules:
        return row("None", "No backup is scheduled for this data.", _TO_BACK_UP)
    last = _last_success(schedules)
    text = "It is scheduled, and no run has succeeded yet."
    if last:
        text = f"The last successful run was at {times.epoch_to_wire(last)}."
    unsaved = [place for place in places if not place.schedules]
    if unsaved:
        text += f" It leaves out {_names(unsaved)}."
    saved = [place for place in places if place.schedules]
    live = [place for place in saved if not any(map(place.is_copied_by, schedules))]
    if live:
        text += f" It reads {_names(live)} during writes, which is not safe for a database."
    not_yet_saved = _not_yet_saved(context, places)
    if not_yet_saved and last:
        text += f" The next run is the first to save {_names(not_yet_saved)}."
    verdicts = (settled(schedule, snapshot, context.now()) for schedule in schedules)
    if faults := [verdict.reason for verdict in verdicts if verdict.state == UNSETTLED]:
        reason = faults[0] if is_administrator(context) else "an administrator can see why"
        return row("Failing", f"{text} It needs attention: {reason}.", "sudo edgek status")
    if unsaved or live:
        return row("Partial", text, _TO_REVIEW)
    return row("Not yet" if not_yet_saved or not last else "Protected", text)


def _not_yet_saved(context: Context, places: Sequence[WorkloadPlace]) -> list[WorkloadPlace]:
    """Return the places with a schedule that no complete backup has yet."""
    saved = (place for place in places if place.schedules)
    return [place for place in saved if not place.is_backed_up(context.cache.snapshot)]


def _schedules(context: Context, places: Sequence[WorkloadPlace]) -> list[BackupSchedule]:
    names = {name for place in places for name in place.schedules}
    return [each for each in context.cache.snapshot.list(BackupSchedule) if each.key.name in names]


def _last_success(schedules: Sequence[BackupSchedule]) -> float:
    successes = (each.status.last_success_time for each in schedules)
    return max(map(times.to_epoch, filter(None, successes)), default=0.0)


def _notes(places: Sequence[WorkloadPlace]) -> Iterator[str]:
    if not places:
        yield "This project keeps no data."
    if waived := [place for place in places if place.waived]:
        yield f"A policy says that {_names(waived)} needs no protection."


def _row(title: str, state: str, text: str, command: str = "") -> Doc:
    tone = _TONES.get(state, "warn")
    return {"title": title, "state": state, "tone": tone, "text": text, "command": command}


def _names(places: Sequence[WorkloadPlace]) -> str:
    return ", ".join(place.path if place.is_of_project() else place.name for place in places)
