"""Runs this node's part of all VolumeReplicas, and promotes the copies that it has."""

from __future__ import annotations

import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from math import inf
from typing import Any

import trio

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.kinds.volumereplica import ReplicaCopy, VolumeReplica
from edgek.api.machinery import times
from edgek.api.meta import Object
from edgek.api.policies import WorkloadPolicy
from edgek.api.stored import failovers
from edgek.api.stored.failovers import Order
from edgek.cluster.cache import claims
from edgek.controllers.claims import known_copies, replicas
from edgek.controllers.partition.lease_slots import identity
from edgek.controllers.storage import promotion, switch
from edgek.errors import Conflict, EdgekError
from edgek.status.printers.ages import human
from edgek.storage.context import Context
from edgek.storage.copies.damage_gate import Damaged
from edgek.storage.replicas.boot import POLL_S, BootGate
from edgek.storage.replicas.checker import Checker
from edgek.storage.replicas.failover import Failovers, Found
from edgek.storage.replicas.keeper import Keeper, KeptPoint
from edgek.storage.replicas.relocation import Relocation
from edgek.storage.replicas.sender import Sender, described
from edgek.storage.replicas.stopper import Stopper
from edgek.storage.volumes.volumes import NodeVolumes

log = logging.getLogger(__name__)

KINDS = (VolumeReplica, PersistentVolume, PersistentVolumeClaim, Node, Member, WorkloadPolicy)
RETRY_S = 10.0  # after a disk or the store refused
DAMAGED_RETRY_S = 600.0  # Each try lists all files of the copy.
ACKNOWLEDGE_WAIT_S = 3.0


def _age_phrase(age_s: float) -> str:
    """Return a copy's age in words, such as "at most 5m old"."""
    if age_s >= -promotion.CLOCK_SLACK_S:
        return f"at most {human(max(0.0, age_s))} old"
    return "of unknown age, as the clocks differ"


class Replicas:
    def __init__(self, context: Context, volumes: NodeVolumes, *, at_start: bool) -> None:
        self._context, self._volumes = context, volumes
        self._woken: set[trio.Event] = set()
        self._keeper: Keeper
        self._failovers: Failovers
        self._stopper: Stopper | None = None
        self._seized: set[str] = set()  # the uids of replicas for which leases were requested
        self._started = trio.Event()
        self._lock = trio.Lock()  # A copy is not freed while it is being promoted.
        self.boot = BootGate(context, self._gate_changed, at_start=at_start)
        self.checker = Checker(context, volumes)

    async def run(self) -> None:
        """Send, keep and promote copies and watch the replicated volumes, until cancelled."""
        context = self._context
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.boot.run)
            await context.pods.adopted.wait()
            await context.cache.wait_joined()
            self._keeper = Keeper(context, self._volumes)
            self._failovers = Failovers(context, self._volumes, self._keeper)
            self._started.set()
            sender = Sender(context, self._volumes.copies, self.boot, self._wake)
            self._volumes.renew_replicas = sender.renew
            self._stopper = Stopper(context, self._volumes, self.boot, sender)
            context.cache.observe(self._observe)
            if context.leases is not None:
                context.leases.listen(self._leases_changed)

            async def send() -> float:
                """Start the passes that are due, and return when to look again."""
                await context.cache.wait_current()
                return sender.step(nursery)

            nursery.start_soon(self._repeat, send)
            nursery.start_soon(self._repeat, self._stopper.step)
            nursery.start_soon(self._repeat, self.checker.step)
            nursery.start_soon(self._repeat, Relocation(context, self._volumes, self._keeper).step)
            await self._repeat(self._keep)

    async def shut_down(self, budget_s: float) -> None:
        """Make the last passes of a host that is shutting down, once its pods have been closed."""
        if self._stopper is not None:
            await self._stopper.shut_down(budget_s)

    @asynccontextmanager
    async def kept_point(self, project: str) -> AsyncIterator[KeptPoint | None]:
        """Yield the restore point that the project's replicas here form, locked, or None."""
        await self._started.wait()
        async with self._keeper.kept_point(project) as kept:
            yield kept

    async def promote(self, replica: VolumeReplica, *, force: bool) -> dict[str, Any]:
        """Switch the replica's claim to this node's copy. Raises Conflict if that is refused."""
        await self._started.wait()
        async with self._lock:
            await self._keeper.list()
            local_copy = self._keeper.copies.get(
                replicas.copy_name(replica, self._context.snapshot)
            )
            if local_copy is None:
                me = self._context.config.node_name
                name = replica.spec.claim_name
                claim = replicas.claim_of(replica, self._context.snapshot)
                advice = known_copies.advice(claim, self._context.snapshot) if claim else ""
                message = f"node {me} has no complete copy of the claim {name}"
                if problem := replicas.disk_problem(replica, me, self._context.snapshot):
                    message = f"node {me} cannot read its copy of the claim {name}: {problem}"
                raise Conflict(message, hint=advice)
            await self._failovers.require_whole(replica)
            await self._require_room(replica)
            return await self._promote(replica, described(local_copy), self._lease_s(), force=force)

    async def examine(self, order: Order) -> Found:
        """Return the copies that an order would take. Raises EdgekError if it would fail."""
        await self._started.wait()
        async with (
            self._lock,
            self._failovers.found(
                order.project, order.lost, order.volumes, request=order.request
            ) as found,
        ):
            return found

    async def _require_room(self, replica: VolumeReplica) -> None:
        """Raise Unavailable if the copy must go to another disk, and does not fit there."""
        snapshot = self._context.snapshot
        me = self._context.config.node_name
        name = replicas.copy_name(replica, snapshot)
        claim = replicas.claim_of(replica, snapshot)
        bound = claims.volumes_of(claim, snapshot) if claim is not None else ()
        model = bound[0] if bound else self._keeper.source_of(name)
        if model:
            new = switch.successor(model, me, snapshot, from_copy=name)
            await self._volumes.copies.require_room(name, new)

    async def _promote(
        self, replica: VolumeReplica, copy: ReplicaCopy, lease_s: float | None, *, force: bool
    ) -> dict[str, Any]:
        """Commit the claim's switch to the copy, and return its `risk` and whether the copy was
        `final`. Raises Conflict if there is a risk and no `force`."""
        context = self._context
        snapshot = self._context.snapshot
        now = time.time()
        former = self._keeper.source_of(replicas.copy_name(replica, snapshot))
        risk, writes = promotion.plan(replica, copy, snapshot, now, lease_s, former)
        claim = replicas.claim_of(replica, snapshot)
        final = promotion.is_final(replica, copy, snapshot)
        assert claim is not None
        replaced = claims.volumes_of(claim, snapshot)
        old = next(iter(replaced), former)
        nodes = {volume.node() for volume in replaced}
        assert old is not None
        age_s = replicas.age_s(copy, now)
        taken = times.epoch_to_wire(times.to_epoch(copy.time))
        about_copy = f"the copy on node {copy.node} is {_age_phrase(age_s)} (taken at {taken})"
        if risk and not force:
            hint = self._hint_to_force(claim, nodes)
            raise Conflict(f"{about_copy}, and it was not promoted: {risk}", hint=hint)
        removed = "" if final else promotion.removal_warning(replaced, snapshot)
        await context.store.commit(writes)
        self._release(replica.metadata.uid or "")
        log.warning("replicas.promoted replica=%s from=%s taken=%s", replica.key, old.node(), taken)
        message = f"Replaced node {old.node()}: {about_copy}"
        unsafe = await self._announce_promotion(replica, message, nodes, final=final)
        return {"risk": "; ".join(filter(None, (risk, removed, unsafe))), "final": final}

    def _hint_to_force(self, claim: PersistentVolumeClaim, old_nodes: set[str]) -> str:
        """Return the advice for a user whose promotion was refused because of a risk."""
        snapshot = self._context.snapshot
        away = " and ".join(sorted(old_nodes.intersection(snapshot.presence.away)))
        first = f"make sure that {away} is switched off, then" if away else "try again, or"
        return f"{first} repeat this with --force; {known_copies.advice(claim, snapshot)}"

    async def _announce_promotion(
        self, replica: VolumeReplica, message: str, old_nodes: set[str], *, final: bool
    ) -> str:
        """Emit the Event of a committed promotion, and a warning if too few members acknowledge it.

        Return the reason for that warning, or "".
        """
        context = self._context
        context.emit(replica, "Normal" if final else "Warning", "Promoted", message)
        await context.cache.wait_revision(context.store.revision())
        unsafe = await self._await_acknowledgements(replica, old_nodes)
        if unsafe:
            sentence = unsafe.replace("only", "Only", 1)
            context.emit(replica, "Warning", "PromotedOnMinority", sentence)
        return unsafe

    async def _await_acknowledgements(self, replica: VolumeReplica, old_nodes: set[str]) -> str:
        """Wait briefly for the members to acknowledge a promotion.

        Return why the old nodes might boot without learning of the promotion, or "".
        """
        snapshot = self._context.snapshot
        me = self._context.config.node_name
        deadline = trio.current_time() + ACKNOWLEDGE_WAIT_S
        while True:
            volume = replicas.volume_of(replica, snapshot)
            copies = snapshot.copies(volume) if volume is not None else replicas.NOBODY
            unsafe = promotion.why_unsafe(old_nodes, me, copies, snapshot)
            may_improve = (copies.awaited or copies.unlinked) and trio.current_time() < deadline
            if not (unsafe and may_improve):
                return unsafe
            await trio.sleep(POLL_S)

    async def _keep(self) -> float:
        """Maintain this node's copies, and promote those that are due. Return when to repeat."""
        await self._context.cache.wait_current()
        try:
            async with self._lock:
                await self._keeper.step()
                again_s = min(await self._fail_over_due(), await self._promote_due())
                return trio.current_time() + again_s
        except (EdgekError, OSError) as error:
            log.warning("replicas.check_failed error=%s", error)
            for uid in tuple(self._seized):
                self._release(uid)
            return trio.current_time() + RETRY_S

    async def _fail_over_due(self) -> float:
        """Carry out the orders of `edgek node failover`. Return the seconds until the next try."""
        snapshot = self._context.snapshot
        member = snapshot.get(Member, "", self._context.config.node_name)
        again_s = inf
        for order in failovers.orders_of(member) if member else ():
            if snapshot.presence.behind:
                return 0.0
            if not await self._failovers.carry_out(order):
                again_s = RETRY_S
        return again_s

    async def _promote_due(self) -> float:
        """Make the automatic promotions that are due. Return the seconds until the next one."""
        snapshot = self._context.snapshot
        again_s = inf
        unwanted = set(self._seized)
        held = filter(self._copy_of, snapshot.list(VolumeReplica))
        for group in promotion.together(held, snapshot):
            if snapshot.presence.behind:
                return 0.0
            again_s = min(again_s, await self._promote_if_due(group, unwanted))
        for uid in unwanted:
            self._release(uid)
        return again_s

    async def _promote_if_due(self, group: list[VolumeReplica], unwanted: set[str]) -> float:
        """Promote this node's copies of a group of replicas if all are due. Return the seconds
        until the next try, or infinity.

        `unwanted` has the uids of the replicas whose leases the caller will release. The group's
        uids are taken out of it while the promotion needs the leases.
        """
        snapshot = self._context.snapshot
        first = group[0]
        volume = replicas.volume_of(first, snapshot)
        if volume is None:
            return inf
        if due := self._group_due_in_s(group, unwanted):
            return due
        try:
            is_alone = len(group) == 1 and not snapshot.has(ProjectHistory, first.key.namespace)
            if is_alone and not await self._failovers.is_in_grant(first):
                await self._promote_alone(first, volume.node())
            else:
                await self._failovers.promote(
                    first.key.namespace,
                    volume.node(),
                    [replica.spec.claim_name for replica in group],
                    lambda: self._group_due_in_s(group, unwanted) == 0,
                )
            again_s = inf
        except (EdgekError, OSError) as error:  # The other projects must not wait for this one.
            log.warning("replicas.not_promoted replica=%s error=%s", first.key, error)
            again_s = DAMAGED_RETRY_S if isinstance(error, Damaged) else RETRY_S
        unwanted.update(replica.metadata.uid or "" for replica in group)
        return again_s

    async def _promote_alone(self, replica: VolumeReplica, lost: str) -> None:
        """Promote the copy of a claim that fails over on its own. Raises EdgekError."""
        await self._failovers.require_whole(replica)
        await self._require_room(replica)
        is_fenced = lost in self._context.snapshot.presence.away and self._lease_s() is not None
        if copy := self._copy_of(replica):
            await self._promote(replica, copy, 0.0 if is_fenced else None, force=False)

    def _group_due_in_s(self, group: list[VolumeReplica], unwanted: set[str]) -> float:
        """Return the seconds until all of the group may be promoted, or infinity."""
        deciding = promotion.deciding(group, self._context.snapshot)
        if any(self._automatic_in_s(replica, self._lease_s()) == inf for replica in deciding):
            return inf
        return max(self._due_in_s(replica, unwanted) for replica in deciding)

    def _due_in_s(self, replica: VolumeReplica, unwanted: set[str]) -> float:
        """Return the seconds until the replica may be promoted, and ask for its pods' leases."""
        snapshot = self._context.snapshot
        claim = replicas.claim_of(replica, snapshot)
        volume = replicas.volume_of(replica, snapshot)
        due = self._automatic_in_s(replica, self._lease_s())
        leases = self._context.leases
        if not (due and leases and claim and volume) or self._automatic_in_s(replica, 0.0):
            return due
        # The leases usually end sooner than they could. Holding them proves that they have.
        uid = replica.metadata.uid or ""
        self._seized.add(uid)
        unwanted.discard(uid)
        pods = promotion.pods_on(volume.node(), claim, snapshot)
        return min(due, leases.seize(uid, {identity(pod) for pod in pods}))

    def _automatic_in_s(self, replica: VolumeReplica, lease_s: float | None) -> float:
        """Return `promotion.automatic_in_s` for this node's copy, with infinity for never."""
        copy = self._copy_of(replica)
        if copy is None:
            return inf
        due = promotion.automatic_in_s(replica, copy, self._context.snapshot, time.time(), lease_s)
        return inf if isinstance(due, str) else due

    def _copy_of(self, replica: VolumeReplica) -> ReplicaCopy | None:
        """Return this node's copy of the replica, as of the last listing."""
        copy = self._keeper.copies.get(replicas.copy_name(replica, self._context.snapshot))
        return described(copy) if copy else None

    def _release(self, uid: str) -> None:
        """Give back the leases that were seized to promote the replica with this uid."""
        if uid in self._seized and self._context.leases is not None:
            self._seized.remove(uid)
            self._context.leases.seize(uid, ())

    def _lease_s(self) -> float | None:
        """Return how long an unreachable node's leases may last, or None if fencing cannot tell."""
        leases, snapshot = self._context.leases, self._context.snapshot
        fencing = any(p.spec.on_partition == "witness" for p in snapshot.list(WorkloadPolicy))
        return leases.outlook() if leases is not None and fencing else None

    async def _repeat(self, step: Callable[[], Awaitable[float]]) -> None:
        """Run `step` after every change, and at the time that it returns."""
        while True:
            woken = trio.Event()
            self._woken.add(woken)
            with trio.move_on_at(await step()):
                await woken.wait()
            self._woken.discard(woken)

    def _wake(self) -> None:
        for event in self._woken:
            event.set()

    def _observe(self, obj: Object, _: Object | None) -> None:
        if isinstance(obj, KINDS):
            self._wake()

    def _leases_changed(self) -> None:
        """Wake the steps if a node is away, because a promotion may wait for its leases."""
        if self._context.snapshot.presence.away:
            self._wake()

    def _gate_changed(self) -> None:
        """Wake the pods and the steps after the boot gate has stopped or released a claim."""
        self._context.pods.wake()
        self._wake()
