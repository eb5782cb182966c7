"""The trio task that runs one pod on this node.

Each pass reads the pod from the cache, asks `plan` what to do, starts the actions in the background
and publishes the status if it changed. An action marks its target as busy, so that the next plan
does not start it again. After a call whose reply was lost, only signals and preStop hooks are
carried out until Podman's containers have been listed again.

The worker does not poll. It wakes when the pod, a ConfigMap or a Secret changes, a container exits,
a probe result changes, an action finishes, or the time that the plan named arrives.

A pod that is not in the store and has no tombstone is quarantined: it keeps running untouched and
is reported. Containers are removed only for a deletion or a tombstone, or when the pod is bound to
another node, as happens if both sides of a partition scheduled it and this side lost.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

import trio
from attrs import evolve

from edgek.api import event_facts
from edgek.api.core import Node, Service
from edgek.api.kinds.pod import (
    CONFIG_CURRENT,
    DEVICES_ATTACHED,
    DEVICES_CURRENT,
    FOLDERS_WRITABLE,
    HEALTHY,
    LISTENING,
    PORTS_FREE,
    PORTS_OPEN,
    PROBES_PASSING,
    UNKEPT_PATHS,
    VOLUMES_KEPT,
    unkept_message,
)
from edgek.api.kinds.pod_state import (
    AWAITS_CLIENT,
    AWAITS_POINT,
    CUT_OFF,
    IMAGE_UNDONE,
    NO_POINT,
    OVERTAKEN,
    STOPPED,
    has_docker_names,
    has_running_container,
    has_stopped,
    is_deleting,
    is_final,
    is_told_to_stop,
    keeps_containers,
    least_grace_s,
)
from edgek.api.kinds.workloadpolicy import LAN_ADDRESS
from edgek.api.machinery import times
from edgek.api.meta import Condition, StrMap, get_condition, set_condition
from edgek.api.pod import LIMITS_ENFORCED, Pod, PodStatus
from edgek.api.podspec import references, vpn_client
from edgek.api.podspec.options import COMPOSE_SERVICE, DEPENDS_ON, RESTART, restart_rule
from edgek.api.workload import NEXT_IMAGES, Workload
from edgek.cluster.store.api import Delete
from edgek.controllers.findings import top_workload
from edgek.controllers.networking.endpoints import is_listed
from edgek.controllers.policies import (
    cut_off_message,
    lan_policy,
    may_have_saved_values,
    stop_in_s,
    unheard_message,
)
from edgek.errors import Conflict, EdgekError, NotFound, Unavailable
from edgek.host.mounts.contents import has_downward_api
from edgek.host.mounts.pinned import Pinned
from edgek.host.mounts.usage import StorageLimits, limits_of
from edgek.host.runtime.interface import Listed
from edgek.host.runtime.model import (
    Action,
    ContainerKind,
    Disconnect,
    Finish,
    Phase,
    PlanInputs,
    PodPlan,
    RemoveSandbox,
    Retire,
    RunPreStop,
    Signal,
    WaitingReason,
)
from edgek.images.manager import COPYING
from edgek.pods import adopt as adopting
from edgek.pods import catching_up, lease
from edgek.pods.actions import ActionRunner
from edgek.pods.dependencies import Dependencies, addresses_of
from edgek.pods.dependency_waits import StartWaits, StopWaits
from edgek.pods.eviction.state import Eviction
from edgek.pods.eviction.storage import wait_excess
from edgek.pods.exit_watch import ExitWatcher
from edgek.pods.files import PodFiles
from edgek.pods.host.devices import RECHECK_S, DeviceWatch
from edgek.pods.lifecycle import ContainerLifecycle
from edgek.pods.options import vpn
from edgek.pods.plan import DRAIN_FAR_S, awaits_its_turn, finished, plan
from edgek.pods.probes.listening import PortWatch
from edgek.pods.probes.state import ProbeTasks
from edgek.pods.reporting.status import (
    StatusInputs,
    end_reason,
    health_condition,
    limits_condition,
    probes_condition,
    status,
)
from edgek.pods.reporting.status_writer import GATHER_S, StatusWriter
from edgek.pods.retirement import Retirement
from edgek.pods.sandbox import SandboxActions
from edgek.pods.state import PodState, WorkerContext
from edgek.pods.termination import STOP_MARGIN_S, grace_s
from edgek.storage.obstacles import Obstacle

if TYPE_CHECKING:
    from edgek.pods.host.lan import LanAddress
    from edgek.pods.host.lost_folders import FolderWatch
    from edgek.pods.inputs import InputsFetch
    from edgek.pods.options.tunnel_watch import TunnelWatch
    from edgek.pods.results import ResultsCopy
from edgek.network.routes.targets import is_direct
from edgek.network.routes.usage import routed_ports

log = logging.getLogger(__name__)

# deletionTimestamp has whole seconds, so a smaller difference does not prove that the agent was
# down.
CLOCK_GRAIN_S = 2.0
ASKED_GRACE_LASTS_S = 60.0  # A deletion that begins later has the pod's own grace period again.
CLIENT_WAIT_S = 60.0  # A client attaches to its one-off pod as soon as that can start.


class PodWorker:
    """Runs one pod. `run` returns when nothing of it is left on this node, or it is retired."""

    def __init__(self, uid: str, deps: Dependencies, known: Pod) -> None:
        """`known` is the pod, or an `adopt.stub` made from its containers' labels."""
        self.state = state = PodState(
            uid=uid,
            pod=known,
            addresses=addresses_of(known),
            files=PodFiles(deps.config, uid),
            objects=Pinned(deps.configmap, deps.secret),
        )
        self._deps = deps
        self._context = context = WorkerContext(self.wake, self._background, self._event)
        probes = ProbeTasks(state, context, deps.probing)
        self.devices = DeviceWatch(state, deps.devices)
        self._lifecycle = ContainerLifecycle(
            state, context, deps.runtime, deps.hooks, probes, self._why_stopped
        )
        sandbox = SandboxActions(state, context, deps)
        self._actions = ActionRunner(state, context, deps, self._lifecycle, self.devices, sandbox)
        self._exits = ExitWatcher(state, context, deps, probes)
        self.eviction = Eviction(state, context)
        self.ports = PortWatch(state, deps.snapshot, deps.routing)
        self.listening: Condition | None = None  # set by `pods/versions/ports.py`
        self._tunnel: TunnelWatch | None = None
        self._inputs: InputsFetch | None = None
        self._results: ResultsCopy | None = None
        self._folder_watches: dict[int, FolderWatch] = {}  # by the container's pid
        self.lan: LanAddress | None = None  # set once the pod has or had a LAN address
        self.no_port = ""  # `port_refusal` at the last pass
        self.keep_logs: Callable[[PodState], Awaitable[None]] | None = None
        self.left = False  # it belongs to a cluster that this host left: treat it as deleted
        self.rivals: set[PodWorker] = set()  # pods with its name or some of its data
        self._obstacle = Obstacle()  # why it may not start because of a claim or a rival
        self._fetching: str | None = None  # the request for its successor's images
        self._fetch_scope = trio.CancelScope()
        self._peers: dict[tuple[str, str], frozenset[str]] = {}  # as `peers.Known`
        self._moved: dict[str, str] = {}  # running container -> which dependency has moved
        self._start_waits = StartWaits(state)
        self._stop_waits = StopWaits(state, self._is_held_here)
        self._was_active = False
        self._was_wanted = False  # this agent saw the pod before its deletion began
        self._deleting_since: float | None = None
        self._drained_at: float | None = None  # when Services stopped routing to it
        self._listed_at: float | None = None  # when its EndpointSlices last lacked its deletion
        self._asked_grace_s = 0  # It counts for a deletion that begins before the next time.
        self._asked_grace_until = float("-inf")
        self._client_due_at = float("inf")  # when a one-off pod stops waiting for its client
        self._done = False
        self._closing = ""  # why its containers are being stopped for a host shutdown
        self._woken = trio.Event()
        self._turned = trio.Event()  # set and replaced after each pass
        self._status_inputs: object = None  # the inputs of the last published status
        self._backed_off: dict[str, int] = {}  # container name -> attempt of the last Event
        self._publisher = StatusWriter(known.key, uid, deps.store)
        self.retirement = Retirement(state, deps, sandbox, self._publisher)
        self._nursery: trio.Nursery

    # --- from outside ------------------------------------------------------------------------

    def wake(self) -> None:
        self._woken.set()

    def retry_blocked(self, *, volumes: bool) -> None:
        """Retry the actions that wait for an outside change. With `volumes`, also rewrite the
        volumes, even if the pod is running."""
        for target, waiting in tuple(self.state.blocked.items()):
            if waiting.retry_at is None:
                del self.state.blocked[target]
        if volumes:
            self.state.refresh_volumes()
        self.wake()

    def retry_granted(self) -> None:
        """End the back-off of the steps that a new grant may have made possible."""
        for target, waiting in tuple(self.state.blocked.items()):
            if waiting.retry_at is not None and not target.startswith("image "):
                del self.state.blocked[target]
        self.wake()

    def retry_held_images(self) -> None:
        """Ask again at once whether the pod's images may start on its project's data."""
        for target, waiting in tuple(self.state.blocked.items()):
            if waiting.reason in (AWAITS_POINT, NO_POINT, IMAGE_UNDONE, OVERTAKEN):
                self.state.blocked[target] = evolve(waiting, retry_at=trio.current_time())
                self.wake()

    def set_grace(self, seconds: int) -> None:
        """Replace the grace period of the pod's deletion, which has begun or is about to.

        A client cannot give it with the deletion, because a workload's controller deletes pods."""
        self._asked_grace_s = seconds
        self._asked_grace_until = trio.current_time() + ASKED_GRACE_LASTS_S
        self.wake()

    def retire(self) -> None:
        """Remove the finished pod's containers, and end once its results have arrived."""
        self.retirement.is_wanted = True
        self.wake()

    def retry_fetch(self) -> None:
        """End the back-off of a fetch for the pod's successor."""
        if self._fetching:
            self._fetching = ""
            self.wake()

    def retry_claims(self) -> None:
        """Check the pod's persistent volumes again at once, if one of them had a problem."""
        if any(isinstance(source, str) for source in self.state.claims.values()):
            self.state.blocked.pop("prepare", None)
            self.wake()

    async def check_mounts(self) -> None:
        """Report each running container that has a mount whose FUSE program has ended."""
        state = self.state
        if not any(v.host_path for v in state.pod.spec.volumes) and not state.pod.claim_names():
            return
        from edgek.pods.host import unwritable

        for c in (c for c in state.observed.containers if c.phase is Phase.RUNNING and c.pid):
            message = await unwritable.disconnected(c.name, c.pid, self._deps)
            if message and c.id in state.running_ids():
                state.unwritable[c.name] = message
                self.wake()

    def check_folders(self) -> None:
        """Report each running container whose project's folder was removed or moved."""
        state = self.state
        if not state.pod.claim_names():
            return
        from edgek.pods.host.lost_folders import FolderWatch

        watches = {}
        for spec in state.pod.spec.every_container:
            running = state.running(spec.name)
            if running is None:
                continue
            watch = self._folder_watches.get(running.pid) or FolderWatch(running.pid)
            watches[running.pid] = watch
            if watch.check(spec, state.pod, self._deps.snapshot):
                state.unwritable[spec.name] = watch.problem
                self.wake()
        self._folder_watches = watches

    def observe(self, listed: Iterable[Listed]) -> None:
        """Merge Podman's listing of this pod's containers into the observed state."""
        state = self.state
        listed = tuple(listed)
        known = state.running_ids()
        never_restarts = state.pod.spec.restart_policy == "Never"
        ended = {c.id for c in state.observed.containers if c.phase is Phase.EXITED}
        state.observed = adopting.adopt(
            state.observed, listed, wall=time.time(), mono=trio.current_time()
        )
        if identity := adopting.fenced(listed):
            state.fenced, state.identity = True, identity  # until the store says more
        self._read_records()
        for c in state.observed.containers:
            if c.phase is Phase.RUNNING and c.id not in known:
                state.replace(self._lifecycle.with_post_start(c))
            elif (
                c.phase is Phase.EXITED
                and c.id not in ended
                and c.reason != STOPPED
                and state.files.is_cut_off(c, c.finished_at, grace_s(state.pod))
            ):
                state.replace(evolve(c, reason=CUT_OFF))
            elif c.phase is Phase.EXITED and adopting.was_oom_killed(state.pod, c):
                state.replace(evolve(c, reason=end_reason(c.exit_code, oom=True)))
            elif c.phase is Phase.CREATED and c.started_at and never_restarts:
                state.replace(adopting.interrupted(c, time.time()))
        noted = state.files.start_before_boot
        for c in adopting.forgotten(state.pod, state.observed, noted, time.time()):
            state.replace(c)
        state.needs_listing = state.start_unconfirmed = False
        self._deps.addresses.hold(state.uid, adopting.address(listed))
        for container, paths in () if state.released else adopting.devices(listed):
            self._deps.devices.hold(state.uid, container, paths)
        self.wake()

    def _read_records(self) -> None:
        """Complete the adopted containers of a pod that keeps them."""
        state = self.state
        if not keeps_containers(state.pod):
            return
        from edgek.pods.options import reuse

        for listed in [c for c in state.observed.containers if not (c.made_of or c.removed)]:
            state.replace(reuse.adopted(state, listed, self._deps.snapshot))

    def close(self, message: str, signal_by: float) -> None:
        """Stop the containers within their grace period. This agent will not restart them.

        They wait for their dependents until the monotonic time `signal_by` at the latest."""
        self._closing = message
        self._stop_waits.latest = signal_by
        self.wake()

    async def wait_ended(self) -> None:
        """Wait until none of the pod's containers runs."""
        await self.wait_until(lambda: not self.state.running_ids())

    async def wait_closed(self) -> None:
        """Wait until none of the pod's containers runs, except any that outlasts its kill."""

        def are_all_killed() -> bool:
            killed = {id for id, stopping in self.state.stopping.items() if stopping.killed}
            return self.state.running_ids() <= killed

        await self.wait_until(are_all_killed)
        with trio.move_on_after(STOP_MARGIN_S):
            await self.wait_ended()

    async def wait_until(self, is_met: Callable[[], bool]) -> None:
        """Wait until a condition on the pod's state is met, or the pod is gone."""
        while not self._done and not is_met():
            await self._turned.wait()

    # --- the loop ----------------------------------------------------------------------------

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            nursery.start_soon(self._publisher.run)
            limits = limits_of(self.state.pod)
            if limits.any:
                nursery.start_soon(self._keep_within, limits)
            while not self._done:
                async with self._deps.turn:
                    self._woken = trio.Event()
                    wake_at = self._turn()
                    self._tell_rivals()
                self._turned.set()
                self._turned = trio.Event()
                with trio.move_on_at(wake_at):
                    await self._woken.wait()
            self._turned.set()
            nursery.cancel_scope.cancel()

    def _turn(self) -> float:
        """Make one pass. Return the latest time for the next one."""
        state = self.state
        self._read_pod()
        self._exits.sync()
        self._exits.report()
        self._fail_lost_containers()
        lease.sync(state, self._deps.snapshot, self._deps.leases)
        if state.quarantined:
            return float("inf")
        if self.retirement.restore_status():
            return trio.current_time() + GATHER_S
        self._find_obstacle()
        self.no_port = self.port_refusal()
        if not self._deps.snapshot.presence.behind:
            self._find_saved_values()
            self._fetch_next_images()
            self._find_moved_peers()
        if self.devices.look() and self.devices.message:
            self._event("Warning", "Failed", self.devices.message)
        now = trio.current_time()
        confirm_at = self._confirm_ends(now)
        inputs = self._with_tunnel(self._with_lan(self._plan_inputs(now)))
        resume_at = self._update_dependency_waits(inputs)
        has_unsent = self._has_unsent_results()
        inputs = evolve(
            inputs,
            resumes_after=self._start_waits.awaited,
            stop_due=self._stop_waits.due,
            has_unsent=has_unsent,
            retires=self.retirement.look(has_unsent=has_unsent),
        )
        planned = plan(state.pod, state.observed, inputs, self._deps.backoff)
        wake_at = float("inf") if planned.wake_at is None else planned.wake_at
        only_stops = state.needs_listing or self._awaits_store()
        for action in planned.actions:
            needs_podman = not isinstance(action, Signal | RunPreStop | Disconnect)
            if not (only_stops and needs_podman):
                self._begin(action, now)
        if state.needs_listing:
            wake_at = min(wake_at, self._resync(now))
        wake_at = min(wake_at, confirm_at, self.eviction.expire(now), self.ports.look(now))
        if self.devices.blocked:
            wake_at = min(wake_at, now + RECHECK_S)
        self._publish(planned)
        return min(wake_at, resume_at, self._delete_if_abandoned(planned, now))

    def _has_unsent_results(self) -> bool:
        if self._results is None and self.state.pod.spec.results:
            from edgek.pods.results import ResultsCopy  # Few pods need it.

            self._results = ResultsCopy(self.state, self._context, self._deps, self.eviction)
        return self._results is not None and self._results.look()

    def _fail_lost_containers(self) -> None:
        """A pod that never restarts gets no second container, and would wait for ever."""
        state = self.state
        if state.pod.spec.restart_policy != "Never" or state.is_ending():
            return
        for c in state.observed.containers:
            if c.removed and c.phase is Phase.CREATED and c.kind is ContainerKind.APP:
                state.replace(adopting.lost_before_start(c, time.time()))

    def _delete_if_abandoned(self, planned: PodPlan, now: float) -> float:
        """Delete a one-off pod whose client does not come. Return when to look again."""
        if not any(waiting.reason == AWAITS_CLIENT for waiting in planned.waiting.values()):
            self._client_due_at = float("inf")
        elif now < self._client_due_at:
            self._client_due_at = min(self._client_due_at, now + CLIENT_WAIT_S)
        else:
            self._client_due_at = now + CLIENT_WAIT_S
            self._background(self._delete)
        return self._client_due_at

    async def _delete(self) -> None:
        with suppress(EdgekError):  # If the pod still waits, a later pass tries again.
            await self._deps.store.commit([Delete(self.state.key, uid=self.state.uid)])

    def _update_dependency_waits(self, inputs: PlanInputs) -> float:
        """Find which containers wait for others to resume or stop. Return when to look again."""
        snapshot = self._deps.snapshot
        if inputs.held or self._deleting_since is not None:
            self._stop_waits.update(snapshot, inputs.now, may_wait=not self._must_stop_now())
        else:
            self._stop_waits.reset()
        is_held = bool(inputs.held) or is_told_to_stop(self.state.pod)
        return self._start_waits.update(snapshot, inputs.now, is_held=is_held)

    def _must_stop_now(self) -> bool:
        """Return whether another node may be about to run the pod, so that its stop cannot wait."""
        if self.state.gone or self._obstacle.is_urgent:
            return True
        return stop_in_s(self.state.pod, self._deps.snapshot, time.time()) == 0

    def _is_held_here(self, peer: Pod) -> bool:
        """Return whether this node stops another pod for a shutdown, or for work on its data."""
        if peer.spec.node_name != self._deps.config.node_name:
            return False
        return bool(self._closing or self._deps.claims.obstacle(peer, ()).stop)

    def _awaits_store(self) -> bool:
        """Return whether nothing may be prepared or started, because the store is catching up."""
        has_run = any(c.started_at or c.attempt for c in self.state.observed.containers)
        may_start = catching_up.may_start(self._deps.snapshot, has_run=has_run)
        return not (may_start or self.state.is_ending())

    def _confirm_ends(self, now: float) -> float:
        meta = self.state.pod.metadata
        if RESTART not in meta.annotations and COMPOSE_SERVICE not in meta.labels:
            return float("inf")
        from edgek.pods.options import ends

        return ends.confirm(self.state, now)

    def port_refusal(self) -> str:
        routing = self._deps.routing
        return routing.refused.get(self.state.key, "") if routing is not None else ""

    def _find_obstacle(self) -> None:
        state = self.state
        rivals = (rival.state.pod for rival in self.rivals if rival.state.is_active())
        found = self._deps.claims.obstacle(state.pod, rivals)
        if found.message != self._obstacle.message and not state.is_ending():
            state.refresh_volumes()
            if found.switching:
                self._event("Normal", event_facts.VOLUME_SWITCH, found.message)
            elif found.message:
                self._event("Warning", "FailedMount", found.message)
        self._obstacle, state.admitted = found, not found.message

    def _find_saved_values(self) -> None:
        state, snapshot, found = self.state, self._deps.snapshot, {}
        top = top_workload(state.pod, snapshot)
        if isinstance(top, Workload) and may_have_saved_values(top, snapshot):
            from edgek.projects.updates.records import saved_config

            found = saved_config.for_pod(state.pod, top, snapshot)
        if found != state.objects.saved and not state.is_ending():
            state.objects.saved = found
            self.retry_blocked(volumes=True)

    def _fetch_next_images(self) -> None:
        request = self.state.pod.metadata.annotations.get(NEXT_IMAGES)
        if request != self._fetching:
            self._fetch_scope.cancel()
            self._fetching, self._fetch_scope = request, trio.CancelScope()
            self.state.next_images.clear()
            if request:
                from edgek.pods.versions.prefetch import run

                self._background(
                    run, request, self.state, self._deps, self._event, self._fetch_scope
                )

    def _why_stopped(self) -> str:
        why = self._obstacle.stop or "; ".join({**self._moved, **self.devices.stale}.values())
        if not why and vpn.has_left(self.state.pod, self.state.observed):
            return (
                f"it shares the network of {vpn_client.client_of(self.state.pod)}, which has ended"
            )
        return why

    def _tell_rivals(self) -> None:
        active = self.state.is_active()
        if active != self._was_active:
            self._was_active = active
            for rival in self.rivals:
                rival.wake()

    def _resync(self, now: float) -> float:
        """List the containers again as soon as Podman responds. Return when to retry."""
        waiting = self.state.blocked.get("sync")
        if waiting is not None and waiting.retry_at is not None and waiting.retry_at > now:
            return waiting.retry_at
        if not self.state.busy and self._deps.runtime.health.ok:
            self._start("sync", self._sync)
        return float("inf")

    def _read_pod(self) -> None:
        """Read the pod from the cache. If it is absent, mark it as gone or quarantined."""
        state = self.state
        is_kept = self._was_wanted and not state.fenced
        if is_kept and catching_up.ignores_changes(state.pod, self._deps.snapshot):
            state.pod = self.eviction.apply(state.pod)
            return
        found = self._deps.snapshot.find(state.key)
        if isinstance(found, Pod) and found.metadata.uid == state.uid:
            if _downward_fields(found) != _downward_fields(state.pod):
                self.retry_blocked(volumes=has_downward_api(found))
            if found.spec.ephemeral_containers != state.pod.spec.ephemeral_containers:
                state.refresh_volumes()  # for the new container's mounts
            state.pod = self.eviction.apply(found)
            self._publisher.compare(found.status)
            self._quarantine(False)
            if state.observed.containers:
                self._read_records()  # for a pod that was known only by its labels
            state.gone = state.gone or self._is_elsewhere(found)
            state.addresses = addresses_of(found) or state.addresses
            if found.metadata.deletion_timestamp is None:
                self._was_wanted = True
                self._follow_stop(is_told_to_stop(found))
            elif self._deleting_since is None:
                self._deleting_since = self._deletion_began(found)
            other_s = self._other_grace_s(found)
            if other_s is not None:
                meta = evolve(found.metadata, deletion_grace_period_seconds=other_s)
                state.pod = evolve(state.pod, metadata=meta)
        elif self.left or self._deps.store.tombstoned(state.uid):
            state.gone = True
            self._quarantine(False)
        else:
            self._quarantine(True)

    def _follow_stop(self, is_told: bool) -> None:
        """A stop takes the same steps as a deletion, until the containers have ended."""
        if is_told and self._deleting_since is None:
            self._deleting_since = trio.current_time()
        elif not is_told and self._deleting_since is not None:
            self._deleting_since = self._drained_at = self._listed_at = None
            self._asked_grace_until = float("-inf")
            self.state.refresh_volumes()
        if not is_told:
            self.state.released = False

    def _other_grace_s(self, pod: Pod) -> int | None:
        """Return the grace period that overrides the one of the pod's deletion, if any."""
        if self._deleting_since is not None and self._deleting_since < self._asked_grace_until:
            return self._asked_grace_s
        is_least = pod.metadata.deletion_grace_period_seconds == least_grace_s(pod.metadata.labels)
        return 0 if is_least and pod.spec.termination_grace_period_seconds == 0 else None

    def _is_elsewhere(self, pod: Pod) -> bool:
        node = pod.spec.node_name
        return bool(node) and node != self._deps.config.node_name

    def _quarantine(self, unknown: bool) -> None:
        state = self.state
        if unknown != state.quarantined:
            state.quarantined = unknown
            log.warning("podman.quarantine pod=%s uid=%s unknown=%s", state.key, state.uid, unknown)
            self._deps.runtime_info.changed()

    def _deletion_began(self, pod: Pod) -> float:
        """Return when the grace period began, in monotonic time.

        If the agent was down when the pod was deleted, the period does not start over. Otherwise it
        starts now, because the clock of the host that deleted the pod may be wrong."""
        if self._was_wanted:
            return trio.current_time()
        due = pod.metadata.deletion_timestamp
        assert due is not None
        grace = grace_s(pod)
        down_s = time.time() - (times.to_epoch(due) - grace)
        return trio.current_time() - (min(down_s, grace) if down_s > CLOCK_GRAIN_S else 0.0)

    def _plan_inputs(self, now: float) -> PlanInputs:
        state = self.state
        wall = time.time()
        hold_s = None if state.gone else stop_in_s(state.pod, self._deps.snapshot, wall)
        held = cut_off_message(state.pod, self._deps.snapshot, wall) if hold_s == 0 else None
        blocked, obstacle = {**state.blocked, **self.devices.blocked}, self._obstacle
        if self._awaits_store():
            blocked["prepare"] = WaitingReason("ContainerCreating", catching_up.WAITING)
        elif obstacle.message:
            blocked["prepare"] = WaitingReason(
                "ContainerCreating", obstacle.message, facts=obstacle.facts
            )
        elif awaited := self._awaited_inputs():
            blocked["prepare"] = awaited
        return PlanInputs(
            now=now,
            busy=frozenset(state.busy),
            address="" if self._host_moved() else state.address,
            incomplete=state.addresses != self._deps.addresses.every(state.pod, state.address),
            network=self._deps.network is not None,
            prepared=state.prepared is not None and not state.prepared.missing,
            images=state.images,
            blocked=blocked,
            probes=state.probes,
            stopping=state.stopping,
            serving=self._must_drain(),
            shared=self._deleting_since is not None and (self._shared() or self._is_proxied()),
            listed_at=self._last_listed(now),
            out_since=self._drained_since(now),
            held=self._closing or held or obstacle.stop,
            stale={**self._moved, **self.devices.stale},
            held_reason="VolumeSwitch" if obstacle.stop and not (self._closing or held) else "",
            unheard=unheard_message(state.pod, self._deps.snapshot) or obstacle.unheard,
            unleased=lease.why_waiting(state, self._deps.leases),
            no_port=self.no_port,
            awaits_client=state.awaits_client(),
            unmet=self._unmet(),
            hold_at=now + hold_s if hold_s else None,
            gone=state.gone,
            deleting_since=self._deleting_since,
            released=state.released,
        )

    def _awaited_inputs(self) -> WaitingReason | None:
        if self._inputs is None and any(volume.inputs for volume in self.state.pod.spec.volumes):
            from edgek.pods.inputs import InputsFetch  # Only some Jobs need it.

            self._inputs = InputsFetch(self.state, self._context, self._deps)
        return self._inputs.sync() if self._inputs else None

    @property
    def awaits_others(self) -> bool:
        """Whether the pod has dependencies, and a container that they may delay."""
        state = self.state
        firsts = (state.observed.newest(c.name) for c in state.pod.spec.containers)
        return DEPENDS_ON in state.pod.metadata.annotations and any(
            awaits_its_turn(state.pod, c) for c in firsts
        )

    @property
    def watches_others(self) -> bool:
        """Whether a change of another pod in the namespace can matter to this pod."""
        is_delayed = bool(self._start_waits.awaited) or self._stop_waits.is_waiting
        return is_delayed or self.awaits_others or self._follows_peers()

    def _follows_peers(self) -> bool:
        pod = self.state.pod
        restarts = (pod.spec.restart_policy or "Always") == "Always"
        return DEPENDS_ON in pod.metadata.annotations and restarts and has_docker_names(pod)

    def _find_moved_peers(self) -> None:
        if self._follows_peers():
            from edgek.pods.options import peers

            state = self.state
            running = {c.name: c.id for c in state.observed.containers if c.phase is Phase.RUNNING}
            self._moved = peers.moved(state.pod, running, self._peers, self._deps.snapshot)
            for name in tuple(self._moved):
                if restart_rule(state.pod.metadata.annotations, name) == "no":
                    message = f"Container {name} may need a restart: {self._moved.pop(name)}"
                    self._event("Warning", "DependencyMoved", message)

    def _unmet(self) -> dict[str, str]:
        pod, snapshot = self.state.pod, self._deps.snapshot
        rivals = self.rivals if COMPOSE_SERVICE in pod.metadata.labels else ()
        active = [rival.state.pod for rival in rivals if rival.state.is_active()]
        if not (self.awaits_others or active):
            return {}
        from edgek.pods.options import gate

        return gate.unmet(pod, snapshot) | gate.behind_removed(pod, active, snapshot)

    def _with_lan(self, inputs: PlanInputs) -> PlanInputs:
        pod = self.state.pod
        policy = lan_policy(pod, self._deps.snapshot)
        needed = policy or get_condition(pod.status.conditions, LAN_ADDRESS)
        if self.lan is None and needed and inputs.network:
            from edgek.pods.host.lan import LanAddress  # Few pods need it.

            self.lan = LanAddress(self.state, self._context, self._deps)
        return evolve(inputs, no_lan=self.lan.sync(policy, inputs)) if self.lan else inputs

    def _with_tunnel(self, inputs: PlanInputs) -> PlanInputs:
        client = self.state.running(vpn_client.client_of(self.state.pod))
        if self._tunnel and (client is None or self._tunnel.client.id != client.id):
            self._tunnel.close()
            self._tunnel = None
        if client is None or self._deps.network is None:
            return inputs
        if self._tunnel is None:
            from edgek.pods.options.tunnel_watch import TunnelWatch  # Few pods need it.

            self._tunnel = TunnelWatch(client, self.state, self._context, self._deps)
        return evolve(inputs, awaits_tunnel=self._tunnel.is_awaited)

    def _host_moved(self) -> bool:
        """Return whether a hostNetwork pod still has an old address of the host."""
        now = self._deps.host_ip() if self.state.pod.spec.host_network else ""
        return bool(now) and now != self.state.address

    def _services(self) -> tuple[Service, ...]:
        meta = self.state.pod.metadata
        return self._deps.snapshot.selecting(Service, meta.namespace or "", meta.labels)

    def _must_drain(self) -> bool:
        """Return whether the deleted pod has to serve until its clients are routed to others."""
        if self._deleting_since is None or not self.state.running_ids():
            return False
        from edgek.pods.draining import must_drain

        pod, snapshot = self.state.pod, self._deps.snapshot
        is_rerouted = self._deleting_since < self._deps.routes.changed_at(snapshot) + DRAIN_FAR_S
        return must_drain(pod, self._services(), snapshot, is_rerouted=is_rerouted)

    def _shared(self) -> bool:
        snapshot, me = self._deps.snapshot, self._deps.config.node_name
        away = snapshot.presence.away
        names = (node.metadata.name for node in snapshot.list(Node))
        return any(name != me and name not in away for name in names)

    @property
    def draining(self) -> bool:
        """Whether the pod is being deleted and Services may still route to it."""
        return self._deleting_since is not None and self._drained_at is None

    def _is_proxied(self) -> bool:
        """Whether the proxies hold its address themselves. They take longer than the dataplane."""
        snapshot = self._deps.snapshot
        return any(is_direct(s) and routed_ports(s, snapshot) for s in self._services())

    def _last_listed(self, now: float) -> float | None:
        if self._deleting_since is not None and is_listed(self.state.pod, self._deps.snapshot):
            self._listed_at = now
        return self._listed_at

    def _drained_since(self, now: float) -> float | None:
        """Return since when this node has routed no new connections to the deleted pod."""
        routing = self._deps.routing
        if routing is None or self._deleting_since is None:
            return None
        reached = (routing.reaches(s.key, self.state.address) for s in self._services())
        if any(reached) or self._is_proxied():
            self._drained_at = None
        elif self._drained_at is None:
            self._drained_at = now
        return self._drained_at

    async def _keep_within(self, limits: StorageLimits) -> None:
        deps = self._deps
        message = await wait_excess(self.state, limits, deps.config, deps.runtime, deps.root)
        if not self.state.is_ending():
            self.eviction.evict(message)

    def sync_lease(self) -> None:
        """Request an adopted pod's lease before the worker's first pass."""
        self._read_pod()
        lease.sync(self.state, self._deps.snapshot, self._deps.leases)

    # --- acting ------------------------------------------------------------------------------

    def _begin(self, action: Action, now: float) -> None:
        if isinstance(action, Signal):
            self._lifecycle.signal(action, now)
        elif isinstance(action, RunPreStop):
            self._lifecycle.start_pre_stop(action, now)
        elif isinstance(action, Finish):
            self._start(action.target, self._finish)
        elif isinstance(action, Retire):
            self._start(action.target, self._retire)
        elif isinstance(action, RemoveSandbox):
            self._start(action.target, partial(self._remove_sandbox, action))
        else:
            self._start(action.target, partial(self._actions.run, action))

    def _start(self, target: str, do: Callable[[], Awaitable[None]]) -> None:
        self.state.busy.add(target)
        self._nursery.start_soon(self._act, target, do)

    async def _act(self, target: str, do: Callable[[], Awaitable[None]]) -> None:
        try:
            await do()
        except EdgekError as error:
            self._actions.failed(target, error)
        except OSError as error:  # a full or read-only disk fails the pod, not the agent
            self._actions.failed(target, Unavailable(f"cannot write the pod's files: {error}"))
        except Exception as error:  # and so does a bug
            log.exception("podman.step_broke pod=%s target=%s", self.state.key, target)
            self._actions.failed(target, Unavailable(f"{type(error).__name__}: {error}"))
        else:
            self.state.failures.pop(target, None)
            self.state.blocked.pop(target, None)
            self.check_folders()  # It notes which directories a new container has got.
        finally:
            self.state.busy.discard(target)
            self.wake()

    def _background(self, do: Callable[..., Awaitable[None]], *args: object) -> None:
        self._nursery.start_soon(do, *args)

    async def _sync(self) -> None:
        self.observe(await self._deps.runtime.list(self.state.uid))
        self.state.blocked = {t: v for t, v in self.state.blocked.items() if v.retry_at is not None}

    async def _remove_sandbox(self, action: RemoveSandbox) -> None:
        if self.keep_logs is not None and (self.state.gone or is_deleting(self.state.pod)):
            await self.retirement.save_for_logs()
        await self._actions.run(action)

    async def _retire(self) -> None:
        await self.retirement.run()
        self._done = self.retirement.retired is not None

    async def _finish(self) -> None:
        """Release the pod's resources and complete its deletion. Nothing runs any more."""
        state = self.state
        if self._deps.network is not None:
            await self._deps.network.detach(state.uid)
        if self.keep_logs is not None:
            await self.keep_logs(state)
        await self._deps.clear(state.uid)
        self._deps.addresses.note_end(state.pod)
        found = self._deps.snapshot.find(state.key)
        mine = isinstance(found, Pod) and not self._is_elsewhere(found)
        if found is not None and found.metadata.uid == state.uid and mine:
            with suppress(NotFound, Conflict):  # it was already deleted
                await self._deps.store.commit([Delete(state.key, uid=state.uid, grace_s=0)])
        if self._deps.leases is not None:
            self._deps.leases.drop(state.uid)
        self._deps.addresses.release(state.uid)
        self._deps.devices.release(state.uid)
        write = log.debug if state.pod.status.phase == "Succeeded" else log.info
        write("podman.pod_removed pod=%s uid=%s", state.key, state.uid)
        self._done = True

    # --- status ------------------------------------------------------------------------------

    def _event(self, type_: str, reason: str, message: str) -> None:
        reason = "Pulling" if reason == COPYING else reason
        self._deps.events.emit(self.state.pod, type_, reason, message)

    def _publish(self, planned: PodPlan) -> None:
        state = self.state
        if state.gone or self._has_final_status():
            return
        probes = tuple(state.probes.items())
        evicted = bool(self.eviction)
        leased, lan = state.leased, self.lan.condition if self.lan else None
        inputs = (
            state.observed,
            state.addresses,
            planned.waiting,
            probes,
            state.pod.spec,
            evicted,
            leased,
            self.ports.found,
            self.listening,
            self.no_port,
            self.devices.message,
            self.devices.late,
            dict(state.unwritable),
            older := self._older_values(),
            lan,
            self._results.status_inputs() if self._results else None,
            is_stopped := state.has_stopped() or self._stays_stopped(),
        )
        if inputs == self._status_inputs:
            return
        self._status_inputs = inputs
        self._report_back_off(planned)
        known = state.pod.status if evicted else self._publisher.latest or state.pod.status
        status_inputs = StatusInputs(
            now=time.time(),
            host_ip=self._deps.host_ip(),
            addresses=state.addresses,
            waiting=planned.waiting,
            probes=state.probes,
            finished=self._has_completed(),
            stopped=is_stopped,
            leased=leased,
            closed_devices=state.closed_devices,
            digests=self._deps.runtime.digests,
        )
        now = status(evolve(state.pod, status=known), state.observed, status_inputs)
        ports = self.ports.found.condition() if self.ports.found is not None else None
        now = _with_condition(self._with_limits(now), PORTS_OPEN, ports)
        now = _with_condition(now, LISTENING, self.listening)
        taken = Condition(type=PORTS_FREE, status="False", reason="InUse", message=self.no_port)
        now = _with_condition(now, PORTS_FREE, taken if self.no_port else None)
        now = _with_condition(now, DEVICES_ATTACHED, self.devices.condition())
        now = _with_condition(now, DEVICES_CURRENT, self.devices.late)
        now = _with_condition(now, CONFIG_CURRENT, older)
        now = _with_condition(now, HEALTHY, health_condition(state.probes))
        now = _with_condition(now, PROBES_PASSING, probes_condition(state.probes))
        if state.unwritable:
            from edgek.pods.host import unwritable

            closed = unwritable.condition(now, state.unwritable)
            now = _with_condition(now, FOLDERS_WRITABLE, closed)
        for condition in self._unkept_volume_conditions():
            now = _with_condition(now, condition.type, condition)
        now = self.eviction.shown(_with_condition(now, LAN_ADDRESS, lan))
        self._publisher.publish(self._results.shown(now) if self._results else now)

    def _has_final_status(self) -> bool:
        """Return whether an earlier worker has stored the pod's end. It knew more of it than this
        one, which may find only some of the containers."""
        has_own = self._publisher.latest not in (None, self.retirement.restored)
        if has_own or self.state.running_ids():
            return False
        stored = self.state.stored(self._deps.snapshot)
        return stored is not None and is_final(stored) and not has_running_container(stored)

    def _stays_stopped(self) -> bool:
        """Return whether an earlier agent has stopped the pod, and nothing of it has run since."""
        state = self.state
        is_idle = not state.running_ids() and not state.start_unconfirmed
        return is_idle and is_told_to_stop(state.pod) and has_stopped(state.pod)

    def _unkept_volume_conditions(self) -> list[Condition]:
        unkept = {name: paths for name, paths in self.state.unkept.items() if paths}
        if not unkept:
            return []
        warning = "; ".join(unkept_message(name, paths) for name, paths in unkept.items())
        lines = "\n".join(path for paths in unkept.values() for path in paths)
        return [
            Condition(type=VOLUMES_KEPT, status="False", reason="NotMounted", message=warning),
            Condition(type=UNKEPT_PATHS, status="True", reason="NotMounted", message=lines),
        ]

    def _older_values(self) -> Condition | None:
        state = self.state
        if not any(references.of_pod(state.pod.spec)):
            return None
        from edgek.host.mounts.staleness import condition

        running = (c for c in state.pod.spec.every_container if state.running(c.name))
        return condition(state.pod, running, state.files.values(), self._deps.snapshot.find)

    def _with_limits(self, now: PodStatus) -> PodStatus:
        """Add the condition for unenforced limits, with an Event if it changed."""
        new = limits_condition(
            self.state.pod, self.state.observed, self._deps.runtime_info.controllers
        )
        old = get_condition(now.conditions, LIMITS_ENFORCED)
        if new is not None and (old is None or old.message != new.message):
            self._event("Warning", new.reason or "", new.message or "")
        return _with_condition(now, LIMITS_ENFORCED, new)

    def _has_completed(self) -> bool:
        """Return whether the pod has finished and its sidecars have exited."""
        runs = self.state.running_ids()
        deleting = self.state.pod.metadata.deletion_timestamp is not None
        return not runs and not deleting and finished(self.state.pod, self.state.observed)

    def _report_back_off(self, planned: PodPlan) -> None:
        for name, waiting in planned.waiting.items():
            newest = self.state.observed.newest(name)
            if waiting.reason != "CrashLoopBackOff" or newest is None:
                continue
            if self._backed_off.get(name) != newest.attempt:
                self._backed_off[name] = newest.attempt
                self._event("Warning", "BackOff", f"Back-off restarting failed container {name}")


def _with_condition(now: PodStatus, type_: str, new: Condition | None) -> PodStatus:
    if new is None:
        others = tuple(c for c in now.conditions if c.type != type_)
        return now if others == now.conditions else evolve(now, conditions=others)
    return evolve(now, conditions=set_condition(now.conditions, new, times.from_epoch(time.time())))


def _downward_fields(pod: Pod) -> tuple[StrMap, StrMap]:
    """Return the fields of a running pod that its volumes and new variables must follow."""
    return pod.metadata.labels, pod.metadata.annotations
