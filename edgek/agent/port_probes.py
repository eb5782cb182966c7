"""Probes the ports of each other member, and reports the faults in this Node's condition.

A member is probed when it comes or goes, when its agent seems to hang, when a dial to it has
failed, when a person asks, and otherwise seldom. `cluster/port_probe.py` makes the decisions.
"""

from __future__ import annotations

import random
from contextlib import suppress

import trio

from edgek.agent.clustering import Clustering
from edgek.agent.peers import dialer
from edgek.agent.peers.listener import HTTP, close
from edgek.api.cluster import Member
from edgek.cluster.cache import port_reports
from edgek.cluster.cache.port_reports import PortReport
from edgek.cluster.membership import Peer, State
from edgek.cluster.port_probe import Dial, Finding, PortProbeRecord, diagnose, needs_gossip_port
from edgek.cluster.security.joining import Seed
from edgek.errors import EdgekError
from edgek.host.facts.health import PORTS
from edgek.util.classes import define, field

# A member that has just come is busy, so the others' probes are spread over this time for each.
SPREAD_S = 0.2
DELAY_S = 1.0  # Gossip takes a moment to meet the members, and to spread that one is back.


@define(eq=False)
class _Target:
    peer: Peer
    record: PortProbeRecord
    scope: trio.CancelScope = field(factory=trio.CancelScope)
    due: trio.Event = field(factory=trio.Event)
    appeared: bool = False  # It has returned from the dead since the last probe.
    is_resting: bool = False

    def follow(self, peer: Peer) -> None:
        before, self.peer = self.peer, peer
        self.appeared |= peer.live and not before.live
        has_moved = (peer.address, peer.peer_port) != (before.address, before.peer_port)
        has_changed = (peer.live, peer.adrift) != (before.live, before.adrift)
        may_hang = peer.busy and not before.busy
        has_recovered = self.record.fault is Finding.HUNG and peer.state is State.ALIVE
        if has_moved or has_changed or may_hang or has_recovered:
            self.due.set()


class PortProber:
    def __init__(self, cluster: Clustering) -> None:
        self._cluster = cluster
        self._targets: dict[tuple[str, str], _Target] = {}  # by name and node id
        self._saved = {seed.name: _unheard(seed) for seed in cluster.trust.seeds()}

    async def run(self) -> None:
        cluster, changed = self._cluster, trio.Event()
        earlier = port_reports.made_by(cluster.config.node_name, cluster.cache.snapshot)
        cluster.membership.listen(lambda _: changed.set())
        cluster.cache.observe(lambda obj, _: changed.set() if isinstance(obj, Member) else None)
        cluster.peers.dialer.listen_failures(self.probe_soon)
        async with trio.open_nursery() as nursery:
            while True:
                changed = trio.Event()
                peers = {(peer.name, peer.node_id): peer for peer in self._peers()}
                for key in self._targets.keys() - peers.keys():
                    self._targets.pop(key).scope.cancel()
                for key, peer in peers.items():
                    if key not in self._targets:
                        self._targets[key] = _Target(peer, _resumed(earlier.pop(peer.name, None)))
                        nursery.start_soon(self._keep, self._targets[key])
                    self._targets[key].follow(peer)
                self._report()
                await changed.wait()

    def probe_soon(self, name: str = "") -> None:
        """Probe that member now, unless its probes already fail. Without a name, probe all."""
        for target in self._targets.values():
            is_news = target.peer.name == name and not target.record.is_failing
            if target.is_resting and (is_news or not name):
                target.due.set()

    def _peers(self) -> list[Peer]:
        cluster = self._cluster
        known = {**self._saved, **cluster.membership.view.peers}
        known.pop(cluster.config.node_name, None)
        members = cluster.cache.snapshot.list(Member)
        ids = {m.key.name: m.spec.node_id for m in members if not m.metadata.deletion_timestamp}
        return [p for p in known.values() if ids.get(p.name) == p.node_id and p.address]

    async def _keep(self, target: _Target) -> None:
        with target.scope:
            await self._spread()
            while True:
                target.due, target.is_resting = trio.Event(), False
                await self._probe(target)
                target.is_resting = True
                with trio.move_on_after(self._pause_s(target)):
                    await target.due.wait()
                if target.appeared:
                    await self._spread()

    async def _spread(self) -> None:
        await trio.sleep(DELAY_S + random.uniform(0, SPREAD_S * len(self._targets)))

    def _pause_s(self, target: _Target) -> float:
        live = sum(each.peer.live for each in self._targets.values())
        absent, now = len(self._targets) - live, trio.current_time()
        return target.record.pause_s(target.peer, now, live=live, absent=absent)

    async def _probe(self, target: _Target) -> None:
        began, appeared, target.appeared = trio.current_time(), target.appeared, False
        dial = await self._dial(target.peer)
        connects = False
        if needs_gossip_port(target.peer, dial, appeared=appeared):
            connects = await _gossip_connects(target.peer)
        found = diagnose(target.peer, dial, gossip_connects=connects, appeared=appeared)
        target.record.note(found, target.peer, began, trio.current_time())
        self._report()

    async def _dial(self, peer: Peer) -> Dial:
        try:
            stream, _ = await self._cluster.peers.dialer.dial(peer, HTTP)
        except dialer.NoConnection:
            return Dial.NO_CONNECTION
        except dialer.NoAnswer:
            return Dial.SILENT
        except EdgekError:
            return Dial.REFUSED
        with suppress(trio.BrokenResourceError):
            await close(stream)
        return Dial.ANSWERED

    def _report(self) -> None:
        me, facts = self._cluster.config.node_name, {}
        for _, target in sorted(self._targets.items()):
            peer, record = target.peer, target.record
            if record.fault is not None:
                ports = peer.peer_port, peer.gossip_port
                facts[peer.name] = PortReport(me, record.fault, record.is_confirmed, *ports).fact()
        reason = "ProbeFailed" if facts else ""
        message = f"the agent of {', '.join(facts)} does not answer on every port" if facts else ""
        report = self._cluster.health.report
        report(PORTS, ok=not facts, reason=reason, message=message, blocking=False, facts=facts)


def _unheard(seed: Seed) -> Peer:
    """A member that gossip has not met since the start is probed at its saved address."""
    return Peer(
        name=seed.name,
        node_id=seed.node_id,
        address=seed.address,
        gossip_port=seed.gossip_port,
        peer_port=seed.peer_port,
        state=State.DEAD,
    )


def _resumed(report: PortReport | None) -> PortProbeRecord:
    """A restart is often an attempt to mend a fault, so the fault stays until a probe ends it."""
    return PortProbeRecord(report.fault, report.is_confirmed) if report else PortProbeRecord()


async def _gossip_connects(peer: Peer) -> bool:
    try:
        stream = await dialer.connect(peer.name, peer.address, peer.gossip_port)
    except EdgekError:
        return False
    await trio.aclose_forcefully(stream)
    return True
