"""From gossip's views to what is read: who is away, who is back, and how their Nodes look."""

import attrs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from edgek.api.pod import Pod, PodSpec
from edgek.cluster.cache.node_liveness import (
    AWAY_REASON,
    BACK_REASON,
    BACK_S,
    EVERYBODY,
    START_GRACE_S,
    Away,
    Back,
    LivenessTracker,
    NodeLiveness,
    Suspect,
    away_message,
    is_back,
    is_unsure,
    present_node,
)
from edgek.cluster.membership import Peer, State, View
from tests.support.objects.memberkit import Fleet

WALL = 1_800_000_000.0


def document(ready="True"):
    conditions = [
        {"type": "Ready", "status": ready, "reason": "AgentReady"},
        {"type": "DiskPressure", "status": "False", "reason": "DiskHasRoom"},
    ]
    return {"kind": "Node", "metadata": {"name": "n2"}, "status": {"conditions": conditions}}


def conditions(doc):
    return {c["type"]: (c["status"], c["reason"]) for c in doc["status"]["conditions"]}


def test_a_node_is_away_from_the_moment_that_is_noticed_and_then_back_for_a_while():
    fleet, lookout = Fleet("n1", "n2"), LivenessTracker("n1", -START_GRACE_S)
    assert lookout.look(fleet.view, (), wall=WALL, mono=0) == EVERYBODY
    fleet.kill("n2")
    assert lookout.look(fleet.view, (), wall=WALL + 1, mono=1).away == {"n2": Away(WALL + 1)}
    assert lookout.look(fleet.view, (), wall=WALL + 9, mono=9).away == {"n2": Away(WALL + 1)}
    assert lookout.due() is None
    fleet.revive("n2")
    seen = lookout.look(fleet.view, (), wall=WALL + 10, mono=10)
    assert (seen.away, seen.back) == ({}, {"n2": Back(WALL + 10, 9.0)})
    assert lookout.due() == 10 + BACK_S
    assert lookout.look(fleet.view, (), wall=WALL + 20, mono=10 + BACK_S) == EVERYBODY


def test_suspicion_moves_nothing_and_a_farewell_is_told_apart():
    fleet, lookout = Fleet("n1", "n2"), LivenessTracker("n1", -START_GRACE_S)
    fleet.suspect("n2")
    assert lookout.look(fleet.view, (), wall=WALL, mono=0) == NodeLiveness(
        suspect={"n2": Suspect(WALL)}
    )
    fleet.leave("n2")
    assert lookout.look(fleet.view, (), wall=WALL, mono=0).away == {"n2": Away(WALL, left=True)}


def test_an_agent_that_has_just_started_has_no_verdict_on_those_it_has_not_heard():
    alone = View(me="n1", peers={"n1": Peer(name="n1", node_id="1")})
    lookout = LivenessTracker("n1", 100.0)
    first = lookout.look(alone, ("n1", "n2"), wall=WALL, mono=100.0)
    assert first == NodeLiveness(starting="n1", unknown=frozenset({"n2"}))
    assert lookout.due() == 100.0 + BACK_S
    lookout.look(alone, ("n1", "n2"), wall=WALL, mono=100.0 + BACK_S)
    assert lookout.due() == 100.0 + START_GRACE_S
    later = lookout.look(alone, ("n1", "n2"), wall=WALL + 9, mono=100.0 + START_GRACE_S)
    assert later.away == {"n2": Away(WALL + 9)}
    assert lookout.due() is None


def test_an_agent_that_has_just_started_is_unsure_of_its_own_pods_but_only_among_others():
    lookout = LivenessTracker("n1", 100.0)
    here = Pod(spec=PodSpec(node_name="n1"))
    seen = lookout.look(Fleet("n1", "n2").view, (), wall=WALL, mono=101.0)
    assert is_unsure(here, seen)
    assert not is_back(here, seen)
    assert lookout.due() == 100.0 + BACK_S
    seen = lookout.look(Fleet("n1", "n2").view, (), wall=WALL, mono=100.0 + BACK_S)
    assert not is_unsure(here, seen)
    assert (
        LivenessTracker("n1", 100.0).look(Fleet("n1").view, ("n1",), wall=WALL, mono=101.0)
        == EVERYBODY
    )


def test_a_node_that_is_no_member_is_none_of_our_business():
    lookout = LivenessTracker("n1", -START_GRACE_S)
    assert lookout.look(Fleet("n1").view, ("n1",), wall=WALL, mono=1000) == EVERYBODY


def test_a_member_that_was_removed_is_forgotten():
    fleet, lookout = Fleet("n1", "n2"), LivenessTracker("n1", -START_GRACE_S)
    fleet.kill("n2")
    assert lookout.look(fleet.view, ("n2",), wall=WALL, mono=1000).away
    assert lookout.look(Fleet("n1").view, ("n1",), wall=WALL, mono=1001) == EVERYBODY


def test_absence_lasts_long_enough_when_the_wall_clock_was_set_back():
    assert Away(WALL).for_s(WALL + 3) == 3
    assert Away(WALL).for_s(WALL - 3600) == float("inf")


def test_a_node_whose_host_is_away_says_so_in_every_condition():
    shown = present_node(document(), NodeLiveness(away={"n2": Away(WALL)}))
    assert conditions(shown) == {
        "Ready": ("Unknown", AWAY_REASON),
        "DiskPressure": ("Unknown", AWAY_REASON),
    }
    (ready,) = (c for c in shown["status"]["conditions"] if c["type"] == "Ready")
    assert ready["message"] == "no contact since 2027-01-15T08:00:00Z"
    assert ready["lastTransitionTime"] == "2027-01-15T08:00:00Z"


def test_a_node_that_never_said_it_is_ready_is_unknown_too():
    bare = {"kind": "Node", "metadata": {"name": "n2"}}
    shown = present_node(bare, NodeLiveness(away={"n2": Away(WALL, left=True)}))
    assert conditions(shown) == {"Ready": ("Unknown", AWAY_REASON)}


def test_a_node_that_is_back_is_as_ready_as_it_says():
    presence = NodeLiveness(back={"n2": Back(WALL, 40.0)})
    assert conditions(present_node(document(), presence))["Ready"] == ("True", BACK_REASON)
    assert present_node(document("False"), presence) == document("False")


def test_a_node_whose_agent_restarts_says_so_and_is_as_ready_as_it_was():
    peers = {"n1": Peer(name="n1", node_id="1"), "n2": Peer(name="n2", node_id="2")}
    lookout = LivenessTracker("n1", -START_GRACE_S)
    before = lookout.look(View(me="n1", peers=peers), (), wall=WALL, mono=0)
    peers["n2"] = Peer(name="n2", node_id="2", restarting=True)
    seen = lookout.look(View(me="n1", peers=peers), (), wall=WALL, mono=1)
    assert seen == NodeLiveness(restarting=frozenset(("n2",)))
    assert seen.differing(before) == {"n2"}
    shown = present_node(document(), seen)
    assert conditions(shown)["Ready"] == ("True", "AgentReady")
    assert conditions(shown)["AgentRestarting"] == ("True", "AgentRestarting")
    assert present_node(document(), before) == document()


OF_OTHERS = [EVERYBODY, NodeLiveness(away={"n3": Away(0)}), NodeLiveness(back={"n1": Back(0, 1)})]


@settings(deadline=None)
@given(st.sampled_from(OF_OTHERS))
def test_others_are_left_as_they_are_and_nothing_is_changed_in_place(presence):
    doc = document()
    assert present_node(doc, presence) is doc
    present_node(doc, NodeLiveness(away={"n2": Away(WALL)}))
    assert doc == document()


STEPS = st.lists(
    st.tuples(st.sampled_from(["n2", "n3"]), st.sampled_from(list(State)), st.floats(0, 20)),
    max_size=20,
)


@settings(deadline=None)
@given(STEPS)
def test_whatever_happens_nobody_is_both_away_and_back_and_the_dead_are_away(steps):
    fleet, lookout, now = Fleet("n1", "n2", "n3"), LivenessTracker("n1", -START_GRACE_S), 0.0
    for name, state, pause in steps:
        now += pause
        fleet._turn((name,), state)
        seen = lookout.look(fleet.view, (), wall=WALL + now, mono=now)
        assert not seen.away.keys() & seen.back.keys()
        assert seen.away.keys() == {n for n in ("n2", "n3") if not fleet.view.is_live(n)} or (
            now < 0
        )
        assert all(away.since <= WALL + now for away in seen.away.values())


# --- cut off -----------------------------------------------------------------------------------


def cut_off(lookout, fleet, at, members=()):
    seen = lookout.look(fleet.view, members, wall=WALL + at, mono=at)
    return None if seen.cut_off is None else seen.cut_off.since - WALL


def test_less_than_half_of_the_members_is_cut_off():
    fleet, lookout = Fleet("n1", "n2", "n3", "n4", "n5"), LivenessTracker("n1", -START_GRACE_S)
    fleet.kill("n2", "n3")
    assert cut_off(lookout, fleet, 1) is None
    fleet.kill("n4")
    assert cut_off(lookout, fleet, 2) == 2
    fleet.kill("n5")
    assert cut_off(lookout, fleet, 3) == 2
    fleet.revive("n2", "n3")
    assert cut_off(lookout, fleet, 4) is None


def test_half_is_not_less_than_half():
    fleet, lookout = Fleet("n1", "n2"), LivenessTracker("n1", -START_GRACE_S)
    fleet.kill("n2")
    assert cut_off(lookout, fleet, 1) is None


def test_who_left_on_purpose_is_no_part_of_it_and_whom_nobody_heard_of_yet_is_believed_in():
    fleet, lookout = Fleet("n1", "n2", "n3"), LivenessTracker("n1", -START_GRACE_S)
    fleet.leave("n2", "n3")
    assert cut_off(lookout, fleet, 1) is None
    fresh = LivenessTracker("n1", 0.0)
    assert cut_off(fresh, Fleet("n1"), 1, ("n1", "n2", "n3", "n4")) is None
    assert cut_off(fresh, Fleet("n1"), START_GRACE_S, ("n1", "n2", "n3", "n4")) == START_GRACE_S


def test_a_host_that_nobody_answers_is_cut_off_before_anybody_is_dead():
    fleet, lookout = Fleet("n1", "n2", "n3"), LivenessTracker("n1", -START_GRACE_S)
    silent = attrs.evolve(fleet.view, alone=True)
    seen = lookout.look(silent, (), wall=WALL, mono=1)
    assert (seen.cut_off, seen.away) == (Away(WALL), {}), "nobody's pods are judged by it"
    assert lookout.look(fleet.view, (), wall=WALL + 2, mono=2).cut_off is None
    two = attrs.evolve(Fleet("n1", "n2").view, alone=True)
    assert LivenessTracker("n1", -START_GRACE_S).look(two, (), wall=WALL, mono=1).cut_off is None
    fresh = LivenessTracker("n1", 0.0)  # the one member it has met is silent; the others may not be
    members = ("n2", "n3", "n4", "n5")
    assert fresh.look(two, members, wall=WALL, mono=1).cut_off is None


def test_an_absence_is_as_long_as_it_was_when_the_clock_is_set():
    fleet, lookout = Fleet("n1", "n2", "n3"), LivenessTracker("n1", -START_GRACE_S)
    lookout.look(fleet.view, (), wall=WALL, mono=0)
    fleet.kill("n2")
    fleet.kill("n3")
    lookout.look(fleet.view, (), wall=WALL + 1, mono=1)
    for step in (7200, -3600):
        seen = lookout.look(fleet.view, (), wall=WALL + 61 + step, mono=61)
        assert seen.away["n2"].for_s(WALL + 61 + step) == 60
        assert seen.cut_off is not None
        assert seen.cut_off.for_s(WALL + 61 + step) == 60


def test_whether_half_of_the_members_were_ever_heard_of():
    fleet, lookout = Fleet("n1", "n2", "n3"), LivenessTracker("n1", 0)
    alone = View(me="n1", peers={"n1": Peer(name="n1", node_id="1")})
    members = ("n1", "n2", "n3")
    assert lookout.look(alone, members, wall=WALL, mono=0).unheard
    assert lookout.look(alone, members, wall=WALL + 60, mono=60).unheard
    heard = lookout.look(fleet.view, members, wall=WALL + 61, mono=61)
    assert not heard.unheard
    assert heard.is_other_for_pods(NodeLiveness(unheard=True))
    assert not lookout.look(alone, members, wall=WALL + 62, mono=62).unheard, "cut off since"
    assert not LivenessTracker("n1", 0).look(alone, ("n1", "n2"), wall=WALL, mono=0).unheard


@pytest.mark.parametrize(
    ("was_heard", "noticed_s", "end"),
    [(False, 60, "Z or earlier"), (True, 3, "Z or earlier"), (True, 60, "Z")],
)
def test_a_start_of_this_agent_does_not_pass_for_the_time_of_a_death(was_heard, noticed_s, end):
    fleet, lookout = Fleet("n1", "n2"), LivenessTracker("n1", 0.0)
    if was_heard:
        lookout.look(fleet.view, (), wall=WALL, mono=0)
    fleet.kill("n2")
    for mono in (noticed_s, 600):
        seen = lookout.look(fleet.view, (), wall=WALL + mono, mono=mono)
        assert away_message("n2", seen.away["n2"]).endswith(end)
        assert present_node(document(), seen)["status"]["conditions"][-1]["message"].endswith(end)
