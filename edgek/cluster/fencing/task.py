"""The node's fencing task: it votes, holds leases, changes the voter list and updates the fencer.

The task runs `voter`, `holder` and `proposer`, and manages the record file, the voter connections
(`lines.py`) and the fencer link. It never starts or stops pods. The caller lists the pods that need
a lease (`set_pods`) and asks whether one may start (`may_start`) or why not (`explain`).

One loop waits for input or a timer, runs the state machines, saves the record if it changed, and
only then sends. A second loop arms the fencer before a pod may start, extends the deadline after
each renewal, and disarms it once the pod has left the set. Only then is the lease released.

If the agent dies, the fencer kills its pods at their deadlines unless a new agent renews them. If
the record cannot be saved, messages that depend on it are withheld; requests continue, and the next
attempt saves first. `link.py` covers fencer failures. A node without an epoch (a single node) sends
nothing, writes nothing and does not connect to the fencer until a pod needs a lease.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from random import SystemRandom

import trio

from edgek.cluster.fencing import messages as m
from edgek.cluster.fencing import stream as streams
from edgek.cluster.fencing.coverage import Fenced, LeaseCoverage
from edgek.cluster.fencing.disk import Disk
from edgek.cluster.fencing.epochs import NONE, Epoch, first
from edgek.cluster.fencing.holder import Held, Holder, Lease, Lost, Stopping
from edgek.cluster.fencing.lines import Dial, VoterConnections
from edgek.cluster.fencing.link import FencerUnavailable, Link, boottime
from edgek.cluster.fencing.proposer import Proposer
from edgek.cluster.fencing.record import VoterRecord
from edgek.cluster.fencing.voter import Voter, restarted
from edgek.errors import BadRequest, EdgekError, Unavailable
from edgek.util.classes import field, frozen

log = logging.getLogger(__name__)

ADOPT_S = 1.0  # the time that a running pod without a lease has to acquire one
SAVE_RETRY_S = 1.0  # the pause after the record could not be saved
CHANGE_S = 120.0  # a change of voters that takes longer is reported as failed


@frozen
class PodState:
    uid: str
    identity: str
    lease: Lease | None
    armed_until: float | None  # CLOCK_BOOTTIME; None if it is not armed
    explanation: str


@frozen
class Status:
    """For `edgek status` and `edgek why`."""

    epoch: Epoch
    silent_s: float  # for so long this voter grants nothing
    fencer_up: bool
    changing: bool  # a voter list is being changed from here
    grants: dict[str, str]  # identity -> node id, of this voter's live grants
    pods: tuple[PodState, ...] = field(factory=tuple)


class Fencing:
    """A node's fencing service. All methods except `status` need `run` to be running."""

    def __init__(
        self,
        me: str,
        cluster: str,
        disk: Disk,
        dial: Dial,
        fencer: Path,
        *,
        now: Callable[[], float] = boottime,
        names: Callable[[str], str] = str,
    ) -> None:
        """`me`: this node's id. `cluster`: its uuid. `fencer`: the fencer's socket. `names`: how
        a node id is shown to people. `dial` must give up by itself and raise EdgekError or
        OSError."""
        self.me = me
        self._cluster = cluster
        self._disk = disk
        self._now = now
        self._names = names
        self._fencer = fencer
        self._link = Link(fencer, self._on_link)
        self._saved: VoterRecord | None = None
        self._begin(VoterRecord())
        self._pods: dict[str, Fenced] | None = None  # uid -> pod; None before `set_pods`
        self._armed: dict[str, tuple[Fenced, float]] = {}  # uid -> what the fencer knows
        self._refused: dict[str, str] = {}  # uid -> the fencer's error message
        self._stopping: set[str] = set()  # identities
        self.without_voter_list: set[str] = set()  # node ids that reported no voter list
        self._coverage = LeaseCoverage()
        self._lock = trio.Lock()  # guards the state machines while the record is saved
        self._wake = trio.Event()
        self._fence_wake = trio.Event()
        self._changed = trio.Event()
        self._connections = VoterConnections(me, cluster, dial, self.answer, self._on_response)

    # --- for the agent -------------------------------------------------------------------------

    def set_pods(self, pods: Iterable[Fenced]) -> None:
        """Sets this node's pods that need a lease. Their leases are requested and renewed."""
        self._pods = {p.uid: p for p in pods}
        self._wake_loops()

    def may_start(self, uid: str) -> Lease | None:
        """The lease under which this pod may be started now; None: not now (see `explain`).
        Ask immediately before starting: it is true at this moment only."""
        pod = (self._pods or {}).get(uid)
        lease = self._holder.lease(pod.identity, self._now()) if pod is not None else None
        if pod is None or lease is None or self._now() >= lease.stop_at:
            return None
        coverage = self._coverage
        if coverage.by(pod) != pod.identity or not coverage.is_free(pod):
            return None
        armed_pod, until = self._armed.get(uid, (None, 0.0))
        # The armed deadline is never later than the lease, and may lag by one renewal.
        armed = self._link.up and armed_pod == pod and until > self._now() + self._grace(pod)
        return lease if armed and (pod.groups or pod.pids) else None

    def holds(self, identity: str) -> bool:
        return self._held_until(identity) is not None

    def granted_elsewhere_s(self, identity: str) -> float:
        """For how much longer this node's voter has granted the identity to another node."""
        return self._voter.refuses_s(identity, self.me, self._now())

    async def renew(self) -> None:
        """Renews all held leases and waits until the fencer has the new deadlines. Without a
        majority or a fencer it never returns, so the caller must set a timeout."""
        now = self._now()
        whole = now + self.epoch.lengths.holds_s
        held = [u for u, p in (self._pods or {}).items() if self._held_until(self._coverage.by(p))]
        self._holder.hurry(now)
        self._wake_loops()
        while any(uid in self._armed and self._armed[uid][1] < whole for uid in held):
            await self._changed.wait()

    async def wait_changed(self) -> None:
        """Waits until the result of `may_start`, `explain` or `status` may have changed."""
        await self._changed.wait()

    def explain(self, uid: str, *, lengths: bool = True) -> str:
        """Explains the pod's lease state in one sentence. With `lengths` false, it omits durations,
        so that the text does not change with time alone."""
        pod = (self._pods or {}).get(uid)
        if pod is None:
            return "needs no lease"
        now = self._now()
        epoch, lease = self.epoch, self._holder.lease(pod.identity, now)
        if not self._link.up:
            return "the fencer does not answer: no lease is renewed and no fenced pod can start"
        if self._coverage.by(pod) != pod.identity:
            return (
                f"running under the lease of {self._coverage.by(pod)} until it gets its new lease"
            )
        if not self._coverage.is_free(pod):
            return "another pod on this node uses this lease until it gets a new one"
        if lease is not None and pod.identity in self._stopping:
            return f"stopping: no majority of {len(epoch.everybody)} voters answered in time"
        if lease is not None:
            refusal = self._refused.get(uid)
            held = f"lease held with fencing token {lease.token}"
            return f"{held}, but the fencer refuses: {refusal}" if refusal else held
        if epoch == NONE:
            return "waiting for a voter list: this node has none yet"
        waits = sorted(self._holder.waiting(pod.identity, now).items())
        if waits:
            shown = ", ".join(
                self._names(v) + (f" for {wait_s:.0f} s" if lengths else "") for v, wait_s in waits
            )
            return f"waiting for the lease: refused by {shown}"
        granting = len(self._holder.granting(pod.identity))
        return f"waiting for the lease: granted by {granting} of {len(epoch.everybody)} voters"

    def status(self) -> Status:
        now = self._now()
        pods = tuple(
            PodState(
                p.uid,
                p.identity,
                self._holder.lease(p.identity, now),
                self._armed[p.uid][1] if p.uid in self._armed else None,
                self.explain(p.uid),
            )
            for p in (self._pods or {}).values()
        )
        voter = self._voter
        silent_s = voter.silent_s(now) if self.me in voter.epoch.everybody else 0.0
        return Status(
            voter.epoch,
            silent_s,
            self._link.up,
            self._proposer.busy,
            voter.holders(now),
            pods,
        )

    @property
    def epoch(self) -> Epoch:
        return self._voter.epoch

    async def found(self, voters: Iterable[str], lease_s: float) -> Epoch:
        """The cluster's first voter list: called once, by the node that founds the cluster; no
        change where there is a list. Raises StoreUnavailable, and ValueError for a bad list."""
        if self.epoch == NONE:
            await self.learn(first(voters, lease_s))
        return self.epoch

    async def learn(self, epoch: Epoch) -> None:
        """Adopts a voter list that was decided elsewhere, for example when this node joins."""
        async with self._lock:
            if self._voter.learn(epoch, self._now()):
                await self._save()
        self._wake_loops()

    async def take_over(self, members: Iterable[str]) -> None:
        """Becomes the only voter, in place of removed ones. Raises StoreUnavailable."""
        async with self._lock:
            self._voter.take_over(members, self._now())
            await self._save()
            self._share_epoch(self._now())
        self._wake_loops()

    def meet(self, members: Iterable[str]) -> None:
        """Asks these members (node ids) for their current voter list. Call it for members that have
        just become live, so that a node learns of a change that it missed."""
        for member in members:
            if member != self.me:
                self._connections.put(member, m.EpochQuery())

    async def change_voters(
        self, voters: Iterable[str], lease_s: float | None = None, *, yields: bool = False
    ) -> Epoch:
        """Waits until that list is in effect or, with `yields`, any other replaces the current one.
        Raises ValueError for an invalid list, and Unavailable if no majority of the old list agrees
        within CHANGE_S. A change that has begun may still finish later."""
        self._proposer.learn(self._voter.epoch, self._now())
        wish = self._proposer.wish(voters, lease_s, self._now(), yields=yields)
        self._wake_loops()
        with trio.move_on_after(CHANGE_S):
            # The decision takes effect here when the local voter learns it, one step later.
            while self._proposer.busy or self.epoch.number < self._proposer.epoch.number:
                await self._changed.wait()
            return self.epoch
        self._proposer.give_up(wish)
        raise Unavailable(
            f"change voters: no majority of {', '.join(self.epoch.voters)} agreed "
            f"in {CHANGE_S:.0f} s",
            hint="the current voters remain; a majority of them must be up and reachable",
        )

    async def serve(self, stream: trio.abc.Stream, peer: str) -> None:
        """Answer one member's stream (its node id from its certificate) until it ends."""
        try:
            await streams.serve(stream, self._cluster, peer, self.answer)
        except (BadRequest, Unavailable) as error:
            log.warning("fencing.peer_refused node=%s cause=%s", peer, error)

    async def answer(self, request: m.Request) -> m.Response:
        """Answers as a voter, after saving the record. Raises StoreUnavailable."""
        async with self._lock:
            epoch = self._voter.epoch
            response = self._voter.answer(request, self._now())
            await self._save()
        if self._voter.epoch != epoch or self._voter.accepted_successor is not None:
            self._wake_loops()
        return response

    # --- running -------------------------------------------------------------------------------

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Until cancelled. Raises StoreUnavailable or Invalid when the record cannot be read, or
        not be written at the start: without it this node must not take part."""
        found = await trio.to_thread.run_sync(self._disk.load)
        record = restarted(found or VoterRecord())
        self._begin(record)
        self._saved = record if found is None else found  # not created until needed
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            async with self._lock:
                await self._save()
            nursery.start_soon(self._connections.run)
            nursery.start_soon(self._keep_fenced)
            task_status.started()
            await self._drive()

    def _begin(self, record: VoterRecord) -> None:
        now = self._now()
        self._voter = Voter(self.me, record, now)
        self._holder = Holder(self.me, record.life, now, SystemRandom())
        self._proposer = Proposer(self.me, record.life, SystemRandom())

    async def _drive(self) -> None:
        while True:
            timers = [t for t in (self._holder.get_timer(), self._proposer.get_timer()) if t]
            wait_s = max(0.0, min(timers) - self._now()) if timers else float("inf")
            with trio.move_on_after(wait_s):
                await self._wake.wait()
            self._wake = trio.Event()
            try:
                await self._turn()
            except EdgekError as error:
                log.warning("fencing.not_saved cause=%s", error)
                await trio.sleep(SAVE_RETRY_S)
                self._wake.set()

    async def _turn(self) -> None:
        """Updates the holder, fires timers, saves the record and then sends requests to voters."""
        async with self._lock:
            now = self._now()
            for pod in (self._pods or {}).values():
                self._holder.want(pod.identity, pod.grace_s, now)
            self._holder.hold_back(not self._link.up, now)
            self._share_epoch(now)
            self._holder.handle_timer(now)
            self._proposer.handle_timer(now)
            await self._save()
            # Read again: saving may have taken long, and rounds count from before their sending.
            now = self._now()
            for to, request in (*self._holder.to_send(now), *self._proposer.to_send(now)):
                self._connections.put(to, request)
        self._take_events()

    def _share_epoch(self, now: float) -> None:
        known = (self._voter.epoch, self._holder.epoch, self._proposer.epoch)
        newest = max(known, key=lambda e: e.number)
        if self._voter.learn(newest, now) or self._holder.epoch != newest:
            log.info("fencing.epoch number=%d voters=%s", newest.number, ",".join(newest.voters))
        self._holder.learn(newest, now)
        self._proposer.tend(newest, self._voter.accepted_successor is not None, now)

    def _take_events(self) -> None:
        while (event := self._holder.next_event()) is not None:
            match event:
                case Held(lease):
                    self._stopping.discard(lease.identity)
                    log.info("fencing.held identity=%s token=%d", lease.identity, lease.token)
                case Stopping(identity):
                    self._stopping.add(identity)
                    log.warning("fencing.stopping identity=%s", identity)
                case Lost(identity):
                    self._stopping.discard(identity)
                    log.warning("fencing.lost identity=%s", identity)
                case _:
                    self._stopping.discard(event.lease.identity)
        self._fence_wake.set()
        self._notify_changed()

    async def _save(self) -> None:
        """The record, if it changed. Under the lock."""
        record = self._voter.record
        if record != self._saved:
            await trio.to_thread.run_sync(self._disk.save, record)
            self._saved = record

    def _on_response(self, voter: str, response: m.Response) -> None:
        now = self._now()
        if response == m.Known(NONE):
            self.without_voter_list.add(voter)
        self._holder.receive(voter, response, now)
        self._proposer.receive(voter, response, now)
        self._wake_loops()

    def _wake_loops(self) -> None:
        self._wake.set()
        self._fence_wake.set()

    def _notify_changed(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    # --- the fencer ----------------------------------------------------------------------------

    def _on_link(self) -> None:
        self._armed.clear()
        self._wake_loops()

    async def _keep_fenced(self) -> None:
        """Keeps the fencer up to date, starting with the first pod that needs a lease.

        If a fencer is already running, it starts at once, because an earlier agent may have left
        pods armed that no longer exist.
        """
        while not self._pods and (self._pods is None or not self._fencer.exists()):
            await self._fence_wake.wait()
            self._fence_wake = trio.Event()
        self._nursery.start_soon(self._link.run)
        await self._link.tried.wait()
        while True:
            self._fence_wake = trio.Event()
            await self._fence()
            self._notify_changed()
            await self._fence_wake.wait()

    async def _fence(self) -> None:
        pods = dict(self._pods or {})
        self._coverage.look(pods, self._held_until, self._now())
        for uid in [uid for uid in self._link.mirror.pods if uid not in pods]:
            await self._try_fencer(uid, self._link.disarm(uid))
            self._armed.pop(uid, None)
        for uid, pod in pods.items():
            deadline = self._deadline(pod)
            if deadline is None or self._armed.get(uid) == (pod, deadline):
                continue
            if self._armed.get(uid, (None, 0))[0] == pod:
                done = await self._try_fencer(uid, self._link.renew(uid, deadline))
            else:
                arming = self._link.arm(uid, deadline, self._grace(pod), pod.groups, pod.pids)
                done = await self._try_fencer(uid, arming)
            if done:
                self._armed[uid] = (pod, deadline)
        wanted = {p.identity for p in pods.values()} | self._coverage.identities()
        dropped = [i for i in self._holder.wanted() if i not in wanted]
        for identity in dropped:
            self._holder.drop(identity, self._now())
        if dropped:
            self._wake.set()

    def _deadline(self, pod: Fenced) -> float | None:
        """The deadline to arm for the pod, or None if there is nothing to arm."""
        held_until = self._held_until(self._coverage.by(pod))
        if held_until is not None:
            return held_until
        armed = self._link.mirror.pods.get(pod.uid)
        if armed is not None:  # armed by an earlier agent, or expired: keep the deadline
            return armed.deadline
        if not pod.pids:
            return None
        # It runs with no lease and no deadline, because the fencer and the agent were both down.
        return self._now() + ADOPT_S + self._grace(pod)

    def _held_until(self, identity: str) -> float | None:
        lease = self._holder.lease(identity, self._now())
        return lease.deadline if lease is not None else None

    def _grace(self, pod: Fenced) -> float:
        return self.epoch.lengths.grace(pod.grace_s)

    async def _try_fencer(self, uid: str, request: Awaitable[None]) -> bool:
        try:
            await request
        except FencerUnavailable as error:
            if self._refused.get(uid) != str(error):
                log.warning("fencing.not_told uid=%s cause=%s", uid, error)
            self._refused[uid] = str(error)
            return False
        self._refused.pop(uid, None)
        return True
