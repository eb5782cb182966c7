"""Probes the pods' path to each other host, and reports the faults in this Node's condition."""

from __future__ import annotations

from typing import Any

import trio

from edgek.agent.clustering import Clustering
from edgek.api.kinds.pod_state import is_ready
from edgek.cluster.membership import Peer, State
from edgek.host.facts.health import PATHS
from edgek.network.nftables.dataplane import Dataplane
from edgek.network.path_probe import FAULTS, OK, RETRYING, Path, PathProbeRecord
from edgek.network.path_trial import try_path
from edgek.network.route_plan import TUNNEL_PORT, How
from edgek.status.explain.hosts.paths import document, faults_of

ROUTE_S = 10.0  # After a join or a start, a peer's route may take this long.
POLL_S = 0.05


class PathProber:
    def __init__(self, cluster: Clustering) -> None:
        self._cluster = cluster
        self._records: dict[str, PathProbeRecord] = {}  # by the peer's name
        self._changed, self._asked = trio.Event(), trio.Event()

    async def run(self, dataplane: Dataplane) -> None:
        dataplane.listen(lambda: self._changed.set())
        self._cluster.membership.listen(lambda _: self._changed.set())
        # A restart is often an attempt to mend a fault, so the fault stays until a probe succeeds.
        earlier = faults_of(self._cluster.config.node_name, self._cluster.cache.snapshot)
        with trio.move_on_after(ROUTE_S):
            while earlier.keys() - self._routes(dataplane).keys():  # noqa: ASYNC110
                await trio.sleep(POLL_S)
        async with trio.open_nursery() as nursery:
            while True:
                before, self._records = self._records, {}
                for name, route in self._routes(dataplane).items():
                    record = before.get(name)
                    if record is None or record.route != route:
                        record = PathProbeRecord(route, told=earlier.get(name, route))
                        nursery.start_soon(self._probe, self._peers()[name], record)
                    self._records[name] = record
                earlier.clear()
                self._report()
                self._changed = trio.Event()
                await self._changed.wait()

    async def ask(self, seconds: float) -> dict[str, dict[str, Any]]:
        """Return each peer's result. With `seconds`, probe now, and wait for at most that long."""
        began = trio.current_time()
        if seconds:
            self._asked.set()
            self._asked = trio.Event()

        def is_known(name: str) -> bool:
            if (record := self._records.get(name)) is None:
                return trio.current_time() > began + ROUTE_S
            return record.probed_at >= began and record.told.state != RETRYING

        with trio.move_on_after(seconds):
            while not all(map(is_known, self._peers())):  # noqa: ASYNC110  Only while a client waits.
                await trio.sleep(POLL_S)
            await trio.sleep(POLL_S)  # The Node's condition follows.
        me, snapshot = self._cluster.config.node_name, self._cluster.cache.snapshot
        results = {}
        for name in self._peers():
            record = self._records.get(name)
            if seconds and record and record.told.state == OK and not is_known(name):
                # The new probe has no answer so far, so the last success must not stand for it.
                record = PathProbeRecord(record.route, record.told._replace(state=RETRYING), began)
            results[name] = document(me, name, record, snapshot, trio.current_time())
        return results

    def _peers(self) -> dict[str, Peer]:
        others = self._cluster.membership.view.others()
        return {peer.name: peer for peer in others if not (peer.witness or peer.indirect)}

    def _routes(self, dataplane: Dataplane) -> dict[str, Path]:
        """Return the path to each peer that has a usable route."""
        neighbours, routes = dataplane.routed
        how = {route.block: route.how for route in routes if route.how is not How.UNREACHABLE}
        here, peers, paths = self._cluster.address.address, self._peers(), {}
        for each in neighbours:
            if each.name in peers and each.block in how:
                port = str(TUNNEL_PORT) if how[each.block] is How.TUNNEL else ""
                if how[each.block] is How.ENCRYPTED and each.offer:
                    port = str(each.offer.port)
                paths[each.name] = Path(each.block, here, each.address, port)
        return paths

    def _report(self) -> None:
        facts = {n: it.told.fact() for n, it in self._records.items() if it.told.state in FAULTS}
        reason = "ProbeFailed" if facts else ""
        message = f"the pods of {', '.join(facts)} do not answer" if facts else ""
        report = self._cluster.health.report
        report(PATHS, ok=not facts, reason=reason, message=message, blocking=False, facts=facts)

    async def _probe(self, peer: Peer, record: PathProbeRecord) -> None:
        while self._records.get(peer.name) is record:
            began, asked = trio.current_time(), self._asked
            placed = self._cluster.cache.snapshot.on_node(peer.name)
            pods = [pod.status.pod_ip or "" for pod in placed if is_ready(pod)]
            found = await try_path(record.route, pods, peer, self._cluster.config.dns_port)
            peer = self._cluster.membership.view.peers.get(peer.name, peer)
            if found.state != OK and (peer.state is not State.ALIVE or peer.restarting):
                found = found._replace(state=RETRYING)
            pause_s = record.note(found, began, trio.current_time(), len(self._records))
            self._changed.set()
            with trio.move_on_after(pause_s):
                await asked.wait()
