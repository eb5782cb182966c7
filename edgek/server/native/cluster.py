"""Cluster administration under /apis/edgek.dev/v1/.

    GET    cluster                     what `edgek init` shows
    GET    cluster/joined?seconds=N    the same, when a join is complete or after N seconds
    GET    tokens
    POST   tokens                      {"ttlSeconds", "uses"} creates a join token, and names the
                                       firewalls that would block the join
    DELETE tokens/ID                   revokes it
    POST   join                        {"token", "mode": "" | "import" | "discard", "name"}
    GET    membership[?probe=SECONDS]  members as gossip sees them, and the paths to their pods
    GET    removals/NAME               the data that removing a node would strand
    POST   removals/NAME               {"force": bool} removes a node
    GET    removals/NAME/successor     what names a dead or removed node
    POST   removals/NAME/successor     {"node", "volumes", "snapshots"} or {"node", "pins": true}
                                       hands that to another node
    GET    keys
    POST   keys/rotate
    GET    voters                      the members that grant fencing leases
    POST   voters                      {"voters": [NAME...], "leaseSeconds"} changes them
    *      credentials                 users; see users.py

Secrets travel only in bodies, because a request's path may be logged.
"""

from __future__ import annotations

from typing import Any

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.cache import hosts, port_reports
from edgek.config import Config
from edgek.errors import BadRequest, Conflict, NotFound, Unavailable, UnknownRoute
from edgek.server.context import ClusterAdministration, Context, admission, commit
from edgek.server.http.messages import Answer, Reply, Request
from edgek.server.rest.bodies import read_fields, read_flag, read_number, read_text
from edgek.server.routes import ApiRoute, not_allowed

TTL_S_DEFAULT = 86_400
JOINED_S_MAX, PROBE_S_MAX = 30, 45  # Clients give up on an agent that is silent for a minute.


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    method = "GET" if request.method == "HEAD" else request.method
    if route.native == "credentials":
        from edgek.server.native import users

        return await users.serve(context, method, route.rest, request)
    cluster = context.cluster
    if cluster is None:
        raise Unavailable(f"serve {route.native}: clustering is not enabled on this agent")
    match method, route.native, route.rest:
        case "GET", "cluster", ():
            return Reply.json(cluster.describe())
        case "GET", "cluster", ("joined",):
            asked_s = request.query.integer("seconds") or JOINED_S_MAX
            with trio.move_on_after(min(asked_s, JOINED_S_MAX)):
                await cluster.joined()
                await context.cache.wait_joined()  # Until then, some Members may be missing.
            return Reply.json({**cluster.describe(), "copying": context.cache.is_joining()})
        case "GET", "membership", ():
            off = sorted(port_reports.switched_off(context.cache.snapshot))
            asked_s = max(0, min(request.query.integer("probe") or 0, PROBE_S_MAX))
            paths = await context.pod_paths(asked_s) if context.pod_paths else {}
            listed = cluster.members(trio.current_time())
            for row in listed["members"]:
                row["state"] = _shown_state(row, hosts.state(row["name"], context.cache.snapshot))
                if row["name"] in paths:
                    row["podPath"] = paths[row["name"]]
            return Reply.json({**listed, "off": off})
        case _, "tokens", rest:
            return await _tokens(cluster, context.config, method, rest, request)
        case "POST", "join", ():
            body = await read_fields(request)
            token = read_text(body, "token")
            mode, name = read_text(body, "mode", ""), read_text(body, "name", "")
            return Reply.json(await cluster.join(token, mode, name))
        case "GET", "removals", (name,):
            return Reply.json(_stranded(context, name))
        case "POST", "removals", (name,):
            force = read_flag(await read_fields(request), "force")
            for kind in ("Member", "Node"):
                if (old := context.store.get(ObjectKey(kind, "", name))) is not None:
                    admission(context).admit_delete(old)
            await _check_history(context, name)
            found = _stranded(context, name)
            return Reply.json({**found, **await cluster.remove_node(name, force=force)})
        case "GET" | "POST", "removals", (name, "successor"):
            return await _successor(context, method, name, request)
        case "GET", "keys", ():
            return Reply.json(cluster.list_keys())
        case "POST", "keys", ("rotate",):
            return Reply.json(await cluster.rotate_keys())
        case "GET", "voters", ():
            return Reply.json(await cluster.voters())
        case "POST", "voters", ():
            body = await read_fields(request)
            lease_s = read_number(body, "leaseSeconds", 0) or None
            return Reply.json(await cluster.set_voters(_names(body, "voters"), lease_s))
    raise UnknownRoute() if method == "GET" else not_allowed(method)


async def _check_history(context: Context, node: str) -> None:
    """Raise Conflict if removing the node would let this one run a partial history on data."""
    from edgek.server import partial_history

    if context.cache.presence.behind is not None:
        await context.cache.wait_revision(context.store.revision())
        partial_history.check_removal(node, context.config.node_name, context.cache.snapshot)


def _stranded(context: Context, node: str) -> dict[str, Any]:
    from edgek.controllers.storage import stranded

    if not any(context.store.get(ObjectKey(kind, "", node)) for kind in ("Member", "Node")):
        raise NotFound(f"remove node {node}: there is no such node", hint="see edgek members")
    return {"node": node, **stranded.by_removal(node, context.cache.snapshot)}


async def _successor(context: Context, method: str, old: str, request: Request) -> Reply:
    """Hand what a removed node has left to another, and say what still names the removed one."""
    from edgek.projects.recovery import replacement

    await context.cache.wait_revision(context.store.revision())
    snapshot = context.cache.snapshot
    if method == "POST":
        body = await read_fields(request)
        new = read_text(body, "node")
        if not hosts.is_removed(old, snapshot):
            raise Conflict(f"replace node {old}: it has not been removed")
        if context.store.get(ObjectKey("Node", "", new)) is None:
            raise NotFound(f"replace node {old}: there is no node {new}", hint="see edgek members")
        volumes = _names(body, "volumes") if body.get("volumes") else []
        snapshots = _names(body, "snapshots") if body.get("snapshots") else []
        if read_flag(body, "pins"):
            writes = list(replacement.hand_over_pins(old, new, snapshot))
            writes += replacement.forget_left_volumes(old, snapshot)
        else:
            writes = list(replacement.hand_over_data(old, new, volumes, snapshots, snapshot))
        await commit(context, writes)
    return Reply.json(replacement.inventory(old, snapshot))


def _shown_state(row: dict[str, Any], state: hosts.HostState) -> str:
    """Return the state that controllers and verdicts see. Gossip's word says more about a host
    that is alive, such as "indirect", and about one that is not, such as "left" or "unheard"."""
    is_hearsay = state is hosts.HostState.UNKNOWN and row["state"] in ("alive", "suspect")
    if is_hearsay or state in (hosts.HostState.SUSPECT, hosts.HostState.RESTARTING):
        return state.value
    return str(row["state"])


async def _tokens(
    cluster: ClusterAdministration,
    config: Config,
    method: str,
    rest: tuple[str, ...],
    request: Request,
) -> Reply:
    match method, rest:
        case "GET", ():
            return Reply.json(cluster.list_tokens())
        case "POST", ():
            from edgek.server import blocked_ports

            body = await read_fields(request)
            ttl_s = read_number(body, "ttlSeconds", TTL_S_DEFAULT)
            uses = read_number(body, "uses", 1)
            blocking = await blocked_ports.find(config, lambda flow: flow.of_member)
            return Reply.json({**cluster.create_token(ttl_s, uses), "firewall": blocking}, 201)
        case "DELETE", (id_,):
            return Reply.json(cluster.revoke_token(id_))
    raise not_allowed(method)


def _names(body: dict[str, Any], name: str) -> list[str]:
    value = body.get(name)
    if not isinstance(value, list) or not value or not all(isinstance(v, str) for v in value):
        raise BadRequest(f"read body: {name} must be a list of names")
    return value
