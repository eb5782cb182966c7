"""When an arbiter says yes, and who is asked."""

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.cache.hosts import HostState
from edgek.cluster.membership import Peer, View
from edgek.cluster.replication.log import NOWHERE
from edgek.cluster.store.edits.edit_stamps import EditStamps
from edgek.cluster.turns import asking
from edgek.cluster.turns.arbiter import KEPT_S, Arbiter
from edgek.cluster.turns.wire import End, GiveBack, Question

X, Y = (ObjectKey("ConfigMap", "default", name) for name in "xy")
OLD, NEW = EditStamps(0, {"a.1": 1}), EditStamps(0, {"a.1": 2})


def is_yes(arbiter, host, ticket, *keys, has=OLD, known=OLD, arrived=0, now=0.0):
    question = Question(ticket, dict.fromkeys(keys, has))
    logs = {"a.1": NOWHERE._replace(seq=arrived)}
    return arbiter.answer(host, question, dict.fromkeys(keys, known), logs, now).is_yes


@pytest.mark.parametrize(
    ("known", "has", "expected"),
    [
        (OLD, NEW, True),
        (NEW, OLD, False),
        (EditStamps(0, {"b.1": 1}), NEW, False),
        (OLD, EditStamps(-1, None), False),  # It has missed the creation.
        (EditStamps(0, None), NEW, False),  # It has missed the deletion.
        (NEW, EditStamps(0, None), True),
        (EditStamps(1, {}), NEW, False),
        (NEW, EditStamps(1, {}), True),
        (EditStamps(3, None), EditStamps(-1, None), True),  # It has dropped the tombstone.
    ],
)
def test_a_host_that_lacks_an_edit_gets_a_no(known, has, expected):
    assert is_yes(Arbiter(), "a", 1, X, has=has, known=known) == expected


def test_a_yes_lasts_until_its_write_has_arrived():
    arbiter = Arbiter()
    assert is_yes(arbiter, "a", 2, X)
    assert is_yes(arbiter, "b", 3, Y)
    assert not is_yes(arbiter, "c", 1, X, arrived=9)
    arbiter.take_back("a", End(2, "a.1", 12))
    assert not is_yes(arbiter, "c", 1, X, arrived=11)
    assert is_yes(arbiter, "c", 1, X, arrived=12)


def test_a_yes_lasts_a_second_at_most():
    arbiter = Arbiter()
    assert is_yes(arbiter, "a", 1, X)
    assert not is_yes(arbiter, "b", 2, X, now=KEPT_S - 0.01)
    assert is_yes(arbiter, "b", 2, X, now=KEPT_S)


def test_a_host_that_gives_a_yes_back_keeps_its_place_in_line_until_it_ends():
    arbiter = Arbiter()
    assert is_yes(arbiter, "a", 2, X, Y)
    arbiter.take_back("a", GiveBack(2))
    assert is_yes(arbiter, "b", 1, X)
    assert not is_yes(arbiter, "c", 3, Y)
    arbiter.take_back("a", End(2))
    assert is_yes(arbiter, "c", 3, Y)
    assert arbiter.next_ticket() == 4


def test_no_suspect_restarting_older_or_silent_member_is_asked():
    states = {state.value: state for state in HostState}
    peers = {name: Peer(name=name, node_id=name, level=8) for name in (*states, "me", "silent")}
    peers["older"] = Peer(name="older", node_id="older", level=7)
    peers["indirect"] = Peer(name="indirect", node_id="indirect", level=8, indirect=True)
    view = View(me="me", peers=peers)
    asked = asking.arbiters(view, lambda name: states.get(name, HostState.ALIVE), {"silent"})
    assert asked == ["me", "alive", "unknown"]
