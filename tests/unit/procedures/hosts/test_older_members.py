"""Which members forbid an upgrade, by what the installed agent says."""

import pytest

from edgek import __version__
from edgek.api.levels import LEVEL_MIN, PREVIOUS_RELEASE
from edgek.client.failure import Failure
from edgek.procedures.hosts import older_members


def row(name, level, state="alive", **more):
    version = __version__ if level > LEVEL_MIN else f"2026.12.{level - 1}"
    return {"name": name, "state": state, "version": version, "featureLevel": level, **more}


def in_the_way(*members, in_use=1):
    membership = {"me": "me", "members": members, "featureLevelInUse": in_use}
    return [member["name"] for member in older_members.in_the_way(membership)]


@pytest.mark.parametrize("level", range(1, LEVEL_MIN + 2))
def test_only_another_member_older_than_the_previous_release_counts(level):
    assert in_the_way(row("me", level)) == []
    assert in_the_way(row("me", level), row("b", LEVEL_MIN)) == []
    found = in_the_way(row("me", LEVEL_MIN), row("b", level))
    assert found == (["b"] if level < LEVEL_MIN else [])


def test_only_a_running_member_counts():
    running = ["alive", "indirect", "adrift", "unknown"]
    states = [*running, "restarting", "suspect", "dead", "left", "unheard"]
    assert in_the_way(row("me", 3), *(row(state, 3, state) for state in states)) == running


def test_a_member_that_is_kept_out_does_not_count():
    assert in_the_way(row("me", LEVEL_MIN), row("b", 3), row("c", 4), in_use=4) == ["c"]
    assert in_the_way(row("me", 3), row("b", 3), row("c", LEVEL_MIN + 1, "dead")) == []


def test_the_first_release_states_no_levels():
    members = [{"name": name, "state": "alive", "version": "2026.12.0"} for name in "ab"]
    assert older_members.in_the_way({"me": "a", "members": members}) == members[1:]


def test_the_refusal_names_the_members_both_ways_and_their_price():
    with pytest.raises(Failure) as refused:
        older_members.refuse({"me": "me", "members": [row("b", 3), row("nas", 5, witness=True)]})
    for words in (
        "b (2026.12.2), nas (2026.12.4)",
        f"1. Upgrade every host to {PREVIOUS_RELEASE} first",
        "2. Stop the agents of all hosts first",
        "`docker compose stop` for a witness",
        "Fenced pods then stop",
        "pods without data may run twice",
    ):
        assert words in refused.value.message
