"""Names the client behind a request, for the record of who changed an object."""

from __future__ import annotations

import pwd
import re
from functools import lru_cache

from edgek.cluster.store.edits.authors import CLIENT
from edgek.controllers.access.principal import ADMINISTRATOR
from edgek.server.http.messages import Request

MANAGER_CHARS_MAX = 128
_PROGRAM = re.compile(r"[\w.+-]{1,24}( [a-z-]{1,16}\b){0,2}", re.ASCII)


def writer_of(request: Request) -> str:
    """For example, "client/alice with kubectl scale". The kernel or a credential vouches for the
    user, but the program is what the client says of itself."""
    said = request.header("kubectl-command") or request.header("user-agent")
    program = _PROGRAM.match("a browser" if said.startswith("Mozilla/") else said)
    user = user_of(request)
    return f"{CLIENT}{user} with {program[0]}" if program else f"{CLIENT}{user}"


def manager_of(request: Request) -> str:
    """The field manager: the one that the request names, or else the client's program."""
    name = request.query.get("fieldManager") or request.header("user-agent").partition("/")[0]
    return name[:MANAGER_CHARS_MAX] or "unknown"


def user_of(request: Request) -> str:
    """The name of a remote user, or the login name of the socket's client."""
    if request.user is not ADMINISTRATOR:
        return request.user.name
    return _user_name(request.peer.uid) if request.peer.uid >= 0 else "a user"


@lru_cache(64)
def _user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"user {uid}"
