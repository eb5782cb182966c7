"""Which point `edgek project restore --at` takes, among all stores."""

from datetime import datetime

import pytest

from edgek.procedures import chooser
from edgek.procedures.points import STANDINGS
from edgek.procedures.restore import choice


def at(hour):
    return f"2026-06-01T{hour:02}:00:00Z"


def point(store, hour, **more):
    flawless = {"problem": "", "foreign": False, "partial": False, "lacks": [], "standing": "Good"}
    return {"name": f"{store}-{hour}", "store": store, "takenAt": at(hour), **flawless, **more}


def chosen(hour, *points):
    history = {"project": "blog", "items": [], "restores": [], "otherItems": points}
    fitting = choice.up_to(history, datetime.fromisoformat(at(hour)))
    best = chooser.best(fitting)
    return [best["name"], *(line.split()[0] for line in choice.passed_over_lines(fitting, best))]


def test_the_newest_point_wins_and_then_the_cheapest():
    points = point("local", 1), point("backup", 1), point("replica", 2), point("backup", 2)
    assert chosen(1, *points) == ["local-1"]
    assert chosen(2, *points) == ["replica-2"]
    assert chosen(9, *points, point("backup", 3)) == ["backup-3"]


@pytest.mark.parametrize(
    "flaw",
    [
        {"foreign": True},
        {"partial": True},
        {"problem": "away"},
        *({"standing": s} for s in STANDINGS),
    ],
)
def test_a_flawed_point_is_passed_over_and_named(flaw):
    assert chosen(9, point("backup", 1), point("backup", 2, **flaw)) == ["backup-1", "backup-2"]


def test_a_partial_point_is_better_than_none():
    assert chosen(9, point("backup", 2, partial=True)) == ["backup-2"]


def test_a_partial_point_is_better_than_one_that_was_taken_back():
    points = point("backup", 1, partial=True), point("local", 2, standing="TakenBack")
    assert chosen(9, *points) == ["backup-1", "local-2"]


def test_no_part_is_newer_than_the_time():
    assert chosen(3, point("local", 1), point("backup", 2, newestPartAt=at(4))) == ["local-1"]


def test_another_clusters_point_is_taken_only_by_name():
    foreign = point("backup", 2, foreign=True)
    assert not chooser.is_good(foreign)
    hint = choice.none_fits({"project": "blog"}, [foreign]).hint
    assert "edgek project restore blog backup-2" in hint
