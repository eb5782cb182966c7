"""A node learns when its peer has caught up. Until then it does that peer's share of the work."""

from itertools import permutations

import pytest

from edgek.replication.wire import At, Decoder, Have
from edgek.store.api import Create
from edgek.store.layout import node_id
from tests.unit.replication.test_exchange import PEER, THIRD, Node, deployment, entries_of, of


@pytest.fixture
def third():
    """A third node's store with one entry in its log."""
    store = Node("third").store
    store.commit_now([Create(deployment(), {"spec": {}})])
    return store


def having(third):
    node = Node()
    node.store.commit_now([Create(deployment("own"), {"spec": {}})])
    node.connect(THIRD)
    node.hear(entries_of(third), peer=THIRD)
    return node


def test_a_node_reports_a_log_that_it_lacked_although_another_peer_sent_it(third):
    origin = third.replica.origin
    node = Node()
    node.connect(THIRD, positions={origin: At(1)})
    node.connect(PEER, positions={origin: At(1)})
    node.said(PEER)
    node.hear(entries_of(third), peer=THIRD)
    assert [have.positions[origin].seq for have in of(Have, node.said(PEER))] == [1]

    third.commit_now([Create(deployment("later"), {"spec": {}})])
    node.hear(entries_of(third, after=1), peer=THIRD)
    assert of(Have, node.said(PEER)) == []


def test_a_peer_catches_up_until_it_has_reported_every_log(third):
    node = having(third)
    node.connect(PEER, reports_logs=True)
    node.hear(Have({node.store.replica.origin: At(1)}))
    assert PEER in node.exchange.backlog.replaying_peers()
    node.hear(Have({third.replica.origin: At(1)}))
    assert PEER not in node.exchange.backlog.replaying_peers()


def test_an_older_peer_need_only_report_this_nodes_own_log(third):
    node = having(third)
    node.connect(PEER)
    assert PEER in node.exchange.backlog.replaying_peers()
    node.hear(Have({node.store.replica.origin: At(1)}))
    assert PEER not in node.exchange.backlog.replaying_peers()


def converse(nodes):
    """Open new streams between all nodes, and deliver their messages for five seconds."""
    pairs = list(permutations(nodes, 2))
    for name, peer in pairs:
        nodes[name].exchange.disconnect(node_id(peer), 0)
        nodes[name].exchange.connect(node_id(peer), nodes[name].now)
        nodes[name]._decoders[node_id(peer)] = Decoder()
    for _ in range(50):
        for name, peer in pairs:
            nodes[peer].hear(*nodes[name].said(node_id(peer)), peer=node_id(name))
        for node in nodes.values():
            node.now += 0.1
            node.exchange.handle_timer(node.now)


@pytest.mark.parametrize("rewritten", [0, 1, 2])  # More entries would end the stream.
def test_a_node_that_returns_with_an_old_disk_is_known_to_have_caught_up(rewritten):
    nodes = {name: Node(name) for name in "abc"}
    for number in range(2):
        nodes["c"].store.commit_now([Create(deployment(f"lost{number}"), {"spec": {}})])
    converse(nodes)
    nodes["c"] = Node("c")
    for number in range(rewritten):
        nodes["c"].store.commit_now([Create(deployment(f"new{number}"), {"spec": {}})])
    converse(nodes)
    for node in nodes.values():
        assert node.store.statistics().objects == 2 + rewritten
        assert not node.exchange.backlog.replaying_peers()
