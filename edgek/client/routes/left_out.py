"""Stores what an owner leaves out of a project's restore points.

The answers have a policy of their own, which no file names. So they outlast `apply`, `delete -f`
and a change of source.
"""

from __future__ import annotations

import json
from collections.abc import Sequence

from edgek.api.document import Doc
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client

POLICY = "restore-points"


def add(
    client: Client, project: str, kept: Sequence[str], once: Sequence[str], occasion: str
) -> None:
    """Leave `kept` out of all later points, and the places in `once` out of the occasion's."""
    policy = read_policy(client, project, POLICY)
    answers = policy["spec"].setdefault("restorePoints", {})
    answers["leaveOut"] = sorted({*answers.get("leaveOut", ()), *kept})
    if once:
        earlier = answers.get("leaveOutOnce", ()) if answers.get("occasion") == occasion else ()
        answers.update(leaveOutOnce=sorted({*earlier, *once}), occasion=occasion)
    write_policy(client, project, policy)


def withdraw(client: Client, project: str, names: Sequence[str]) -> None:
    """Remove the answers about these places. Raises Failure if one of them has none."""
    policy = read_policy(client, project, POLICY)
    answers = policy["spec"].setdefault("restorePoints", {})
    given = [*answers.get("leaveOut", ()), *answers.get("leaveOutOnce", ())]
    for name in names:
        if name not in given:
            raise Failure(
                f"workloadpolicy/{POLICY} leaves out {', '.join(given) or 'nothing'}, not {name}",
                f"for waivers and other policies, see: edgek get workloadpolicies -n {project}",
            )
    for key in ("leaveOut", "leaveOutOnce"):
        answers[key] = [name for name in answers.get(key, ()) if name not in names]
    write_policy(client, project, policy)


def read_policy(client: Client, project: str, name: str) -> Doc:
    """Return the stored WorkloadPolicy, or else a new one."""
    path = kinds.find("WorkloadPolicy").path(project, name)
    if client.exists(path):
        return Doc(client.get(path))
    return {
        "apiVersion": "edgek.dev/v1",
        "kind": "WorkloadPolicy",
        "metadata": {"name": name},
        "spec": {"targets": {"selector": {}}},
    }


def write_policy(client: Client, project: str, policy: Doc) -> None:
    """Create the policy, or replace the version that was read."""
    kind = kinds.find("WorkloadPolicy")
    body = json.dumps(policy).encode()
    if "uid" in policy["metadata"]:
        client.request("PUT", kind.path(project, policy["metadata"]["name"]), body).body()
    else:
        client.request("POST", kind.path(project, ""), body).body()
