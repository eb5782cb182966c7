"""The trio task that runs `Swim` with one UDP socket, one TCP listener and one timer.

Each iteration reads the waiting datagrams, fires due timers, sends packets, notifies listeners and
sets the timer again. Datagrams come first so that an ack that arrived while the process was busy
still counts. The task sleeps while nothing is due and nothing arrives.

Refused datagrams, broken streams, malformed input and unknown senders never end the task. Only a
bug does.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from random import Random, SystemRandom

import trio

from edgek.cluster.gossip import link_memory
from edgek.cluster.gossip.events import Changed, Clone, Exchanged, NameClash, NameClashEnded
from edgek.cluster.gossip.extension import level_field, with_moved
from edgek.cluster.gossip.link import Link
from edgek.cluster.gossip.messages import Address, Alive
from edgek.cluster.gossip.outbox import Call, Datagram
from edgek.cluster.gossip.seal import KeyRing
from edgek.cluster.gossip.settings import Settings
from edgek.cluster.gossip.swim import Swim
from edgek.cluster.gossip.transport import Transport, open_sockets
from edgek.cluster.membership import Listener, Peer, View
from edgek.errors import EdgekError, Unavailable
from edgek.util.backoff import next_backoff_s
from edgek.util.classes import evolve, field, frozen
from edgek.util.files import read_private, write_private

log = logging.getLogger(__name__)

CALLS_MAX = 64  # dialled at once; beyond, a call fails like one to a dead host. A descriptor each
NOTICES_MAX = 64  # name clashes and clones kept for the health report; the oldest are dropped
JOIN_PAUSE_S, JOIN_PAUSE_MAX_S = 0.5, 5.0  # between rounds of `join`; doubles
VIEW_AGE_S = 1.0  # a view asked for is at most so old; only round-trip times age

Notice = NameClash | NameClashEnded | Clone


@frozen
class GossipStatistics:
    """`counts`: since start, by name; see `Swim.statistics` and `Transport.counts`."""

    port: int
    counts: Mapping[str, int] = field(factory=dict)


class _Join:
    """One `join` that waits for its exchanges."""

    def __init__(self) -> None:
        self.waiting: set[Address] = set()
        self.errors: dict[Address, str] = {}
        self.joined = False
        self.changed = trio.Event()

    def note(self, address: Address, error: str) -> None:
        if address in self.waiting:
            self.waiting.discard(address)
            self.errors[address] = error
            self.joined |= not error
            if self.joined or not self.waiting:
                self.changed.set()


class Gossip:
    """This node's membership. Call it from trio's thread. The synchronous methods never block."""

    def __init__(self, core: Swim, transport: Transport, settings: Settings, port: int) -> None:
        self._core = core
        self._transport = transport
        self._settings = settings
        self._port = port
        self._listeners: list[Listener] = []
        self._notice_listeners: list[Callable[[Notice], None]] = []
        self._notices: list[Notice] = []
        self._joins: list[_Join] = []
        self._view = core.view()
        self._viewed_s = trio.current_time()
        self._wait = trio.CancelScope()
        self._calls = 0
        self._nursery: trio.Nursery | None = None
        self._told: trio.Event | None = None

    # --- edgek.cluster.membership.Membership -----------------------------------------------------

    @property
    def view(self) -> View:
        if trio.current_time() - self._viewed_s >= VIEW_AGE_S:
            self._look()
        return self._view

    def listen(self, listener: Listener) -> None:
        """Registers a listener for member changes. It must be quick and must not raise."""
        self._listeners.append(listener)

    # --- joining and leaving ---------------------------------------------------------------------

    async def join(self, addresses: Iterable[tuple[str, int]], *, timeout_s: float = 30.0) -> None:
        """Waits until one of these host names or IP addresses has exchanged tables with us.

        Raises Unavailable with each one's cause when none has within `timeout_s`.
        """
        wanted = tuple(addresses)
        join = _Join()
        self._joins.append(join)
        try:
            with trio.move_on_after(timeout_s):
                await self._join(join, wanted)
        finally:
            self._joins.remove(join)
        if not join.joined:
            causes = (f"{a[0]}:{a[1]}: {join.errors.get(a, 'no answer')}" for a in wanted)
            raise Unavailable(
                f"join gossip: {'; '.join(causes) or 'no address was given'}",
                hint=f"check that UDP and TCP port {wanted[0][1] if wanted else self._port} is "
                "open between the hosts in both directions, and that they are in the same cluster",
            )

    async def leave(self) -> None:
        """Announces that this node is leaving and waits, for a bounded time, until that is sent.

        Cancel `run` afterwards.
        """
        self._core.leave(trio.current_time())
        await self._tell()

    async def pause(self, seconds: float) -> None:
        """Announces a restart and waits, for a bounded time, until that is sent.

        Cancel `run` afterwards.
        """
        self._core.pause(seconds, trio.current_time())
        await self._tell()

    async def _tell(self) -> None:
        self._told = trio.Event()
        self._flush()
        with trio.move_on_after(self._settings.leave_timeout_s):
            await self._told.wait()

    def stay(self) -> None:
        """Makes the current address this node's own, so that it wins against a later clone."""
        self._core.stay(trio.current_time())
        self._flush()

    def drift(self, yes: bool) -> None:
        """Announces that this node's replication has stalled or recovered."""
        self._core.drift(yes, trio.current_time())
        self._flush()

    def add_seeds(self, addresses: Iterable[Address]) -> None:
        """Adds IP addresses that are retried for as long as no member is known there."""
        self._core.add_seeds(addresses, trio.current_time())
        self._flush()

    def known_addresses(self) -> list[Address]:
        """The seeds for the next start. They need saving only when the set changes."""
        return self._core.known_addresses()

    # --- changes from outside --------------------------------------------------------------------

    def replace_keyring(self, ring: KeyRing) -> None:
        """Uses this key ring for all packets from now on."""
        self._transport.replace_keyring(ring)

    def set_me(self, me: Peer, *, born_ms: int | None = None) -> None:
        """Announces a new address, port, name, version or witness flag. The node id stays."""
        old = self._core.roster.me
        new = _alive(me, old.instance, old.born_ms if born_ms is None else born_ms)
        port = me.gossip_port or self._port
        new = evolve(new, incarnation=old.incarnation, gossip_port=port, extension=old.extension)
        if new != old:
            self._core.restate(new, trio.current_time())
            self._flush()

    def refuse(self, node_ids: Iterable[str]) -> None:
        """Replaces the set of removed node ids, which are ignored and left out of the view."""
        self._core.refuse(frozenset(node_ids), trio.current_time())
        self._flush()

    # --- what is to be shown ---------------------------------------------------------------------

    @property
    def notices(self) -> tuple[Notice, ...]:
        """Name clashes and clones seen since start, oldest first."""
        return tuple(self._notices)

    def listen_notices(self, listener: Callable[[Notice], None]) -> None:
        """Registers a listener that is called once for each name conflict or clone.

        With `mine`, this node must stop or be renamed. Gossip itself only leaves it out of the
        other members' views.
        """
        self._notice_listeners.append(listener)

    def statistics(self) -> GossipStatistics:
        return GossipStatistics(self._port, {**self._core.statistics(), **self._transport.counts})

    # --- the loop --------------------------------------------------------------------------------

    async def serve(
        self,
        task_status: trio.TaskStatus[Gossip] = trio.TASK_STATUS_IGNORED,
        links_file: Path | None = None,
    ) -> None:
        """Runs until cancelled. Reports that it has started once its methods can be called."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            if links_file is not None:
                links = self._core.roster.links
                links.update(_recall_links(links_file, self._settings))
                nursery.start_soon(_keep_links, links_file, links, self)
            task_status.started(self)
            nursery.start_soon(
                self._transport.serve, self._serve_frame, self._settings.stream_timeout_s
            )
            while True:
                self._flush()
                with trio.CancelScope() as self._wait:
                    self._arm()
                    await self._transport.wait_readable()
                self._turn()

    def _turn(self) -> None:
        for data, sender in self._transport.receive():
            self._core.receive(data, sender, trio.current_time())
        due = self._core.get_timer()
        if due is not None and due <= trio.current_time():
            self._core.handle_timer(trio.current_time())

    def _flush(self) -> None:
        """Sends packets, notifies listeners and resets the timer after each call into `Swim`."""
        for item in self._core.to_send():
            if isinstance(item, Datagram):
                if not self._transport.send(item.data, item.address):
                    self._core.shrink_packets()
            elif self._nursery is not None:
                self._start_call(item)
        self._notify()
        if self._told is not None and self._core.told:
            self._told.set()
        self._arm()

    def _arm(self) -> None:
        due = self._core.get_timer()
        self._wait.deadline = float("inf") if due is None else due

    def _notify(self) -> None:
        changed = False
        while (event := self._core.next_event()) is not None:
            match event:
                case Changed():
                    changed = True
                case Exchanged(address, error):
                    for join in self._joins:
                        join.note(address, error)
                case NameClash() | NameClashEnded() | Clone():
                    self._note(event)
        if changed:
            self._look()
            for listener in self._listeners:
                listener(self._view)

    def _note(self, notice: Notice) -> None:
        log.warning("gossip.%s %s", type(notice).__name__.lower(), notice)
        self._notices = [*self._notices, notice][-NOTICES_MAX:]
        for listener in self._notice_listeners:
            listener(notice)

    def _look(self) -> None:
        self._view = self._core.view()
        self._viewed_s = trio.current_time()

    # --- frames ----------------------------------------------------------------------------------

    def _serve_frame(self, data: bytes, sender: Address) -> bytes | None:
        answer = self._core.serve(data, sender, trio.current_time())
        self._flush()
        return answer

    def _start_call(self, call: Call) -> None:
        assert self._nursery is not None
        if self._calls >= CALLS_MAX:
            self._core.failed(call.number, "too many exchanges at once", trio.current_time())
            return
        self._calls += 1
        self._nursery.start_soon(self._call, call)

    async def _call(self, call: Call) -> None:
        def connected() -> None:
            self._core.connected(call.address, trio.current_time())
            self._flush()

        error = "no answer in time"
        answer: bytes | None = None
        try:
            with trio.move_on_after(call.timeout_s):
                answer = await self._transport.exchange(call.address, call.data, connected)
        except EdgekError as refusal:
            error = str(refusal)
        finally:
            self._calls -= 1
        now = trio.current_time()
        if answer is None:
            self._core.failed(call.number, error, now)
        else:
            self._core.answered(call.number, answer, call.address, now)
        self._flush()

    async def _join(self, join: _Join, wanted: tuple[tuple[str, int], ...]) -> None:
        pause_s = JOIN_PAUSE_S
        while True:
            join.changed = trio.Event()
            resolved = [(a, await _resolve(a, join)) for a in wanted]
            targets = [t for _, t in resolved if t is not None]
            join.waiting = set(targets)
            for target in targets:
                self._core.join(target, trio.current_time())
            self._flush()
            if targets:
                await join.changed.wait()
            for name, found in resolved:
                if found is not None:
                    join.errors[name] = join.errors.get(found, "no answer")
            if join.joined:
                return
            await trio.sleep(pause_s)
            pause_s = next_backoff_s(pause_s, 0.0, JOIN_PAUSE_MAX_S)


async def _resolve(address: tuple[str, int], join: _Join) -> Address | None:
    try:
        found = await trio.socket.getaddrinfo(*address, type=trio.socket.SOCK_STREAM)
    except OSError as error:
        join.errors[address] = f"resolve host name: {error.strerror or error}"
        return None
    return str(found[0][4][0]), address[1]


def _alive(me: Peer, instance: int, born_ms: int) -> Alive:
    return Alive(
        node_id=me.node_id,
        instance=instance,
        born_ms=born_ms,
        gossip_port=me.gossip_port,
        peer_port=me.peer_port,
        witness=me.witness,
        name=me.name,
        address=me.address,
        version=me.version,
        extension=level_field(me.level),
    )


# --- what is learnt about links ------------------------------------------------------------


def _recall_links(path: Path, settings: Settings) -> dict[str, Link]:
    try:
        data = read_private(path) or b""
    except EdgekError as error:
        log.warning("gossip.links_not_read error=%s", error)
        return {}
    return link_memory.decode(data, settings, trio.current_time(), time.time())


async def _keep_links(path: Path, links: Mapping[str, Link], gossip: Gossip) -> None:
    """Stores the links when there is news of a bad one. A slow disk must not delay an ack."""
    changed, stored = trio.Event(), link_memory.outline(links)
    gossip.listen(lambda _: changed.set())
    while True:
        await changed.wait()
        changed, outline = trio.Event(), link_memory.outline(links)
        if outline == stored:
            continue
        data = link_memory.encode(links, trio.current_time(), time.time())
        try:
            await trio.to_thread.run_sync(write_private, path, data)
            stored = outline
        except EdgekError as error:
            log.warning("gossip.links_not_kept error=%s", error)


# --- start ---------------------------------------------------------------------------------


async def run(
    settings: Settings,
    me: Peer,
    keyring: KeyRing,
    cluster_id: str,
    seeds: Iterable[Address] = (),
    *,
    born_ms: int = 0,
    moved: bool = False,
    bind: str = "",
    links_file: Path | None = None,
    rng: Random | None = None,
    task_status: trio.TaskStatus[Gossip] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Runs until cancelled. Reports that it has started once the port is open.

    `me`: what the others are told; its `gossip_port` is the port to open (0: any), its `address`
    may be empty. `seeds`: IP addresses and ports, see `Gossip.add_seeds`. `born_ms`: when this
    node was admitted (its Member's creation), Unix milliseconds. `moved`: this node was last a
    member at another address, so it may be a copy. `bind`: "" is every address.
    `links_file` keeps what is learnt about bad links for the next start.

    Raises Unavailable when the port is taken.
    """
    sockets = open_sockets(bind, me.gossip_port)
    instance = int.from_bytes(os.urandom(8), "big")
    alive = evolve(_alive(me, instance, born_ms), gossip_port=sockets.port)
    alive = with_moved(alive) if moved else alive
    core = Swim(alive, settings, rng or SystemRandom(), trio.current_time(), seeds)
    transport = Transport(sockets, keyring, cluster_id)
    gossip = Gossip(core, transport, settings, sockets.port)
    try:
        log.info("gossip.listening port=%d node=%s id=%s", sockets.port, me.name, me.node_id)
        await gossip.serve(task_status, links_file)
    finally:
        transport.close()
