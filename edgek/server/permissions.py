"""The permissions that each route needs. A route without a line in `RULES` is for administrators.

A rule yields what the client must have, and may raise Forbidden itself. Routes that show or write
many objects need less here, and their handlers ask `context.may` or `require` for each object.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from edgek.api.meta import ObjectKey
from edgek.controllers.access import powers
from edgek.controllers.access.authorizer import ADMINISTER, Access, Rights
from edgek.errors import Forbidden
from edgek.server.context import key_of, named
from edgek.server.http.messages import Request
from edgek.server.rest.selection import Selection
from edgek.server.routes import METRICS, NATIVE_GROUP, REVIEWS, ApiRoute

Rule = Callable[[ApiRoute, Request, Rights], Iterable[Access]]

_METHODS = {"GET": "get", "HEAD": "get", "POST": "create", "PUT": "update"}


def authorize(route: ApiRoute, request: Request, rights: Rights) -> None:
    """Raises Forbidden."""
    if not rights.is_administrator:
        for access in RULES.get(route.native or route.verb, _administrator)(route, request, rights):
            rights.require(access)


def _verb(request: Request) -> str:
    return _METHODS.get(request.method) or request.method.lower()


def _administrator(*_: object) -> Iterator[Access]:
    yield ADMINISTER


def _for_each_object(*_: object) -> tuple[Access, ...]:
    return ()


def _path(_route: ApiRoute, request: Request, _rights: Rights) -> Iterator[Access]:
    yield Access("get", path=f"/{request.path.strip('/')}")


def _object(route: ApiRoute, request: Request, _rights: Rights) -> Iterator[Access]:
    verb = route.verb if route.verb == "deletecollection" else _verb(request)
    yield Access.to(verb, key_of(route), route.subresource)


def _list(route: ApiRoute, request: Request, _rights: Rights) -> Iterator[Access]:
    """A field selector for one name needs the permission only for that name."""
    verb = "watch" if request.method == "GET" and request.query.flag("watch") else "list"
    yield Access.to(verb, key_of(route)._replace(name=Selection.of(route, request.query).name))


def _enter_pod(route: ApiRoute, _request: Request, rights: Rights) -> Iterator[Access]:
    """A WebSocket is opened with GET, but reading a pod must not be enough to control it."""
    yield Access.to("create", key_of(route), route.subresource)
    powers.refuse(key_of(route), rights)


def _attach(route: ApiRoute, request: Request, rights: Rights) -> Iterator[Access]:
    """A replay shows what is in the log."""
    yield from _enter_pod(route, request, rights)
    if request.query.flag("replay"):
        yield Access.to("get", key_of(route), "log")


def _as_exec(route: ApiRoute, _request: Request, rights: Rights) -> Iterator[Access]:
    """Require the rights of exec, with which a client could signal the processes itself."""
    yield Access.to("create", key_of(route), "exec")
    powers.refuse(key_of(route), rights)


def _proxy(route: ApiRoute, request: Request, rights: Rights) -> Iterator[Access]:
    """The name in the path has the form [SCHEME:]NAME[:PORT]."""
    parts = route.name.split(":")
    key = key_of(route)._replace(name=parts[1] if len(parts) == 3 else parts[0])
    yield Access.to(_verb(request), key, "proxy")
    powers.refuse(key, rights)


def _token(route: ApiRoute, _request: Request, rights: Rights) -> Iterator[Access]:
    yield Access.to("create", key_of(route), "token")
    if reason := powers.of_account(route.namespace, route.name, rights):
        raise Forbidden(f'serviceaccounts "{route.name}" is forbidden: {reason}')


def _explain(route: ApiRoute, _request: Request, _rights: Rights) -> Iterator[Access]:
    yield Access.to("get", named(route)[1]) if len(route.rest) == 3 else ADMINISTER


def _timeline(route: ApiRoute, request: Request, rights: Rights) -> Iterator[Access]:
    if route.rest:  # That of the site has only what the client may see.
        yield from _explain(route, request, rights)


def _conflicts(_route: ApiRoute, request: Request, _rights: Rights) -> Iterator[Access]:
    """A restore brings back a value that admission does not see."""
    if request.method == "POST":
        yield ADMINISTER


def _loops(route: ApiRoute, _request: Request, _rights: Rights) -> Iterator[Access]:
    yield Access("list", NATIVE_GROUP, "loops", route.rest[0] if route.rest else "")


def _autoscaling(route: ApiRoute, _request: Request, _rights: Rights) -> Iterator[Access]:
    if route.rest != ("loops",):  # That list has only the autoscalers that the client may get.
        yield ADMINISTER


def _metrics(route: ApiRoute, _request: Request, _rights: Rights) -> Iterator[Access]:
    inside = len(route.rest) > 2 and route.rest[0] == "namespaces"
    namespace, (resource, *name) = (route.rest[1], route.rest[2:]) if inside else ("", route.rest)
    yield Access("get" if name else "list", METRICS[0], resource, namespace, "/".join(name))


def _review(route: ApiRoute, _request: Request, _rights: Rights) -> Iterator[Access]:
    yield Access("create", REVIEWS[route.rest[0]], route.rest[0], route.namespace)


def _token_review(*_: object) -> Iterator[Access]:
    yield Access("create", "authentication.k8s.io", "tokenreviews")


def _images(_route: ApiRoute, request: Request, rights: Rights) -> Iterator[Access]:
    """An imported image can replace the one that an administrator's pod runs. Whoever may run
    images in a namespace may list those."""
    namespace = request.query.get("namespace")
    if _verb(request) != "get":
        yield ADMINISTER
    elif not namespace:
        yield Access("list", NATIVE_GROUP, "images")
    elif not rights.may("create", ObjectKey("Job", namespace, "")):
        yield Access.to("create", ObjectKey("Pod", namespace, ""))


def _inputs(route: ApiRoute, _request: Request, _rights: Rights) -> Iterator[Access]:
    yield Access.to("create", key_of(route))


def _devices(*_: object) -> Iterator[Access]:
    """Nodes show their granted devices to the same clients."""
    yield Access("list", "", "nodes")


def _volumes(route: ApiRoute, request: Request, rights: Rights) -> Iterator[Access]:
    query, action = request.query, "/".join(route.rest)
    verb = {"ls": "get", "du": "get", "download": "get", "upload": "update", "chown": "update"}
    verb |= {"rm": "update", "resume": "update"}
    verb |= {"recover": "get" if request.method == "GET" else "update"}
    verb |= {"snapshots": "get", "export": "get", "clone": "get"}  # `new_claims` checks a target.
    verb |= {"snapshot": "update", "import": "update"}
    verb |= {"accept-damage": "update"}
    key = ObjectKey("PersistentVolumeClaim", query.get("namespace", "default"), query.get("claim"))
    is_in_place = query.flag("update")  # A pod could lead such an import astray with a link.
    if query.get("volume") or query.get("pod") or is_in_place or action not in (*verb, "status"):
        yield ADMINISTER
    elif action in ("status", "snapshots") and not key.name:
        yield Access.to("list", key._replace(namespace=query.get("namespace")), "files")
    else:
        yield Access.to(verb.get(action, "get"), key, "files")
        if action != "status":
            powers.refuse(key, rights)


# The key is the route's `native` if it has one, and otherwise its `verb`.
RULES: dict[str, Rule] = {
    "page": _path,
    "prometheus": _for_each_object,  # Its handler knows the node that the permission may name.
    "list": _list,
    "get": _object,
    "create": _object,
    "replace": _object,
    "patch": _object,
    "delete": _object,
    "deletecollection": _object,
    "log": _object,
    "eviction": _object,
    "replacements": _object,
    "exec": _enter_pod,
    "processes": _enter_pod,  # Command lines may hold passwords.
    "files": _enter_pod,
    "attach": _attach,
    "portforward": _enter_pod,
    "signal": _as_exec,
    "grace": _as_exec,
    "proxy": _proxy,
    "nodeproxy": _proxy,
    "token": _token,
    "tokenreview": _token_review,
    "metrics": _metrics,
    "access": _review,
    "apply": _for_each_object,
    "status": _for_each_object,
    "ui": _for_each_object,
    "login": _for_each_object,
    "projects": _for_each_object,
    "watches": _for_each_object,
    "conflicts": _conflicts,
    "why": _explain,
    "timeline": _timeline,
    "describe": _explain,
    "inspect": _explain,
    "plan": _explain,
    "edit": _explain,  # These two send requests of their own, which are authorized one by one.
    "drain": _explain,
    "loops": _loops,
    "autoscaling": _autoscaling,
    "images": _images,
    "inputs": _inputs,
    "devices": _devices,
    "data": _for_each_object,
    "project": _for_each_object,
    "project-move": _administrator,
    "pulls": _for_each_object,
    "updates": _for_each_object,
    "volumes": _volumes,
    "backup": _administrator,
    "failovers": _administrator,
    "rebalance": _administrator,
    "notify": _administrator,
    "credentials": _administrator,
    "cluster": _administrator,
    "membership": _administrator,
    "tokens": _administrator,
    "join": _administrator,
    "removals": _administrator,
    "keys": _administrator,
    "voters": _administrator,
}
