"""Answers the reviews behind `kubectl auth can-i` and `auth whoami`."""

from __future__ import annotations

from typing import Any

from edgek.api import codec
from edgek.controllers.access.authorizer import Access, Rights
from edgek.controllers.access.principal import Principal
from edgek.errors import BadRequest
from edgek.server.context import Context, caught_up
from edgek.server.http.messages import Reply, Request
from edgek.server.rest.bodies import read_body
from edgek.server.rest.discovery import REVIEW_KINDS
from edgek.server.routes import REVIEWS, ApiRoute

_KINDS = {f"{kind.lower()}s": kind for kinds in REVIEW_KINDS.values() for kind in kinds}


async def serve(context: Context, route: ApiRoute, request: Request) -> Reply:
    """Raises BadRequest for a body that is no review."""
    review, plural, user = await read_body(request), route.rest[0], request.user
    if not isinstance(review, dict):
        raise BadRequest("read body: expected a review")
    spec = _field(review, "spec", dict)
    await caught_up(context)
    rights = Rights(user if plural.startswith("self") else _subject(spec), context.cache.snapshot)
    status: dict[str, Any]
    if plural == "selfsubjectreviews":
        uid = {"uid": user.uid} if user.uid else {}
        status = {"userInfo": {"username": user.name, **uid, "groups": user.groups}}
    elif plural == "selfsubjectrulesreviews":
        status = _rules(rights, _field(spec, "namespace", str))
    else:
        access = _access(spec)
        if route.namespace and access.namespace != route.namespace:
            raise BadRequest("read body: resourceAttributes must name the namespace of the path")
        status = {"allowed": rights.is_administrator or rights.allows(access)}
    head = {"apiVersion": f"{REVIEWS[plural]}/v1", "kind": _KINDS[plural], "metadata": {}}
    return Reply.json(head | review | {"status": status}, 201)


def _field[T](doc: dict[str, Any], name: str, of: type[T]) -> T:
    value = doc.get(name)
    if value is None:
        return of()
    if not isinstance(value, of):
        raise BadRequest(f"read body: {name} has the wrong type")
    return value


def _subject(spec: dict[str, Any]) -> Principal:
    user = Principal(_field(spec, "user", str), tuple(map(str, _field(spec, "groups", list))))
    if not user.name and not user.groups:
        raise BadRequest("read body: the review needs spec.user or spec.groups")
    return user


def _access(spec: dict[str, Any]) -> Access:
    if (spec.get("resourceAttributes") is None) == (spec.get("nonResourceAttributes") is None):
        raise BadRequest("read body: expected either resourceAttributes or nonResourceAttributes")
    if url := _field(spec, "nonResourceAttributes", dict):
        return Access(_field(url, "verb", str), path=_field(url, "path", str))
    asked = _field(spec, "resourceAttributes", dict)
    names = ("verb", "group", "resource", "subresource", "namespace", "name")
    verb, group, resource, part, namespace, name = (_field(asked, each, str) for each in names)
    return Access(verb, group, f"{resource}/{part}" if part else resource, namespace, name)


def _rules(rights: Rights, namespace: str) -> dict[str, Any]:
    on_objects = dict.fromkeys(rule for rule in rights.rules(namespace) if rule.resources)
    on_urls = dict.fromkeys(rule for rule in rights.rules() if rule.non_resource_urls)
    return {
        "resourceRules": [codec.unstructure_part(rule) for rule in on_objects],
        "nonResourceRules": [codec.unstructure_part(rule) for rule in on_urls],
        "incomplete": False,
    }
