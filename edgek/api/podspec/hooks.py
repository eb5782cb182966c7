"""The annotation that turns a lifecycle hook into several commands, each with its own user.

Its value is JSON, as in {"web/postStart": [{"command": ["id"], "user": "root"}]}. These commands
run in place of the container's hook. In `command` and `env`, $(NAME) is the container's variable.

`runAsNonRoot` applies to `user`. Changing a pod with this annotation takes the right to exec into
it.

The commands run in order, until one fails. A Compose hook's passwords are kept in its service's
Secret, and reach it through variables of the container that begin with EDGEK_.
"""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from edgek.api.machinery.rules import Findings, show
from edgek.api.meta import StrMap
from edgek.api.podspec.spec import PodSpec

HOOKS = "edgek.dev/hooks"
POST_START = "postStart"
PRE_STOP = "preStop"
POST_START_ERROR = "PostStartHookError"  # why a container waits to be stopped, and why it ended
_EXAMPLE = (
    '{"web/postStart": [{"command": ["id"], "user": "0", "workingDir": "/", "env": ["A=b"]}]}'
)


class HookCommand(NamedTuple):
    """One command of a hook."""

    command: tuple[str, ...]
    user: str
    working_dir: str
    env: tuple[str, ...]  # NAME=VALUE


def parse(annotations: StrMap) -> dict[str, list[HookCommand]]:
    """Return the commands of each CONTAINER/HOOK in the annotation. Raises ValueError."""
    try:
        hooks = json.loads(annotations.get(HOOKS, "{}"))
        return {name: [_step(step) for step in steps] for name, steps in hooks.items()}
    except AttributeError, RecursionError, TypeError, ValueError:
        raise ValueError(f"expected JSON like {_EXAMPLE}") from None


def _step(fields: Any) -> HookCommand:
    """Return the command that a JSON object describes. Raises TypeError."""
    if fields.keys() - {"command", "user", "workingDir", "env"} or not fields.get("command"):
        raise TypeError("expected a command")
    user, working_dir = _strings([fields.get("user", ""), fields.get("workingDir", "")])
    return HookCommand(
        _strings(fields["command"]), user, working_dir, _strings(fields.get("env", []))
    )


def _strings(values: Any) -> tuple[str, ...]:
    """Return a JSON list of strings as a tuple. Raises TypeError for any other value."""
    if not isinstance(values, list) or not all(isinstance(value, str) for value in values):
        raise TypeError("expected a list of strings")
    return tuple(values)


def validate(found: Findings, path: str, annotations: StrMap, spec: PodSpec) -> None:
    """Check the annotation's form, and that the pod has each hook that it names."""
    if HOOKS not in annotations:
        return
    try:
        unknown = set(parse(annotations))
    except ValueError as error:
        found.bad(f"{path}[{HOOKS}]", str(error))
        return
    for container in spec.every_container:
        if container.lifecycle and container.lifecycle.post_start:
            unknown.discard(f"{container.name}/{POST_START}")
        if container.lifecycle and container.lifecycle.pre_stop:
            unknown.discard(f"{container.name}/{PRE_STOP}")
    for name in sorted(unknown):
        hint = "add it to the container's `lifecycle`"
        found.bad(f"{path}[{HOOKS}]", f"the pod has no hook {show(name)}", hint)
