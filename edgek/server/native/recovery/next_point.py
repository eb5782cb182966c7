"""What a command asks before a restore point is taken, below /apis/edgek.dev/v1/data.

GET next-point?namespace=                   what the point would cover and lack
    [&take=true&workload=KIND/NAME...]      the same once the newer images are taken
GET point-size?namespace=&node=&claim=...   what one node would write, and whether that fits
    [&request=ID]                           keeps the findings for that request: see `measured.py`
GET unportable?namespace=&node=&claim=      the metadata that a copy or a move of it would drop
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from edgek.api.document import Document
from edgek.api.meta import Object, ObjectKey
from edgek.controllers.access import powers
from edgek.controllers.access.authorizer import Access
from edgek.errors import BadRequest
from edgek.projects.updates.attempts import coverage
from edgek.server.context import Context, caught_up
from edgek.server.http.messages import Answer, Reply, Request
from edgek.server.http.slow_answer import slow_answer
from edgek.server.native.insight import DATA_KINDS, may_see_data
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.status.explain.updates import next_point


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    project = request.query.get("namespace")
    if not project:
        raise BadRequest("describe a restore point: the query needs namespace=NAME")
    for kind in DATA_KINDS:
        context.require("list", ObjectKey(kind, project, ""))
    await caught_up(context)
    if route.rest != ("next-point",):
        return await _measure(context, request, project, route.rest[0])
    changed: Sequence[Object] = ()
    if request.query.flag("take"):
        from edgek.server.native import image_updates

        changed = image_updates.taking(context, request).updated
    return Reply.json(next_point.describe(project, context.cache.snapshot, changed))


def of_apply(context: Context, objects: Sequence[Object]) -> dict[str, object]:
    """Describe the old versions that an apply puts back during a probation, and the points that it
    would lead to, as far as the client may see those."""
    snapshot = context.cache.snapshot
    points = next_point.of_apply(objects, snapshot, context.now())
    return {
        "withdrawals": list(next_point.withdrawals(objects, snapshot, context.now())),
        "nextPoints": [point for point in points if may_see_data(context, point["project"])],
    }


async def _measure(context: Context, request: Request, project: str, what: str) -> Answer:
    """Measure the named claims on their node. The answer names folders, as `volume du` does."""
    from edgek.server.volumes.answers import is_elsewhere
    from edgek.storage.operations import lookup, point_size
    from edgek.storage.operations.context import node_volumes

    names = request.query.all("claim")
    node = request.query.get("node", context.config.node_name)
    if context.rights is not None and not context.rights.is_administrator:
        for name in names:
            key = ObjectKey("PersistentVolumeClaim", project, name)
            context.rights.require(Access.to("get", key, "files"))
            powers.refuse(key, context.rights)
    if is_elsewhere(context, request, node, f"the data of {project}"):
        return forward.stream(context, request, node)
    volumes = await node_volumes(context)
    snapshot = context.cache.snapshot

    async def unportable() -> Document:
        key = ObjectKey("PersistentVolumeClaim", project, request.query.get("claim"))
        return {"skipped": await volumes.points.unportable(lookup.volume(snapshot, key))}

    if what == "unportable":
        return await slow_answer(unportable)
    covered = coverage.of(project, snapshot).claims
    claims = [claim for claim in covered if claim.name in names and claim.volume.node() == node]
    findings = volumes.findings.of(request.query.get("request"))
    return await slow_answer(partial(point_size.measure, volumes, claims, snapshot, findings))
