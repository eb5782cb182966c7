"""The routes of `edgek project`, below /apis/edgek.dev/v1/projects. Any member serves them.

GET                                           the projects that the client may see
GET    /NAME/history[?stores=replica|all&at=] the restore points, also those of the other stores,
                                              with their standings now or at that Unix time
GET    /NAME/readiness                        the services that are not ready
GET    /NAME/activity                         its unreachable hosts, and what replaces its data
POST   /NAME/snapshot[?dryRun=]               asks for a point, and answers with the request's id
POST   /NAME/restore?point=[&discard=&dryRun=]  the same for a restore, with what it rewinds
DELETE /NAME/restore[?dryRun=]                withdraws the open restore
GET    /NAME/requests/ID                      how far a request is
GET    /NAME/starts                           a stream of how far each service has started

With `id`, the client chooses the request's id. It sends that with the dry run too, whose findings
the nodes then use for the request (`storage/copies/findings.py`).
With `confirmed`, a person has agreed to the restore at a prompt, so it needs no dismissal.
With `files`, the answer counts the files that change, except in a dry run before the fetch.
With `damage`, a dry run reads the copy too, and refuses a damaged one as the restore would.

A restore also takes a point of a replica or a backup, and then `takenAt`, which that must still
have. It fetches the point before it answers, and reports a failure of that under "problem". If the
project's host is lost, it comes back at once on `node`, by default this one, on the disk of `path`.
`force` says that its host is off. The dry run of any other restore lists `missingImages`.
`server/volumes/point_files.py` and `other_points.py` have further routes.
"""

from __future__ import annotations

import math
import re
import secrets
import time
from functools import partial

import orjson
import trio

from edgek.api.answers import projects as answers
from edgek.api.apps import Deployment
from edgek.api.core import Namespace
from edgek.api.kinds.job import Job
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.stored import group_record
from edgek.cluster.cache import hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.access import project_rights
from edgek.errors import AlreadyExists, Conflict, NotFound, Unavailable, UnknownRoute
from edgek.projects.project import Project
from edgek.projects.recovery import fetched_points
from edgek.projects.recovery.fetched_points import BACKUP, REPLICA, OtherPoint
from edgek.projects.updates import history
from edgek.projects.updates.attempts import project_attempts
from edgek.projects.updates.points import point_requests, restore_plan
from edgek.projects.updates.records import versions
from edgek.projects.wording import has_compose
from edgek.server.context import Context, caught_up, commit, dry_run
from edgek.server.http.messages import Answer, Query, Reply, Request, Send, Stream
from edgek.server.http.slow_answer import slow_answer
from edgek.server.native.insight import DATA_KINDS
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.status.reports import project_reports as reports
from edgek.status.reports import starts
from edgek.storage.operations.context import is_administrator
from edgek.util.tasks.timeslice import TimeSlice, pause_after

# A client sees a project if it may list these kinds there.
_SHOWN_KINDS = (RestorePoint.KIND, "Deployment", "Service", *DATA_KINDS)
_STARTED_KINDS = (Deployment, Job, Pod)
STARTS_PAUSE_S = 0.05  # The stream of starts collects changes for at least this long.
STARTS_QUIET_S = 0.5  # It has a line this often, because time alone can end a wait.


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    await caught_up(context)
    answer: object
    match request.method, *route.rest:
        case ("GET",):
            answer = {"items": _list(context)}
        case ("GET", name, "history"):
            answer = await _points(context, name, request.query)
        case ("GET", name, "readiness"):
            answer = reports.readiness(_project(context, name), context.now())
        case ("GET", name, "activity"):
            answer = reports.activity(_project(context, name))
        case ("POST", name, "snapshot"):
            answer = await _snapshot(context, _project(context, name), request)
        case ("POST", name, "restore"):
            return await _restore(context, name, request)
        case ("DELETE", name, "restore"):
            answer = await _cancel(context, _project(context, name), request)
        case ("GET", name, "requests", request_id):
            answer = _request_state(context, _project(context, name), request_id)
        case ("GET", name, "starts"):
            for cls in _STARTED_KINDS:
                context.require("watch", ObjectKey(cls.KIND, name, ""))
            return Stream(partial(_send_starts, context, name))
        case (_, name, "points" | "put" | "replica" | "fetch", *_):
            return await _serve_data(
                context, _project(context, name, may_be_deleted=True), route, request
            )
        case _:
            raise UnknownRoute()
    return Reply.json(answer)


async def _serve_data(
    context: Context, project: Project, route: ApiRoute, request: Request
) -> Answer:
    """Serve the routes that reach the files of a point."""
    from edgek.server.volumes import other_points, point_files

    match request.method, *route.rest[1:]:
        case ("GET", "points", point):
            return Reply.json(await point_files.describe(context, project, point))
        case ("GET", "points", point, "has" | "read" as verb):
            return await point_files.read(context, project, point, verb, request)
        case ("GET", "put"):
            return await point_files.put(context, project, request)
    return await other_points.serve_member(context, project.name, route.rest[1:], request)


async def _points(context: Context, name: str, query: Query) -> answers.History:
    """Return a project's history. With `stores`, add its points in replicas, or in all stores."""
    stores = query.get("stores")
    as_of = query.integer("at") or math.inf
    project = _project(context, name, may_be_deleted=stores == "all")
    if not stores:
        return reports.history_of(project, context.now(), as_of=as_of)
    from edgek.storage.operations import other_points

    backups = list[OtherPoint]()
    unread = list[str]()
    if stores == "all":
        backups, unread = await other_points.in_backups(context, name)
    if not backups:
        _project(context, name)
    others = [*other_points.in_replicas(name, project.snapshot), *backups]
    others.sort(key=lambda other: other.taken_at)
    return {**reports.history_of(project, context.now(), others, as_of), "unread": unread}


async def _send_starts(context: Context, project: str, send: Send) -> None:
    """Send the reports on a project's services as one line, and again after each change."""
    await context.cache.wait_revision(context.store.revision())
    with context.cache.changes(_STARTED_KINDS) as changes:
        while True:
            began_s = time.thread_time()
            current = starts.reports(project, context.cache.snapshot, context.now())
            pause_s = pause_after(began_s, STARTS_PAUSE_S, STARTS_QUIET_S)
            await send(orjson.dumps({"items": [report.to_doc() for report in current]}) + b"\n")
            await trio.sleep(pause_s)
            with trio.move_on_after(STARTS_QUIET_S):
                await changes.wait()


def _list(context: Context) -> list[answers.ListedProject]:
    """Return the visible projects. Only an administrator gets the folders of their last applies."""
    items = list[answers.ListedProject]()
    for project in _visible(context):
        record = project.own_files() if is_administrator(context) else None
        folder = record.folder if record and record.by_administrator else ""
        items.append({**reports.overview(project, context.now()), "folder": folder})
    return items


async def compose_overviews(context: Context, view: Snapshot, now: float) -> list[answers.Overview]:
    """Return the projects with which `edgek status` opens. `view` has its verdicts."""
    overviews, turn = [], TimeSlice()
    for name in [it.name for it in _visible(context) if has_compose(view, it.name)]:
        await turn.rest()
        overviews.append(reports.overview(Project(name, view), now))
    return overviews


def _visible(context: Context) -> list[Project]:
    return [
        Project(name, context.cache.snapshot)
        for name in reports.names(context.cache.snapshot)
        if all(context.may("list", ObjectKey(kind, name, "")) for kind in _SHOWN_KINDS)
    ]


def _project(context: Context, name: str, *, may_be_deleted: bool = False) -> Project:
    """Return the named project. Raises Forbidden, and NotFound unless it may be in backups only."""
    for kind in _SHOWN_KINDS:
        context.require("list", ObjectKey(kind, name, ""))
    snapshot = context.cache.snapshot
    is_missing = snapshot.get(Namespace, "", name) is None and name not in reports.names(snapshot)
    if is_missing and not may_be_deleted:
        raise NotFound(f'there is no project "{name}"', hint="`edgek project list` lists them")
    return Project(name, snapshot)


async def _snapshot(context: Context, project: Project, request: Request) -> answers.SnapshotPlan:
    project_rights.require_snapshot(project.name, context.rights)
    _require_usable(context, project)
    plan = reports.snapshot_plan(project)
    if not plan["claims"]:
        hint = f"`edgek data -n {project.name}` lists where it keeps data"
        raise Conflict(f"{project.name} has no data that a restore point can hold", hint=hint)
    if wait := project_attempts.data_host_wait(project.name, project.snapshot):
        raise Conflict(f"no restore point was taken: {wait.awaited}", hint=wait.remedy)
    if dry_run(request):
        return plan
    request_id = _new_id(project, request)
    own = await _history(context, project)
    await commit(context, point_requests.ask_snapshot(own, request_id, context.now()))
    return {**plan, "request": request_id}


def _new_id(project: Project, request: Request) -> str:
    """Return the id for a new request: the client's, unless that is malformed or has been used."""
    chosen = request.query.get("id")
    is_used = point_requests.state_of(project.name, chosen, project.snapshot) is not None
    return chosen if re.fullmatch("[0-9a-f]{12}", chosen) and not is_used else secrets.token_hex(6)


async def _restore(context: Context, name: str, request: Request) -> Answer:
    """Ask for a restore. If the same one is open already, answer with that request."""
    target = request.query.get("point")
    is_other = target.partition("-")[0] in (REPLICA, BACKUP)
    project = _project(context, name, may_be_deleted=is_other)
    point = project.snapshot.get(RestorePoint, project.name, target)
    if point is None and is_other:
        return await _restore_other(context, project, request)
    if point is None or point not in reports.points_of(project):
        hint = f"`edgek project history {project.name}` lists them"
        raise NotFound(f'the project {project.name} has no restore point "{target}"', hint=hint)
    project_rights.require_restore(point, context.rights)
    _require_usable(context, project)
    discards = request.query.flag("discard")
    plan = restore_plan.of(point, project.snapshot)
    answer = reports.described_plan(project, point, plan)
    request_id = _request_under_way(context, project, point, plan, discards)
    new_id = _new_id(project, request)
    if not request_id and _checks_damage(request):
        await _require_whole(context, point, plan, new_id)
    if dry_run(request):
        answer = await _for_dry_run(answer, context, project, point, request, new_id)
    elif not request_id:
        return Reply.json(await _count_and_ask(answer, context, project, point, request, new_id))
    return Reply.json({**answer, "request": request_id})


async def _restore_other(context: Context, project: Project, request: Request) -> Answer:
    """Fetch a point of a replica or a backup, and ask for its restore."""
    from edgek.server.volumes import other_points, restore_other
    from edgek.server.volumes.answers import is_elsewhere

    snapshot = project.snapshot
    query = request.query
    project_rights.require_snapshot(project.name, context.rights)
    node = query.get("node") or context.config.node_name
    if is_elsewhere(context, request, node, "the restore"):
        return await forward.slow_answer_of(context, request, node)
    _require_usable(context, project)
    other, contents = await restore_other.source(
        context, project.name, query.get("point"), query.get("takenAt")
    )
    if fetched_points.lost_nodes(other, snapshot) or restore_other.is_deleted(other, snapshot):
        return await restore_other.bring_back(context, project, other, contents, request)
    if unfinished := restore_other.only_home(context, other, request):
        return unfinished
    point = fetched_points.planned(other, contents, snapshot)
    project_rights.require_restore(point, context.rights)
    discards = query.flag("discard")
    plan = restore_plan.of(point, snapshot)
    answer = restore_other.fetch_plan(project, other, point, plan)
    request_id = _request_under_way(context, project, point, plan, discards)
    new_id = _new_id(project, request)
    if not request_id and _checks_damage(request):
        if project.snapshot.find(point.key):  # It was fetched earlier.
            await _require_whole(context, point, plan, new_id)
        elif other.store == REPLICA:
            for claim in plan.claims:
                await other_points.replica_damage(context, other, new_id, claim)
    if dry_run(request):
        answer = await _for_dry_run(answer, context, project, point, request, new_id)
    if request_id or dry_run(request):
        return Reply.json({**answer, "request": request_id})

    async def fetch_and_ask() -> answers.RewindPlan:
        await _history(context, project)
        await other_points.fetch(context, other, point, new_id)
        await commit(context, fetched_points.create_point(point, contents, snapshot))
        return await _count_and_ask(answer, context, project, point, request, new_id)

    return await slow_answer(fetch_and_ask)


def _checks_damage(request: Request) -> bool:
    return not dry_run(request) or request.query.flag("damage")


async def _require_whole(
    context: Context, point: RestorePoint, plan: restore_plan.PointRestorePlan, new_id: str
) -> None:
    """Raise Conflict if the point is damaged, unless a person has accepted that."""
    from edgek.server.volumes import other_points

    project, name = point.key.namespace, point.key.name
    for claim in point.spec.claims:
        if claim.name in plan.claims:
            await other_points.damaged_paths(
                context, project, claim.name, claim.node, new_id, point=name
            )


async def _for_dry_run(
    plan: answers.RewindPlan,
    context: Context,
    project: Project,
    point: RestorePoint,
    request: Request,
    new_id: str,
) -> answers.RewindPlan:
    from edgek.server.native.recovery import missing_images

    if project.snapshot.find(point.key) and not reports.open_request(project, group_record.RESTORE):
        plan = await _with_files(plan, context, point, request, new_id)
    return await missing_images.added_to(plan, context, project, point)


async def _count_and_ask(
    plan: answers.RewindPlan,
    context: Context,
    project: Project,
    point: RestorePoint,
    request: Request,
    new_id: str,
) -> answers.RewindPlan:
    """Ask for the restore of a local point, unless another client has done so meanwhile."""
    plan = await _with_files(plan, context, point, request, new_id)
    present = restore_plan.of(point, project.snapshot)
    asked = _request_under_way(context, project, point, present, request.query.flag("discard"))
    if not asked:
        await _ask_restore(context, project, point, request, new_id)
    return {**plan, "request": asked or new_id}


async def _with_files(
    plan: answers.RewindPlan, context: Context, point: RestorePoint, request: Request, new_id: str
) -> answers.RewindPlan:
    from edgek.server.volumes import file_changes

    if not request.query.flag("files"):
        return plan
    claims = [claim["name"] for claim in plan["claims"]]
    return {**plan, "files": await file_changes.count(context, point, claims, new_id)}


def _request_under_way(
    context: Context,
    project: Project,
    point: RestorePoint,
    plan: restore_plan.PointRestorePlan,
    discards: bool,
) -> str:
    """Return the open request for this restore, or "". Raises Conflict if none may be made."""
    if under_way := reports.open_request(project, group_record.RESTORE):
        if under_way.target == point.key.name and (under_way.discards or not discards):
            return under_way.id
        command = f"edgek project restore {project.name}"
        hint = f"follow it with `{command} {under_way.target}`, or run `{command} --cancel`"
        state = _request_state(context, project, under_way.id)
        is_stuck = state["phase"] == group_record.REVERTING and state["remedy"]
        if not is_stuck:  # Otherwise the new restore takes its place.
            raise Conflict(f"a restore to {under_way.target} is under way", hint=hint)
    if plan.refusal:
        raise Conflict(f"nothing was changed: {plan.refusal}", hint=plan.remedy)
    return ""


async def _ask_restore(
    context: Context, project: Project, point: RestorePoint, request: Request, request_id: str
) -> None:
    """Store the request for a restore."""
    own = await _history(context, project)
    name = point.key.name
    writes = point_requests.ask_restore(
        own,
        request_id,
        context.now(),
        name,
        discards=request.query.flag("discard"),
        is_confirmed=request.query.flag("confirmed"),
    )
    await commit(context, writes)


async def _cancel(context: Context, project: Project, request: Request) -> answers.CancelledRestore:
    project_rights.require_snapshot(project.name, context.rights)
    under_way = reports.open_request(project, group_record.RESTORE)
    if under_way is None:
        raise Conflict(f"no restore of {project.name} is under way")
    if _request_state(context, project, under_way.id)["phase"] == group_record.REVERTING:
        hint = f"follow it with `edgek project restore {project.name} {under_way.target}`"
        raise Conflict("it is too late to cancel: the data is being replaced", hint=hint)
    if not dry_run(request):
        own = await _history(context, project)
        await commit(context, point_requests.cancel(own, under_way.id))
    return {"project": project.name, "request": under_way.id}


def _request_state(context: Context, project: Project, request_id: str) -> answers.RequestProgress:
    progress = point_requests.state_of(project.name, request_id, project.snapshot)
    if progress is None:
        hint = f"`edgek project history {project.name}` shows what was done"
        raise NotFound(f"{project.name} no longer has that request", hint=hint)
    return reports.request_item(project, progress, context.now())


def _require_usable(context: Context, project: Project) -> None:
    """Raise an error unless this host knows the present state, and the project can have points."""
    snapshot = project.snapshot
    if snapshot.presence.behind or hosts.awaits_members(snapshot, context.config):
        raise Unavailable("this host is catching up with the others", hint="try again in a moment")
    namespace = snapshot.get(Namespace, "", project.name)
    if namespace and namespace.metadata.deletion_timestamp:
        raise Conflict(f"the namespace {project.name} is being deleted")


async def begin_history(context: Context, project: str) -> None:
    """Create the project's history if there is none."""
    try:
        await commit(context, versions.create_history(project, context.cache.snapshot))
    except AlreadyExists:  # A controller or another request came first.
        await caught_up(context)


async def _history(context: Context, project: Project) -> ProjectHistory:
    """Return the project's history, and create it first if there is none."""
    await begin_history(context, project.name)
    own = history.of(project.name, context.cache.snapshot)
    if own is None:
        raise Conflict(f"the history of {project.name} has just changed", hint="try again")
    return own
