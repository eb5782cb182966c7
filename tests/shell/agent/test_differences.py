"""A store that differs makes its Node Unsettled, and the advised command ends that."""

from __future__ import annotations

import re
from functools import partial

import trio
from attrs import evolve
from trio.testing import memory_stream_pair

from edgek.agent import differences
from edgek.api.core import Node
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.membership import Peer, View
from edgek.cluster.replication import task
from edgek.cluster.replication.foreign import Absorb, SnapshotItem
from edgek.cluster.replication.registers import Register, WriteStamp, encode
from edgek.cluster.replication.repairs.comparisons import FIRST_S, RECHECK_S
from edgek.cluster.store.api import Create
from edgek.cluster.store.layout import encode_key
from edgek.controllers.nodes.node import reconcile_node
from edgek.controllers.runtime.writes import edit
from edgek.controllers.settled import SETTLED, UNSETTLED
from edgek.host.facts.health import NETWORK, RUNTIME, HealthRegistry
from edgek.status.behaviours.node import NODE
from tests.fakes.store import MemoryStore
from tests.shell.cluster.replication.nodes import Views
from tests.support.benches.controllerkit import config, facts

SETTINGS = ObjectKey("ConfigMap", "default", "settings")
NOW = 1_790_000_000.0


class ComparedAgent:
    def __init__(self, name):
        self.name, self.views, self.health = name, Views(name), HealthRegistry()
        self.store = MemoryStore(cluster_id="c", node_key=name, clock=lambda: NOW)
        self.cache = Cache()
        for part in (RUNTIME, NETWORK):
            self.health.report(part, ok=True)

    async def start(self, nursery, other):
        async def dial(peer, protocol):
            ours, theirs = memory_stream_pair()
            nursery.start_soon(other.replication.serve, theirs, self.store.replica.node)
            return ours

        await nursery.start(self.cache.run, self.store)
        report = partial(differences.report, self.health, self.name)
        run = partial(task.run, self.store, self.views, dial, cluster_id="c", on_difference=report)
        self.replication = await nursery.start(run)
        repair = self.replication.repair
        nursery.start_soon(differences.repair_on_request, self.cache, self.store, self.name, repair)

    async def verdict(self):
        """Run the node controller, and judge the Node."""
        snapshot, settings = self.cache.snapshot, evolve(config(), node_name=self.name)
        for _ in range(2):  # The first pass may only create it.
            result = reconcile_node(
                snapshot, settings, facts(), self.health, ("192.0.2.1", ""), NOW, None
            )
            self.store.commit_now(result.writes)
            await trio.sleep(1)
        return NODE.settled(snapshot.get(Node, "", self.name), snapshot, NOW)


async def test_the_advised_command_merges_the_stores_and_ends_settled(nursery):
    a, b = hosts = ComparedAgent("a"), ComparedAgent("b")
    await a.start(nursery, b)
    await b.start(nursery, a)
    for host in hosts:
        peers = {h.name: Peer(name=h.name, node_id=h.store.replica.node) for h in hosts}
        host.replication.follow(view := View(me=host.name, peers=peers))
        host.views.view = view
    await a.store.commit([Create(SETTINGS, {"data": {}})])
    assert [(await h.verdict()).state for h in hosts] == [SETTLED, SETTLED]
    for host in hosts:
        stray = Register("1", WriteStamp(1, 0, host.name * 16, 1, 1))
        record = evolve(
            host.store.replica.record(SETTINGS), registers={f"labels/{host.name}": stray}
        )
        await host.store.commit([Absorb((SnapshotItem(encode_key(SETTINGS), encode(record)),))])

    await trio.sleep(FIRST_S + RECHECK_S + 5)
    (reason,) = [v.reason for h in hosts if (v := await h.verdict()).state == UNSETTLED]
    assert str(SETTINGS) in reason
    assert sum(h.replication.statistics().differing for h in hosts) == 1
    name, key, value = re.search(r"`edgek annotate node/(\w+) (\S+)=(\w+)", reason).groups()
    node = b.cache.snapshot.get(Node, "", name)
    asked = evolve(node, metadata=evolve(node.metadata, annotations={key: value}))
    await b.store.commit(edit(node, asked))

    await trio.sleep(15)
    for host in hosts:
        assert (await host.verdict()).state == SETTLED
        assert host.store.get(SETTINGS)["metadata"]["labels"] == {"a": "1", "b": "1"}
        assert not host.cache.snapshot.get(Node, "", name).metadata.annotations
