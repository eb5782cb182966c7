"""Keeps one pod's LAN address: takes it before the containers start, renews it and gives it up.

The address is taken only while the pod may start, so under `onPartition: witness` only with the
lease. The fencer then ends the sandbox too (`lease.py`), and the address with it.

Under `stop`, a host that is cut off gives the address up once the containers have stopped, unless
its agent hangs. Under `run`, the replacement keeps it when the hosts meet again. A changed `lan`
takes effect in the running pod. The interface has only a link-local IPv6 address.
"""

from __future__ import annotations

from contextlib import suppress
from math import inf

import trio

from edgek.api.kinds.workloadpolicy import LAN_ADDRESS, WorkloadPolicy
from edgek.api.meta import Condition, get_condition
from edgek.api.pod import Pod
from edgek.errors import NetworkUnavailable
from edgek.host.runtime.model import Phase, PlanInputs
from edgek.network.links.lan_device import LanOutcome, Wish
from edgek.pods.dependencies import Dependencies
from edgek.pods.state import PodState, WorkerContext
from edgek.util.backoff import next_backoff_s
from edgek.util.classes import evolve

RETRY_S_MIN, RETRY_S_MAX = 1.0, 15.0
_WAITING = Condition(type=LAN_ADDRESS, status="Unknown", message="waiting for its LAN address")


class LanAddress:
    def __init__(self, state: PodState, context: WorkerContext, deps: Dependencies) -> None:
        assert deps.network is not None
        self._state, self._context, self._deps = state, context, deps
        self._device = deps.network.lan(state.uid)
        self.condition = get_condition(state.pod.status.conditions, LAN_ADDRESS)
        # The sandbox's pid, what it should have, and the policy's pods. When one of those goes, the
        # address may be free, or the switch must learn again where it is.
        self._goal: tuple[int, Wish | None, frozenset[str | None]] = (-1, None, frozenset())
        self._has: Wish | None = None
        self._changed = trio.Event()
        context.background(self._run)
        context.background(self._device.follow, lambda: self._changed.set())

    def sync(self, policy: WorkloadPolicy | None, inputs: PlanInputs) -> str:
        """Return why the containers may not start, or "" if they may."""
        state, grant, goal = self._state, self._deps.grants.get("lan"), self._goal
        self._end_sandbox_with_containers(is_wanted=policy is not None and grant is not None)
        sandbox, lan = state.observed.sandbox, policy.spec.lan if policy else None
        pid = sandbox.pid if sandbox is not None and sandbox.phase is Phase.RUNNING else 0
        stopped = bool(inputs.held) and not state.running_ids()
        if policy is None or lan is None or grant is None or sandbox is None or not pid or stopped:
            goal, self._has = (pid, None, frozenset()), None
            self.condition = _WAITING if policy and not state.is_ending() else None
            if policy and grant is None:
                self._tell(
                    LanOutcome(reason="NotGranted", message="its node has no grant for a LAN")
                )
        elif inputs.held or inputs.unheard or inputs.unleased or state.is_ending():
            pass
        elif state.lan_sandbox != sandbox.infra_id:
            state.lan_sandbox = sandbox.infra_id  # The next pass tells the fencer.
            self._context.wake()
        elif sandbox.attached:
            name, interface = policy.key.name.partition(".")[0][:63], grant.options["interface"]
            wish = Wish(pid, interface, name, policy.mac(), lan.address, lan.gateway or "")
            pods = self._deps.snapshot.list(Pod, state.key.namespace, policy.spec.targets.selector)
            goal = (pid, wish, frozenset(pod.metadata.uid for pod in pods))
        if goal != self._goal:
            self._goal = goal
            self._changed.set()
        if policy is None or (self._has is not None and self._has == goal[1]):
            return ""
        failed = self.condition is not None and self.condition.status == "False"
        return (self.condition.message if self.condition and failed else _WAITING.message) or ""

    def _end_sandbox_with_containers(self, *, is_wanted: bool) -> None:
        """A light pod that was running before its policy came has no process for the fencer to
        kill, so its network must not outlast its containers. The plan then replaces it."""
        state, sandbox = self._state, self._state.observed.sandbox
        if sandbox is None or not sandbox.attached or not (is_wanted or sandbox.pid):
            return
        with suppress(OSError):  # Without a pid, it takes no address.
            pid = self._deps.runtime.end_with_containers(sandbox.id, sandbox.pid)
            state.observed = evolve(state.observed, sandbox=evolve(sandbox, pid=pid))

    async def _run(self) -> None:
        config, retry_s = self._deps.config, 0.0
        await self._changed.wait()  # Until there is a goal, what an earlier agent made stays.
        while True:
            self._changed = trio.Event()
            pid, wish, _ = self._goal
            outcome = LanOutcome()
            try:
                if wish is not None:
                    ranges = (config.pod_cidr, config.service_cidr)
                    outcome = await self._device.keep(wish, self._state.address, ranges)
                else:
                    await self._device.remove(pid)
            except NetworkUnavailable as error:
                outcome = LanOutcome(reason="Failed", message=error.message)
            if wish is not None and wish == self._goal[1]:
                self._has = wish if outcome.address else None
                self._tell(outcome)
                self._context.wake()
            failed = bool(outcome.reason or (wish and not outcome.address))
            retry_s = next_backoff_s(retry_s, RETRY_S_MIN, RETRY_S_MAX) if failed else 0.0
            with trio.move_on_after(retry_s or outcome.renew_s or inf):
                await self._changed.wait()

    def _tell(self, outcome: LanOutcome) -> None:
        lacks = f"it has no LAN address: {outcome.message}"
        message = f"it has the LAN address {outcome.address}" if outcome.address else lacks
        status, reason = str(bool(outcome.address)), outcome.reason or None
        self.condition = Condition(type=LAN_ADDRESS, status=status, reason=reason, message=message)
