"""Keeps passwords out of the objects that the role `view` can read. Pure.

Variables, commands, health checks, hooks and files have their passwords in a Secret. No other value
can come from a Secret, so a password in one is refused.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from edgek.projects.compose.draft import Draft, Node

# These keys of a service keep their passwords in a Secret, have only paths, or are not stored.
_SAFE_KEYS = (
    *("environment", "command", "entrypoint", "healthcheck"),
    *("env_file", "volumes", "devices", "secrets", "configs", "logging"),
)
_SAFE_IN_HOOKS = ("command", "environment")
_STORED_LABEL = re.compile(r"(?i)traefik\.(?!.*\.basicauth\.users$)")


def refuse_exposed(draft: Draft) -> None:
    """Refuse each value that has a variable's password, and would be stored as it is."""
    for at in _stored_values(draft):
        for password in draft.passwords_in(at):
            if password.is_certain:
                message = f"the role `view` could read ${{{password.variable}}} here"
                hint = "pass it in `environment`; if it is no password, rename the variable"
                draft.refuse(at, message, hint)


def _stored_values(draft: Draft) -> Iterator[Node]:
    """Yield the scalars of the project that may be copied into an object other than a Secret."""
    yield from _scalars(draft.root["x-edgek"])
    for _, service in draft.root["services"].items():
        for key, at in service.items():
            if key in ("labels", "deploy"):
                labels = at["labels"] if key == "deploy" else at
                yield from (label for name, label in labels.items() if _STORED_LABEL.match(name))
            elif key in ("post_start", "pre_stop"):
                for hook in at.each():
                    yield from (part for name, part in hook.items() if name not in _SAFE_IN_HOOKS)
            elif key not in _SAFE_KEYS:
                yield from _scalars(at)


def _scalars(at: Node) -> Iterator[Node]:
    if isinstance(at.value, dict):
        for _, child in at.items():
            yield from _scalars(child)
    elif isinstance(at.value, list):
        for child in at.each():
            yield from _scalars(child)
    else:
        yield at
