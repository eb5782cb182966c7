"""Plans and begins the restore of a project from a point in a replica or a backup."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.answers.projects import BringBackPlan, NeedsHome, RewindPlan
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import replicas
from edgek.controllers.storage import replica_points
from edgek.errors import Conflict
from edgek.projects.project import Project
from edgek.projects.recovery import failover, fetched_points
from edgek.projects.recovery.fetched_points import BACKUP, Contents, OtherPoint
from edgek.projects.updates.points import restore_plan
from edgek.projects.updates.records import versions
from edgek.server.context import Context, dry_run
from edgek.server.http.messages import Answer, Reply, Request
from edgek.server.http.slow_answer import slow_answer
from edgek.server.volumes import other_points as stores
from edgek.status.reports import project_reports as reports
from edgek.storage.operations import lost_host, other_points


async def source(
    context: Context, project: str, name: str, taken_at: str
) -> tuple[OtherPoint, Contents]:
    """Return the named point. Raises Conflict unless it is of `taken_at`, if that is given."""
    other, contents = await stores.read(context, await stores.find(context, project, name))
    if taken_at not in ("", reports.other_item(other, context.cache.snapshot)["takenAt"]):
        raise other_points.renewed()
    if other.store == BACKUP:
        other = await other_points.measured(context, other)
    return other, contents


def is_deleted(other: OtherPoint, snapshot: Snapshot) -> bool:
    """Return whether the project has none of the point's claims any more."""
    claims = snapshot.list(PersistentVolumeClaim, other.project)
    return not any(claim.key.name in other.parts for claim in claims)


def fetch_plan(
    project: Project, other: OtherPoint, point: RestorePoint, plan: restore_plan.PointRestorePlan
) -> RewindPlan:
    """Say what the restore would rewind, once the point has been fetched as `point`."""
    answer = reports.described_plan(project, point, plan)
    local = answer["point"]
    item = reports.other_item(other, project.snapshot)
    item.update({"versions": local["versions"], "lacks": local["lacks"]})
    item["standing"] = local["standing"]
    nodes = [] if project.snapshot.find(point.key) else list(filter(None, local["nodes"]))
    notes = answer["notes"]
    if any(not claim.uid for claim in point.spec.claims):
        notes.append("to get a deleted claim back too, apply the project first, and repeat this")
    return {**answer, "point": item, "fetch": {"nodes": nodes, "point": point.key.name}}


def only_home(context: Context, other: OtherPoint, request: Request) -> Answer | None:
    """Answer for a project that was brought back by a command which did not finish, or return None.

    To restore it once more would rewind what it has written since."""
    node = context.config.node_name
    if not lost_host.lacks_only_home(other, node, context.cache.snapshot):
        return None
    if not dry_run(request):
        hint = f"run: edgek project move {other.project} {node}"
        raise Conflict(f"{other.project} is back already, but has no home yet", hint=hint)
    return Reply.json(NeedsHome(project=other.project, needsHomeOn=node))


async def bring_back(
    context: Context, project: Project, other: OtherPoint, contents: Contents, request: Request
) -> Answer:
    """Answer for a project that is deleted or whose host is lost, and bring the latter back."""
    plan = _bring_back_plan(context, project, other, contents)
    if dry_run(request):
        return Reply.json(plan)
    if plan["isDeleted"]:  # Its folder and grants need root.
        hint = f"run: edgek project restore {project.name} {other.name}"
        raise Conflict(f"{project.name} has been deleted", hint=hint)
    if plan["mayBeRunning"] and not request.query.flag("force"):
        raise Conflict(
            f"nothing was changed: node {plan['mayBeRunning'][0]} may still run {project.name}",
            hint="make sure that it is switched off, then repeat this with --force",
        )

    async def work() -> BringBackPlan:
        await lost_host.run(
            await stores.own_share(context, other), contents, request.query.get("path")
        )
        return plan

    return await slow_answer(work)


def _bring_back_plan(
    context: Context, project: Project, other: OtherPoint, contents: Contents
) -> BringBackPlan:
    """Say how the project would come back on this node. Raises Conflict if it cannot."""
    snapshot = project.snapshot
    lost = fetched_points.lost_nodes(other, snapshot)
    if other.store != BACKUP:
        message = f"nothing was changed: the data of {project.name} is out of reach"
        raise Conflict(
            message, hint=f"to go on from the replica, {_replica_remedy(other, snapshot)}"
        )
    is_gone = is_deleted(other, snapshot)
    claims = lost_host.claims_of(other, context.config.node_name, snapshot)
    if is_gone:
        saved = contents.objects.list(PersistentVolumeClaim, project.name)
        claims = [claim for claim in saved if claim.key.name in other.parts]
    names = [claim.key.name for claim in claims]
    present = versions.present(project.name, snapshot)
    older = failover.older_versions(project.name, names, contents.workloads, snapshot)
    (item,) = reports.history_of(project, context.now(), [other])["otherItems"]
    images = reports.images_of(project.name, contents.workloads)
    return {
        "project": project.name,
        "point": {**item, "versions": images, "lacks": list(contents.lacks)},
        "node": context.config.node_name,
        "isDeleted": is_gone,
        "lostNodes": lost,
        "mayBeRunning": [member.key.name for member in lost_host.may_be_running(other, snapshot)],
        "claims": [{"name": claim.key.name, "folder": claim.folder()} for claim in claims],
        "intactClaims": sorted(lost_host.intact(other, snapshot)),
        "changes": [reports.change(key, present[key], older[key]) for key in older],
        "notes": [] if is_gone else list(_notes(other, snapshot)),
        "request": "",
    }


def _notes(other: OtherPoint, snapshot: Snapshot) -> Iterator[str]:
    """Say what the project lacks once it is back, and whether its replica is the better copy."""
    project = other.project
    for name, volume in fetched_points.volumes_of(project, snapshot).items():
        if name not in other.parts and fetched_points.is_lost(volume, snapshot):
            command = f"edgek volume recover {project}/{name}"
            yield f"the claim {name} is not in the point, and its services wait for `{command}`"
    replica = replica_points.best(project, snapshot)
    if replica and replica.is_usable and replica.time > other.taken_at:
        remedy = _replica_remedy(other, snapshot)
        yield f"its replica on node {replica.node} is newer; to go on from that, {remedy}"
    yield from restore_plan.backup_notes(project, snapshot)


def _replica_remedy(other: OtherPoint, snapshot: Snapshot) -> str:
    for node in fetched_points.lost_nodes(other, snapshot):
        if replicas.is_lost(node, snapshot):
            return f"run `edgek node failover {node}`"
    return "follow `edgek status`"
