"""Begins, checks and ends the logins that outlast a restart.

A login stands for whoever asked for its link: a User, or an account of this host that may use the
socket. It has what that person has now, until a time that is fixed at its beginning. It ends
for good when its User expires, so it records that time: an extension may come before its next use.

Only a hash of its secret is stored. A login cannot make another link, and does not work while the
host's clock is earlier than its beginning.
"""

from __future__ import annotations

import pwd
from contextlib import suppress

from attrs import evolve

from edgek.api.kinds.user import User
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.controllers.access.principal import ADMINISTRATOR, MASTERS, SESSION_PREFIX, Principal
from edgek.errors import BadRequest, Forbidden, StoreUnavailable, Unauthorized, Unavailable
from edgek.host.facts import local_users
from edgek.server import known_users
from edgek.server.context import Context
from edgek.server.dashboard import sessions
from edgek.server.dashboard.login_files import TIME_MAX, Login, LoginFiles, hash_of
from edgek.server.port import Port

DAYS_MAX = 30
TTL_S_MAX = DAYS_MAX * 86_400
LINGER_S = 10  # The port stays open after a login's end, so that an open page learns of it.


def check_link(context: Context, user: Principal, ttl_s: int) -> None:
    """Refuse a link whose login could not last. Raises BadRequest, Forbidden and Unavailable."""
    if not 0 < ttl_s <= TTL_S_MAX:
        raise BadRequest(
            f"make login link: a login lasts between 1 second and {DAYS_MAX} days",
            hint=f"use --ttl {DAYS_MAX}d for the longest",
        )
    if context.now() < known_users.CLOCK_MIN_S:
        raise _wrong_clock(context)
    is_account = MASTERS in user.groups and _may_use_socket(context, user.name, user.uid)
    if not (is_account or _key_of(context, user.name, user.uid)):
        raise Forbidden(
            "make login link: only a user, root or a member of the group "
            f"{context.config.socket_group} can stay logged in, and {user.name} is none of these",
            hint="use --remote instead of --ttl",
        )


def begin(context: Context, user: Principal, ttl_s: int, address: str) -> str:
    """Store a login, and return its token. Raises StoreUnavailable."""
    token, now = sessions.new_secret(SESSION_PREFIX), int(context.now())
    login = Login(
        token_sha256=hash_of(token),
        cluster=_port(context).trust.cluster_id,
        user=user.name,
        uid=user.uid,
        key_fingerprint=_key_of(context, user.name, user.uid),
        address=address,
        created=now,
        expires=now + ttl_s,
        user_expires=_expiry_of(context, user.name),
    )
    earlier = [each for each in current(context) if each.user == user.name]
    _files(context).add(login)
    if len(earlier) >= sessions.PER_USER_MAX:
        _files(context).remove(earlier[0])
    reconcile(context)
    return token


def end(context: Context, login: Login) -> None:
    """Raises StoreUnavailable."""
    _files(context).remove(login)
    _port(context).hold(LINGER_S)
    reconcile(context)


def log_out(context: Context, token: str) -> None:
    """End the login of a token, if it is a lasting one. Raises StoreUnavailable."""
    if login := _files(context).find(token):
        end(context, login)


def current(context: Context) -> list[Login]:
    """This host's logins that have not ended for good, oldest first."""
    stored = _files(context).oldest_first() if context.port else []
    return [login for login in stored if not _has_ended(context, login)]


def reconcile(context: Context) -> None:
    """Remove the logins that have ended, note their Users' expiry, and keep the port open."""
    needed_s = 0.0
    for login in _files(context).oldest_first():
        if _has_ended(context, login):
            with suppress(StoreUnavailable):
                _files(context).remove(login)
        elif login.user_expires != (expiry := _expiry_of(context, login.user)):
            with suppress(StoreUnavailable):
                _files(context).add(evolve(login, user_expires=expiry))
        elif not login.key_fingerprint:  # A User keeps the port open anyway.
            left_s = login.expires - max(context.now(), login.created)
            needed_s = max(needed_s, left_s + LINGER_S)
    _port(context).hold_for_logins(needed_s)


def user_of(context: Context, token: str) -> Principal | None:
    """Return None unless the token is that of a login which works. Raises Unavailable."""
    login = _files(context).find(token)
    if login is None or _has_ended(context, login):
        return None
    if context.now() < login.created - times.SKEW_S:
        # Its age is unknown. Unlike after a refusal, the browser keeps the token and tries again.
        raise _wrong_clock(context)
    asker = _asker(context, login)
    if asker is None:
        return None

    def valid() -> bool:
        is_stored = _files(context).find(token) is not None
        return is_stored and not _has_ended(context, login) and asker.valid()

    return evolve(asker, valid=valid)


def _has_ended(context: Context, login: Login) -> bool:
    ends = (login.expires, login.user_expires, _expiry_of(context, login.user))
    return (
        context.now() >= min(filter(None, ends), default=0)
        or login.cluster != _port(context).trust.cluster_id
        or login.key_fingerprint != _key_of(context, login.user, login.uid)
    )


def _asker(context: Context, login: Login) -> Principal | None:
    """Whoever asked for the login, if that person could still ask."""
    if login.key_fingerprint:
        try:
            return known_users.principal_of(context, login.user, login.key_fingerprint)
        except Unauthorized:
            return None

    def valid() -> bool:
        return _may_use_socket(context, login.user, login.uid)

    return Principal(login.user, ADMINISTRATOR.groups, login.uid, valid) if valid() else None


def _key_of(context: Context, name: str, uid: str) -> str:
    """The fingerprint of this very User's key, or "" if there is no such User."""
    user = context.store.get(ObjectKey(User.KIND, "", name))
    return user["spec"]["keyFingerprint"] if user and user["metadata"]["uid"] == uid else ""


def _expiry_of(context: Context, name: str) -> int:
    """When a User expires, or 0 if there is no such time or User."""
    user = context.store.get(ObjectKey(User.KIND, "", name))
    expires = user and user["spec"].get("expires")
    return min(max(1, int(times.from_wire(expires).timestamp())), TIME_MAX - 1) if expires else 0


def _may_use_socket(context: Context, name: str, uid: str) -> bool:
    """`name` is ACCOUNT@NODE. A deleted account's number may have gone to somebody else."""
    try:
        account = pwd.getpwuid(int(uid))
    except KeyError, ValueError:
        return False
    is_same = account.pw_name == name.rpartition("@")[0]
    return is_same and local_users.may_use(account.pw_uid, str(context.config.socket))


def _wrong_clock(context: Context) -> Unavailable:
    return Unavailable(
        f"time the login: this node's clock says {times.epoch_to_wire(context.now())}",
        hint="set the clock",
    )


def _port(context: Context) -> Port:
    assert context.port is not None, "only the TLS port has logins"
    return context.port


def _files(context: Context) -> LoginFiles:
    port = _port(context)
    if port.logins is None:
        port.logins = LoginFiles(port.logins_folder)
    return port.logins
