"""Waits until stopped or deleted pods have ended, and until edgek has finished with their data."""

from __future__ import annotations

import math
import time
from collections.abc import Callable

from edgek.api.document import Doc
from edgek.cli.output.formats import warn
from edgek.cli.output.live import Live
from edgek.client import kinds, pods
from edgek.client.failure import Failure, tolerating
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.client.watching import Deadline, across_restart, timed_out, until
from edgek.projects.membership import service_of
from edgek.projects.stopping import has_ended

RECHECK_S = 0.5
SILENCE_S = 15.0  # It is longer than the default grace period of a Compose service.
HOST_AWAY = "HostAway"  # the reason of a Failure when only pods on unreachable hosts are left


def wait_for_pods(
    client: Client,
    namespace: str,
    fetch: Callable[[], list[Doc]],
    deadline: Deadline,
    *,
    fail_fast: bool = True,
) -> None:
    """Wait until all pods that `fetch` returns have ended.

    Raises Failure at the deadline, or with `fail_fast` once only unreachable hosts have any."""

    def look() -> tuple[list[Doc], list[str]]:
        """Return the pods that are left once one does not end soon, and the unreachable hosts."""
        while left := [pod for pod in fetch() if not has_ended(pod)]:
            name, soon = left[0]["metadata"]["name"], Deadline(RECHECK_S)
            if not until(client, kinds.find("pods"), namespace, name, has_ended, soon):
                return left, unreachable_hosts(client, namespace)
        return [], []

    silent_until = time.monotonic() + SILENCE_S
    while True:
        left, away = across_restart(look, deadline)
        if not left:
            return
        name = left[0]["metadata"]["name"]
        service = service_of(left[0])
        title, host = (f"service {service}", "host") if service else (f"pod/{name}", "node")
        are_all_away = all(pod["spec"].get("nodeName") in away for pod in left)
        if are_all_away and (fail_fast or not deadline.left_s):
            node = left[0]["spec"]["nodeName"]
            hint = f"it stops when {node} is back; if that is gone, run `edgek node remove {node}`"
            message = f"{title} may still be running: {host} {node} is unreachable"
            raise Failure(message, hint, reason=HOST_AWAY)
        if not deadline.left_s:
            raise timed_out(f"{title} to end", namespace if service else f"{title} -n {namespace}")
        if time.monotonic() > silent_until:
            warn(f"still waiting for {title} to stop on {host} {left[0]['spec'].get('nodeName')}")
            silent_until = math.inf


def wait_for_deleted(
    client: Client, namespace: str, deleted: list[Doc], deadline: Deadline
) -> None:
    """Wait until these pods have ended, and any later pods that their owners have made."""
    uids = set().union(*map(_with_owners, deleted))

    def fetch() -> list[Doc]:
        return [pod for pod in pods.labelled(client, namespace, "") if _with_owners(pod) & uids]

    wait_for_pods(client, namespace, fetch, deadline)


def wait_for_data(client: Client, namespace: str, deadline: Deadline) -> None:
    """Wait until no restore or rollback writes the project's data.

    Raises Failure at the deadline, or if that needs a person."""
    live = Live()
    try:
        for activity in poll(lambda: _activity(client, namespace), deadline, every_s=RECHECK_S):
            if not (awaited := activity.get("awaited")):
                return
            if activity["remedy"]:
                break
            live.show([f"{namespace}: {awaited}"])
    finally:
        live.clear()
    message = f"the data of {namespace} is still being replaced: {awaited}"
    raise Failure(message, activity["remedy"] or "repeat the command to wait longer")


def unreachable_hosts(client: Client, namespace: str) -> list[str]:
    """Return the unreachable hosts that have pods of the project."""
    return list(_activity(client, namespace).get("unreachable", ()))


def kept_pods(client: Client, namespace: str) -> dict[str, list[str]]:
    """Return the pods that a stop would keep, each with the containers that keep their files."""
    return dict(_activity(client, namespace).get("keptPods", {}))


def warn_of_silent_hosts(client: Client, namespace: str, project: str) -> list[str]:
    """Warn of each host that tells nothing of its pods of the project. Return the unreachable ones.

    A host whose agent was stopped cleanly counts as reachable for a minute."""
    activity = _activity(client, namespace)
    unreachable = list(activity.get("unreachable", ()))
    for node in unreachable:
        warn(f"host {node} is unreachable, so the state of {project} there is out of date")
    for node in activity.get("agentStopped", ()):
        warn(f"the agent of {node} is stopped, so the state of {project} there may be out of date")
    return unreachable


def _with_owners(pod: Doc) -> set[str]:
    """Return the uids of a pod and of its owners."""
    meta = pod["metadata"]
    return {meta["uid"], *(owner["uid"] for owner in meta.get("ownerReferences", ()))}


def _activity(client: Client, namespace: str) -> Doc:
    """Return what the agent does with a project, or {} if that is gone or hidden from the user."""
    with tolerating("NotFound", "Forbidden"):
        return client.get(f"/apis/edgek.dev/v1/projects/{namespace}/activity")
    return {}
