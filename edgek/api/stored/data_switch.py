"""How a source says that a change would take a service off its data, and how a person answers."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from edgek.api.remedies.steps import Step, edgek
from edgek.errors import FieldError

REASON = "LeavesData"  # of the Node's or the GitSource's condition
IN_DOCKER = "DataInDocker"  # the same if Docker has that data; its message has the commands
REASONS = (REASON, IN_DOCKER)
PROJECT, DIGEST = "project", "digest"  # the facts of that condition
ANSWER = "edgek.dev/switch-data"  # on the project's Namespace: the digest of the accepted change


def is_in_docker(errors: Iterable[FieldError]) -> bool:
    """Return whether a source is refused only because Docker has a project's data."""
    return {error.code for error in errors} == {IN_DOCKER}


def steps(reason: str, facts: Mapping[str, str]) -> list[Step]:
    """Return the step for a condition with one of the REASONS."""
    if reason == IN_DOCKER:
        return [Step("choose the project's data, with one of the commands in that message")]
    answer = f"{ANSWER}={facts.get(DIGEST, '')}"
    accept = edgek("annotate", f"namespace/{facts.get(PROJECT, '')}", answer, "--overwrite")
    return [Step("put the mount back, or to go on without that data, run:", accept)]
