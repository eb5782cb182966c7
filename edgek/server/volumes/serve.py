"""The routes below /apis/edgek.dev/v1/volumes. The query names a `namespace` and a `claim`, or a
`volume`.

GET  status                         claims, volumes and the nodes' free space
GET  ls|du|download|upload|rm|chown a WebSocket to `storage/file_access.py`; chown may name a `pod`
POST move?node=&bandwidth=          moves the claim; GET follows it, POST move/cancel ends it
GET  trash                          the trash and the orphaned directories of all nodes
DELETE trash?node=&directory=&entry=    removes one of those
POST restore?node=&entry=           makes one of those the volume of the claim
POST resume                         starts the pods without hearing the nodes of the replicas
POST accept-damage?node=&damage=    a person goes on with the damaged copy that a refusal has named
GET  snapshots                      those of a claim or a namespace, from all nodes
POST check[?timeout=]               checks the snapshots and the replicas of all nodes now
GET  recover[?backups=false]        the copies, best first, and the nodes that did not answer
GET  import                         a WebSocket; the query may have `replace`, `uid`, `gid`,
    `bandwidth` and `archiveBytes`, and for a new claim `node`, `size` and `storageClass`

These are answered with any number of "progress" records, for an export with "snapshot" and "data",
and then with "done" or "error". `node` is that of the copy. `freeze` limits the freeze in seconds.

POST recover?from=&force=           goes on from a copy; for `empty`, `node` is optional
POST|DELETE snapshot?snapshot=      takes or deletes one
POST clone?to=[&snapshot=]          makes a new claim
GET  export[?snapshot=&offset=]     a tar archive; of these, only it takes a `volume`
"""

from __future__ import annotations

from functools import partial
from math import inf

import orjson
import trio

from edgek.api.cluster import Member
from edgek.api.copies import EMPTY
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Document
from edgek.controllers.claims import known_copies
from edgek.errors import BadRequest, Conflict, NotFound, PeerUnavailable, Unavailable, UnknownRoute
from edgek.server.context import Context, caught_up
from edgek.server.http.messages import Answer, Query, Reply, Request, Send, Stream
from edgek.server.rest.events import cluster_events
from edgek.server.retries import with_retries
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.server.volumes import answers, sessions
from edgek.server.volumes.answers import Records, claim_of, is_elsewhere, recorded, subject_of
from edgek.storage.file_access import VERBS
from edgek.storage.operations import lookup, move, snapshots, status, trash
from edgek.storage.operations.context import Items, Others, gather, is_administrator, node_volumes

ANSWER_BYTES_MAX, REPLICA_BYTES_MAX, RECORD_BYTES_MAX = 4 << 20, 65_536, 1 << 20


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    await caught_up(context)
    query = request.query
    match request.method, route.rest:
        case "GET", ("status",):
            return Reply.json(_status(context, query))
        case ("GET" | "POST", ("move",)) | ("POST", ("move", "cancel")):
            return Reply.json(await _move(context, request, cancel="cancel" in route.rest))
        case "GET", ("trash",):
            return Reply.json(await trash.listing(context, _others(context, request)))
        case ("DELETE", ("trash",)) | ("POST", ("restore",)):
            return await _entry(context, request)
        case "POST", ("resume",):
            return await _resume(context, request)
        case "POST", ("check",):
            return Reply.json(await _check(context, request))
        case "POST", ("accept-damage",):
            return await _accept_damage(context, request)
        case "GET" | "POST", ("recover",):
            return await _recover(context, request)
        case "GET", ("snapshots",):
            claim, others = query.get("claim"), _others(context, request)
            if claim and not request.peer.node:
                lookup.claim(context.cache.snapshot, claim_of(query))
            namespace = query.get("namespace") or ("default" if claim else "")
            return Reply.json(await snapshots.listing(context, others, namespace, claim))
        case ("POST", ("snapshot" | "clone",)) | ("GET", ("export",)):
            return await _snapshot(context, request, route.rest[0])
        case "DELETE", ("snapshot",):
            return await _snapshot(context, request, "snapshot")
        case "GET", ("import",):
            return await sessions.import_(context, request)
        case "GET", (verb,) if verb in VERBS:
            return await sessions.access(context, request, verb)
    raise UnknownRoute()


def _others(context: Context, request: Request) -> Others:
    """Each other member gets the same request, and answers for itself."""

    async def ask(node: str) -> Items:
        answer = orjson.loads(await forward.fetch(context, request, node, ANSWER_BYTES_MAX))
        if answer["silent"]:
            raise Conflict(answer["silent"][0]["message"])
        return list(answer["items"])

    return {node: partial(ask, node) for node in cluster_events.others(context, request)}


async def _check(context: Context, request: Request) -> Document:
    from edgek.storage.operations import checks

    if request.peer.node:
        return {"items": await checks.of_node(context), "silent": []}
    with trio.move_on_after(request.query.integer("timeout") or inf):
        return await checks.of_cluster(context, _others(context, request))
    raise Unavailable("timed out before all copies were checked", hint="allow it more time")


def _status(context: Context, query: Query) -> Document:
    only = key if (key := subject_of(query)).name or query.get("pod") else None
    report = status.report(context.cache.snapshot, only, query.get("namespace"))
    if context.may("list", ObjectKey("PersistentVolume", "", "")):
        return report
    return {"items": [item for item in report["items"] if item["claim"]], "storage": []}


async def _move(context: Context, request: Request, *, cancel: bool) -> Document:
    """The query's `claim` may name several, separated by commas."""
    query, dry_run = request.query, bool(request.query.get("dryRun"))
    keys = [claim_of(query)._replace(name=name) for name in query.get("claim").split(",")]
    if request.method == "GET":
        return move.state(context.cache.snapshot, keys)
    if cancel:
        return await move.cancel(context, keys, dry_run=dry_run)
    node, rate, together = query.get("node"), query.get("bandwidth"), bool(query.get("companions"))
    await move.await_sizes(context, [lookup.volume(context.cache.snapshot, key) for key in keys])
    start = partial(move.start, context, keys, node, rate, companions=together, dry_run=dry_run)
    return await with_retries(context, start)


async def _entry(context: Context, request: Request) -> Reply:
    query, me = request.query, context.config.node_name
    node, name, directory = query.get("node", me), query.get("entry"), query.get("directory")
    if is_elsewhere(context, request, node, f"entry {name}"):
        return Reply(body=await forward.fetch(context, request, node, ANSWER_BYTES_MAX))
    if request.method == "DELETE":
        await (await node_volumes(context)).purge(directory, name)
        return Reply.json({"node": me, "entry": name})
    if not (key := claim_of(query)).name:
        raise BadRequest("restore volume: the query needs claim=NAME")
    return Reply.json(await trash.restore(context, key, name, directory))


async def _resume(context: Context, request: Request) -> Reply:
    from edgek.storage.operations import replicas

    snapshot, query = context.cache.snapshot, request.query
    claim = lookup.claim(snapshot, claim_of(query))
    node = lookup.node_of(lookup.volume(snapshot, subject_of(query)), snapshot, "")
    if is_elsewhere(context, request, node, f"the volume of the claim {claim.key.name}"):
        return Reply(body=await forward.fetch(context, request, node, REPLICA_BYTES_MAX))
    return Reply.json(await replicas.resume(context, claim.key))


async def _accept_damage(context: Context, request: Request) -> Reply:
    node = request.query.get("node", context.config.node_name)
    if is_elsewhere(context, request, node, "the damaged copy"):
        return Reply(body=await forward.fetch(context, request, node, REPLICA_BYTES_MAX))
    claim = None if is_administrator(context) else claim_of(request.query)
    (await node_volumes(context)).damage.agree(request.query.get("damage"), claim)
    return Reply.json({})


async def _recover(context: Context, request: Request) -> Answer:
    from edgek.controllers.storage import empty_volume
    from edgek.storage.operations import catalogue, recover

    query, me, key = request.query, context.config.node_name, claim_of(request.query)
    if not key.name:
        raise BadRequest("recover a claim: the query needs claim=NAME")
    if request.method == "GET" and request.peer.node:
        items, silent = await gather(context, partial(catalogue.own_items, context, key), {})
        return Reply.json({"items": items, "silent": silent})
    if request.method == "GET":
        others, backups = _others(context, request), query.get("backups") != "false"
        return Reply.json(await catalogue.listing(context, key, others, with_backups=backups))
    node, name = query.get("node") or me, query.get("from")
    if name == EMPTY and not (query.get("node") or request.peer.node):
        node = empty_volume.node_for(key, me, context.cache.snapshot)
    if context.cache.snapshot.get(Member, "", node) is None and node != me:
        raise NotFound(f"there is no node {node}", hint="`edgek members` lists them")
    if is_elsewhere(context, request, node, f"the copy {name}"):
        relay = partial(_relay_recovery, context, request, node)
        return Stream(relay, "application/octet-stream", paged=True)

    async def work() -> Document:
        return {**await recover.switch_to_copy(context, key, name, force=query.flag("force"))}

    return recorded(lambda records: records.working("Recovering", work))


async def _relay_recovery(context: Context, request: Request, node: str, send: Send) -> None:
    """Relay whole records. An answer that merely broke off would look like this agent's fault."""
    begun = False

    async def relay(line: bytes) -> None:
        nonlocal begun
        begun = True
        await send(line + b"\n")

    try:
        await forward.follow(context, request, node, relay, RECORD_BYTES_MAX)
    except PeerUnavailable:
        if not begun:
            raise
        message = f"node {node} stopped answering, so the recovery may not have finished"
        command = known_copies.recover_command(claim_of(request.query))
        hint = f"nothing is lost; `{command}` shows the claim's state"
        await send(answers.record("error", message=message, hint=hint))


async def _snapshot(context: Context, request: Request, action: str) -> Answer:
    """The action runs on the node of the snapshot or the volume."""
    query, snapshot, name = request.query, context.cache.snapshot, request.query.get("snapshot")
    if query.get("volume") and action != "export":
        raise BadRequest(f"{action}: expected a claim, not a volume")
    volume = lookup.volume(snapshot, subject_of(query))
    node = lookup.node_of(volume, snapshot, context.config.node_name)
    what = volume.title()
    is_taken = (request.method, action) != ("POST", "snapshot") and name
    if is_taken and query.get("node", node) != node:
        what, node = f"snapshot {name}", query.get("node")
    if is_elsewhere(context, request, node, what):
        return forward.stream(context, request, node)
    volumes = await node_volumes(context)

    async def work(records: Records) -> Document:
        async def output(data: bytes) -> None:
            await pacer.pace(len(data))
            await records.data(data)

        freeze_s = None if is_taken else query.integer("freeze")
        chosen = snapshots.Snapshot(context, volumes, volume, name, freeze_s, records)
        if action == "snapshot":
            return await (chosen.take() if request.method == "POST" else chosen.delete())
        if action == "export":
            offset, limit = query.integer("offset") or 0, query.integer("bandwidth") or 0
            pacer = answers.pacer_of(context, request).limited(limit)
            return await chosen.export(output, offset)
        source = lookup.claim(snapshot, claim_of(query))
        to = ObjectKey(source.KIND, query.get("toNamespace", source.key.namespace), query.get("to"))
        if not to.name:
            raise BadRequest("clone volume: the query needs to=CLAIM")
        return await chosen.clone(source, to, answers.given(query, "storageClass"))

    return recorded(work)
