"""Serves TokenRequests and TokenReviews, and each namespace's `default` ServiceAccount.

That account exists without being stored, until somebody first changes it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, cast

import orjson
from attrs import evolve

from edgek.api.machinery import times
from edgek.api.machinery.rules import subdomain_problem
from edgek.api.meta import ObjectKey
from edgek.api.podspec.defaults import TOKEN_LIFETIME_S
from edgek.api.podspec.spec import DEFAULT_ACCOUNT
from edgek.api.podspec.validation_volumes import TOKEN_LIFETIMES_S
from edgek.api.registry import KINDS
from edgek.cluster.security import nodekey
from edgek.cluster.store.api import Create, Document, Store
from edgek.controllers.access import tokens
from edgek.errors import AlreadyExists, BadRequest, Conflict, FieldError, Invalid, Unauthorized
from edgek.server.context import (
    Context,
    admission,
    commit_admitted,
    dry_run,
    key_of,
    kind_of,
    not_found,
)
from edgek.server.http.messages import Answer, Query, Reply, Request
from edgek.server.http.negotiate import APPLY
from edgek.server.rest.bodies import read_body
from edgek.server.routes import ApiRoute

Verb = Callable[[Context, ApiRoute, Request], Awaitable[Answer]]

AUDIENCES_MAX, AUDIENCE_CHARS_MAX = 16, 256  # so that every token fits into a request's header
_VERSION = "authentication.k8s.io/v1"
_ASSIGNED = ("uid", "resourceVersion", "creationTimestamp", "generation")


def default_accounts(store: Store, namespace: str) -> list[Document]:
    """Return the `default` that is not stored, of one namespace or (for "") of each."""
    home = store.get(ObjectKey("Namespace", "", namespace)) if namespace else None
    homes = filter(None, (home,)) if namespace else store.list("Namespace").docs
    found: list[Document] = []
    for meta in (doc["metadata"] for doc in homes):
        name = meta["name"]
        if store.get(ObjectKey("ServiceAccount", name, DEFAULT_ACCOUNT)) is None:
            own = {
                "name": DEFAULT_ACCOUNT,
                "namespace": name,
                "uid": tokens.account_uid(store, name, DEFAULT_ACCOUNT),
                "resourceVersion": meta["resourceVersion"],
                "creationTimestamp": meta["creationTimestamp"],
            }
            found.append({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": own})
    return found


class _WithDefault:
    """A store in which one `default` ServiceAccount can be read as if it were stored."""

    def __init__(self, store: Store, key: ObjectKey, account: Document) -> None:
        self._store, self._key, self._account = store, key, account

    def get(self, key: ObjectKey) -> Document | None:
        return self._account if key == self._key else self._store.get(key)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)


async def change_default(verb: Verb, context: Context, route: ApiRoute, request: Request) -> Answer:
    """Serve a write to a `default`. If it is not stored, the result of a dry run is created,
    so a request that is refused or changes nothing leaves nothing behind."""
    key = key_of(route)
    unstored = default_accounts(context.store, route.namespace)
    if not unstored or request.header("content-type").startswith(APPLY):  # An apply can create.
        return await verb(context, route, request)
    store = cast("Store", _WithDefault(context.store, key, unstored[0]))
    trial = evolve(request, query=Query((*request.query.pairs, ("dryRun", "All"))))
    answer = await verb(evolve(context, store=store), route, trial)
    if dry_run(request) or not isinstance(answer, Reply) or answer.status >= 300:
        return answer
    doc = orjson.loads(answer.body)
    doc["metadata"] = {k: v for k, v in doc["metadata"].items() if k not in _ASSIGNED}
    if doc == {**unstored[0], "metadata": {"name": key.name, "namespace": key.namespace}}:
        return answer
    admitted = await admission(context).admit(doc, None)
    try:
        (written,) = await commit_admitted(context, [Create(key, admitted)])
    except AlreadyExists:
        return await verb(context, route, request)
    return Reply.json(written.doc, 200, answer.headers)


async def request_token(context: Context, route: ApiRoute, request: Request) -> Reply:
    """Raises NotFound, BadRequest, Invalid, or Conflict if the bound object has another uid."""
    spec = await _spec(request, {"audiences", "expirationSeconds", "boundObjectRef"})
    uid = tokens.account_uid(context.store, route.namespace, route.name)
    if uid is None:
        raise not_found(kind_of(route), route.name)
    lifetime_s = spec.get("expirationSeconds", TOKEN_LIFETIME_S)
    least, most = TOKEN_LIFETIMES_S
    if not isinstance(lifetime_s, int) or not least <= lifetime_s <= most:
        message = f"expected {least} (10 minutes) to {most} seconds"
        cause = FieldError("spec.expirationSeconds", message)
        raise Invalid(f"create token: spec.expirationSeconds: {message}", (cause,))
    audiences, bound, now = _audiences(spec), _bound(context, route, spec), context.now()
    signer = tokens.Signer(context.config.node_name, nodekey.ensure(context.config.state_dir))
    token = tokens.issue(
        signer, key_of(route), uid, now=now, lifetime_s=lifetime_s, audiences=audiences, bound=bound
    )
    ends = times.epoch_to_wire(int(now) + lifetime_s)
    return Reply.json(
        {
            "apiVersion": _VERSION,
            "kind": "TokenRequest",
            "metadata": {"name": route.name, "namespace": route.namespace},
            "spec": {**spec, "audiences": audiences, "expirationSeconds": lifetime_s},
            "status": {"token": "" if dry_run(request) else token, "expirationTimestamp": ends},
        },
        201,
    )


async def review_token(context: Context, _route: ApiRoute, request: Request) -> Reply:
    """Raises BadRequest. A token that is not valid is an answer, not an error."""
    spec = await _spec(request, {"token", "audiences"})
    if not isinstance(spec.get("token"), str) or not spec["token"]:
        raise BadRequest("read body: spec.token is required")
    status: dict[str, Any]
    try:
        found = tokens.verify(spec["token"], context.store, context.now, _audiences(spec))
    except Unauthorized as error:
        status = {"user": {}, "error": error.message}
    else:
        who = found.principal
        user = {"username": who.name, "uid": who.uid, "groups": who.groups}
        status = {"authenticated": True, "user": user, "audiences": found.audiences}
    head = {"apiVersion": _VERSION, "kind": "TokenReview", "metadata": {}}
    return Reply.json({**head, "spec": spec, "status": status}, 201)


async def _spec(request: Request, known: set[str]) -> dict[str, Any]:
    body = await read_body(request)
    spec = (body.get("spec") or {}) if isinstance(body, dict) else None
    if not isinstance(spec, dict) or not spec.keys() <= known:
        raise BadRequest(f"read body: expected a spec with the fields {', '.join(sorted(known))}")
    return {name: value for name, value in spec.items() if value is not None}


def _audiences(spec: Mapping[str, Any]) -> list[str]:
    asked = spec.get("audiences") or [tokens.ISSUER]
    if (
        not isinstance(asked, list)
        or len(asked) > AUDIENCES_MAX
        or not all(isinstance(a, str) and 0 < len(a) <= AUDIENCE_CHARS_MAX for a in asked)
    ):
        raise BadRequest(
            f"read body: spec.audiences must be a list of at most {AUDIENCES_MAX} strings "
            f"of 1 to {AUDIENCE_CHARS_MAX} characters"
        )
    return asked


def _bound(
    context: Context, route: ApiRoute, spec: Mapping[str, Any]
) -> tuple[ObjectKey, str] | None:
    ref = spec.get("boundObjectRef")
    if ref is None:
        return None
    kind, name = (ref.get("kind"), ref.get("name")) if isinstance(ref, dict) else (None, None)
    if (
        kind not in tuple(tokens.BOUND_KINDS)
        or not isinstance(name, str)
        or subdomain_problem(name)
    ):
        raise BadRequest("read body: spec.boundObjectRef must name a Pod or a Secret")
    key = ObjectKey(str(kind), route.namespace, name)
    found = context.store.get(key)
    if found is None:
        raise not_found(KINDS.by_name[key.kind], name)
    uid = found["metadata"]["uid"]
    if ref.get("uid") not in (None, "", uid):
        raise Conflict(f"create token: {key} has another uid; it was deleted and created again")
    if kind == "Pod" and found["spec"].get("serviceAccountName", DEFAULT_ACCOUNT) != route.name:
        raise BadRequest(f"create token: {key} does not run as ServiceAccount {route.name}")
    return key, uid
