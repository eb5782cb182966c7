"""Runs the lifecycle hooks of one pod's containers and sends their stop signals.

`plan.py` and `termination.py` decide when each step is due. This module takes the step and records
it in the pod's state. `hooks.py` executes a single hook.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress
from math import inf
from signal import SIGKILL

import trio

from edgek.api.container import Container, ExecAction, Lifecycle, LifecycleHandler
from edgek.api.kinds.pod_state import CUT_OFF
from edgek.api.podspec import hooks
from edgek.host.runtime.exec.overrides import rules_of
from edgek.host.runtime.interface import Runtime
from edgek.host.runtime.model import (
    Hook,
    ObservedContainer,
    Phase,
    RunPostStart,
    RunPreStop,
    Signal,
    Stopping,
)
from edgek.pods.hooks import HookRunner
from edgek.pods.probes.state import ProbeTasks
from edgek.pods.state import PodState, WorkerContext
from edgek.pods.termination import why_stopping
from edgek.util.classes import evolve, frozen

log = logging.getLogger(__name__)


@frozen
class ContainerLifecycle:
    _state: PodState
    _context: WorkerContext
    _runtime: Runtime
    _hooks: HookRunner | None
    _probes: ProbeTasks
    _why_switching: Callable[[], str]  # how a volume or a device stops the pod, or ""

    def spec(self, name: str) -> Lifecycle:
        spec = self._state.spec(name)
        return (spec.lifecycle if spec is not None else None) or Lifecycle()

    def with_post_start(self, c: ObservedContainer) -> ObservedContainer:
        """Mark the postStart hook of a started or adopted container as due, unless it has already
        succeeded. A hook that was interrupted by a restart of the agent runs again."""
        hook = self.spec(c.name).post_start
        if hook is None or self._hooks is None or self._state.files.is_hooked(c):
            return c
        return evolve(c, post_start=Hook.DUE)

    async def run_post_start(self, action: RunPostStart) -> None:
        state = self._state
        why = await self._run(action.name, action.id, hooks.POST_START)
        c = state.container(action.id)
        if c is None or c.phase is not Phase.RUNNING:
            return  # it exited meanwhile, so the result no longer matters
        if why:
            message = f"PostStartHook failed: {c.name}: {why}"
            self._context.event("Warning", "FailedPostStartHook", message)
        else:
            with suppress(OSError):  # the hook then runs again after a restart of the agent
                state.files.note_hooked(c)
        state.replace(evolve(c, post_start=Hook.FAILED if why else Hook.DONE, hook_error=why))

    def start_pre_stop(self, action: RunPreStop, now: float) -> None:
        """Run the preStop hook in the background, for at most the grace period."""
        self._begin_stop(
            self._container(action.id), Stopping(now, action.reason, pre_stop=Hook.DUE)
        )
        self._context.background(self._run_pre_stop, action)

    def signal(self, action: Signal, now: float) -> None:
        c, stopping = self._container(action.id), self._state.stopping
        before = stopping.get(c.id)
        if before is None:
            self._begin_stop(c, Stopping(now, action.reason, killed=action.kill))
        elif before.pre_stop is None:
            stopping[c.id] = evolve(before, killed=action.kill)
        else:
            late_s = now - before.since
            stopping[c.id] = evolve(before, pre_stop=None, late_s=late_s, killed=action.kill)
        if c.pid:
            self._runtime.signal(c.id, c.pid, SIGKILL if action.kill else c.stop_signal)
        self._context.wake()  # to learn when the next step is due

    def _begin_stop(self, c: ObservedContainer, stopping: Stopping) -> None:
        self._state.stopping[c.id] = stopping
        if stopping.reason == CUT_OFF:
            # Written now, because the agent may exit right after the container. If the disk is
            # full, the next agent mistakes a clean exit for completed work.
            with suppress(OSError):
                self._state.files.note_cut_off(c)
        why = (stopping.reason == CUT_OFF and self._why_switching()) or why_stopping(stopping)
        message = f"Stopping container {c.name}{f': {why}' if why else ''}"
        self._context.event("Normal", "Killing", message)
        self._probes.stop(c.name)

    async def _run_pre_stop(self, action: RunPreStop) -> None:
        """Run the preStop hook. The container stops even if the hook fails."""
        if why := await self._run(action.name, action.id, hooks.PRE_STOP, action.grace_s):
            message = f"PreStopHook failed: {action.name}: {why}"
            self._context.event("Warning", "FailedPreStopHook", message)
        stopping = self._state.stopping.get(action.id)
        if stopping is not None and stopping.pre_stop is Hook.DUE:
            self._state.stopping[action.id] = evolve(stopping, pre_stop=Hook.DONE)
            self._context.wake()

    async def _run(self, name: str, id: str, moment: str, timeout_s: float = inf) -> str:
        """Run a container's postStart or preStop hook. Return why it failed, or ""."""
        lifecycle = self.spec(name)
        hook = lifecycle.post_start if moment == hooks.POST_START else lifecycle.pre_stop
        state = self._state
        spec, c = state.spec(name), state.container(id)
        if self._hooks is None or hook is None or spec is None or c is None:
            return ""
        try:
            steps = hooks.parse(state.pod.metadata.annotations).get(f"{name}/{moment}")
            if steps:
                why = await self._run_steps(steps, spec, c.pid, trio.current_time() + timeout_s)
            else:
                why = await self._hooks.run(hook, spec, c.pid, state.address, timeout_s)
        except Exception as error:  # a broken hook must not affect other pods
            log.exception("hook.broke pod=%s container=%s", state.key, name)
            why = f"{type(error).__name__}: {error}"
        return state.quoted(why) if why else ""

    async def _run_steps(
        self, steps: list[hooks.HookCommand], spec: Container, pid: int, deadline: float
    ) -> str:
        """Run a hook's commands in order until one fails. Return why it failed, or ""."""
        assert self._hooks is not None
        rules = rules_of(self._state.pod.spec, spec)
        for step in steps:
            handler = LifecycleHandler(exec=ExecAction(command=step.command))
            overrides = evolve(
                rules, user=step.user, directory=step.working_dir, variables=step.env, expands=True
            )
            left_s = max(deadline - trio.current_time(), 0)
            why = await self._hooks.run(handler, spec, pid, self._state.address, left_s, overrides)
            if why:
                return why
        return ""

    def _container(self, id: str) -> ObservedContainer:
        c = self._state.container(id)
        assert c is not None  # the plan was just made from the observed containers
        return c
