"""Logs each write, session and refusal with who asked for what, and from where.

Bodies, queries and headers are never logged, because they can hold secrets. `from` is the
client's address, a process on the socket, or the node that forwarded the request. With
`edgek agent --log-level warning`, only refusals are logged.
"""

from __future__ import annotations

import logging

import orjson

from edgek.server.http.messages import Answer, Reply, Request, Upgrade
from edgek.server.routes import ApiRoute
from edgek.server.writers import user_of

log = logging.getLogger("edgek.audit")

ANONYMOUS_MAX = 10  # lines in each period, because anybody who reaches the port can cause them
PERIOD_S = 60.0
OBJECTS_MAX = 100  # named in the line of one apply


class _Anonymous:
    """Counts the refusals of clients that have not proved who they are."""

    until = 0.0
    count = 0

    def admits(self, now: float) -> bool:
        if not self.until - PERIOD_S <= now < self.until:
            self.until, self.count = now + PERIOD_S, 0
        self.count += 1
        if self.count == ANONYMOUS_MAX + 1:
            log.warning("refused: more unauthenticated requests, which are not logged for a minute")
        return self.count <= ANONYMOUS_MAX


_anonymous = _Anonymous()


def unauthenticated(request: Request, status: int, now: float) -> None:
    if status in (401, 403) and _anonymous.admits(now):
        what = (request.peer.address, request.method, request.path, status)
        log.warning("refused: user=- from=%s method=%.16s path=%.300s status=%d", *what)


def record(route: ApiRoute | None, request: Request, answer: Answer) -> None:
    status = answer.status if isinstance(answer, Reply) else 0
    # An edit writes with a request of its own, which is logged.
    asks = route is None or route.verb in ("access", "tokenreview", "edit")
    writes = request.method not in ("GET", "HEAD") and not asks
    if status == 403:
        level, event = logging.WARNING, "refused"
    elif isinstance(answer, Upgrade):
        level, event = logging.INFO, "session"
    elif writes:
        level, event = logging.INFO, "write"
    else:
        return
    if not log.isEnabledFor(level):
        return
    peer = request.peer
    source = peer.address or (f"node/{peer.node}" if peer.node else f"socket/pid={peer.pid}")
    details = {"as": request.header("impersonate-user"), "dryRun": request.query.get("dryRun")}
    if route is not None and route.verb == "volumes":
        details |= {name: request.query.get(name) for name in ("namespace", "claim", "volume")}
    if route is not None and isinstance(answer, Reply) and status < 300:
        details["objects"] = _objects(route, answer)
    more = "".join(f" {name}={value!r:.8000}" for name, value in details.items() if value)
    what = (event, user_of(request), source, request.method, request.path, status or "open", more)
    log.log(level, "%s: user=%r from=%s method=%s path=%.600s status=%s%s", *what)


def _objects(route: ApiRoute, answer: Reply) -> str:
    """The objects that were written, if the path does not name them."""
    if route.verb == "create":
        return str(orjson.loads(answer.body).get("metadata", {}).get("name", ""))
    if route.native != "apply":
        return ""
    items = orjson.loads(answer.body)["items"]
    changed = [item for item in items if item["outcome"] != "unchanged" and "after" not in item]
    names = ["/".join(filter(None, (i["kind"], i["namespace"], i["name"]))) for i in changed]
    rest = len(names) - OBJECTS_MAX
    return " ".join(names[:OBJECTS_MAX]) + (f" and {rest} more" if rest > 0 else "")
