"""Logs browsers in on the TLS port, and keeps other sites from using their client certificates."""

from __future__ import annotations

import ipaddress
import re

from attrs import evolve

from edgek.api.document import Doc
from edgek.controllers.access.principal import MASTERS, Principal
from edgek.errors import BadRequest, Forbidden
from edgek.server import audit
from edgek.server.context import Context
from edgek.server.dashboard import lasting, link_port
from edgek.server.dashboard.sessions import CODE_S, RELAYED_HEADER, Sessions, token_of
from edgek.server.http.messages import Reply, Request
from edgek.server.port import Port
from edgek.server.routes import ApiRoute
from edgek.server.writers import user_of

SESSION_S = 12 * 3600
_NOT_STORED = (("cache-control", "no-store"),)


def sessions_of(context: Context) -> Sessions:
    assert context.port is not None, "only the TLS port has remote clients"
    if context.port.sessions is None:
        context.port.sessions = Sessions(context.now, SESSION_S)
    return context.port.sessions


def user_of_session(context: Context, token: str) -> Principal:
    """Raises Unauthorized and Unavailable."""
    return lasting.user_of(context, token) or sessions_of(context).user_of(token)


async def serve(context: Context, route: ApiRoute, request: Request) -> Reply:
    """`link` makes a code for the client's own identity, and `login` redeems it or logs out.

    With `?open=true`, a client of the socket gets a code too, and the port is opened for it.
    With `?ttlSeconds=N`, the login is stored, and lasts that long."""
    is_login = route.rest == ("login",)
    opens_port = request.peer.uid >= 0 and request.query.flag("open") and not is_login
    if not (request.peer.address or opens_port):
        raise BadRequest(
            "a login link for the TLS port needs a user",
            hint="create one with edgek user create, and pass its file with --kubeconfig",
        )
    port = context.port
    if port is None or context.config.witness:
        raise BadRequest("make login link: this host has no TLS port", hint="run this on a node")
    if request.method == "DELETE":
        lasting.log_out(context, token_of(request.headers))
        sessions_of(context).end(token_of(request.headers))
        audit.log.info("logout: user=%r from=%s", request.user.name, request.peer.address)
        return Reply.json({})
    if is_login:
        return Reply.json(_log_in(context, port, request), headers=_NOT_STORED)
    # Such a session could outlive the credential or the permission that it came from.
    is_session = token_of(request.headers) or request.header(RELAYED_HEADER)
    if is_session or request.header("impersonate-user"):
        raise Forbidden("make login link: it needs the user's own certificate or token")
    user, ttl_s = request.user, request.query.integer("ttlSeconds")
    if opens_port:
        # A User's name has no "@", so neither can pass for the other in the audit log.
        name = f"{user_of(request)}@{context.config.node_name}"
        user = evolve(user, name=name, uid=str(request.peer.uid))
    if ttl_s is not None:
        lasting.check_link(context, user, ttl_s)
    access = await link_port.open_for(port, context.config, CODE_S) if opens_port else {}
    link = {
        "code": sessions_of(context).new_code(user, ttl_s),
        "expiresSeconds": CODE_S,
        "sessionSeconds": ttl_s or SESSION_S,
        "lasting": bool(ttl_s),
        "user": user.name,
        "fingerprint": port.fingerprint(),
    }
    return Reply.json(link | access, headers=_NOT_STORED)


def _log_in(context: Context, port: Port, request: Request) -> Doc:
    """Redeem a code, and log who did. Raises BadRequest, Unauthorized and StoreUnavailable."""
    sessions = sessions_of(context)
    user, _, ttl_s = sessions.redeem(request.body)
    if ttl_s:
        token = lasting.begin(context, user, ttl_s, request.peer.address)
    else:
        token = sessions.new_token(user)
        if MASTERS in user.groups:  # The link came from the socket, so no User keeps the port open.
            port.hold(SESSION_S)
    what = user.name, request.peer.address, ttl_s or SESSION_S
    audit.log.info("login: user=%r from=%s seconds=%d", *what)
    return {"token": token, "lasting": bool(ttl_s)}


def refuse_other_sites(context: Context, request: Request) -> None:
    """Raises Forbidden for a browser's request that is not from this node's own page. A browser
    presents its client certificate whichever site makes the request."""
    host = request.header("host")
    if not _is_own_name(re.sub(r":\d+$", "", host), context.config.node_name):
        raise Forbidden(
            f"serve request: a browser's client certificate does not count at {host:.255}",
            hint="use the node's address, or a link from edgek dashboard --remote",
        )
    refuse_other_origins(request)


def refuse_other_origins(request: Request) -> None:
    """Raises Forbidden. A browser lets every page open a WebSocket to any address."""
    host, origin = request.header("host"), request.header("origin")
    # `kubectl proxy` adds this header and has an origin of its own. Another site cannot add it.
    if request.header("x-forwarded-for"):
        return
    site = request.header("sec-fetch-site")
    if origin not in ("", f"https://{host}") or site not in ("", "none", "same-origin"):
        raise Forbidden("serve request: requests from other sites are not allowed")


def _is_own_name(name: str, node: str) -> bool:
    """Any other name may be another site's, which it has pointed at this node (DNS rebinding)."""
    try:
        ipaddress.ip_address(name.strip("[]"))
    except ValueError:
        return name in (node, "localhost", "api.edgek.internal")
    return True
