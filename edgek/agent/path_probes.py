"""Probes the pods' path to each other host, and reports the faults in this Node's condition."""

from __future__ import annotations

from functools import partial
from typing import Any

import trio

from edgek.agent.clustering import Cluster
from edgek.api.kinds.pod_state import is_ready
from edgek.cluster.membership import Peer, State
from edgek.host.facts.health import PATHS
from edgek.network.nftables.dataplane import Dataplane
from edgek.network.path_probe import NO_FAULT, OK, RETRYING, Path, Record
from edgek.network.path_trial import try_path
from edgek.network.route_plan import TUNNEL_PORT, How
from edgek.status.explain.paths import document

ROUTE_S, POLL_S = 10.0, 0.05  # A client waits this long for a peer's route, which follows a join.


class PathProber:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._records: dict[str, Record] = {}  # by the peer's name
        self._changed, self._asked = trio.Event(), trio.Event()

    async def run(self, dataplane: Dataplane) -> None:
        dataplane.listen(lambda: self._changed.set())
        self._cluster.membership.listen(lambda _: self._changed.set())
        report = partial(self._cluster.health.report, PATHS, blocking=False)
        async with trio.open_nursery() as nursery:
            while True:
                (around, routes), here = dataplane.routed, self._cluster.address.address
                how = {it.block: it.how for it in routes if it.how is not How.UNREACHABLE}
                before, self._records, peers = self._records, {}, self._peers()
                for each in (it for it in around if it.name in peers and it.block in how):
                    ports = {How.TUNNEL: TUNNEL_PORT, How.ENCRYPTED: each.offer and each.offer.port}
                    path = Path(each.block, here, each.address, str(ports.get(how[each.block], "")))
                    if (record := before.get(each.name)) is None or record.route != path:
                        record = Record(path, path)
                        nursery.start_soon(self._probe, each.name, peers[each.name], record)
                    self._records[each.name] = record
                told = {name: record.told for name, record in self._records.items()}
                facts = {n: " ".join(it) for n, it in told.items() if it.state not in NO_FAULT}
                text = f"the pods of {', '.join(facts)} do not answer" if facts else ""
                report(ok=not facts, reason=text and "ProbeFailed", message=text, facts=facts)
                self._changed = trio.Event()
                await self._changed.wait()

    async def ask(self, seconds: float) -> dict[str, dict[str, Any]]:
        """Return each peer's result. With `seconds`, probe now, and wait for at most that long."""
        began, cluster = trio.current_time(), self._cluster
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
        me, snapshot, now = cluster.config.node_name, cluster.cache.snapshot, trio.current_time()
        return {n: document(me, n, self._records.get(n), snapshot, now) for n in self._peers()}

    def _peers(self) -> dict[str, Peer]:
        others = self._cluster.membership.view.others()
        return {peer.name: peer for peer in others if not (peer.witness or peer.indirect)}

    async def _probe(self, name: str, peer: Peer, record: Record) -> None:
        while self._records.get(name) is record:
            began, placed = trio.current_time(), self._cluster.cache.snapshot.on_node(name)
            asked, pods = self._asked, [pod.status.pod_ip or "" for pod in placed if is_ready(pod)]
            found = await try_path(record.route, pods, peer, self._cluster.config.dns_port)
            peer = self._cluster.membership.view.peers.get(name, peer)
            if found.state != OK and (peer.state is not State.ALIVE or peer.restarting):
                found = found._replace(state=RETRYING)
            pause_s = record.note(found, began, trio.current_time(), len(self._records))
            self._changed.set()
            with trio.move_on_after(pause_s):
                await asked.wait()
