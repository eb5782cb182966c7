"""Builds one Event for each exit of a container that edgek did not ask for.

The Event never has the container's termination message, because roles that may not read logs read
Events. An init container or a Job's pod that succeeds is routine, and so is not reported.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api import event_facts as ef
from edgek.api.kinds.pod_state import container_statuses
from edgek.api.pod import Pod
from edgek.controllers.runtime.types import Notice
from edgek.host.runtime.model import ContainerKind, ObservedContainer, ObservedPod, Phase

OOM_KILLED = "OOMKilled"
_OWN_ENDS = ("Completed", "Error", OOM_KILLED)  # With any other reason, the code is not its own.


class Exits:
    def __init__(self) -> None:
        self._settled: dict[str, int] = {}  # by container: its last run that needs no more Event
        self._watched: dict[str, int] = {}  # likewise, the last whose end this agent has seen

    def ended(self, c: ObservedContainer, *, was_asked_to: bool) -> None:
        """Say that this run has just ended."""
        (self._settled if was_asked_to else self._watched)[c.name] = c.attempt

    def new(self, pod: Pod, observed: ObservedPod) -> Iterator[Notice]:
        """Yield each exit once. That includes those that happened while no agent ran."""
        for c in sorted(observed.containers, key=lambda c: c.attempt):
            if c.phase is not Phase.EXITED or c.attempt <= self._settled.get(c.name, -1):
                continue
            self._settled[c.name] = c.attempt
            is_watched = self._watched.get(c.name) == c.attempt
            is_new = is_watched or not (_ended_with_host(c, observed) or _is_in_status(pod, c))
            if is_new and c.reason in _OWN_ENDS and not _is_expected(pod, c):
                yield _notice(pod, c)


def _ended_with_host(c: ObservedContainer, observed: ObservedPod) -> bool:
    """An end that no agent saw is the container's own only if its sandbox has outlived it."""
    sandbox = observed.sandbox
    return sandbox is None or (sandbox.id, sandbox.phase) != (c.sandbox, Phase.RUNNING)


def _is_expected(pod: Pod, c: ObservedContainer) -> bool:
    owner = pod.metadata.controller_ref()
    is_one_step = c.kind is ContainerKind.INIT or (owner is not None and owner.kind == "Job")
    is_routine = is_one_step and c.exit_code == 0
    return is_routine or pod.metadata.deletion_timestamp is not None


def _is_in_status(pod: Pod, c: ObservedContainer) -> bool:
    """Return whether an earlier agent has seen the exit."""
    for status in container_statuses(pod):
        if status.name == c.name and status.restart_count >= c.attempt:
            last = status.state.terminated or status.last_state.terminated
            is_last = last is not None and last.container_id == f"podman://{c.id}"
            return status.restart_count > c.attempt or (is_last and not status.state.running)
    return False


def _notice(pod: Pod, c: ObservedContainer) -> Notice:
    facts = {ef.CONTAINER: c.name, ef.EXIT_CODE: str(c.exit_code), ef.RUN: str(c.attempt)}
    message = f"Container {c.name} exited with code {c.exit_code}"
    if c.reason == OOM_KILLED:
        facts[ef.OOM] = ef.TRUE
        message += ": it was killed for lack of memory"
    elif c.probe_failed:
        facts[ef.CAUSE] = ef.PROBE
        message += ": it was stopped because a probe failed"
    is_failure = c.exit_code != 0 or c.probe_failed
    return Notice(pod, "Warning" if is_failure else "Normal", ef.EXITED, message, facts)
