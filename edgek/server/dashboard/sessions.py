"""One-time login codes, and the session tokens that a browser gets for them.

Both exist only in memory: in the agent for the TLS port, and in `edgek dashboard` for loopback. A
token is no cookie, so a browser never sends it by itself, nor to another port of the same host.
A code can instead lead to a stored login, which is the job of `lasting.py`.
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Callable, Mapping
from typing import NamedTuple

import orjson
from attrs import evolve

from edgek.controllers.access.principal import SESSION_PREFIX, Principal
from edgek.errors import BadRequest, Unauthorized

LOGIN_PATH = "/apis/edgek.dev/v1/dashboard/login"
LOGIN_BYTES_MAX = 1024
RELAYED_HEADER = "edgek-session"  # `edgek dashboard` marks the requests of its sessions with it.
CODE_S = 120
PER_USER_MAX = 32  # codes, and also sessions. The oldest makes room for a new one.
_HINT = "get a new link with: edgek dashboard"


class SessionEntry(NamedTuple):
    user: Principal
    until: float
    ttl_s: int | None  # A code has it if its login is to be stored.


def new_secret(prefix: str) -> str:
    return prefix + secrets.token_urlsafe(32)


class _Secrets:
    """Random secrets that each stand for a user for some time. Only their hashes are kept."""

    def __init__(self, lifetime_s: float) -> None:
        self._lifetime_s = lifetime_s
        self._entries: dict[bytes, SessionEntry] = {}

    def add(self, user: Principal, now: float, prefix: str = "", ttl_s: int | None = None) -> str:
        self._entries = {key: entry for key, entry in self._entries.items() if now < entry.until}
        own = [key for key, entry in self._entries.items() if entry.user.name == user.name]
        if len(own) >= PER_USER_MAX:
            del self._entries[own[0]]
        secret = new_secret(prefix)
        self._entries[_hash(secret)] = SessionEntry(user, now + self._lifetime_s, ttl_s)
        return secret

    def find(self, secret: str, now: float) -> SessionEntry | None:
        entry = self._entries.get(_hash(secret))
        return entry if entry and now < entry.until and entry.user.valid() else None

    def remove(self, secret: str) -> None:
        self._entries.pop(_hash(secret), None)


def _hash(secret: str) -> bytes:
    return hashlib.sha256(secret.encode()).digest()


class Sessions:
    def __init__(self, now: Callable[[], float], lifetime_s: float) -> None:
        self._now = now
        self._codes, self._tokens = _Secrets(CODE_S), _Secrets(lifetime_s)

    def new_code(self, user: Principal, ttl_s: int | None = None) -> str:
        return self._codes.add(user, self._now(), ttl_s=ttl_s)

    def new_token(self, user: Principal) -> str:
        return self._tokens.add(user, self._now(), SESSION_PREFIX)

    def end(self, token: str) -> None:
        self._tokens.remove(token)

    def login(self, body: bytes) -> dict[str, str]:
        """Exchange {"code": ...} for {"token": ...}, once. Raises BadRequest and Unauthorized."""
        return {"token": self.new_token(self.redeem(body).user)}

    def redeem(self, body: bytes) -> SessionEntry:
        """Use up the code in this body. Raises BadRequest and Unauthorized."""
        try:
            code = str(orjson.loads(body)["code"])
        except (ValueError, TypeError, KeyError) as error:
            raise BadRequest('read body: expected {"code": "..."}') from error
        entry = self._codes.find(code, self._now())
        self._codes.remove(code)
        if entry is None:
            raise Unauthorized("the login link has expired or was already used", hint=_HINT)
        return entry

    def user_of(self, token: str) -> Principal:
        """The user is valid while the session and the credential behind it are. Raises
        Unauthorized."""
        entry = self._tokens.find(token, self._now())
        if entry is None:
            raise Unauthorized("you are not logged in, or the session has ended", hint=_HINT)
        return evolve(entry.user, valid=lambda: self._tokens.find(token, self._now()) is not None)


def token_of(headers: Mapping[str, str]) -> str:
    """A request's session token, or "". A browser cannot give a WebSocket a header of its own, so
    there the token is one of the subprotocols."""
    bearer = headers.get("authorization", "").removeprefix("Bearer ")
    offered = (bearer, *map(str.strip, headers.get("sec-websocket-protocol", "").split(",")))
    return next((each for each in offered if each.startswith(SESSION_PREFIX)), "")
