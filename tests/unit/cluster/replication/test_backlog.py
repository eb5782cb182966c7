"""A node learns when it has caught up, and when its peer has."""

from itertools import permutations

import pytest

from edgek.cluster.replication.backlog import DISCARDS_MAX, Behind
from edgek.cluster.replication.wire import At, Decoder, Have, Hello, Snapshot, encode
from edgek.cluster.store.api import Create
from edgek.cluster.store.layout import node_id
from tests.unit.cluster.replication.nodes import PEER, THIRD, Node, deployment, entries_of, of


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
    reports = [have for have in of(Have, node.said(PEER)) if have.positions]
    assert [have.positions[origin].seq for have in reports] == [1]

    third.commit_now([Create(deployment("later"), {"spec": {}})])
    node.hear(entries_of(third, after=1), peer=THIRD)
    assert of(Have, node.said(PEER)) == []


def test_a_peer_catches_up_until_it_has_reported_every_log(third):
    node = having(third)
    node.connect(PEER)
    node.hear(Have({node.store.replica.origin: At(1)}))
    assert PEER in node.exchange.backlog.replaying_peers()
    node.hear(Have({third.replica.origin: At(1)}))
    assert PEER not in node.exchange.backlog.replaying_peers()


def test_a_peer_with_half_a_backlog_catches_up_until_it_says_otherwise():
    node = Node()
    node.connect(PEER, awaited={THIRD: {f"{THIRD}.1": 2}})
    assert PEER in node.exchange.backlog.replaying_peers()
    assert node.exchange.backlog.behind is None, "it has taken nothing from that peer"
    node.hear(Have({}, awaited={}))
    assert PEER not in node.exchange.backlog.replaying_peers()


def interrupted(third):
    """Return a node that has the first of the third node's two entries."""
    node = Node()
    for _ in range(DISCARDS_MAX + 1):  # The last time, it is stored as it arrives.
        assert node.exchange.backlog.behind is None
        node.connect(THIRD, positions={third.replica.origin: At(2)})
        node.hear(entries_of(third), peer=THIRD)
        node.exchange.disconnect(THIRD, node.now)
    node.exchange.backlog.set_members({node.store.replica.node, PEER, THIRD}, node.now)
    return node


@pytest.mark.parametrize(
    ("has", "says", "behind"),
    [
        (1, "waits too", Behind.INTERRUPTED),
        (1, "nothing", Behind.INTERRUPTED),
        (0, "is current", Behind.INTERRUPTED),
        (1, "is current", None),
    ],
)
def test_half_a_backlog_is_the_present_only_if_it_is_a_peers_present(third, has, says, behind):
    node, origin = interrupted(third), third.replica.origin
    rest = {THIRD: {origin: 2}}
    awaited = {"waits too": rest, "nothing": None, "is current": {}}[says]
    said = node.connect(PEER, positions={origin: At(has)}, awaited=awaited)
    assert of(Hello, said)[0].awaited == rest
    assert node.exchange.backlog.behind is behind
    assert node.exchange.backlog.awaited_members() == ({THIRD} if behind else set())


def test_only_the_removal_of_the_member_with_the_rest_ends_the_wait(third):
    node = interrupted(third)
    backlog, me = node.exchange.backlog, node.store.replica.node
    for members in (set(), {me, THIRD}):
        backlog.set_members(members, node.now)
        assert backlog.behind is Behind.INTERRUPTED
    backlog.set_members({me, PEER}, node.now)
    assert backlog.behind is None


def test_half_a_snapshot_is_no_peers_present(third):
    items, _ = third.replica.snapshot((0, b""), count_max=10, bytes_max=1 << 20)
    node = Node()
    node.connect(PEER, awaited={})
    node.connect(THIRD, positions={third.replica.origin: At(900, b"12345678", base=500)})
    node.hear(Snapshot(tuple(items), None), peer=THIRD)
    node.exchange.disconnect(THIRD, node.now)
    assert node.exchange.backlog.behind is Behind.INTERRUPTED


def test_a_backlog_counts_as_begun_before_its_first_commit_has_ended(third):
    node = Node()
    node.connect(PEER, awaited={})
    node.connect(THIRD, positions={third.replica.origin: At(2)})
    writes = node.exchange.receive(THIRD, encode(entries_of(third)), node.now)
    node.exchange.disconnect(THIRD, node.now)
    node.store.commit_now(writes)
    assert node.exchange.backlog.behind is Behind.INTERRUPTED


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
