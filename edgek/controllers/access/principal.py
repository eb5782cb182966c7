"""The identity behind a request."""

from __future__ import annotations

from collections.abc import Callable

from edgek.util.classes import field, frozen

MASTERS = "system:masters"
AUTHENTICATED = "system:authenticated"
# A member names the client of a request that it forwards here: [name, groups] as JSON, in hex.
PRINCIPAL_HEADER = "edgek-principal"
SESSION_PREFIX = "edgek.session."  # of the token of a browser that has used a login link


@frozen
class Principal:
    """A user or a ServiceAccount, with the name and groups that role bindings refer to.

    `valid` tells whether the credential still holds. It reads only the local store and the clock,
    so a watch or an exec session can ask again while it runs.
    """

    name: str
    groups: tuple[str, ...] = (AUTHENTICATED,)
    uid: str = ""
    valid: Callable[[], bool] = field(default=lambda: True, eq=False, repr=False)


# Whoever can open the agent's socket, and the agents of other members.
ADMINISTRATOR = Principal("system:admin", (MASTERS, AUTHENTICATED))
