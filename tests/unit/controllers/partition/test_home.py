"""Which node may decide about an object, on each side of each kind of partition."""

from itertools import combinations

import pytest

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.node import PART_TIME
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.meta import ObjectMeta
from edgek.api.stored.home import HOME, HOME_PINNED, HOME_PINNING, HOME_REPLACES
from edgek.cluster.cache.index import Index
from edgek.cluster.cache.node_liveness import Away, Back, NodeLiveness
from edgek.cluster.ownership import owner_node, shard_of
from edgek.cluster.replication.copies import Copies
from edgek.controllers.partition import home

BORN, CUT, NOW = 1000.0, 2000.0, 3000.0


def claim(node="n0", **annotations):
    at = times.from_epoch(BORN)
    marks = {HOME: node, **annotations}
    return PersistentVolumeClaim(
        metadata=ObjectMeta(
            name="data", namespace="default", uid="u", creation_timestamp=at, annotations=marks
        )
    )


def side(members, away=(), back=(), removed=()):
    snapshot = Index()
    for n in range(members):
        meta = ObjectMeta(name=f"n{n}", creation_timestamp=times.from_epoch(n))
        if meta.name not in removed:
            snapshot.put(Member(metadata=meta))
    snapshot.is_deleted = lambda key: key.name in removed
    snapshot.presence = NodeLiveness(
        away={name: Away(CUT) for name in away}, back={name: Back(NOW, 5.0) for name in back}
    )
    return snapshot


def acts(obj, snapshot, me, **how):
    gate = home.gate(obj, snapshot, me, NOW, **how)
    return gate.open or bool(gate.result.writes)


@pytest.mark.parametrize("members", range(2, 7))
@pytest.mark.parametrize("removed", [(), ("gone",)])
def test_exactly_one_side_of_any_partition_decides_or_takes_over(members, removed):
    names = {f"n{n}" for n in range(members)}
    obj = claim("gone" if removed else "n1")
    for size in range(1, members):
        for left in map(set, combinations(sorted(names), size)):
            acting = []
            for here in (left, names - left):
                snapshot = side(members, away=names - here, removed=removed)
                acting.append(acts(obj, snapshot, owner_node(shard_of(obj, snapshot.find), here)))
            assert sum(acting) == 1, left


def test_a_majority_does_not_take_over_a_decision_that_was_due():
    snapshot = side(3, away=["n0"])
    assert not acts(claim(), snapshot, "n1", due=True)
    assert "waiting for its home node n0" in home.waiting(claim(), snapshot)
    (write,) = home.gate(claim(), snapshot, "n1", NOW).result.writes
    assert write.doc["metadata"]["annotations"][HOME] == "n1"


def test_a_half_that_briefly_seemed_to_be_a_majority_does_not_finish_its_takeover():
    snapshot = side(6, away=["n0", "n1"])  # The loss of n2 has not been noticed yet.
    (write,) = home.gate(claim(), snapshot, "n3", NOW).result.writes
    assert write.doc["metadata"]["annotations"] == {HOME: "n3", HOME_REPLACES: "n0"}
    taken = claim("n3", **{HOME_REPLACES: "n0"})
    snapshot.copies = lambda obj: Copies(frozenset({"n4", "n5"}), unlinked=frozenset({"n2"}))
    assert not acts(taken, snapshot, "n3")
    assert not acts(taken, side(6, away=["n0", "n1", "n2"]), "n3")
    assert "majority" in home.waiting(taken, snapshot)
    snapshot.copies = lambda obj: Copies(frozenset({"n2", "n4", "n5"}))
    (write,) = home.gate(taken, snapshot, "n3", NOW).result.writes
    assert write.doc["metadata"]["annotations"] == {HOME: "n3"}


def test_a_removed_home_node_is_replaced_even_if_a_decision_is_due():
    assert acts(claim(), side(2, removed=["n0"]), "n1", due=True)


def test_a_home_node_that_is_unknown_here_does_not_count_as_removed():
    assert not acts(claim("newcomer"), side(3), "n1")


def test_a_minority_decides_only_about_what_it_created():
    snapshot, pinned = side(3, away=["n1", "n2"]), claim(**{HOME_PINNED: "n0"})
    assert home.gate(pinned, snapshot, "n0", NOW).open
    assert home.inherited(pinned, snapshot) == pinned.metadata.annotations
    assert not home.gate(claim(), snapshot, "n0", NOW).open
    assert "majority" in home.waiting(claim(), snapshot)


def test_a_pinned_home_node_is_not_replaced_until_it_has_met_a_majority():
    pinned = claim(**{HOME_PINNED: "n0"})
    assert not acts(pinned, side(3, away=["n0"]), "n1")
    (write,) = home.gate(pinned, side(3), "n0", NOW).result.writes
    assert write.doc["metadata"]["annotations"] == {HOME: "n0"}


@pytest.mark.parametrize(("confirmed", "holds"), [({"n1", "n2"}, True), ({"n1"}, False)])
def test_a_pin_holds_once_a_majority_has_it(confirmed, holds):
    snapshot = side(5)
    for name in ("n2", "n3", "n4"):
        snapshot.put(Node(metadata=ObjectMeta(name=name, labels={PART_TIME: "true"})))
    snapshot.copies = lambda obj: Copies(frozenset(confirmed))
    announced = claim(**{HOME_PINNED: "n0", HOME_PINNING: "n0"})
    writes = home.gate(announced, snapshot, "n0", NOW).result.writes
    marks = [write.doc["metadata"]["annotations"] for write in writes]
    assert marks == ([{HOME: "n0", HOME_PINNED: "n0"}] if holds else [])


def test_a_takeover_gives_way_to_a_pin_that_it_learns_of():
    crossed = claim("n1", **{HOME_REPLACES: "n0", HOME_PINNED: "n0", HOME_PINNING: "n0"})
    (write,) = home.gate(crossed, side(5, away=["n0"]), "n1", NOW).result.writes
    assert write.doc["metadata"]["annotations"][HOME] == "n0"
    assert not acts(crossed, side(5, away=["n0", "n1"]), "n2")


def test_after_a_heal_the_old_home_node_waits_for_the_writes_of_the_majority():
    gate = home.gate(claim(), side(3, back=["n1", "n2"]), "n0", NOW)
    assert not gate.open
    assert gate.result.requeue_after_s


@pytest.mark.parametrize(
    ("members", "copies", "opens"),
    [
        (1, {}, True),
        (3, {"confirmed": {"n1", "n2"}}, True),
        (3, {"confirmed": {"n1"}, "awaited": {"n2"}}, False),
        (3, {"confirmed": {"n1"}, "unlinked": {"n2"}}, True),
        (3, {"unlinked": {"n1", "n2"}}, False),
        (20, {"confirmed": {"n1", "n2", "n3"}}, True),  # It has no other neighbours.
    ],
)
def test_the_home_node_waits_for_acknowledgements(members, copies, opens):
    snapshot = side(members)
    snapshot.copies = lambda obj: Copies(**{k: frozenset(v) for k, v in copies.items()})
    gate = home.gate(claim(), snapshot, "n0", NOW)
    assert gate.open is opens
    assert opens or gate.result.requeue_after_s


def test_members_that_were_not_heard_since_a_boot_do_not_finish_a_takeover():
    snapshot, taken = side(4, away=[]), claim("n3", **{HOME_REPLACES: "n0"})
    snapshot.copies = lambda obj: Copies(frozenset({"n2"}), live=1)
    assert not acts(taken, snapshot, "n3")
    snapshot.copies = lambda obj: Copies(frozenset({"n1", "n2"}), live=2)
    assert acts(taken, snapshot, "n3")
