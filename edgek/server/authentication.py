"""Finds out who sent a request to the TLS port: a User, a ServiceAccount, or nobody.

It reads only the local store and the clock, and runs for every request, so a revocation also
reaches connections that are already open.
"""

from __future__ import annotations

from edgek.cluster.security.api_certificates import read_user
from edgek.controllers.access import tokens
from edgek.controllers.access.principal import SESSION_PREFIX, Principal
from edgek.errors import Unauthorized
from edgek.server.context import Context
from edgek.server.http.messages import Request
from edgek.server.known_users import HINT, principal_of

ANONYMOUS = Principal("system:anonymous", ("system:unauthenticated",))
PUBLIC_PATHS = frozenset({"/healthz", "/livez", "/readyz", "/version"})


def authenticate(context: Context, request: Request) -> Principal:
    """Return the sender of a request that has `peer.address`. Raises Unauthorized, unless the
    request has no credential and reads one of PUBLIC_PATHS, or loads or logs in to the page."""
    if _is_before_login(request):
        return ANONYMOUS
    if SESSION_PREFIX in request.header("authorization") + request.header("sec-websocket-protocol"):
        from edgek.server.dashboard.login import refuse_other_origins, user_of_session
        from edgek.server.dashboard.sessions import token_of

        refuse_other_origins(request)
        return user_of_session(context, token_of(request.headers))
    if request.peer.certificate:
        if _may_be_browser(request):
            from edgek.server.dashboard.login import refuse_other_sites

            refuse_other_sites(context, request)
        return _of_certificate(context, request.peer.certificate)
    scheme, _, token = request.header("authorization").partition(" ")
    if scheme.lower() == "bearer":
        return tokens.authenticate(token.strip(), context.store, context.now)
    if request.method in ("GET", "HEAD") and request.path.removesuffix("/") in PUBLIC_PATHS:
        return ANONYMOUS
    raise Unauthorized("the request has no client certificate and no token", hint=HINT)


def _may_be_browser(request: Request) -> bool:
    """WebSocket libraries send an Origin too. Every browser calls itself Mozilla, and a page can
    neither change that for a WebSocket nor add an Upgrade header to another request."""
    is_websocket = request.header("upgrade").lower() == "websocket"
    is_library = is_websocket and "Mozilla" not in request.header("user-agent")
    return bool(request.header("sec-fetch-site") or (request.header("origin") and not is_library))


def _is_before_login(request: Request) -> bool:
    """Whether it asks for a file of the live page, or redeems a login code. A stranger may send
    only a small body."""
    length = request.header("content-length") or "0"
    if request.header("transfer-encoding") or len(length) > 3:
        return False
    if request.method == "POST":
        return request.path == "/apis/edgek.dev/v1/dashboard/login"
    return request.method in ("GET", "HEAD") and f"{request.path}/".startswith("/ui/")


def _of_certificate(context: Context, certificate: bytes) -> Principal:
    claimed = read_user(certificate)
    if claimed is None:
        raise Unauthorized("the client certificate is not that of a user", hint=HINT)
    return principal_of(context, *claimed)
