"""Stops a project's running services while its folder changes its path."""

from __future__ import annotations

import signal
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from edgek.api.document import Doc, Document
from edgek.client import following, kinds, pods
from edgek.client.failure import INTERRUPTED, Failure
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.client.watching import Deadline
from edgek.projects import stopping

PATIENCE_S = 120  # beyond the grace periods


class LeftStopped(Failure):
    """The folder may have left its path, so the services must not start there."""


@contextmanager
def stopped(client: Client, project: str) -> Iterator[list[str]]:
    """Stop the services, and start the same ones afterwards, also after an ordinary Failure.

    Yield the names of those that were stopped already."""
    from edgek.api.codec import unstructure
    from edgek.client.routes import project_objects

    workloads = [unstructure(it) for it in project_objects.named(client, project).stoppable()]
    steps = list(stopping.plan_stop([it for it in workloads if not _has_exited(client, it)]))
    # A service may carry the caller's own connection, as a VPN does.
    on_hangup = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        for step in steps:
            _patch(client, step.workload, step.patch or {})
        _wait_for_pods(client, project, workloads)
        yield [it["metadata"]["name"] for it in workloads if it["spec"].get("replicas") == 0]
    except LeftStopped:
        steps.clear()
        raise
    except KeyboardInterrupt:
        steps.clear()
        message = f"the move was interrupted, and the services of {project} are stopped"
        raise Failure(message, "run this again", code=INTERRUPTED) from None
    finally:
        for step in reversed(steps):
            replicas = step.workload["spec"].get("replicas", 1)
            _patch(client, step.workload, stopping.scaling_patch(step.workload, replicas, None))
        signal.signal(signal.SIGHUP, on_hangup)


def _has_exited(client: Client, workload: Document) -> bool:
    """Return whether a service has ended by itself, so that a start would run it again."""
    own = _pods_of(client, workload)
    return bool(own) and all(map(stopping.has_exited, own))


def _wait_for_pods(client: Client, project: str, workloads: Sequence[Document]) -> None:
    def running() -> list[Doc]:
        every = (pod for workload in workloads for pod in _pods_of(client, workload))
        return [pod for pod in every if not (stopping.has_ended(pod) or stopping.has_exited(pod))]

    grace_s = sum(pod["spec"].get("terminationGracePeriodSeconds", 0) for pod in running())
    if all(following.poll(running, Deadline(PATIENCE_S + grace_s))):
        raise Failure(f"nothing was moved, because {project} did not stop", "see `edgek status`")


def _pods_of(client: Client, workload: Document) -> list[Doc]:
    meta = workload["metadata"]
    return pods.of(client, meta["namespace"], Target(kinds.find(workload["kind"]), meta["name"]))


def _patch(client: Client, workload: Document, patch: Doc) -> None:
    meta = workload["metadata"]
    client.patch(kinds.find(workload["kind"]).path(meta["namespace"], meta["name"]), patch)
