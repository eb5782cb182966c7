"""Starts `Fencing` on demand, tells it about pods, and provides its status messages and commands.

The pod tasks decide which pods need a lease, and `edgek.cluster.fencing` implements the lease
protocol.

Fencing is not loaded until a local pod needs a lease, a member asks for this node's vote, earlier
votes are found on disk, or `edgek voters` is run. The node that created the cluster creates the
first voter list, with itself as the only voter. It does so at the latest when it meets another
host, because after recording other hosts it cannot tell that it was the first (`Trust.founder`).
Other nodes ask members for the list, the founder first. After that, operators change the list.
Lease requests from the pod tasks are passed on only after Podman's listing has been processed,
because the fencer forgets any armed deadline that is not requested.

No member has a list if the cluster predates fencing, or if its founder was removed before any node
asked for it. The most senior member then creates one, once every other member has confirmed that it
has none. This is safe because a lease holder always knows the list that granted its lease.

If a person removes so many voters that no majority is left, as when the founder has died, the node
that runs `edgek node remove` or `edgek voters set` takes over as the only voter.

If the fencing record cannot be read or written, this node does not vote, starts no fenced pods and
reports the problem to the health registry. It retries every RETRY_S, because there is no
notification when a full disk has space again.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from contextlib import asynccontextmanager
from hashlib import sha256
from typing import TYPE_CHECKING, Any

import trio
from attrs import Factory, asdict, define, field

from edgek.agent.peers.directory import PeerIdentity
from edgek.agent.peers.listener import TLSStream
from edgek.agent.peers.task import Peers
from edgek.api.cluster import Member
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache import part_time
from edgek.cluster.cache.cache import Cache
from edgek.cluster.majority import is_majority
from edgek.cluster.membership import Membership, View
from edgek.cluster.security.pending import FENCING_FILE
from edgek.cluster.security.trust import Trust
from edgek.config import Config
from edgek.controllers.ipam.delegation import is_leaving
from edgek.controllers.nodes.voter_warning import advice
from edgek.controllers.policies import needs_lease
from edgek.errors import BadRequest, EdgekError, NotFound, PeerUnavailable, Unavailable, first_of
from edgek.host.facts.health import HealthRegistry
from edgek.pods.dependencies import LeaseRequest

if TYPE_CHECKING:
    from edgek.cluster.fencing.task import Fencing  # loaded when first needed

log = logging.getLogger(__name__)

PART = "fencing"  # our entry in the node's health registry
PROTOCOL = "edgek-fence/1"  # as edgek.cluster.fencing.stream
RETRY_S = 5.0  # after a record that could not be read or written
START_S = 1.0  # how long a member's request waits for fencing to start; the member retries
DIAL_S = 2.0  # to a voter; a lease of 6 s has room for two attempts
RENEW_S = 0.5  # one round trip to the voters; a longer wait delays the next agent's start
KNOWN_S = 5.0  # how long `edgek voters list` waits for the list from other members
# The same wait for `edgek voters set`. The first list may be created then and synced to a busy
# disk, which can take over 5 s. The change itself then takes longer than a lease.
FOUNDED_S = 20.0
CHANGE_S = 45.0  # after this, the command reports that the change is still in progress
WIDEN_AGAIN_S = 60.0  # retry delay if adding voters failed because the only voter was down
SKEW_S = 0.1  # between the moments at which the voters granted the same request
MEET_MAX = 8  # members asked for the list at once; one answer is enough


@define(eq=False, repr=False, slots=False)
class Leases:
    """Manages this agent's fencing leases and votes. It does nothing until `run` is called."""

    _config: Config
    _trust: Trust
    _peers: Peers
    _cache: Cache
    _membership: Membership
    _health: HealthRegistry
    _founder_here: bool = field(init=False)
    _fencing: Fencing | None = None
    _problem: str = ""
    _wanted: dict[str, LeaseRequest] = Factory(dict)
    _seized: dict[str, set[str]] = Factory(dict)  # the uids in `_wanted` of each owner; see `seize`
    _adopted: bool = False
    _met: frozenset[str] = frozenset()
    _listeners: list[Callable[[], None]] = Factory(list)
    _chosen: tuple[str, ...] = ()  # voters that were chosen automatically
    _widen_requested: trio.Event = Factory(trio.Event)
    _needed: trio.Event = Factory(trio.Event)
    _up: trio.Event = Factory(trio.Event)

    def __attrs_post_init__(self) -> None:
        self._founder_here = self._trust.founder  # It turns false once peers are recorded.

    # --- for the pod tasks -----------------------------------------------------------------------

    def want(self, pod: LeaseRequest) -> None:
        """Request the pod's lease until `drop`, because the pod runs here or should."""
        if self._wanted.get(pod.uid) != pod:
            self._wanted[pod.uid] = pod
            self._needed.set()
            self._pass_on()

    def drop(self, uid: str) -> None:
        if self._wanted.pop(uid, None) is not None:
            self._pass_on()

    def adopted(self) -> None:
        """Signal that all running pods have been reported, so any other fenced pod is gone."""
        self._adopted = True
        self._pass_on()

    def token(self, uid: str) -> int | None:
        """Return the pod's fencing token if it may start now. If two pods share an identity (one is
        being removed), the second waits until the first is completely gone."""
        if self._fencing is None or self._predecessor(uid) is not None:
            return None
        lease = self._fencing.may_start(uid)
        return lease.token if lease is not None else None

    def explain(self, uid: str) -> str:
        """Say why the pod may or may not run. The text goes into the pod's status, so it contains
        nothing that changes with time."""
        if self._fencing is None:
            return self._problem or "the fencing lease has not been requested yet"
        if self._predecessor(uid) is not None:
            return "an earlier pod of the same identity still runs here"
        message = self._fencing.explain(uid, lengths=False)
        more = "" if self._fencing.may_start(uid) else self._advice()
        return f"{message}. {more}" if more else message

    def listen(self, changed: Callable[[], None]) -> None:
        """Call `changed` whenever the result of `token`, `explain` or `outlook` may differ."""
        self._listeners.append(changed)

    def outlook(self) -> float | None:
        """Seconds after which an unrenewed lease has expired on every clock, provided that a
        majority of the voters is reachable. None if no lease could be granted now or no voter list
        is known yet. Calling this starts fencing."""
        self._needed.set()
        if self._fencing is None:
            return None
        view, epoch = self._membership.view, self._fencing.epoch
        names = {view.me} if view.alone else view.live  # includes indirectly reachable nodes
        there = {p.node_id for name, p in view.peers.items() if name in names}
        return epoch.quiet_s if epoch.is_quorum(there) else None

    def seize(self, owner: str, identities: Collection[str]) -> float:
        """Get the leases of another node's pods, which proves that those have stopped. Return 0
        once all are held, or else the seconds after which to call again. No pod of these identities
        starts here until `owner` calls this without them."""
        fencing = self._fencing
        # The fencer accepts only short names of letters, digits and dashes.
        uids = {f"seized-{sha256(f'{owner}/{i}'.encode()).hexdigest()[:32]}": i for i in identities}
        for uid in self._seized.pop(owner, set()) - uids.keys():
            self.drop(uid)
        if uids:
            self._seized[owner] = set(uids)
        if fencing is None:
            return RETRY_S
        # A request that comes too early is refused, and repeated only after a random delay.
        if early_s := max(map(fencing.granted_elsewhere_s, identities), default=0.0):
            return early_s + SKEW_S
        for uid, identity in uids.items():
            self.want(LeaseRequest(uid, identity, 0.0))
        return 0.0 if all(map(fencing.holds, identities)) else RETRY_S

    def voters_known(self) -> tuple[str, ...]:
        """Return the names of the current voters, or () if this node has no list yet."""
        everybody = self._fencing.epoch.everybody if self._fencing is not None else ()
        return tuple(sorted(map(self._name, everybody)))

    def is_first_list(self) -> bool:
        """Return whether the voter list has never been changed."""
        return self._fencing is not None and self._fencing.epoch.number == 1

    def widen(self, names: Sequence[str]) -> None:
        """Schedule a change to these voters, if the first list is still current by then. It does
        not wait, because the change takes longer than a lease and the caller repeats the
        request."""
        self._chosen = tuple(names)
        self._widen_requested.set()

    async def renew(self) -> None:
        """Renew the leases before this agent exits, so that the next agent has a full lease period
        to start in. Takes at most RENEW_S."""
        if self._fencing is not None:
            with trio.move_on_after(RENEW_S):
                await self._fencing.renew()

    # --- for members and people ------------------------------------------------------------------

    async def serve(self, stream: TLSStream, peer: PeerIdentity) -> None:
        """Handle edgek-fence/1. The first request starts fencing."""
        self._needed.set()
        with trio.move_on_after(START_S):
            await self._up.wait()
        if self._fencing is not None:
            await self._fencing.serve(stream, peer.node_id)

    async def voters(self) -> dict[str, Any]:
        """Return the current voter list, by name. Start fencing for it only if there are peers."""
        if self._membership.view.others():
            with trio.move_on_after(KNOWN_S):
                await self._known()
        return self._document()

    async def set_voters(self, names: Iterable[str], lease_s: float | None) -> dict[str, Any]:
        """Wait until that list takes effect, at most CHANGE_S. Raises NotFound for a non-member,
        BadRequest for a bad list, and Unavailable if no list is known or no majority agrees."""
        ids = [self._node_id(name) for name in names]
        fencing = None
        with trio.move_on_after(FOUNDED_S):
            fencing = await self._known()
        if fencing is None:
            founder = self._founder()
            raise Unavailable(
                f"change voters: {self._problem or 'this node has no voter list yet'}",
                hint=f"node {founder or 'that made the cluster'} has the first list and must be up"
                " (if it has no list yet, all other members must be up too)",
            )
        try:
            await self.replace_removed_voters()
            with trio.move_on_after(CHANGE_S):
                await fencing.change_voters(ids, lease_s)
        except ValueError as error:
            raise BadRequest(f"change voters: {error}") from error
        return self._document()

    def is_voter(self, name: str) -> bool:
        """Return whether the member is a voter in this node's copy of the list."""
        return self._fencing is not None and name in map(self._name, self._fencing.epoch.everybody)

    def removal_hint(self, name: str) -> str:
        """Say what must come before the removal of a member, or return "" if nothing must."""
        if self._fencing is None or not self.is_voter(name):
            return ""
        view, epoch = self._membership.view, self._fencing.epoch
        others = {p.node_id for p in view.others() if p.name != name} | {self._trust.node_id}
        if view.is_live(name) or epoch.is_quorum(others):
            staying = [each for each in self.voters_known() if each != name]
            names = " ".join(staying or sorted({*view.live} - {name}))
            return f"first give the vote to others: edgek voters set {names}"
        snapshot = self._cache.snapshot
        if not any(needs_lease(pod, snapshot) for pod in snapshot.list(Pod)):
            return ""
        return (
            "if it is only cut off, a fenced pod could then run twice; make sure that it is "
            f"switched off, and run: edgek node remove {name} --force"
        )

    async def replace_removed_voters(self, removed: str = "") -> None:
        """Become the only voter if the voters that are still members can never be a majority.

        This node must reach most of the members, which are first asked for a newer list. The cache
        need not show yet that the member `removed` is gone."""
        fencing = self._fencing
        members = {m.spec.node_id for m in self._members() if m.metadata.name != removed}
        others = members.intersection(p.node_id for p in self._membership.view.others())
        if fencing is None or self._trust.node_id not in members:
            return
        if not is_majority(len(others) + 1, len(members)):
            return
        if others and self._is_stuck(fencing, members):
            fencing.meet(others)
            await trio.sleep(DIAL_S)
        if self._is_stuck(fencing, members):
            log.warning("fencing.taken_over voters=%s", ",".join(fencing.epoch.everybody))
            await fencing.take_over(members)
            fencing.meet(others)  # Those that answer with an older list are sent this one.

    def _is_stuck(self, fencing: Fencing, members: set[str]) -> bool:
        """Return whether the members cannot make a majority. A partial store cannot tell, and a
        voter that still answers counts, since its Member may be on the way."""
        epoch = fencing.epoch
        answering = {peer.node_id for peer in self._membership.view.others()}
        lacks_majority = bool(epoch.number) and not epoch.is_quorum(members | answering)
        return lacks_majority and not self._cache.snapshot.presence.behind

    def statistics(self) -> dict[str, Any] | None:
        """Return the data for `edgek status`, or None if fencing has not been needed."""
        if self._fencing is None:
            return {"problem": self._problem} if self._problem else None
        status = self._fencing.status()
        return {
            **self._document(),
            "fencerUp": status.fencer_up,
            "silentSeconds": round(status.silent_s, 1),
            "grants": {i: self._name(n) for i, n in status.grants.items()},
            "pods": [
                {
                    "identity": p.identity,
                    "token": p.lease.token if p.lease else None,
                    "words": p.explanation,
                }
                for p in status.pods
            ],
        }

    def _document(self) -> dict[str, Any]:
        fencing = self._fencing
        if fencing is None:
            return {
                "epoch": 0,
                "voters": [],
                "joining": [],
                "leaseSeconds": self._config.lease_s,
                "changing": False,
                "advice": "",
            }
        epoch = fencing.epoch
        return {
            "epoch": epoch.number,
            "voters": sorted(self._name(v) for v in epoch.voters),
            "joining": sorted(self._name(v) for v in epoch.joining),
            "leaseSeconds": epoch.lease_s,
            "changing": epoch.joint or fencing.status().changing,
            "advice": self._advice(),
        }

    def _advice(self) -> str:
        return advice(self._members(), self.voters_known(), part_time.hosts(self._cache.snapshot))

    async def _known(self) -> Fencing:
        """Start fencing, and return it once this node has a voter list."""
        self._needed.set()
        await self._up.wait()
        while self._fencing is None or not self._fencing.epoch.number:
            if self._fencing is None:
                await self._up.wait()
            else:
                await self._fencing.wait_changed()
        return self._fencing

    # --- running -----------------------------------------------------------------------------

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled. Startup completes at once."""
        if (self._config.state_dir / FENCING_FILE).exists():
            self._needed.set()
        task_status.started()
        self._membership.listen(self._meet)
        self._meet(self._membership.view)
        await self._needed.wait()
        while True:
            try:
                await self._run_once()
            except* EdgekError as group:
                self._failed(group)
            self._fencing, self._up = None, trio.Event()
            self._notify()
            await trio.sleep(RETRY_S)

    async def _run_once(self) -> None:
        from edgek.cluster.fencing.disk import Disk
        from edgek.cluster.fencing.task import Fencing

        fencing = Fencing(
            self._trust.node_id,
            self._trust.cluster_id,
            Disk(self._config.state_dir),
            self._dial,
            self._config.fencer_socket,
            names=self._name,
        )
        async with trio.open_nursery() as nursery:
            await nursery.start(fencing.run)
            if self._founder_here:
                await fencing.found([self._trust.node_id], self._config.lease_s)
            self._fencing, self._problem, self._met = fencing, "", frozenset()
            self._health.report(PART, ok=True)
            self._up.set()
            self._pass_on()
            self._meet(self._membership.view)
            nursery.start_soon(self._widen, fencing)
            while True:
                if not fencing.epoch.number and self._may_found(fencing):
                    await fencing.found([self._trust.node_id], self._config.lease_s)
                await self._wait_changed(fencing)
                self._notify()

    def _may_found(self, fencing: Fencing) -> bool:
        """Return whether to create the first list. Members known only to gossip count too."""
        everybody = {m.spec.node_id for m in self._members()}
        everybody |= {p.node_id for p in self._membership.view.peers.values()}
        mine = self._founder() == self._trust.node_name
        return mine and everybody - {self._trust.node_id} <= fencing.without_voter_list

    async def _widen(self, fencing: Fencing) -> None:
        """Apply the change that `widen` requested. An operator's list takes precedence, even if it
        is still in progress here or on another node."""
        while True:
            await self._widen_requested.wait()
            self._widen_requested = trio.Event()
            if self.is_first_list() and not fencing.status().changing:
                log.info("fencing.voters_chosen names=%s", ",".join(self._chosen))
                try:
                    await fencing.change_voters(map(self._node_id, self._chosen), yields=True)
                except (EdgekError, ValueError) as error:
                    log.warning("fencing.voters_not_changed cause=%s", error)
                    if isinstance(error, Unavailable):  # the only voter is unreachable
                        await trio.sleep(WIDEN_AGAIN_S)
                        self._widen_requested.set()

    async def _wait_changed(self, fencing: Fencing) -> None:
        """Wait for a change. Without a voter list, wait at most until the next request for one is
        due, because the last request may not have arrived."""
        while True:
            with trio.move_on_after(float("inf") if fencing.epoch.number else RETRY_S):
                await fencing.wait_changed()
                return
            self._met = frozenset()
            self._meet(self._membership.view)

    def _failed(self, group: BaseExceptionGroup[EdgekError]) -> None:
        self._problem = str(first_of(group))
        log.warning("fencing.failed cause=%s", self._problem)
        self._health.report(
            PART, ok=False, reason="FencingRecord", message=self._problem, blocking=False
        )

    def _pass_on(self) -> None:
        if self._fencing is None or not self._adopted:
            return
        from edgek.cluster.fencing.coverage import Fenced

        self._fencing.set_pods(
            Fenced(**asdict(pod, recurse=False)) for pod in self._wanted.values()
        )

    def _notify(self) -> None:
        for listener in self._listeners:
            listener()

    def _meet(self, view: View) -> None:
        """Ask members that have just become reachable whether they have a newer voter list."""
        if self._fencing is None:
            if self._founder_here and view.others():
                self._needed.set()
            return
        live = {p.name: p.node_id for p in view.others() if p.node_id}
        fresh = [(n, i) for n, i in live.items() if i not in self._met]
        self._met = frozenset(live.values())
        voters, founder = self._fencing.epoch.everybody, self._founder()
        fresh.sort(key=lambda it: (it[1] not in voters, it[0] != founder, it[0]))
        founds = not voters and founder == self._trust.node_name  # then all must confirm
        self._fencing.meet(i for _, i in (fresh if founds else fresh[:MEET_MAX]))
        self._notify()

    @asynccontextmanager
    async def _dial(self, node_id: str) -> AsyncIterator[TLSStream]:
        """Dial a member even if gossip considers it dead, because its answer is more reliable."""
        peers = self._membership.view.peers.values()
        peer = next((p for p in peers if p.node_id == node_id), None)
        if peer is None:
            raise PeerUnavailable(f"ask voter {self._name(node_id)}: not seen since startup")
        with trio.fail_after(DIAL_S):
            stream = await self._peers.open(peer, PROTOCOL)
        try:
            yield stream
        finally:
            await trio.aclose_forcefully(stream)

    # --- who is who ----------------------------------------------------------------------------

    def _members(self) -> list[Member]:
        return [m for m in self._cache.snapshot.list(Member) if not is_leaving(m)]

    def _name(self, node_id: str) -> str:
        """The member's name, or its id if it was removed."""
        if node_id == self._trust.node_id:
            return self._trust.node_name
        found = (m.metadata.name for m in self._members() if m.spec.node_id == node_id)
        return next(found, node_id)

    def _node_id(self, name: str) -> str:
        if name == self._trust.node_name:
            return self._trust.node_id
        found = next((m for m in self._members() if m.metadata.name == name), None)
        if found is None:
            raise NotFound(f"change voters: there is no member {name}", hint="see `edgek members`")
        return found.spec.node_id

    def _founder(self) -> str:
        """The member that no other member admitted or, if it was removed, the one fewest admissions
        away from it. Returns "" if this store knows neither."""
        senior = min(self._members(), key=_seniority, default=None)
        if senior is None:
            return ""
        snapshot = self._cache.snapshot
        before = (ObjectKey(Member.KIND, "", name) for name in senior.spec.lineage)
        known = all(snapshot.find(key) or snapshot.is_deleted(key) for key in before)
        return senior.metadata.name if known else ""

    def _predecessor(self, uid: str) -> LeaseRequest | None:
        """Return another pod of the same identity that runs here or was requested earlier."""
        mine = self._wanted.get(uid)
        same = [p for p in self._wanted.values() if mine and p.identity == mine.identity]
        before = same[: same.index(mine)] if mine in same else []
        return next((p for p in same if p.uid != uid and (p.pids or p in before)), None)


def _seniority(member: Member) -> tuple[int, str]:
    """Sort each member after the one that admitted it, without relying on clocks."""
    return len(member.spec.lineage), member.metadata.name
