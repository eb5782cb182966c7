"""The routes of `edgek project move`, at /apis/edgek.dev/v1/projects/NAME/move, for administrators.

POST ?node=[&path=&bandwidth=&granted=&dryRun=]  asks for the move, and answers with its plan
POST ?claim=&target=[&dryRun=]                   follows the link that has replaced a claim's folder
GET  ?node=[&path=]                              how far the move to that place is
DELETE [?dryRun=]                                cancels the move

`granted` makes a dry run assume that the target has all the grants that it will get.
`outline` only describes the move, and refuses nothing. With `inPlace=renamed` or `inPlace=found`,
the folder is at the path already, and nothing is copied. A path alone means the project's own node.
"""

from __future__ import annotations

import posixpath
import secrets
from collections.abc import Iterator
from pathlib import Path

from edgek.api.answers import moves as answers
from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.meta import ObjectKey
from edgek.api.podspec.devices import is_device
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import folders, replicas
from edgek.controllers.claims.space import data_bytes, report_on
from edgek.controllers.storage import losses, move, places
from edgek.errors import BadRequest, Conflict, NotFound, Unavailable
from edgek.host.mounts.folders import Folders
from edgek.network.bandwidth import bandwidth
from edgek.projects.project import Project, every_project
from edgek.projects.recovery import move_plan, moved_pods, new_home, renaming
from edgek.projects.recovery.move_plan import ClaimsMovePlan, ClaimToMove
from edgek.projects.wording import has_compose
from edgek.server.context import Context, caught_up, commit, dry_run
from edgek.server.http.messages import Answer, Reply, Request
from edgek.server.retries import with_retries
from edgek.server.routes import ApiRoute
from edgek.status.reports import project_reports as reports
from edgek.storage.operations.move import await_sizes


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    await caught_up(context)
    project = route.rest[0]
    snapshot = context.cache.snapshot
    if project not in reports.names(snapshot):
        raise NotFound(f'there is no project "{project}"', hint="`edgek project list` lists them")
    if request.method == "DELETE":
        return Reply.json(await _cancel(context, project, request))
    if request.method == "POST" and request.query.get("claim"):
        return Reply.json(await _follow_link(context, project, request))
    node, path = request.query.get("node"), request.query.get("path")
    if path and not node and not (node := move_plan.host_of(project, snapshot)):
        raise BadRequest(f"{project} is not on one host", hint=f"name one, as in NODE:{path}")
    if not node or (path and not path.startswith("/")) or path.startswith("//") or "\0" in path:
        raise BadRequest("expected a node, and perhaps an absolute path")
    plan = move_plan.of(project, node, path, snapshot)
    if request.method == "GET":
        return Reply.json(_state(plan, snapshot, context.now()))
    if request.query.flag("outline"):
        return Reply.json(_described(plan, snapshot))
    if not request.query.get("inPlace"):
        await await_sizes(context, [part.volume for part in plan.moving()])

    async def plan_and_start() -> answers.MovePlan:
        return await _start(context, move_plan.of(project, node, path, snapshot), request)

    return Reply.json(await with_retries(context, plan_and_start))


async def _follow_link(context: Context, project: str, request: Request) -> dict[str, str]:
    target = request.query.get("target")
    if "\0" in target or target == "/" or target != posixpath.normpath(f"/{target.lstrip('/')}"):
        raise BadRequest("expected the absolute path of a folder")
    key = ObjectKey("PersistentVolumeClaim", project, request.query.get("claim"))

    async def plan_and_commit() -> None:
        writes = renaming.follow_link(key, target, context.cache.snapshot, context.now())
        if not dry_run(request):
            await commit(context, writes)

    await with_retries(context, plan_and_commit)
    return {"path": target}


async def _start(context: Context, plan: ClaimsMovePlan, request: Request) -> answers.MovePlan:
    """Ask for the move, unless it is under way or done. Raises Conflict."""
    snapshot = context.cache.snapshot
    if snapshot.presence.behind:
        raise Unavailable("this host is catching up with the others", hint="try again in a moment")
    try:
        limit = bandwidth(request.query.get("bandwidth"))
    except ValueError as error:
        raise BadRequest(f"bandwidth: {error}") from None
    answer = _described(plan, snapshot)
    if how := request.query.get("inPlace"):
        renaming.check(plan, snapshot)
        if not dry_run(request):
            renamed = renaming.writes(plan, snapshot, context.now(), is_found=how != "renamed")
            await commit(context, [*renamed])
        has_replicas = any(_replicas_inside(plan, snapshot))
        return {**answer, "claims": [], "staying": [], "hasReplicas": has_replicas}
    if busy := move_plan.moving_volumes(plan.project, snapshot):
        _require_same_place(plan, busy[0])
        return {**answer, "state": "UnderWay"}
    has_grants = request.query.flag("granted") or not dry_run(request)
    move_plan.check_start(plan, snapshot, has_grants=has_grants)
    strays = moved_pods.replace_strays(plan, snapshot, context.now(), context.config.node_name)
    if plan.is_done(snapshot):
        if not strays:
            return {**answer, "state": "Done"}
        answer = {**answer, "path": "", "formerPath": ""}  # Only pods move, and no folder.
    if not dry_run(request):
        asked = plan.as_move(secrets.token_hex(4), context.now(), limit)
        volumes = [part.volume for part in plan.moving()]
        writes = move.request(asked, volumes) or plan.following(snapshot)
        await commit(context, [*writes, *strays])
    return answer


def _require_same_place(plan: ClaimsMovePlan, volume: PersistentVolume) -> None:
    """Raise Conflict unless the volume's move has the plan's target."""
    running = move.move_of(volume)
    node, path = (running.node, running.path) if running else (volume.node(), "")
    path = path or plan.change.former_path
    if (node, path) != (plan.change.node, plan.change.path):
        cancel = f", or run `edgek project move {plan.project} --cancel`" if running else ""
        place = f"{node}:{path}" if path else node
        raise Conflict(f"{plan.project} is being moved to {place}", hint=f"wait for that{cancel}")


async def _cancel(context: Context, project: str, request: Request) -> answers.Destination:
    snapshot = context.cache.snapshot
    busy = move_plan.moving_volumes(project, snapshot)
    running = next(filter(None, map(move.move_of, busy)), None)
    if running is None:
        late = "it is too late to cancel: the data is being put in place"
        raise Conflict(late if busy else f"no move of {project} is under way")
    if not dry_run(request):
        await commit(context, move.cancel(running, snapshot))
    return {"project": project, "node": running.node, "path": running.path}


def _described(plan: ClaimsMovePlan, snapshot: Snapshot) -> answers.MovePlan:
    change = plan.change
    leaving = plan.leaving()
    points = snapshot.list(RestorePoint, plan.project)
    elsewhere = [p for p in points if any(claim.node != change.node for claim in p.spec.claims)]
    keys = (part.claim.key for part in plan.moving() if part.claim.key.name in leaving)
    answer: answers.MovePlan = {
        "project": plan.project,
        "node": change.node,
        "path": change.path,
        "formerNodes": sorted(change.former_nodes),
        "formerPath": change.former_path,
        "claims": [_claim_item(part, plan, snapshot) for part in plan.moving()],
        "folders": [
            change.relocated(part.claim.folder())
            for part in plan.parts
            if part.directory and not part.why_it_stays
        ],
        "staying": list(_staying(plan, snapshot)),
        "pointsLeft": [point.key.name for point in elsewhere] if leaving else [],
        "hasReplicas": any(replicas.replicas_of(key, snapshot) for key in keys),
        "addresses": list(moved_pods.address_changes(plan, snapshot)),
        "state": "New",
    }
    if renaming.is_possible(plan, snapshot):
        times = [point.spec.taken_at for point in points]
        times += (it.status.copy.time for it in _replicas_inside(plan, snapshot) if it.status.copy)
        answer["inPlace"] = {
            "folders": [part.claim.folder() for part in renaming.parts_inside(plan)],
            "withFiles": list(renaming.folders_with_files(plan, snapshot)),
            "otherUser": renaming.other_user(plan, snapshot),
            "savedAt": max((time.timestamp() for time in times if time), default=None),
        }
    return answer


def _replicas_inside(plan: ClaimsMovePlan, snapshot: Snapshot) -> Iterator[VolumeReplica]:
    for part in renaming.parts_inside(plan):
        yield from replicas.replicas_of(part.claim.key, snapshot)


def _claim_item(part: ClaimToMove, plan: ClaimsMovePlan, snapshot: Snapshot) -> answers.MovedClaim:
    volume = part.volume
    folder = plan.change.relocated(part.claim.folder())
    known = [v for v in claims.every_volume_of(part.claim, snapshot) if v.is_folder()]
    former = {v.key.name for v in known if (v.node(), v.data_path()) == (plan.change.node, folder)}
    return {
        "name": part.claim.key.name,
        "node": volume.node(),
        "sizeBytes": data_bytes(volume, snapshot),
        "folder": folder,
        "oldFolder": volume.data_path() if volume.is_folder() else "",
        "returns": bool(former),
        "hasLostWrites": any(loss.copy in former for loss in losses.of(part.claim)),
    }


def _staying(plan: ClaimsMovePlan, snapshot: Snapshot) -> Iterator[answers.StayingPlace]:
    """Yield the places that cannot follow, each with the workloads that use it."""
    workloads = Project(plan.project, snapshot).workloads()
    for part in plan.parts:
        if part.why_it_stays and not part.is_at(plan.change.node):
            name = part.claim.key.name
            users = [
                workload.key.name
                for workload in workloads
                for volume in new_home.template_of(workload).spec.volumes
                if volume.persistent_volume_claim
                and volume.persistent_volume_claim.claim_name == name
            ]
            yield {"kind": "claim", "name": name, "why": part.why_it_stays, "workloads": users}
    by_path = dict[str, list[str]]()
    for workload in workloads:
        for path in new_home.stranded_paths(workload, plan.change, plan.leaving()):
            by_path.setdefault(path, []).append(workload.key.name)
    for path, users in sorted(by_path.items()):
        if is_device(path) or not places.is_system(path):
            yield {
                "kind": "device" if is_device(path) else "path",
                "name": path,
                "newPath": plan.change.relocated(path),
                "workloads": users,
            }


def _old_folders(plan: ClaimsMovePlan, snapshot: Snapshot) -> Iterator[answers.OldFolder]:
    """Yield the stale folders that are still there, each with its grant if nothing needs that.

    One that has writes which the claim lacks, or may have them, is not offered for removal."""
    for part in plan.parts:
        with_losses = {loss.copy for loss in losses.of(part.claim)}
        for old in folders.stale(part.claim, snapshot):
            is_examined = pv.WRITTEN_AT in old.metadata.annotations
            if old.key.name in with_losses or not is_examined:
                continue
            node = snapshot.get(Node, "", old.node())
            report = report_on(node, old) if node else None
            is_unused = not folders.why_fixed(old, snapshot)
            if node and is_unused and not (report and report.problem):
                grant = Folders(node.status.grants).holding(Path(old.data_path()))
                is_needed = grant and (
                    grant.has_replicas or _is_used(grant.path, old.node(), snapshot)
                )
                unneeded = str(grant.path) if grant and not is_needed else ""
                yield {"node": old.node(), "path": old.data_path(), "grant": unneeded}


def _is_used(top: Path, node: str, snapshot: Snapshot) -> bool:
    """Return whether any claim or workload may have a path in a node's granted folder."""
    volumes = snapshot.indexed(PersistentVolume, "node", node)
    paths = [volume.path() for volume in volumes if not claims.is_superseded(volume, snapshot)]
    workloads = (each for project in every_project(snapshot) for each in project.workloads())
    specs = [new_home.template_of(each).spec for each in workloads]
    specs = [spec for spec in specs if new_home.pinned_node(spec) in ("", node)]
    specs += (pod.spec for pod in snapshot.on_node(node))
    paths += (v.host_path.path for spec in specs for v in spec.volumes if v.host_path)
    return any(Path(path).is_relative_to(top) for path in paths)


def _state(plan: ClaimsMovePlan, snapshot: Snapshot, now: float) -> answers.MoveProgress:
    noun = "host" if has_compose(snapshot, plan.project) else "node"
    moving = move_plan.moving_volumes(plan.project, snapshot)
    states = [move.state(volume, snapshot, noun) for volume in moving]
    progress, is_stalled = max(states, key=lambda state: state[1], default=("", False))
    volumes = [part.volume for part in plan.parts]
    failed = next(filter(None, (move.move_of(v, pv.MOVE_FAILED) for v in volumes)), None)
    is_done = not states and plan.is_done(snapshot)
    notes = list(filter(None, (folders.placed_note(v, snapshot) for v in volumes)))
    return {
        "progress": progress,
        "stalled": is_stalled,
        "done": is_done,
        "failure": failed.failure if failed else "",
        "notes": notes,
        "oldFolders": list(_old_folders(plan, snapshot)) if is_done else [],
        "unready": list(reports.unready(Project(plan.project, snapshot), now)) if is_done else [],
    }
