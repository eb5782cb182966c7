"""The loop of one autoscaler on the node that owns it: read, decide, and write what changed."""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, cast

import trio
from attrs import evolve

from edgek.api.autoscalers import SCALING_ACTIVE, AnyAutoscaler, is_overloaded, is_paused, obstacle
from edgek.api.machinery import times
from edgek.api.meta import Condition, get_condition
from edgek.api.workload import Workload
from edgek.autoscaling import decision, report, status
from edgek.autoscaling.decision import Decision, History
from edgek.autoscaling.demand import Demand, demand
from edgek.autoscaling.environment import ClusterEnvironment
from edgek.autoscaling.nodes import Nodes
from edgek.autoscaling.overload import Overload
from edgek.autoscaling.policy import policy_of
from edgek.autoscaling.probe import Probe
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import PutStatus, Scale, Store, Write
from edgek.controllers.runtime.events import Recorder
from edgek.controllers.runtime.task import seen_revision
from edgek.controllers.runtime.types import Notice
from edgek.controllers.runtime.writes import put_status
from edgek.errors import Conflict, EdgekError, NotFound

log = logging.getLogger(__name__)

COMPONENT = "edgek-autoscaler"
# The sensors' health must have been bad, or good again, for this long before the status says so.
# A bad reading holds the replicas at once all the same.
HEALTH_S = 3.0


class Loop:
    """It serves one generation of the autoscaler, and takes over the history of the one before."""

    def __init__(
        self,
        autoscaler: AnyAutoscaler,
        cache: Cache,
        store: Store,
        nodes: Nodes,
        recorder: Recorder,
        clock: Callable[[], float],
        before: Loop | None = None,
    ) -> None:
        self.autoscaler, self.scope = autoscaler, trio.CancelScope()
        self._cache, self._store, self._recorder, self._clock = cache, store, recorder, clock
        self._policy, self._target = policy_of(autoscaler), autoscaler.target_key()
        self._environment = ClusterEnvironment(cache.snapshot, self._target, nodes, clock)
        self._probes = [Probe(source, self._environment) for source in self._policy.sources]
        self._sampled = trio.Event()
        self._demands: Sequence[Demand] = ()
        self._decision: Decision | None = None
        self._history: History | None = None
        self._target_uid: str | None = None
        self._series: deque[report.Point] = deque(maxlen=report.POINTS)
        self._action: dict[str, Any] | None = None
        self._healthy_at = self._unhealthy_at = trio.current_time()
        self._overload = Overload(trio.current_time())
        self._refusal: tuple[str, str] | None = None  # why the last change could not be written
        if before is not None and before._target == self._target:
            self._history, self._target_uid = before._history, before._target_uid
            self._action = before._action
            if before._policy.sources == self._policy.sources:
                self._series, self._demands = before._series, before._demands

    async def run(self) -> None:
        with self.scope:
            async with trio.open_nursery() as nursery:
                for probe in self._probes:
                    nursery.start_soon(probe.run, lambda: self._sampled.set())
                while True:
                    await self._sampled.wait()
                    self._sampled = trio.Event()
                    await self._step()

    def report(self, node: str) -> dict[str, Any]:
        current = self._history.replicas if self._history else None
        return report.document(
            self.autoscaler,
            node,
            self._policy,
            self._demands,
            self._decision,
            current,
            len(self._environment.pods()),
            self._action,
            self._series,
        )

    async def _step(self) -> None:
        snapshot, now = self._cache.snapshot, trio.current_time()
        autoscaler: Any = snapshot.find(self.autoscaler.key)
        if autoscaler is None or autoscaler.spec != self.autoscaler.spec:
            return
        target, blocked = snapshot.find(self._target), obstacle(autoscaler, snapshot)
        if blocked or not isinstance(target, Workload):
            self._history = self._decision = None
            self._demands = ()
            await self._write(autoscaler, autoscaler.status, [status.able(blocked)])
            return
        current, made = target.desired(), self._decide(target, now)
        paused = is_paused(autoscaler)
        changes = made.replicas != current and not paused
        if not changes:
            self._refusal = None
        conditions = [status.able(self._refusal), *self._health(autoscaler, current, now)]
        policy, ready = self._policy, len(self._environment.pods())
        acting = 0 if paused or autoscaler.is_dry_run() else current
        was_held = is_overloaded(autoscaler)
        held = self._overload.see(policy, self._demands, acting, ready, now, held=was_held)
        conditions.append(status.overloaded(policy) if held else status.limited(made))
        new = evolve(autoscaler.status, current_replicas=current, desired_replicas=made.replicas)
        if not changes:
            await self._write(autoscaler, new, conditions)
        elif not autoscaler.is_dry_run():
            await self._scale(autoscaler, target, made, new, conditions)
        elif made.replicas != autoscaler.status.desired_replicas:
            message = f"Would scale {self._change(current, made)}"
            await self._write(autoscaler, new, conditions, ("Normal", "DryRun", message))
        else:
            await self._write(autoscaler, new, conditions)

    def _decide(self, target: Workload, now: float) -> Decision:
        policy, current, ready = self._policy, target.desired(), self._environment.pods()
        if self._history is None or self._target_uid != target.metadata.uid:
            self._history, self._target_uid = decision.begin(current, now), target.metadata.uid
        lasts: Sequence[Demand | None] = self._demands or [None] * len(self._probes)
        self._demands = [
            demand(policy, source, probe.sample, current, ready, last, now)
            for source, probe, last in zip(policy.sources, self._probes, lasts, strict=True)
        ]
        self._decision, self._history = decision.decide(
            policy, self._demands, current, len(ready), self._history, now
        )
        report.record(self._series, self._clock(), current, self._demands)
        return self._decision

    def _health(self, autoscaler: AnyAutoscaler, current: int, now: float) -> list[Condition]:
        """Return the condition ScalingActive, or nothing while a change of it may be a blip."""
        new = status.active(self._policy, self._demands, current)
        old = get_condition(autoscaler.status.conditions, SCALING_ACTIVE)
        if new.status == "True":
            self._healthy_at = now
            failed = old is not None and old.status == "False"
            return [] if failed and now - self._unhealthy_at < HEALTH_S else [new]
        self._unhealthy_at = now
        return [] if now - self._healthy_at < HEALTH_S else [new]

    async def _scale(
        self,
        autoscaler: AnyAutoscaler,
        target: Workload,
        made: Decision,
        new: Any,
        conditions: list[Condition],
    ) -> None:
        current, wall, was = target.desired(), self._clock(), new
        change = self._change(current, made)
        new = evolve(new, current_replicas=made.replicas, last_scale_time=times.from_epoch(wall))
        scale = Scale(target.key, made.replicas, uid=target.metadata.uid)
        event = ("Normal", "SuccessfulRescale", f"Scaled {change}")
        conditions_after = [status.able(None), *conditions[1:]]
        error = await self._write(autoscaler, new, conditions_after, event, scale)
        if error is None and self._history is not None:
            log.info(
                "autoscaler.scaled key=%s from=%d to=%d", autoscaler.key, current, made.replicas
            )
            self._history = decision.scaled(self._history, made.replicas, trio.current_time())
            self._refusal = None
            self._action = {
                "time": times.epoch_to_wire(wall),
                "from": current,
                "to": made.replicas,
                "message": event[2],
            }
        elif error is not None and not isinstance(error, Conflict | NotFound):
            self._refusal = ("FailedUpdateScale", f"it cannot set the replicas: {error.message}")
            await self._write(autoscaler, was, [status.able(self._refusal), *conditions[1:]])

    def _change(self, current: int, made: Decision) -> str:
        causes = [made.text] if made.text else []
        if made.winner is not None:
            causes.insert(0, f"{self._policy.sources[made.winner].name} asks for {made.asked}")
        name = f"{self._target.kind} {self._target.name}"
        return f"{name} from {current} to {made.replicas}: {'; '.join(causes)}"

    async def _write(
        self,
        autoscaler: AnyAutoscaler,
        new: Any,
        conditions: Sequence[Condition],
        event: tuple[str, str, str] | None = None,
        scale: Scale | None = None,
    ) -> EdgekError | None:
        """Commit the status and the scale together, and then the Events. Returns a refusal."""
        wall, old = self._clock(), autoscaler.status
        new = status.with_conditions(new, conditions, wall)
        if new.observed_generation != autoscaler.metadata.generation:
            new = evolve(new, observed_generation=autoscaler.metadata.generation)
        writes: list[Write] = [*put_status(autoscaler, new), *([scale] if scale else [])]
        if not writes:
            return None
        try:
            await self._cache.wait_revision(seen_revision(writes, await self._store.commit(writes)))
        except EdgekError as error:
            log.debug("autoscaler.refused key=%s error=%s", autoscaler.key, error)
            return error
        if is_overloaded(autoscaler) != is_overloaded(evolve(autoscaler, status=new)):
            await self._persist(cast("PutStatus", writes[0]))
        notices = [Notice(autoscaler, *event)] if event else []
        notices += status.warnings(autoscaler, old.conditions, new.conditions)
        recorded = (self._recorder.record(n, COMPONENT, wall, trio.current_time()) for n in notices)
        try:
            if events := [put for put in recorded if put is not None]:
                await self._store.commit(events)
        except EdgekError as error:  # A lost Event must not stop the loop.
            log.warning("event.lost controller=%s error=%s", COMPONENT, error)
        return None

    async def _persist(self, put: PutStatus) -> None:
        """Sync a status that is already shown, because an overload takes minutes to tell again."""
        try:
            await self._store.commit([evolve(put, durable=True)])
        except EdgekError as error:  # On a full disk it stays in memory.
            log.warning("autoscaler.status_not_synced key=%s error=%s", put.key, error)
