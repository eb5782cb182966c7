"""Waits for one pod's containers to exit and records how they exited.

It also starts log rotation and probes for each running container. The next plan decides what to do
about an exit.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from functools import partial

import trio
from attrs import evolve

from edgek.api.kinds.pod_state import CUT_OFF, STOPPED
from edgek.api.podspec import vpn_client
from edgek.host.runtime.interface import Exit
from edgek.host.runtime.model import ContainerKind, Hook, Phase
from edgek.host.runtime.podman.oom import OomKills
from edgek.pods.dependencies import Dependencies
from edgek.pods.probes.state import ProbeTasks
from edgek.pods.reporting.exits import Exits
from edgek.pods.reporting.status import UNKNOWN_EXIT, end_reason
from edgek.pods.state import PodState, WorkerContext
from edgek.pods.termination import grace_s, why_stopping

log = logging.getLogger(__name__)

KILLED_EXIT = 137  # 128 + SIGKILL
SANDBOX_EXIT_S = 1.0  # how long after its containers' exits a killed infra container's may be seen


class ExitWatcher:
    def __init__(
        self, state: PodState, context: WorkerContext, deps: Dependencies, probes: ProbeTasks
    ) -> None:
        self._state = state
        self._context = context
        self._deps = deps
        self._probes = probes
        self._awaited: set[str] = set()  # container ids
        self._oom_kills: OomKills | None = None  # of the running sandbox
        self._sandbox_has_ended = trio.Event()
        self._exits = Exits()

    def report(self) -> None:
        """Emit an Event for each new exit, unless the pod is no longer this node's."""
        state = self._state
        for notice in self._exits.new(state.pod, state.observed):
            if not (state.gone or state.quarantined):
                self._deps.events.record(notice)

    def sync(self) -> None:
        """Start watching and probing every running container that is not watched yet."""
        state = self._state
        sandbox = state.observed.sandbox
        if sandbox is not None and sandbox.phase is Phase.RUNNING:
            if sandbox.infra_id not in self._awaited:
                self._sandbox_has_ended = trio.Event()
                cgroup = self._deps.runtime.cgroup_of(sandbox.id, sandbox.pid)
                self._oom_kills = None if cgroup is None else OomKills(cgroup, state.running_ids())
            self._await_end(sandbox.infra_id, sandbox.pid, self._sandbox_ended)
        for c in state.observed.containers:
            if c.phase is not Phase.RUNNING:
                continue
            if c.id not in self._awaited:
                self._deps.logs.follow(state.files.log(c))
            spec = state.spec(c.name)
            mounts = spec.volume_mounts if spec else ()
            followed = [m.mount_path for m in mounts if m.follows_host and m.read_only]
            self._await_end(c.id, c.pid, partial(self._container_ended, c.id), followed)
            here = c.id not in state.stopping and c.post_start is Hook.DONE
            if c.name not in state.probes and here and not state.quarantined:
                self._probes.start(c)

    def _await_end(
        self, id: str, pid: int, ended: Callable[[Exit], None], followed: Sequence[str] = ()
    ) -> None:
        """`followed` are the container's read-only mounts in which the host's new disks appear."""
        if id in self._awaited:
            return
        self._awaited.add(id)
        running = trio.CancelScope()

        async def follow() -> None:
            from edgek.pods.host import read_only

            with running:
                await read_only.follow(pid, followed, self._deps, self._context.event)

        async def wait() -> None:
            exit = await self._deps.runtime.wait_exit(id, pid)
            running.cancel()
            if self._may_have_died_with_sandbox(id, exit):
                with trio.move_on_after(SANDBOX_EXIT_S):  # It must not restart in a dead one.
                    await self._sandbox_has_ended.wait()
            self._awaited.discard(id)
            ended(exit)
            self._context.wake()

        self._context.background(wait)
        if followed:
            self._context.background(follow)

    def _may_have_died_with_sandbox(self, id: str, exit: Exit) -> bool:
        """In a shared PID namespace, the kernel ends the containers before the infra container."""
        state = self._state
        is_unexpected = state.container(id) is not None and id not in state.stopping
        is_killed = is_unexpected and exit.code == KILLED_EXIT
        return is_killed and bool(state.pod.spec.share_process_namespace)

    def _sandbox_ended(self, exit: Exit) -> None:
        state = self._state
        self._sandbox_has_ended.set()
        if state.observed.sandbox is not None:
            ended = evolve(state.observed.sandbox, phase=Phase.EXITED, pid=0, attached=False)
            state.observed = evolve(state.observed, sandbox=ended)

    def _container_ended(self, id: str, exit: Exit) -> None:
        state = self._state
        c = state.container(id)
        if c is None or c.phase is not Phase.RUNNING:
            return
        now = trio.current_time()
        probes = state.probes.get(c.name)
        exit_code = UNKNOWN_EXIT if exit.code is None else exit.code
        hit = self._oom_kills is not None and self._oom_kills.last_exit_was_oom(
            state.running_ids() - {id}
        )
        reason = end_reason(exit_code, oom=exit.oom or (hit and exit_code == KILLED_EXIT))
        stopping = state.stopping.pop(id, None)
        probe_failed = probes is not None and bool(probes.failed)
        self._exits.ended(c, was_asked_to=stopping is not None and not probe_failed)
        message = state.files.termination_message(c, state.spec(c.name), exit_code) or why_stopping(
            stopping
        )
        cut_off = stopping is not None and stopping.reason == CUT_OFF
        if cut_off or state.files.is_cut_off(c, exit.at, grace_s(state.pod)):  # by an earlier agent
            reason = CUT_OFF
        if stopping is not None and stopping.reason == STOPPED:
            reason = STOPPED
        state.replace(
            evolve(
                c,
                phase=Phase.EXITED,
                pid=0,
                exit_code=exit_code,
                reason="ContainerStatusUnknown" if exit.code is None else reason,
                message=message,
                finished_at=exit.at,
                since=now,
                ran_s=max(0.0, now - c.since),
                probe_failed=probe_failed,
            )
        )
        self._probes.forget(c.name)
        if c.name == vpn_client.client_of(state.pod):
            state.refresh_volumes()  # Its next start needs the cluster's resolver.
        if c.kind is ContainerKind.INIT:  # later containers may need the same device
            self._deps.devices.release(state.uid, c.name)
        # A CronJob's successful runs write nothing to the journal, which wears flash storage.
        is_routine = exit.code == 0 and state.pod.spec.restart_policy in ("Never", "OnFailure")
        write = log.debug if is_routine else log.info
        write("podman.container_ended pod=%s container=%s code=%s", state.key, c.name, exit.code)
