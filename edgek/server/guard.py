"""Serves a request that is not simply the socket's: authenticates it, authorizes it, and ends its
stream or long work when the credential or the permission goes away. The permissions are those of
the route, and all that the handler was given before its answer began.

A member that forwards a client's request names the client in the header `PRINCIPAL_HEADER`. The
node that the client is connected to watches the credential, and both nodes check the permission.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import orjson
import trio
from attrs import evolve

from edgek.controllers.access.authorizer import ACCOUNT_PREFIX, Access, Rights, account
from edgek.controllers.access.principal import AUTHENTICATED, PRINCIPAL_HEADER, Principal
from edgek.errors import BadRequest, EdgekError, Unauthorized
from edgek.server import permissions
from edgek.server.authentication import authenticate
from edgek.server.context import Context, caught_up
from edgek.server.http.messages import Answer, Reply, Request, Stream
from edgek.server.routes import ApiRoute
from edgek.util import progress
from edgek.util.tasks.nursery import tasks

RECHECK_S = 0.5  # how often an open stream's credential and permission are checked


def identify(context: Context, request: Request) -> Request:
    """Return the request with the user who sent it. Raises Unauthorized."""
    if request.peer.address:
        return evolve(request, user=authenticate(context, request))
    if request.peer.node and (text := request.header(PRINCIPAL_HEADER)):
        try:
            name, groups = orjson.loads(bytes.fromhex(text))
            return evolve(request, user=Principal(str(name), tuple(map(str, groups))))
        except (TypeError, ValueError) as error:
            raise BadRequest(f"read header {PRINCIPAL_HEADER}: it is malformed") from error
    return request


async def serve(
    verb: Callable[[Context, ApiRoute, Request], Awaitable[Answer]],
    context: Context,
    route: ApiRoute,
    request: Request,
) -> Answer:
    """Run `verb` if the request's user may. Raises Forbidden."""
    await caught_up(context)  # A binding holds from the moment that its write is answered.
    user, needed = _impersonated(request)
    own = Rights(request.user, context.cache.snapshot)
    rights = Rights(user, own.snapshot) if needed else own

    def check() -> None:
        for each in (own, rights):
            each.refresh(context.cache.snapshot)
        for access in needed:
            own.require(access)
        permissions.authorize(route, request, rights)

    def recheck() -> None:
        if not request.user.valid():
            raise Unauthorized("the credential has expired or was revoked")
        with rights.recording():  # What the route's rule asks for is not the handler's need.
            check()
            for access in granted:
                rights.require(access)

    check()
    began = trio.current_time()
    handle = partial(verb, evolve(context, rights=rights), route)
    with rights.recording() as granted:
        answer = await _answer(recheck, handle, evolve(request, user=user))
    if isinstance(answer, Reply):
        # The answer to a write is never withheld, because the write has been made.
        if request.method == "GET" and trio.current_time() > began + RECHECK_S:
            recheck()
        return answer
    if isinstance(answer, Stream):
        return evolve(answer, produce=partial(_while_allowed, recheck, answer.produce))
    return evolve(answer, serve=partial(_session, recheck, answer.serve))


def _impersonated(request: Request) -> tuple[Principal, list[Access]]:
    """The user to act as (kubectl's --as), and the permissions that this needs."""
    name, uid = request.header("impersonate-user"), request.header("impersonate-uid")
    groups = tuple(filter(None, map(str.strip, request.header("impersonate-group").split(","))))
    if any(header.startswith("impersonate-extra-") for header in request.headers):
        raise BadRequest("impersonate user: extra fields are not supported")
    if not name:
        if groups or uid:
            raise BadRequest("impersonate user: a group or uid needs a user; add --as")
        return request.user, []
    needed = [Access("impersonate", "", "groups", name=group) for group in groups]
    if uid:
        needed.append(Access("impersonate", "authentication.k8s.io", "uids", name=uid))
    namespace, _, account_name = name.removeprefix(ACCOUNT_PREFIX).partition(":")
    if name.startswith(ACCOUNT_PREFIX) and namespace and account_name:
        needed.insert(0, Access("impersonate", "", "serviceaccounts", namespace, account_name))
        groups = groups or account(namespace, account_name).groups
    else:
        needed.insert(0, Access("impersonate", "", "users", name=name))
    return Principal(name, tuple(dict.fromkeys((*groups, AUTHENTICATED))), uid), needed


async def _answer(
    check: Callable[[], None], handle: Callable[[Request], Awaitable[Answer]], request: Request
) -> Answer:
    """Run a handler. The steps of its long work may be cancelled, so they end if `check` fails."""
    if not progress.is_followed():  # Long work is then done in a stream.
        return await handle(request)
    with progress.followed() as steps:
        return await _while_allowed(lambda: check() if steps else None, handle, request)


async def _while_allowed[T, R](
    check: Callable[[], None], run: Callable[[T], Awaitable[R]], channel: T
) -> R:
    """Returns or raises what `run` does, or cancels it and raises what `check` raises."""

    async def watch() -> None:
        while True:
            await trio.sleep(RECHECK_S)
            check()

    async with tasks() as nursery:
        nursery.start_soon(watch)
        return await run(channel)


async def _session[T](
    check: Callable[[], None], run: Callable[[T], Awaitable[None]], socket: T
) -> None:
    try:
        await _while_allowed(check, run, socket)
    except EdgekError as error:
        raise trio.BrokenResourceError(error.message) from error
