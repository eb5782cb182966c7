"""Whole nodes as their peers see them: real files, real TLS on loopback, stores in memory."""

from __future__ import annotations

import time
from contextlib import asynccontextmanager
from functools import cached_property
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import attrs
import trio
from attrs import define, field

from edgek.agent.peers.admin import ClusterAdmin
from edgek.agent.peers.task import Peers
from edgek.api import codec
from edgek.api.cluster import AddressBlocks, Member, MemberSpec
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cluster.membership import Peer, State, View
from edgek.cluster.security import identity
from edgek.cluster.security.trust import Trust, chosen_address
from edgek.cluster.store.api import Allocate, Create, Delete
from edgek.config import Config
from tests.fakes.store import MemoryStore


class Members:
    """A membership that a test moves."""

    def __init__(self, me: Peer) -> None:
        self.view = View(me=me.name, peers={me.name: me})
        self.listeners = []

    def listen(self, listener) -> None:
        self.listeners.append(listener)

    def show(self, *peers: Peer) -> None:
        known = {**self.view.peers, **{p.name: p for p in peers}}
        self.view = View(me=self.view.me, peers=known)
        for listener in self.listeners:
            listener(self.view)


class FakeRoster:
    """A stand-in for the real delegation: enough to see who gets what, and in which order."""

    def __init__(self, store, name):
        self.store, self.name = store, name

    async def admit(self, *, name, node_id, public_key, witness=False):
        own = codec.structure_lenient(self.store.get(ObjectKey("Member", "", self.name)))
        kept, given = halve(own.spec.blocks)
        spec = MemberSpec(
            node_id=node_id, public_key=public_key, admitted_by=self.name,
            witness=witness or None, blocks=given,
        )  # fmt: skip
        made = Member(metadata=ObjectMeta(name=name), spec=spec)
        fields = {
            "spec.blocks.pods": list(kept.pods),
            "spec.blocks.services": list(kept.services),
            "spec.blocks.nodePorts": list(kept.node_ports),
        }
        create = Create(made.key, codec.unstructure(made))
        written = await self.store.commit([Allocate(own.key, fields), create])
        return written[1].doc

    async def remove(self, name):
        await self.store.commit([Delete(ObjectKey("Member", "", name))])


def halve(own: AddressBlocks) -> tuple[AddressBlocks, AddressBlocks]:
    """The first half stays: a stand-in for the real arithmetic, enough to see who gets what."""

    def parts(these):
        middle = (len(these) + 1) // 2
        return these[:middle], these[middle:]

    (p0, p1), (s0, s1) = parts(own.pods), parts(own.services)
    n0, n1 = parts(own.node_ports)
    return (
        AddressBlocks(pods=p0, services=s0, node_ports=n0),
        AddressBlocks(pods=p1, services=s1, node_ports=n1),
    )


BLOCKS = AddressBlocks(
    pods=("10.42.0.0/18", "10.42.64.0/18", "10.42.128.0/18", "10.42.192.0/18"),
    services=("10.43.0.0/17", "10.43.128.0/17"),
    node_ports=("30000-31383", "31384-32767"),
)


@define(slots=False)
class PeerHost:
    state_dir: Path
    config: Config
    who: identity.Identity
    trust: Trust
    store: MemoryStore
    members: Members
    peers: Peers
    clock: list[float]
    restarts: list[int] = field(factory=list)
    served: list = field(factory=list)
    voters: set[str] = field(factory=set)

    @cached_property
    def cluster(self) -> ClusterAdmin:
        return ClusterAdmin(
            self.config, self.trust, self.store, self.members, self.peers,
            SimpleNamespace(
                removal_hint=lambda name: "give its vote away" if name in self.voters else "",
                replace_removed_voters=AsyncMock(),
            ),
            restart=lambda: self.restarts.append(1), now=lambda: self.clock[0],
        )  # fmt: skip

    @property
    def port(self) -> int:
        return self.peers.listener.port if self.peers.listener else 1  # 1: nobody answers

    def peer(self, **fields) -> Peer:
        known = {
            "name": self.who.node_name, "node_id": self.trust.node_id, "address": "127.0.0.1",
            "peer_port": self.port, "gossip_port": 7946,
        }  # fmt: skip
        return Peer(**{**known, **fields})

    def member(self) -> Member:
        return Member(
            metadata=ObjectMeta(name=self.who.node_name),
            spec=MemberSpec(node_id=self.trust.node_id, public_key=self.trust.key.public),
        )

    async def knows(self, *others: PeerHost) -> None:
        """Their Member objects come through, and gossip hears of them."""
        for other in others:
            key = ObjectKey("Member", "", other.who.node_name)
            if self.store.get(key) is None:
                await self.store.commit([Create(key, codec.unstructure(other.member()))])
            self.members.show(other.peer())

    def lost(self, other: PeerHost) -> None:
        self.members.show(other.peer(state=State.DEAD))


def make_host(
    state_dir: Path, name: str, *, disk=None, now=None, interfaces=(), caught_up=None, **config
) -> PeerHost:
    """A node from what its state directory says, a fresh one if that is empty. It is joining until
    the event `caught_up` is set."""
    made = Config(node_name=name, state_dir=state_dir, peer_port=0, **config)
    who = identity.ensure(state_dir, name)
    trust = Trust(state_dir, who)
    clock = [now if now is not None else time.time()]
    store = MemoryStore(made, cluster_id=who.cluster_id, node_key=who.node_key, disk=disk)
    members = Members(Peer(name=name, node_id=trust.node_id))
    peers = Peers(
        made, trust, store, members, roster=FakeRoster(store, name), now=lambda: clock[0],
        address=lambda: chosen_address(state_dir) or "127.0.0.1", interfaces=lambda: interfaces,
        joined=trio.lowlevel.checkpoint if caught_up is None else caught_up.wait,
        is_joining=lambda: caught_up is not None and not caught_up.is_set(),
    )  # fmt: skip
    return PeerHost(state_dir, made, who, trust, store, members, peers, clock)


@asynccontextmanager
async def running(*hosts: PeerHost, blocks=BLOCKS, handlers=None, found=True):
    """Their listeners, and (if `found`) each one's own Member."""
    for host in hosts if found else ():
        key = ObjectKey("Member", "", host.who.node_name)
        if host.store.get(key) is None:
            member = host.member()
            whole = attrs.evolve(member, spec=attrs.evolve(member.spec, blocks=blocks))
            await host.store.commit([Create(key, codec.unstructure(whole))])
    async with trio.open_nursery() as nursery:
        for host in hosts:
            await nursery.start(host.peers.run, handlers or {"edgek-sync/1": _echo(host)})
        yield
        nursery.cancel_scope.cancel()


def _echo(host: PeerHost):
    async def serve(stream, peer):
        host.served.append(peer)
        async for data in stream:
            await stream.send_all(data)

    return serve


def line(host: PeerHost, **fields) -> str:
    """A fresh token of that host."""
    return host.cluster.create_token(fields.get("ttl_s", 3600), fields.get("uses", 1))["token"]


async def until(condition) -> None:
    """What the other side of a socket does sends no event here."""
    with trio.fail_after(20):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.01)
