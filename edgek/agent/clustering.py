"""Starts gossip and replication, and provides the agent's membership view (`LiveMembership`).

Both start when another node's Member appears, or when a peer's address is found on disk. A node
without peers opens no gossip port, loads no cryptography and sends nothing. It only listens on
`peer_port` for a node that joins with a token. This module makes no decisions about members.

    Member objects, known addresses -> gossip -> LiveMembership -> controllers, dataplane, DNS, API
                                                  │ view
                       mutual TLS (`peers`) <- replication

Problems that gossip detects and an operator must know about (two hosts with one name, a copied
state directory) are reported to the node's health registry.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import trio

from edgek import __version__
from edgek.agent import differences
from edgek.agent.catching_up import CatchingUp
from edgek.agent.peers.directory import PeerIdentity
from edgek.agent.peers.levels import GuardedStream
from edgek.agent.peers.listener import TLSStream
from edgek.agent.peers.task import Peers
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.levels import LEVEL
from edgek.api.meta import Object, ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.node_liveness import START_GRACE_S
from edgek.cluster.gossip import settings as gossip_settings
from edgek.cluster.gossip.events import Clone, NameClash, NameClashEnded
from edgek.cluster.membership import Alone, Listener, Membership, Peer, View
from edgek.cluster.replication import task as replication
from edgek.cluster.replication.task import Replication
from edgek.cluster.security import clone_detection
from edgek.cluster.security.keyring import KeyRing as Held
from edgek.cluster.security.trust import Trust
from edgek.cluster.store.disk.lmdb import LmdbStore
from edgek.config import Config
from edgek.controllers.ipam.delegation import is_leaving
from edgek.controllers.runtime import conflict_events
from edgek.controllers.runtime.sharding import CATCH_UP_S
from edgek.errors import Unavailable
from edgek.host.facts.addresswatch import AddressWatch
from edgek.host.facts.health import HealthRegistry
from edgek.util.classes import define, evolve, field, frozen
from edgek.util.systemd import host_is_stopping

if TYPE_CHECKING:
    from edgek.cluster.gossip.task import Gossip  # loads cryptography

log = logging.getLogger(__name__)

PART = "membership"  # our entries in the node's health registry: for gossip,
EXCHANGE = "replication"  # for replication,
STANDING = "cluster"  # and, only after a member reports it, for this node's removal
LINKS_FILE = "links.json"
PROTOCOL = replication.PROTOCOL
# How long startup waits for the first answer from another member. One round trip is enough.
MEET_S = 1.0


class LiveMembership(Membership):
    """This node's view: itself alone at first, then gossip's view. Listeners survive the switch. A
    removed host gets no answers, as in a partition, and would replace every other node's pods. Only
    a member's refusal distinguishes the two cases. A refusal holds while no member answers and is
    never stored, because the refusing member may not know that the host has rejoined."""

    def __init__(self, me: Peer) -> None:
        self._source: Membership = Alone(me)
        self._listeners: list[Listener] = []
        self._removed_by = ""

    @property
    def view(self) -> View:
        view = self._source.view
        return evolve(view, removed_by=self._removed_by) if self._removed_by else view

    def listen(self, listener: Listener) -> None:
        self._listeners.append(listener)

    def follow(self, source: Membership) -> None:
        """Take the view from that membership from now on."""
        self._source = source
        source.listen(self._notify)
        self._notify(source.view)

    def hear_removed(self, by: str) -> None:
        """Record that a member says this node was removed from the cluster."""
        if not self._removed_by and not _is_answered(self._source.view):
            self._removed_by = by
            self._notify(self._source.view)

    def _notify(self, view: View) -> None:
        if self._removed_by and _is_answered(view):
            self._removed_by = ""
        shown = self.view
        for listener in self._listeners:
            listener(shown)


def _is_answered(view: View) -> bool:
    return bool(view.others()) and not view.alone


@define
class ClusterTasks:
    """The running tasks, for `edgek status`. Each is None until there is a peer."""

    gossip: Gossip | None = None
    replication: Replication | None = None
    started: trio.Event = field(factory=trio.Event)  # set once both run

    def is_recovering(self) -> bool:
        """Whether this node is still recovering its own writes from peers."""
        return self.replication is not None and self.replication.is_recovering()


@frozen
class Clustering:
    """One node's cluster tasks. It is created before the API that exposes it, and run after."""

    config: Config
    trust: Trust
    peers: Peers
    store: LmdbStore
    cache: Cache
    membership: LiveMembership
    address: AddressWatch
    health: HealthRegistry
    parts: ClusterTasks

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled. Startup waits for gossip only if there are peers."""
        self.membership.listen(self._note_removal)
        self._note_removal(self.membership.view)
        has_peer = trio.Event()
        self.cache.observe(lambda obj, _: has_peer.set() if self._is_other(obj) else None)
        if self.trust.seeds() or self._others():
            has_peer.set()
        else:
            task_status.started()
            task_status = trio.TASK_STATUS_IGNORED
        await has_peer.wait()
        async with trio.open_nursery() as nursery:
            follower = CatchingUp(self.config.state_dir, self.store, self.cache)
            nursery.start_soon(follower.run)
            await nursery.start(self._gossip)
            self.parts.replication = await nursery.start(self._replicate, follower)
            nursery.start_soon(self._dial_all_once_joined, self.parts.replication)
            self.cache.observe(self._note_member)
            self.cache.snapshot.copies = self.parts.replication.copies
            name, repair = self.config.node_name, self.parts.replication.repair
            nursery.start_soon(differences.repair_on_request, self.cache, self.store, name, repair)
            self.parts.started.set()
            task_status.started()

    @property
    def current(self) -> trio.Event | None:
        """Set once this store has caught up with another member's. None without peers."""
        return None if self.parts.replication is None else self.parts.replication.current

    def statistics(self) -> dict[str, Any]:
        """Return the data for `edgek status`, omitting tasks that have not started."""
        parts = {
            "listener": self.peers.listener,
            "gossip": self.parts.gossip,
            "replication": self.parts.replication,
        }
        return {name: part.statistics() for name, part in parts.items() if part is not None}

    async def serve_sync(self, stream: TLSStream, peer: PeerIdentity) -> None:
        """Handle edgek-sync/1. A peer that connects before replication has started must retry."""
        if self.parts.replication is not None:
            guarded = GuardedStream(stream, peer.name, self.store, self.membership)
            await self.parts.replication.serve(guarded, peer.node_id)

    async def _open_sync(self, peer: Peer, protocol: str) -> GuardedStream:
        stream = await self.peers.open(peer, protocol)
        return GuardedStream(stream, peer.name, self.store, self.membership)

    async def pause(self) -> None:
        """Notify the other members that this agent is restarting. Takes a few seconds at most."""
        running, seconds = self.parts.gossip, self.config.restart_believed_s
        if running is not None and seconds >= 1 and not await host_is_stopping():
            await running.pause(seconds)

    # --- gossip --------------------------------------------------------------------------

    async def _gossip(
        self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        from edgek.cluster.gossip import task as gossip  # loads cryptography
        from edgek.cluster.gossip.seal import KeyRing

        def sealing(ring: Held) -> KeyRing:
            return KeyRing(ring.version, ring.keys)

        async with trio.open_nursery() as nursery:
            running = await nursery.start(
                lambda task_status: gossip.run(
                    gossip_settings.preset(self.config.gossip_preset),
                    self.me(),
                    sealing(self.trust.ring),
                    self.trust.cluster_id,
                    [(s.address, s.gossip_port) for s in self.trust.seeds()],
                    born_ms=self._born_ms(),
                    moved=clone_detection.is_elsewhere(self.config.state_dir, self.address.address),
                    links_file=self.config.state_dir / LINKS_FILE,
                    task_status=task_status,
                )
            )
            self.parts.gossip = running
            self.trust.listen_ring(lambda ring: running.replace_keyring(sealing(ring)))
            self.address.listen(lambda _: running.set_me(self.me(), born_ms=self._born_ms()))
            running.listen_notices(self._note)
            removed = RemovedMembers(self.cache, self.store, running, self.parts)

            def on_member(obj: Object, _: Object | None) -> None:
                if isinstance(obj, Member):
                    removed.look()
                    if not self._is_other(obj):  # a newcomer's own Member comes by replication
                        running.set_me(self.me(), born_ms=self._born_ms())

            self.cache.observe(on_member)
            running.listen(lambda _: removed.look())
            removed.look()
            nursery.start_soon(removed.look_once_joined)
            self.membership.follow(running)
            await self._meet(running)
            nursery.start_soon(record_address, self.config.state_dir, self.address, running)
            task_status.started()

    async def _meet(self, running: Gossip) -> None:
        """Must run before anything reads the membership. Otherwise a restarted agent would assume
        that it is alone, and treat the other nodes' endpoints and addresses as lost."""
        seeds = [(s.address, s.gossip_port) for s in self.trust.seeds()]
        if seeds:
            with suppress(Unavailable):  # no seed is reachable
                await running.join(seeds, timeout_s=MEET_S)

    def me(self) -> Peer:
        seed = self.peers.me()
        return Peer(
            name=seed.name,
            node_id=seed.node_id,
            address=self.address.address,
            gossip_port=self.config.gossip_port,
            peer_port=seed.peer_port,
            version=__version__,
            level=LEVEL,
            witness=self.config.witness,
        )

    def _note(self, notice: NameClash | NameClashEnded | Clone) -> None:
        """Handle gossip's warnings. Only those about this node make it unhealthy. If two processes
        share an identity, the newer one exits, because peers ignore it and its view would be
        stale."""
        now = self.health.parts.get(PART)
        if isinstance(notice, NameClashEnded):
            if now is None or now.ok or (notice.mine and now.reason == NameClash.__name__):
                self.health.report(PART, ok=True, blocking=False)
        elif notice.mine or now is None or now.ok:
            self.health.report(
                PART,
                ok=not notice.mine,
                reason=type(notice).__name__,
                message=str(notice),
                blocking=notice.mine,
            )
        if isinstance(notice, Clone) and notice.yields:
            raise clone_detection.refuse(self.config.state_dir, self.config.node_name, str(notice))

    # --- replication -----------------------------------------------------------------------

    async def _replicate(
        self,
        follower: CatchingUp,
        *,
        task_status: trio.TaskStatus[Replication] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        await replication.run(
            self.store,
            self.membership,
            self._open_sync,
            cluster_id=self.trust.cluster_id,
            version=__version__,
            members=self._member_ids,
            on_conflict=conflict_events.make(
                self.store, self.config.node_name, time.time, trio.current_time
            ),
            on_stall=self._drift,
            on_difference=partial(differences.report, self.health, self.config.node_name),
            follower=follower,
            dialable=self.peers.directory.dialable,
            task_status=task_status,
        )

    async def _dial_all_once_joined(self, running: Replication) -> None:
        """Also save the keys of the members that the issuer did not name."""
        if self.cache.is_joining():
            await self.cache.wait_joined()
            running.follow(self.membership.view)
            self.peers.remember()

    def _drift(self, adrift: bool) -> None:
        """Both sides treat each other as unreachable until replication reconnects."""
        log.warning("replication.%s", "adrift" if adrift else "linked")
        if self.parts.gossip is not None:
            self.parts.gossip.drift(adrift)
        if not adrift:
            self.health.report(EXCHANGE, ok=True)
            return
        message = (
            "other members respond to gossip, but changes are not replicated. Check that TCP port "
            f"{self.config.peer_port} is open between the hosts. Each side keeps working on its own"
        )
        self.health.report(EXCHANGE, ok=False, reason="Adrift", message=message, blocking=False)

    def _note_member(self, obj: Object, _: Object | None) -> None:
        if isinstance(obj, Member) and self.parts.replication is not None:
            self.parts.replication.note_members()

    def _member_ids(self) -> Collection[str]:
        members = self.cache.snapshot.list(Member)
        return {m.spec.node_id for m in members if not is_leaving(m)}

    # --- members -----------------------------------------------------------------------------

    def _note_removal(self, view: View) -> None:
        if view.removed_by:
            message = (
                f"{view.removed_by} says that this host was removed from the cluster, so it runs "
                "no pod with data, starts no replacement pods and announces no address. Its files "
                "stay. Stop its agent, or rejoin with `edgek join --discard TOKEN`, adding --name "
                "if another host has its name now"
            )
            self.health.report(STANDING, ok=False, reason="Removed", message=message)
        elif STANDING in self.health.parts:
            self.health.report(STANDING, ok=True)

    def _is_other(self, obj: Object) -> bool:
        return isinstance(obj, Member) and obj.metadata.name != self.config.node_name

    def _others(self) -> list[Member]:
        return [m for m in self.cache.snapshot.list(Member) if self._is_other(m)]

    def _born_ms(self) -> int:
        """When this node was admitted. If two hosts have one name, the older member keeps it."""
        own = self.cache.snapshot.get(Member, "", self.config.node_name)
        at = own.metadata.creation_timestamp if own is not None else None
        return int(at.timestamp() * 1000) if at is not None else 0


async def catch_up(
    current: trio.Event, cache: Cache, membership: Membership, settle_s: float
) -> None:
    """Wait until the store has caught up with a peer, or this host has found that it is alone.

    Members that have not answered yet get their time too. If their agents were restarted together
    with this one, their hosts still serve their addresses.
    """
    with trio.move_on_after(START_GRACE_S), cache.changes((Node,)) as changes:
        await current.wait()
        while cache.presence.unknown:
            await changes.wait()
    with trio.move_on_after(CATCH_UP_S - START_GRACE_S if membership.view.others() else 0):
        await current.wait()
    if current.is_set():
        await trio.sleep(settle_s)  # The statuses arrive just afterwards.


async def record_address(state_dir: Path, address: AddressWatch, running: Gossip) -> None:
    """Record this node's address for clone detection, once it has had live peers at that address
    for a while, and claim the identity in gossip. Runs until cancelled."""
    changed = [trio.Event()]
    address.listen(lambda _: changed[0].set())
    running.listen(lambda _: changed[0].set())
    here, due = "", math.inf
    while True:
        event = changed[0] = trio.Event()
        now, present = trio.current_time(), address.address if running.view.others() else ""
        if present != here:
            here, due = present, now + clone_detection.SETTLED_S if present else math.inf
        elif now >= due:
            due = math.inf
            clone_detection.note_place(state_dir, here)
            running.stay()
        with trio.move_on_at(due):
            await event.wait()


class RemovedMembers:
    """Ids of removed members, whose traffic is ignored. They still hold the gossip keys until the
    keys are rotated."""

    def __init__(self, cache: Cache, store: LmdbStore, gossip: Gossip, parts: ClusterTasks) -> None:
        self._cache = cache
        self._store = store
        self._gossip = gossip
        self._parts = parts
        self._ids: frozenset[str] = frozenset()

    async def look_once_joined(self) -> None:
        await self._cache.wait_joined()
        self.look()

    def look(self) -> None:
        """Update after a change of Members or of the view. A node with no known Member was just
        admitted elsewhere, and is accepted."""
        if self._cache.is_joining():  # A Member may then be a former host of a peer's name.
            return
        members = self._cache.snapshot.list(Member)
        staying = {m.spec.node_id for m in members if not is_leaving(m)}
        leaving = {m.spec.node_id for m in members} - staying
        ids = (self._ids | leaving | self._seen(members)) - staying
        if ids != self._ids:
            fresh, self._ids = ids - self._ids, ids
            self._gossip.refuse(ids)
            if self._parts.replication is not None:
                for node_id in fresh:
                    self._parts.replication.drop(node_id)

    def _seen(self, members: Collection[Member]) -> set[str]:
        """Find the nodes in the view whose name was another node's, or whose Member is deleted."""
        by_name = {m.metadata.name: m for m in members}
        return {
            p.node_id
            for p in self._gossip.view.others()
            if (
                by_name[p.name].spec.node_id != p.node_id
                if p.name in by_name
                else self._store.is_deleted(ObjectKey(Member.KIND, "", p.name))
            )
        }
