"""Counts the files that a restore brings back, changes and removes, on the nodes of its data."""

from __future__ import annotations

import logging
from collections.abc import Collection

import orjson

from edgek.api.answers.projects import FileChanges
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.meta import ObjectKey
from edgek.controllers.access import project_rights
from edgek.errors import EdgekError, Forbidden
from edgek.projects.updates.attempts import coverage
from edgek.server.context import Context
from edgek.server.http.messages import Call, Query
from edgek.server.streams import forward
from edgek.storage.operations import lookup
from edgek.storage.operations.context import node_volumes
from edgek.util import progress

log = logging.getLogger(__name__)

ANSWER_BYTES_MAX = 1 << 20


async def count(
    context: Context, point: RestorePoint, claims: Collection[str], request_id: str
) -> FileChanges | None:
    """Return the sum for these claims of a local point, or None if a node cannot tell. That
    hinders no restore, which explains any real problem itself."""
    project, name = point.key.namespace, point.key.name
    total = FileChanges(back=0, changed=0, gone=0, first={})
    for claim in (claim for claim in point.spec.claims if claim.name in claims):
        path = f"/apis/edgek.dev/v1/projects/{project}/replica/{claim.name}/changes"
        try:
            with progress.step("Comparing the files"):
                if claim.node == context.config.node_name:
                    part = await count_here(context, project, claim.name, name, request_id)
                else:
                    call = Call("GET", path, Query((("point", name), ("request", request_id))))
                    body = await forward.fetch(context, call, claim.node, ANSWER_BYTES_MAX)
                    part = orjson.loads(body)
        except (EdgekError, OSError) as error:
            log.info(
                "restore.not_compared project=%s claim=%s error=%r", project, claim.name, error
            )
            return None
        for kind in ("back", "changed", "gone"):
            total[kind] += part[kind]
        total["first"] = part["first"] | total["first"]
    return total


async def count_here(
    context: Context, project: str, claim: str, point: str, request_id: str
) -> FileChanges:
    """Compare a claim on this node. Only a client that may read its files gets any names."""
    snapshot = context.cache.snapshot
    volume = lookup.volume(snapshot, ObjectKey(PersistentVolumeClaim.KIND, project, claim))
    left_out = coverage.sub_folders(claim, coverage.left_out(project, snapshot))
    local = await node_volumes(context)
    survey = await local.rewinds.survey(volume, point, left_out, local.findings.of(request_id))
    found = survey["changes"]
    try:
        if context.rights is not None:
            project_rights.require_claim("get", project, claim, context.rights)
    except Forbidden:
        return {**found, "first": {}}
    place = f"{volume.path()}/" if volume.is_folder() else f"{claim}:"
    return {**found, "first": {kind: place + path for kind, path in found["first"].items()}}
