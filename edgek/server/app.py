"""Routes a request to its handler and turns errors into Status documents.

Any exception other than an EdgekError is a bug. It is logged and answered with 500, so that a
request cannot stop the agent. Most handlers are imported at their first request.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Awaitable, Callable
from functools import partial

from attrs import evolve

from edgek.cluster.store.edits.authors import WRITER
from edgek.controllers.access.principal import AUTHENTICATED, PRINCIPAL_HEADER
from edgek.errors import EdgekError, Forbidden
from edgek.server import audit, edits, routes, statuses
from edgek.server.context import Context, kind_of
from edgek.server.http.messages import Answer, Handler, Reply, Request
from edgek.server.http.negotiate import APPLY, media_type
from edgek.server.native import handlers as native
from edgek.server.rest import answers, bodies, discovery, patch, read, write
from edgek.server.routes import ApiRoute
from edgek.server.writers import writer_of

log = logging.getLogger(__name__)

Verb = Callable[[Context, ApiRoute, Request], Awaitable[Answer]]
_ACTING_FOR = frozenset(
    (PRINCIPAL_HEADER, "impersonate-user", "impersonate-group", "impersonate-uid")
)


_WRITES = ("create", "replace", "patch", "delete", "deletecollection")
_COMMON: dict[str, Verb] = {
    "get": read.get,
    "list": read.list_,
    "create": write.create,
    "replace": write.replace,
    "patch": patch.patch,
    "delete": write.delete,
    "deletecollection": write.delete_collection,
    "native": native.serve,
}


def make_handler(context: Context) -> Handler:
    return partial(handle, context)


async def handle(context: Context, request: Request) -> Answer:
    """Authenticates, authorizes and serves a request. It never raises, and the connection handles
    the errors of a stream that has already started."""
    route: ApiRoute | None = None
    # The socket's clients and the members themselves may do everything.
    guarded = bool(request.peer.address) or not _ACTING_FOR.isdisjoint(request.headers)
    known = not request.peer.address
    try:
        if guarded:
            from edgek.server import guard

            request = guard.identify(context, request)
            known = AUTHENTICATED in request.user.groups
        _refuse_cross_origin(request)
        route = routes.parse(request.method, request.path)
        serve = partial(guard.serve, dispatch) if guarded else dispatch
        answer = await serve(context, route, request)
    except EdgekError as error:
        kind, name = (route.kind, route.name) if route is not None else (None, "")
        answer = statuses.reply(statuses.of_error(error, kind, name or _named(error)))
    except Exception:
        log.exception("request failed: method=%s path=%s", request.method, request.path)
        message = "serve request: a bug in edgek; the agent's log has the details"
        answer = statuses.reply(statuses.failure(500, message))
    if known:
        audit.record(route, request, answer)
    elif isinstance(answer, Reply):
        audit.unauthenticated(request, answer.status, context.now())
    return answer


async def dispatch(context: Context, route: ApiRoute, request: Request) -> Answer:
    """Serves a request that is already authorized."""
    if route.page:
        return discovery.page(route, request)
    if request.method != "GET":
        WRITER.set(writer_of(request))
    if context.rights and route.verb == "list" and kind_of(route).name in read.API_SERVICE_KINDS:
        from edgek.server.rest import api_service

        context = api_service.viewing(context, kind_of(route).name)
    if route.kind is not None and route.kind.name == "Endpoints":
        from edgek.server.rest import endpoints

        context = endpoints.context_for(context, route)
    verb = _converting(route.converted) if route.converted else _verb(route, request)
    return await _with_duplicate_keys(partial(edits.serve, verb), context, route, request)


_LOCALHOST = re.compile(r"(?:localhost|127\.0\.0\.1|\[::1\])(?::\d+)?")


def _refuse_cross_origin(request: Request) -> None:
    """Raises Forbidden for a browser request from another site, which could otherwise reach the
    cluster through a running `edgek proxy`."""
    origin = request.header("origin")
    place = origin.partition("://")[2] if origin else ""
    if origin and place != request.header("host") and not _LOCALHOST.fullmatch(place):
        raise Forbidden(f"serve request: requests from web pages of {origin:.255} are not allowed")


async def _with_duplicate_keys(
    verb: Verb, context: Context, route: ApiRoute, request: Request
) -> Answer:
    """Runs the verb, and warns about keys that the body of a write has twice."""
    writes = route.verb in ("create", "replace", "patch")
    warnings = await bodies.duplicate_keys(request) if writes else ()
    answer = await verb(context, route, request)
    if warnings and isinstance(answer, Reply):
        return evolve(answer, headers=(*answer.headers, *statuses.warning_headers(warnings[:10])))
    return answer


def _verb(route: ApiRoute, request: Request) -> Verb:
    if route.verb not in _COMMON:
        return _occasional(route.verb)
    serve = _of_resource(route, request)
    if route.verb in ("patch", "replace") and _is_default_account(route):
        from edgek.server.rest.service_accounts import change_default

        serve = partial(change_default, serve)
    return partial(_presenting, serve) if route.subresource or route.verb in _WRITES else serve


def _of_resource(route: ApiRoute, request: Request) -> Verb:
    serve: Verb
    is_apply = route.verb == "patch" and media_type(request) == APPLY
    if route.verb == "list" and request.method == "GET" and request.query.flag("watch"):
        from edgek.server.rest.watch import watch as serve
    elif route.subresource == "status":
        from edgek.server.rest.subresources import status as serve
    elif route.subresource == "scale" and is_apply:
        from edgek.server.rest.apply import apply_scale as serve
    elif route.subresource == "scale":
        from edgek.server.rest.subresources import scale as serve
    elif route.subresource == "finalize":
        from edgek.server.rest.subresources import finalize as serve
    elif route.subresource == "ephemeralcontainers":
        from edgek.server.rest.ephemeral_containers import ephemeral_containers as serve
    elif is_apply:
        from edgek.server.rest.apply import apply as serve
    else:
        return _COMMON[route.verb]
    return serve


def _occasional(verb: str) -> Verb:
    """Import the handler of a verb that is not among the common ones."""
    serve: Verb
    match verb:
        case "metrics":
            from edgek.server.rest.metrics import serve
        case "access":
            from edgek.server.rest.access import serve
        case "token":
            from edgek.server.rest.service_accounts import request_token as serve
        case "tokenreview":
            from edgek.server.rest.service_accounts import review_token as serve
        case "eviction":
            from edgek.server.rest.subresources import evict as serve
        case "prometheus":
            from edgek.server.native.prometheus import serve
        case "nodeproxy":
            from edgek.server.native.prometheus import proxy as serve
        case "cluster":
            from edgek.server.native.cluster import serve
        case "images":
            from edgek.server.native.images import serve
        case "rebalance":
            from edgek.server.native.rebalance import serve
        case "replacements":
            from edgek.server.native.replacements import serve
        case "pulls":
            from edgek.server.native.pulls import serve
        case "updates":
            from edgek.server.native.image_updates import serve
        case "project-move":
            from edgek.server.native.recovery.project_move import serve
        case "project":
            from edgek.server.native.recovery.projects import serve
        case "failovers":
            from edgek.server.native.recovery.failovers import serve
        case "devices":
            from edgek.server.native.devices import serve
        case "data":
            from edgek.server.native.recovery.data import serve
        case "autoscaling":
            from edgek.server.autoscaling import serve
        case "loops":
            from edgek.server.native.loops import serve
        case "timeline":
            from edgek.server.native.timeline import serve
        case "inspect":
            from edgek.server.native.inspection import serve
        case "notify":
            from edgek.server.native.notify import serve
        case "volumes":
            from edgek.server.volumes.serve import serve
        case "backup":
            from edgek.server.backup.serve import serve
        case "processes":
            from edgek.server.native.processes import serve
        case _:
            return _of_dashboard(verb)
    return serve


def _of_dashboard(verb: str) -> Verb:
    """Import the handler of one of the dashboard's verbs, or else of a container's."""
    serve: Verb
    match verb:
        case "plan":
            from edgek.server.dashboard import action_plans

            return partial(action_plans.serve, handle)
        case "drain":
            from edgek.server.dashboard import drain

            return partial(drain.serve, handle)
        case "edit":
            from edgek.server.dashboard import edit

            return partial(edit.serve, handle)
        case "ui":
            from edgek.server.dashboard.files import serve
        case "projects":
            from edgek.server.dashboard.projects import serve
        case "login":
            from edgek.server.dashboard.login import serve
        case "watches":
            from edgek.server.dashboard import watches

            return partial(watches.serve, dispatch)
        case _:
            return _of_container(verb)
    return serve


def _of_container(verb: str) -> Verb:
    """Import the handler of a verb that reaches into a container, or brings it files."""
    serve: Verb
    match verb:
        case "inputs":
            from edgek.server.volumes.inputs import serve
        case "files":
            from edgek.server.volumes.container_files import serve
        case "log":
            from edgek.server.streams.pods import log as serve
        case "exec":
            from edgek.server.streams.pods import exec_ as serve
        case "attach":
            from edgek.server.streams.pods import attach as serve
        case "signal" | "grace":
            from edgek.server.streams.signals import serve
        case "portforward":
            from edgek.server.streams.portforward import port_forward as serve
        case "proxy":
            from edgek.server.streams.proxy import proxy as serve
        case _:
            raise AssertionError(f"the verb {verb} has no handler")
    return serve


def _converting(version: str) -> Verb:
    """The verb of another API version, which wraps that of the stored version."""
    serve: Callable[[answers.VerbOf, Context, ApiRoute, Request], Awaitable[Answer]]
    match version:
        case "hpa_v1":
            from edgek.server.rest.views.hpa_v1 import serve
        case "gateway_v1beta1":
            from edgek.server.rest.views.gateway_v1beta1 import serve
        case "events_v1":
            from edgek.server.rest.events.events_v1 import serve
        case "node_lease":
            from edgek.server.rest.views.node_lease import serve
        case _:
            raise AssertionError(f"the version {version} has no handler")
    return partial(serve, _verb)


async def _presenting(verb: Verb, context: Context, route: ApiRoute, request: Request) -> Answer:
    return answers.presented(await verb(context, route, request))


def _is_default_account(route: ApiRoute) -> bool:
    return (
        route.name == "default" and route.kind is not None and route.kind.name == "ServiceAccount"
    )


def _named(error: EdgekError) -> str:
    """The object's name for an error of a create, whose path has none."""
    return getattr(error, "name", "")
