"""Creates, lists and revokes users together with their role bindings.

    GET    credentials        every User, with the roles that are bound to its name, and the logins
    POST   credentials        {"name", "publicKey", "role", "namespace", "groups", "ttlSeconds",
                              "keepBindings"}; answers with all of a kubeconfig but the private key
    DELETE credentials/NAME   deletes the User and removes its name from every binding
    DELETE credentials/logins/NAME   ends a lasting login of the dashboard

The client makes the key pair, so no agent ever sees a private key.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import trio

from edgek.api.core import Namespace, Node
from edgek.api.kinds import rbac
from edgek.api.kinds import user as user_kind
from edgek.api.kinds.user import User
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.cluster.security import api_certificates
from edgek.cluster.store.api import Create, Delete, Document, Replace, Write, key_in
from edgek.errors import AlreadyExists, BadRequest, Conflict, NotFound, Unavailable
from edgek.server import logins
from edgek.server.context import Context, admission, commit_edit, not_found
from edgek.server.http.messages import Reply, Request
from edgek.server.known_users import CLOCK_MIN_S, is_expired
from edgek.server.port import Port
from edgek.server.rest.bodies import read_fields, read_flag, read_number, read_text
from edgek.server.routes import not_allowed
from edgek.server.statuses import warning_headers

ROLES = ("admin", "edit", "view")
LABEL = "edgek.dev/user"  # It marks the binding that was created with this user.
TTL_S_MAX = 100 * 365 * 86_400
OPEN_WAIT_S = 5.0


async def serve(context: Context, method: str, rest: tuple[str, ...], request: Request) -> Reply:
    match method, rest:
        case "GET", ():
            users = context.store.list(User.KIND).docs
            bindings = _bindings(context)
            rows = [_row(context, user, bindings) for user in users]
            return Reply.json({"users": rows, **await logins.listing(context, request)})
        case "POST", ():
            return await _create(context, await read_fields(request))
        case "DELETE", (name,):
            return await _revoke(context, name)
        case "DELETE", ("logins", name):
            return await logins.revoke(context, request, name)
    raise not_allowed(method)


async def _create(context: Context, body: dict[str, Any]) -> Reply:
    name, public_key = read_text(body, "name"), read_text(body, "publicKey").encode()
    if problem := user_kind.name_problem(name):
        raise BadRequest(f"create user {name!r:.80}: {problem}")
    if context.port is None or context.config.witness:
        raise BadRequest("create user: this host has no TLS port", hint="run this on a node")
    if context.store.get(ObjectKey(User.KIND, "", name)) is not None:
        raise AlreadyExists(
            f'user "{name}" already exists',
            hint=f"to replace its key, first run: edgek user revoke {name}",
        )
    namespace = _missing_namespace(context, read_text(body, "namespace", ""))
    batch = admission(context, [namespace] if namespace else [])
    user = await batch.admit(_user(context, name, public_key, body), None)
    writes: list[Write] = [Create(key_in(user), user)]
    if namespace is not None:
        namespace = await batch.admit(namespace, None)
        writes.append(Create(key_in(namespace), namespace))
    binding = await batch.admit(_binding(name, body), None)
    writes += _without_old_bindings(context, name, keep=read_flag(body, "keepBindings"))
    writes.append(Create(key_in(binding), binding))
    trust = context.port.trust
    certificate = api_certificates.for_user(trust.authority, name, public_key)
    await commit_edit(context, writes)
    with trio.move_on_after(OPEN_WAIT_S):
        await context.port.tried.wait()
    answer = {
        "cluster": trust.cluster_id,
        "certificate": certificate.decode(),
        "certificateAuthority": trust.authority.certificate.decode(),
        "serverName": api_certificates.SERVER_NAME,
        "port": context.port.number or context.config.api_port,
        "nodes": list(_nodes(context, context.port)),
        "expires": user["spec"].get("expires"),
        "createdNamespace": namespace is not None,
    }
    problems = (context.port.problem,) if context.port.problem else ()
    return Reply.json(answer, 201, warning_headers((*batch.warnings, *problems)))


def _user(context: Context, name: str, public_key: bytes, body: dict[str, Any]) -> Document:
    fingerprint = api_certificates.fingerprint(public_key)
    spec = {"keyFingerprint": fingerprint, "groups": body.get("groups", [])}
    if ttl_s := read_number(body, "ttlSeconds", 0):
        if not 0 < ttl_s <= TTL_S_MAX:
            raise BadRequest("create user: the lifetime must be between 1 second and 100 years")
        if context.now() < CLOCK_MIN_S:
            raise Unavailable(
                f"create user: this node's clock says {times.epoch_to_wire(context.now())}",
                hint="set the clock, or use --ttl 0 for a user that never expires",
            )
        spec["expires"] = times.epoch_to_wire(context.now() + ttl_s)
    meta = {"name": name}
    return {"apiVersion": User.API_VERSION, "kind": User.KIND, "metadata": meta, "spec": spec}


def _missing_namespace(context: Context, name: str) -> Document | None:
    """Return the namespace to create with the user, whose role in it could not create it."""
    if not name or context.store.get(ObjectKey(Namespace.KIND, "", name)) is not None:
        return None
    return {"apiVersion": Namespace.API_VERSION, "kind": Namespace.KIND, "metadata": {"name": name}}


def _binding(name: str, body: dict[str, Any]) -> Document:
    role, namespace = read_text(body, "role"), read_text(body, "namespace", "")
    if role not in ROLES:
        raise BadRequest(f"create user: the role must be one of {', '.join(ROLES)}")
    if role == "admin" and not namespace:
        role = "cluster-admin"
    meta = {"name": f"edgek:user:{name}", "labels": {LABEL: name}}
    return {
        "apiVersion": rbac.RoleBinding.API_VERSION,
        "kind": "RoleBinding" if namespace else "ClusterRoleBinding",
        "metadata": {**meta, "namespace": namespace} if namespace else meta,
        "subjects": [{"kind": "User", "name": name}],
        "roleRef": {"kind": "ClusterRole", "name": role},
    }


def _without_old_bindings(context: Context, name: str, *, keep: bool) -> list[Write]:
    """Remove what was created for an earlier user of this name. Raises Conflict if other bindings
    have the name, unless the new user is meant to `keep` them."""
    writes, others = [], []
    for binding in _bindings(context):
        if binding["metadata"].get("labels", {}).get(LABEL) == name:
            writes.append(_unbind(binding, name))
        elif _names(binding, name):
            others.append(str(key_in(binding)))
    if others and not keep:
        raise Conflict(
            f'create user "{name}": it would also get the roles of {", ".join(others)}',
            hint=f"add --keep-bindings if it should, or first run: edgek user revoke {name}",
        )
    return writes


async def _revoke(context: Context, name: str) -> Reply:
    if "@" in name:
        raise NotFound(
            f'user "{name:.300}" not found: an account of a host has only logins to revoke',
            hint="list them with: edgek user list",
        )
    user = context.store.get(ObjectKey(User.KIND, "", name))
    bindings = [binding for binding in _bindings(context) if _names(binding, name)]
    if user_kind.name_problem(name) or (user is None and not bindings):
        missing = not_found(user_kind.KIND, name)
        missing.hint = "name a user or a login exactly as `edgek user list` does"
        raise missing
    writes = [_unbind(binding, name) for binding in bindings]
    if user is not None:
        writes.append(Delete(key_in(user), uid=user["metadata"]["uid"]))
    await commit_edit(context, writes)
    return Reply.json({"name": name, "bindings": [str(key_in(binding)) for binding in bindings]})


def _unbind(binding: Document, name: str) -> Write:
    """Remove the user from the binding, or delete a binding that has nobody else."""
    others = [subject for subject in binding.get("subjects", ()) if not _is(subject, name)]
    uid = binding["metadata"]["uid"]
    if others:
        return Replace(key_in(binding), {**binding, "subjects": others}, uid=uid, base=binding)
    return Delete(key_in(binding), uid=uid)


def _row(context: Context, user: Document, bindings: list[Document]) -> dict[str, Any]:
    name = user["metadata"]["name"]
    return {
        "name": name,
        "roles": [
            {"role": b["roleRef"]["name"], "namespace": b["metadata"].get("namespace", "")}
            for b in bindings
            if _names(b, name)
        ],
        "groups": user["spec"].get("groups", []),
        "created": user["metadata"]["creationTimestamp"],
        "expires": user["spec"].get("expires"),
        "expired": is_expired(context, user),
    }


def _nodes(context: Context, port: Port) -> Iterator[dict[str, str]]:
    """Each node that has an address, beginning with this one."""
    me = context.config.node_name
    yield {"name": me, "address": next(filter(None, port.addresses()), "127.0.0.1")}
    for node in sorted(context.cache.snapshot.list(Node), key=lambda node: node.metadata.name):
        addresses = [a.address for a in node.status.addresses if a.type == "InternalIP"]
        if addresses and node.metadata.name != me:
            yield {"name": node.metadata.name, "address": addresses[0]}


def _bindings(context: Context) -> list[Document]:
    kinds = (rbac.ClusterRoleBinding.KIND, rbac.RoleBinding.KIND)
    return [doc for kind in kinds for doc in context.store.list(kind).docs]


def _names(binding: Document, name: str) -> bool:
    return any(_is(subject, name) for subject in binding.get("subjects", ()))


def _is(subject: Document, name: str) -> bool:
    return (subject["kind"], subject["name"]) == ("User", name)
