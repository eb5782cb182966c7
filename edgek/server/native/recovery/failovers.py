"""The route of `edgek node failover`, /apis/edgek.dev/v1/failovers/NODE. Any member serves it.

POST [?dryRun=&keep=&homes=&id=]  records that the node is off, and orders its projects' failover
GET                               how far each project is, and which node has each claim

`keep` has the claims that stay, as NAMESPACE/NAME, and `homes` the projects whose folders are
prepared on the node with their copies. Both are lists with commas. A replica is checked only once
for all requests with the same `id`, and for their orders.
"""

from __future__ import annotations

import os
from collections.abc import Sequence

import orjson

from edgek.api.answers.failovers import Failover, ProjectFailover
from edgek.api.cluster import Member
from edgek.api.pod import Pod
from edgek.api.stored import failovers
from edgek.api.stored.failovers import Order
from edgek.cluster.cache import hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.claims import replicas
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import switch
from edgek.errors import Conflict, EdgekError, NotFound
from edgek.server.context import Context, caught_up, commit, dry_run
from edgek.server.http.messages import Answer, Call, Query, Reply, Request
from edgek.server.retries import with_retries
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.status.reports import failover_reports as reports
from edgek.storage.operations.replicas import require_current
from edgek.util.classes import evolve

PLAN_BYTES = 4 << 20  # at most, in the answer of another node
ID_CHARS_MAX = 64


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    await caught_up(context)
    (lost,) = route.rest
    snapshot = context.cache.snapshot
    if snapshot.get(Member, "", lost) is None and not hosts.is_removed(lost, snapshot):
        raise NotFound(f"there is no node {lost}", hint="`edgek members` lists them")
    if request.method == "GET":
        nodes = reports.claim_nodes(snapshot)
        return Reply.json(_progress(context, lost, []) | {"claimNodes": nodes})
    await require_current(context.cache, context.config.node_name)
    _require_lost(context, lost)
    orders = []
    items = []
    keep = request.query.get("keep").split(",")
    homes = request.query.get("homes").split(",")
    request_id = request.query.get("id")[:ID_CHARS_MAX] or os.urandom(6).hex()
    for node, planned in list(reports.planned(lost, snapshot, context.now(), keep)):
        order = evolve(planned, request=request_id)
        items.append(await _checked(context, request, node, order))
        if not items[-1]["problem"]:
            orders.append((node, evolve(order, has_home=order.project in homes)))
    if dry_run(request):
        return Reply.json(_progress(context, lost, items))
    await with_retries(context, lambda: _commit(context, lost, orders))
    answer = _progress(context, lost, [item for item in items if item["problem"]])
    return Reply.json({**answer, "switchedOff": True})


async def _commit(context: Context, lost: str, orders: Sequence[tuple[str, Order]]) -> None:
    _require_lost(context, lost)
    await commit(context, _record(lost, orders, context.cache.snapshot))


def _require_lost(context: Context, lost: str) -> None:
    """Raise Conflict unless the node is out of reach."""
    snapshot = context.cache.snapshot
    me = context.config.node_name
    if lost == me:
        raise Conflict(f"{lost} is this host", hint="name the host that has died")
    if not replicas.is_lost(lost, snapshot):
        if snapshot.presence.unheard and not snapshot.presence.away:
            message = f"this host has just started, and is still looking for {lost}"
            raise Conflict(message, hint="try again in ten seconds")
        raise Conflict(
            f"node {lost} is reachable, so nothing was changed",
            hint=f"to move a project without any loss, run `edgek project move PROJECT {me}`; "
            f"if {lost} has just died, try again in a few seconds",
        )


async def _checked(context: Context, request: Request, node: str, order: Order) -> ProjectFailover:
    """Return the order's item in the plan, after the node with the copies has looked at them."""
    snapshot = context.cache.snapshot
    task = context.replicas()
    if node != context.config.node_name and (item := await _asked(context, request, node, order)):
        return item
    if node != context.config.node_name or task is None:
        return reports.plan_item(node, order, (), snapshot)
    try:
        found = await task.examine(order)
    except EdgekError as error:
        item = reports.plan_item(node, evolve(order, problem=error.message), (), snapshot)
        if "damage" in error.facts:
            item.update({"damage": error.facts, "lines": [error.hint]})
        return item
    item = reports.plan_item(node, evolve(order, taken_at=found.taken_at), found.ran, snapshot)
    return {**item, "fillsFolders": found.fills_folders, "onlyRenames": found.only_renames}


async def _asked(
    context: Context, request: Request, node: str, order: Order
) -> ProjectFailover | None:
    """Return the order's item in the plan of the node with the copies. Without an answer, that node
    still checks the order when it gets it."""
    if request.peer.node or context.remote is None:
        return None
    query = Query((("dryRun", "All"), ("keep", request.query.get("keep")), ("id", order.request)))
    try:
        answer = await forward.fetch(context, Call("POST", request.path, query), node, PLAN_BYTES)
    except EdgekError:
        return None
    items = orjson.loads(answer)["projects"]
    return next((i for i in items if (i["project"], i["node"]) == (order.project, node)), None)


def _record(lost: str, orders: Sequence[tuple[str, Order]], snapshot: Snapshot) -> list[Write]:
    """Return the commit with the person's word and the orders, which replace unfinished ones.
    It also removes the node's pods that have no data."""
    writes = list[Write]()
    for member in snapshot.list(Member):
        marks: dict[str, str | None] = {
            old.key: None
            for old in failovers.orders_of(member)
            if old.lost == lost and not old.is_done
        }
        if member.key.name == lost and not member.metadata.deletion_timestamp:
            marks[failovers.SWITCHED_OFF] = member.spec.node_id
        for node, order in orders:
            marks |= order.annotations() if node == member.key.name else {order.key: None}
        writes += edit(member, with_annotations(member, marks))
    return [*writes, *switch.replace(filter(_is_interchangeable, snapshot.on_node(lost)))]


def _is_interchangeable(pod: Pod) -> bool:
    """Return whether any other pod of its Deployment can stand for this one. It would otherwise
    stay Unknown for as long as its host is off."""
    owner = pod.metadata.controller_ref()
    has_paths = any(volume.host_path for volume in pod.spec.volumes)
    return owner is not None and owner.kind == "ReplicaSet" and not (pod.claim_names() or has_paths)


def _progress(context: Context, lost: str, planned: list[ProjectFailover]) -> Failover:
    """Return the answer with these items, and with the recorded orders of other projects."""
    snapshot = context.cache.snapshot
    listed = {item["project"] for item in planned}
    items = [
        reports.progress_item(node, order, snapshot, context.now())
        for node, order in reports.recorded(lost, snapshot)
        if order.project not in listed
    ]
    return reports.document(lost, [*planned, *items], snapshot)
