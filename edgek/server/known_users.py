"""Tells whether a User's key still counts, and which groups the User has now.

Each node judges expiry by its own clock or, if that is before the User's creation, by the newest
write that it knows.
"""

from __future__ import annotations

from edgek.api.kinds.user import RESERVED, User
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Document
from edgek.controllers.access.principal import AUTHENTICATED, Principal
from edgek.errors import Unauthorized
from edgek.server.context import Context

CLOCK_MIN_S = 1_767_225_600  # 2026-01-01; an earlier clock has not been set.
HINT = "an administrator gets a new kubeconfig with: edgek user create NAME --role ROLE"


def principal_of(context: Context, name: str, fingerprint: str) -> Principal:
    """The holder of this key. Raises Unauthorized."""
    user = _pinned(context, name, fingerprint)
    groups = tuple(user["spec"].get("groups", ()))

    def valid() -> bool:
        nonlocal user
        if is_expired(context, user):  # An extension that comes too late revives no session.
            return False
        try:
            user = _pinned(context, name, fingerprint)
        except Unauthorized:
            return False
        return set(groups) <= set(user["spec"].get("groups", ()))

    allowed = (group for group in groups if not group.startswith(RESERVED))
    return Principal(name, (*allowed, AUTHENTICATED), user["metadata"]["uid"], valid)


def _pinned(context: Context, name: str, fingerprint: str) -> Document:
    """The User that pins this key and has not expired. Raises Unauthorized."""
    user = context.store.get(ObjectKey(User.KIND, "", name))
    if (
        user is None
        or user["spec"].get("keyFingerprint") != fingerprint
        or user["metadata"].get("deletionTimestamp")
    ):
        raise Unauthorized(
            f'the certificate of user "{name}" is revoked, or this node does not know it yet',
            hint=HINT,
        )
    if is_expired(context, user):
        raise Unauthorized(f'user "{name}" expired at {user["spec"]["expires"]}', hint=HINT)
    return user


def is_expired(context: Context, user: Document) -> bool:
    expires = user["spec"].get("expires")
    if not expires:
        return False
    now = context.now()
    if now < times.from_wire(user["metadata"]["creationTimestamp"]).timestamp():
        # The clock is wrong, as on a board that booted in 1970. The newest write is a better guess.
        now += context.store.statistics().clock_behind_s
    return now >= times.from_wire(expires).timestamp()
