"""Something that a pod needs from its host, and that only root can grant."""

from __future__ import annotations

from collections.abc import Callable

from edgek.api.core import Node
from edgek.api.grant import host_command
from edgek.util.classes import field, frozen


@frozen
class Need:
    what: str  # It completes "node(s) lacked" and "it needs", and does not name the pod.
    command: str
    met: Callable[[Node], bool] = field(eq=False)
    required: bool = True  # If not, nodes that meet it are only preferred: the pod may run without.
    then: str = ""  # what the person does after the command


def granted(type: str, what: str) -> Need:
    """Return the need for a grant that has no name."""
    return Need(what, host_command(type), lambda node: node.grant(type) is not None)
