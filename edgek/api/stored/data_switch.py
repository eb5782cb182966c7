"""How a source says that a change would take a service off its data, and how a person answers."""

from __future__ import annotations

from collections.abc import Mapping

from edgek.api.steps import Step, edgek

REASON = "LeavesData"  # of the Node's or the GitSource's condition
PROJECT, DIGEST = "project", "digest"  # the facts of that condition
ANSWER = "edgek.dev/switch-data"  # on the project's Namespace: the digest of the accepted change


def steps(facts: Mapping[str, str]) -> list[Step]:
    """Return the step for a condition with these facts."""
    answer = f"{ANSWER}={facts.get(DIGEST, '')}"
    accept = edgek("annotate", f"namespace/{facts.get(PROJECT, '')}", answer, "--overwrite")
    return [Step("put the mount back, or to go on without that data, run:", accept)]
