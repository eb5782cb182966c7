"""The daemon's task for all communication between members.

`Peers` is created before the API, which uses it to reach other nodes, and starts after the API,
which also serves members. It listens on `peer_port`, synchronizes key rings, saves peer addresses,
closes the connections of removed members and imports objects after a join. All of this is
event-driven, so it is idle on a single node.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

import trio

from edgek.agent.peers import imports
from edgek.agent.peers.admission import Admission, live_seeds, unreachable_seeds
from edgek.agent.peers.dialer import Dialer
from edgek.agent.peers.directory import MEMBER, Directory, PeerIdentity, Pin
from edgek.agent.peers.keys import ALPN as KEYS
from edgek.agent.peers.keys import Keys
from edgek.agent.peers.listener import HTTP, JOIN, Handler, Listener, TLSStream
from edgek.agent.peers.tls import Contexts
from edgek.api.meta import ObjectKey
from edgek.cluster.membership import Membership, Peer, View
from edgek.cluster.security.joining import Seed, network_of
from edgek.cluster.security.trust import Trust, choose_address
from edgek.cluster.store.api import Store
from edgek.config import Config
from edgek.controllers.ipam.grant import MemberAdmission
from edgek.errors import Compacted, EdgekError, PeerUnavailable, StoreUnavailable
from edgek.network.encryption import tunnel_port

log = logging.getLogger(__name__)

IMPORT_RETRY_S = 5.0  # after a failed import, for example on a full disk
SAVE_DELAY_S = 5.0  # gossip reports members one by one; they are saved in one write


class Peers:
    """One per agent. Nothing happens before `run`."""

    def __init__(
        self,
        config: Config,
        trust: Trust,
        store: Store,
        membership: Membership,
        *,
        roster: MemberAdmission,
        address: Callable[[], str],
        now: Callable[[], float],
        interfaces: Callable[[], tuple[str, ...]] = tuple,
        on_chosen: Callable[[], None] = lambda: None,
        joined: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint,
        is_joining: Callable[[], bool] = bool,
    ) -> None:
        """`roster` creates and removes Members, `address` returns this host's IP address or "", and
        `now` returns seconds since the epoch. `interfaces` returns the addresses among which a join
        may choose, and `on_chosen` makes `address` follow a choice. `joined` returns once the
        store has caught up after a join, and `is_joining` holds until then."""
        self._config = config
        self._trust = trust
        self._store = store
        self._membership = membership
        self._address = address
        self.interfaces = interfaces
        self._on_chosen = on_chosen
        self._joined = joined
        self._now = now
        self._contexts = Contexts(trust, now)
        self._port = config.peer_port
        self.directory = Directory(store, self._saved_pins, is_joining)
        self.dialer = Dialer(self._contexts, self.directory, cluster_id=trust.cluster_id, now=now)
        self.keys = Keys(trust, self.dialer, membership)
        self.admission = Admission(
            trust,
            store,
            membership,
            self.directory,
            roster=roster,
            network=network_of(config),
            pods_port=partial(tunnel_port, config),
            me=self.me,
            addresses=self.addresses,
            choose=self._choose,
            now=now,
        )
        self.roster = roster
        self.imported = trio.Event()  # set when no import is pending
        self.listener: Listener | None = None

    def me(self) -> Seed:
        """Where this node can be reached now."""
        trust = self._trust
        return Seed(
            trust.node_name,
            trust.node_id,
            self._address(),
            self._config.gossip_port,
            self._port,
            trust.key.public,
        )

    def addresses(self) -> tuple[str, ...]:
        """The addresses at which a host may join this node, beginning with the current one."""
        others = () if self._config.node_ip else self.interfaces()
        return tuple(dict.fromkeys(filter(None, (self._address(), *others))))

    def _choose(self, address: str) -> None:
        choose_address(self._config.state_dir, address)
        self._on_chosen()

    def _saved_pins(self) -> tuple[Pin, ...]:
        """The pins saved in peers.json, used for members that the store does not know."""
        return tuple(Pin(s.name, s.node_id, s.public_key) for s in self._trust.seeds())

    async def open(self, peer: Peer, protocol: str) -> TLSStream:
        """Like `Dialer.dial`, but returns only the stream."""
        stream, _ = await self.dialer.dial(peer, protocol)
        return stream

    async def open_api(self, node: str) -> TLSStream:
        """Connects to that node's HTTP API. Raises PeerRefused, or PeerUnavailable with the time
        for which it has been unreachable."""
        peer = self._membership.view.peers.get(node)
        if peer is None:
            raise PeerUnavailable(
                f"reach node {node}: it has not been seen since this host's agent started",
                hint="see edgek members",
            )
        if not peer.live:
            for_s = trio.current_time() - peer.since_s
            raise PeerUnavailable(
                f"reach node {node}: it is unreachable ({peer.state.value} for {for_s:.0f} s)",
                hint="see edgek members; the pod may still be running on that node",
            )
        return await self.open(peer, HTTP)

    async def run(
        self,
        handlers: Mapping[str, Handler],
        *,
        task_status: trio.TaskStatus[Listener] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Runs until cancelled. `handlers` are keyed by ALPN name ("edgek-sync/1", "http/1.1"). The
        join and key protocols are always served."""
        served = {**handlers, JOIN: self.admission.serve, KEYS: self.keys.serve}
        self.listener = Listener(
            self._contexts,
            self.directory,
            served,
            cluster_id=self._trust.cluster_id,
            now=self._now,
        )
        async with trio.open_nursery() as nursery:
            await nursery.start(self.listener.run, self._port)
            if not self._port:
                self._port = self.listener.port  # Port 0 selects any free port.
            await nursery.start(self.keys.keep, self.directory)
            await nursery.start(self._save_addresses_on_change)
            await nursery.start(self._revoke)
            nursery.start_soon(self._revoke_once_joined)
            nursery.start_soon(self._import)
            task_status.started(self.listener)

    async def _save_addresses_on_change(self, *, task_status: trio.TaskStatus[None]) -> None:
        """Saves peer addresses SAVE_DELAY_S after they start to change, to batch the writes."""
        moved = trio.Event()

        def on_view(_view: View) -> None:
            moved.set()

        self._membership.listen(on_view)
        task_status.started()
        while True:
            await moved.wait()
            await trio.sleep(SAVE_DELAY_S)
            moved = trio.Event()
            self.remember()

    def remember(self) -> None:
        """Saves the live members' addresses, keeps the unreachable ones and drops removed ones."""
        live = live_seeds(self._membership.view, self.directory)
        if not live:
            return  # This node is alone or isolated, so keep the saved addresses.
        kept = unreachable_seeds(self._trust.seeds(), live, self.directory)
        try:
            self._trust.save_seeds((*live, *kept))
        except StoreUnavailable as error:
            log.warning("peers.not_remembered error=%s", error)

    async def _revoke(self, *, task_status: trio.TaskStatus[None]) -> None:
        """Closes the connections of members when they are removed."""
        task_status.started()
        while True:
            with self._store.watch([MEMBER]) as watcher, suppress(Compacted):
                while True:
                    self._end_removed()  # This also covers removals between two watches.
                    await watcher.batch()

    async def _revoke_once_joined(self) -> None:
        """A peer that the issuer has named may have been removed during the join."""
        await self._joined()
        self._end_removed()

    def _end_removed(self) -> None:
        assert self.listener is not None, "run has made it"
        self.listener.end(self._is_member)

    def _is_member(self, peer: PeerIdentity) -> bool:
        """Whether the peer is a member, including one whose Member has not replicated yet."""
        pin = self.directory.pin(peer.name)
        if pin is None:
            return not self.directory.is_deleted(peer.name)
        return (pin.node_id, pin.public_key) == (peer.node_id, peer.public_key)

    async def _import(self) -> None:
        """Imports this host's saved objects once it has its own Member and has caught up. Earlier,
        an object that was deleted long ago could keep one of them out."""
        state_dir, key = self._trust.key_path.parent, ObjectKey(MEMBER, "", self._trust.node_name)
        while imports.waiting(state_dir):
            with self._store.watch([MEMBER]) as watcher, suppress(Compacted):
                while self._store.get(key) is None:
                    await watcher.batch()
                await self._joined()
                await self._import_now(state_dir)
        self.imported.set()

    async def _import_now(self, state_dir: Path) -> None:
        try:
            await imports.apply_saved(state_dir, self._store, self._config)
        except EdgekError as error:
            log.warning("join.import_waits error=%s", error)
            await trio.sleep(IMPORT_RETRY_S)
