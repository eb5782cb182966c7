"""User (edgek.dev/v1): a person or program that may connect to the API's TLS port."""

from __future__ import annotations

import re
from datetime import datetime

from edgek.api.kind import Kind
from edgek.api.machinery.rules import Findings, subdomain_problem
from edgek.api.meta import Object
from edgek.util.classes import field, frozen

NAME_CHARS_MAX = 63  # The name is the common name of a certificate.
RESERVED = "system:"


@frozen(kw_only=True)
class UserSpec:
    """Which key identifies the user, and for how long."""

    # The SHA-256 of the user's public key (its SubjectPublicKeyInfo), as sha256:HEX.
    key_fingerprint: str = ""
    groups: tuple[str, ...] = ()  # The groups that role bindings may refer to.
    expires: datetime | None = None  # The user is refused from then on. The default is never.


@frozen(kw_only=True)
class User(Object):
    """A client of the TLS port. `edgek user create` creates one, and deleting it revokes it."""

    API_VERSION = "edgek.dev/v1"
    KIND = "User"
    spec: UserSpec = field(factory=UserSpec)


def name_problem(name: str) -> str | None:
    if len(name) > NAME_CHARS_MAX:
        return f"expected at most {NAME_CHARS_MAX} characters"
    return subdomain_problem(name)


def _validate(found: Findings, user: User) -> None:
    if not re.fullmatch(r"sha256:[0-9a-f]{64}", user.spec.key_fingerprint):
        found.bad(
            "spec.keyFingerprint",
            "expected sha256: and 64 hexadecimal digits",
            "edgek user create NAME creates a key and its User",
        )
    for number, group in enumerate(user.spec.groups):
        path = f"spec.groups[{number}]"
        if group.startswith(RESERVED):
            found.forbidden(path, f"groups that begin with {RESERVED} are reserved")
        elif not (group.isprintable() and 0 < len(group) <= 253):
            found.check(path, "expected 1 to 253 printable characters", group)


def _validate_update(found: Findings, old: User, new: User) -> None:
    if old.spec.key_fingerprint != new.spec.key_fingerprint:
        hint = "revoke the user and create it again"
        found.forbidden("spec.keyFingerprint", "field is immutable", hint)


KIND = Kind(
    User,
    namespaced=False,
    name_problem=name_problem,
    validate=_validate,
    validate_update=_validate_update,
)
