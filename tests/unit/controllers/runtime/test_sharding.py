"""Which node decides: the same answer everywhere, at once less, later more."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from edgek.api.apps import Deployment
from edgek.api.pod import Pod
from edgek.cluster.cache.node_liveness import START_GRACE_S
from edgek.cluster.membership import Peer, State, View
from edgek.controllers.runtime.sharding import CATCH_UP_S, Ownership, eligible_owners, root_of
from tests.support.benches.controllerkit import Bench, deployment_yaml

UIDS = [f"uid-{n}" for n in range(60)]


def settled(me, *members):
    made = Ownership(me, 1.0, 0.0, alone=True)
    made.see(members, 0.0)
    made.settle(1.0)
    return made


def test_a_lone_node_owns_everything_at_once():
    made = Ownership("n1", 1.0, 0.0, alone=True)
    assert made.due() is None
    assert all(map(made.owns, UIDS))


@settings(deadline=None)
@given(st.sets(st.sampled_from(["a", "b", "c", "d", "e"]), min_size=1))
def test_exactly_one_member_owns_each(members):
    owners = [settled(me, *members) for me in sorted(members)]
    assert all(sum(o.owns(uid) for o in owners) == 1 for uid in UIDS)


def test_what_is_lost_is_let_go_of_at_once_and_what_is_gained_waits():
    one = settled("a", "a", "b")
    mine = {uid for uid in UIDS if one.owns(uid)}
    assert one.see(("a", "b", "c"), 10.0)
    still = {uid for uid in UIDS if one.owns(uid)}
    assert still < mine
    assert one.see(("a",), 20.0)
    assert {uid for uid in UIDS if one.owns(uid)} == mine, "of b's it has nothing yet"
    assert one.due() == 21.0
    assert not one.settle(20.9)
    assert one.settle(21.0)
    assert all(map(one.owns, UIDS))


def test_members_that_come_and_go_move_the_time():
    one = settled("a", "a", "b")
    one.see(("a",), 10.0)
    one.see(("a", "b"), 10.5)
    assert one.due() == 11.5
    assert not one.settle(11.5), "it is as it was"
    assert not one.see(("a", "b"), 12.0)
    assert one.due() is None


def test_who_came_for_a_moment_leaves_nothing_undone():
    one = settled("a", "a")
    one.see(("a", "n"), 10.0)
    one.see(("a",), 10.5)
    assert one.settle(11.5), "what was let go of for n is looked at again"
    assert not one.settle(12.5)


def test_an_agent_that_starts_among_others_owns_nothing_until_it_has_looked_around():
    made = Ownership("a", 1.0, 100.0, alone=False)
    assert not any(map(made.owns, UIDS))
    assert made.due() == 100.0 + START_GRACE_S
    made.see(("a", "b"), 100.2)
    assert made.due() == 101.2
    assert made.settle(101.2)
    assert 0 < sum(map(made.owns, UIDS)) < len(UIDS)
    lonely = Ownership("a", 1.0, 100.0, alone=False)
    assert lonely.settle(100.0 + START_GRACE_S)
    assert all(map(lonely.owns, UIDS))


def test_who_may_be_behind_owns_nothing_until_its_store_is_what_anothers_was():
    made = Ownership("a", 1.0, 100.0, alone=False, current=False)
    made.see(("a", "b"), 100.2)
    made.settle(102.0)
    assert not any(map(made.owns, UIDS)), "the view stands still, the store does not"
    made.catch_up(105.0)
    assert not any(map(made.owns, UIDS)), "statuses come right after"
    assert made.due() == 106.0
    made.catch_up(105.5)
    assert made.settle(106.0)
    assert 0 < sum(map(made.owns, UIDS)) < len(UIDS)
    assert made.due() is None


@pytest.mark.parametrize(
    ("members", "waits_s"), [(("a",), START_GRACE_S), (("a", "b"), CATCH_UP_S)]
)
def test_peers_that_tell_nothing_are_not_waited_for_for_ever(members, waits_s):
    made = Ownership("a", 1.0, 100.0, alone=False, current=False)
    made.see(members, 100.2)
    now = 100.2
    while now < 100.0 + waits_s:
        made.settle(now)
        assert not any(map(made.owns, UIDS))
        now = made.due()
    assert now == 100.0 + waits_s
    made.settle(now)
    made.settle(made.due())
    assert any(map(made.owns, UIDS))


def test_witnesses_and_the_dead_decide_nothing():
    peers = {
        "a": Peer(name="a", node_id="1"),
        "b": Peer(name="b", node_id="2", state=State.SUSPECT),
        "c": Peer(name="c", node_id="3", state=State.DEAD),
        "w": Peer(name="w", node_id="4", witness=True),
    }
    assert eligible_owners(View(me="a", peers=peers)) == {"a", "b"}
    witness = Ownership("w", 1.0, 0.0, alone=False)
    witness.see(eligible_owners(View(me="w", peers=peers)), 0.0)
    witness.settle(5.0)
    assert not any(map(witness.owns, UIDS))


def test_an_agent_that_restarts_decides_nothing():
    peers = {n: Peer(name=n, node_id=n, restarting=n == "b") for n in ("a", "b")}
    assert eligible_owners(View(me="a", peers=peers)) == {"a"}


def test_whose_store_takes_nothing_decides_nothing_unless_that_is_so_of_all():
    view = View(me="a", peers={n: Peer(name=n, node_id=n) for n in ("a", "b")})
    assert eligible_owners(view, frozenset(("a",))) == {"b"}
    assert eligible_owners(view, frozenset(("a", "b"))) == {"a", "b"}
    full = Ownership("a", 1.0, 0.0, alone=True)
    assert all(map(full.owns, UIDS))
    full.see(("b",), 0.0)
    full.settle(5.0)
    assert not any(map(full.owns, UIDS)), "the only one who decides is somebody else"


def test_a_set_and_its_pods_have_one_owner_and_a_missing_name_its_own():
    bench = Bench()
    bench.apply(deployment_yaml())
    bench.run_all()
    roots = {root_of(obj.key, bench.snapshot) for obj in (*bench.sets(), *bench.live())}
    assert roots == {bench.deployment().metadata.uid}
    key = bench.live()[0].key
    bench.delete(Pod, key.name)
    assert root_of(key, bench.snapshot) == str(key)
    assert Deployment.KIND not in str(key)
