"""Which snapshots of a restic repository expire."""

import json
from datetime import UTC, datetime
from pathlib import Path
from random import Random

from edgek.storage.offsite import layout
from edgek.storage.offsite.layout import Saved, expired, points

DAY, START = 86400, datetime(2026, 1, 1, 3, tzinfo=UTC).timestamp()
KEEP = {"last": 1, "daily": 0, "weekly": 0, "monthly": 0}


def run(day, *marks, claim="a"):
    time, token = START + day * DAY, f"run={day}"
    part = Saved(f"v{day}", time, "n", (token, f"claim={claim}"))
    return [part, Saved(f"p{day}", time + 1, "n", (token, "point", f"part=v{day}", *marks))]


def after(saved, new, claims=(), **keep):
    old = expired(saved, new, KEEP | keep, claims)
    return [each for each in saved if each not in old]


def dates(saved):
    return [f"{datetime.fromtimestamp(p.saved.time, UTC):%m-%d}" for p in points(saved)]


def test_days_weeks_and_months_keep_their_last_point():
    saved = []
    for day in range(100):
        saved += run(day)
        saved = after(saved, saved[-1], daily=2, weekly=3, monthly=4)
    assert dates(saved) == ["01-31", "02-28", "03-29", "03-31", "04-05", "04-09", "04-10"]


def test_a_partial_point_never_replaces_a_complete_one():
    saved = [*run(0), *run(0.1, "partial"), *run(1, "partial"), *run(2)]
    assert [p.saved.id for p in points(after(saved, saved[-1], daily=3))] == ["p0", "p1", "p2"]
    assert [p.saved.id for p in points(after(saved, saved[-1], last=2))] == ["p0", "p2"]


def test_a_wrong_clock_takes_no_place_of_the_right_one():
    saved = [*run(0), *run(1), *run(900), *run(901)]
    assert after(saved, saved[3], daily=2) == saved
    assert after(saved[:6], saved[5], daily=3) == saved[:6]


def test_the_newest_copy_of_a_claim_stays_while_the_claim_exists():
    saved = [*run(0, claim="b"), *run(1, claim="b"), *run(2)]
    assert dates(after(saved, saved[-1], {"b"})) == ["01-02", "01-03"]
    assert dates(after(saved, saved[-1])) == ["01-03"]


def test_a_draft_of_another_run_stays_for_a_day():
    drafts = [run(0)[0], run(1.5)[0], run(2)[0]._replace(id="ahead")]
    saved = [*drafts, *run(2)]
    assert [each.id for each in after(saved, saved[-1])] == ["v1.5", "v2", "p2"]


def test_what_stays_is_whole_and_has_the_new_point():
    for seed in range(50):
        rng, saved, day = Random(seed), [], 0
        keep = {name: rng.randint(name == "last", 3) for name in KEEP}
        for _ in range(30):
            day += rng.choice((0.1, 1, 9))
            saved += rng.choice((run(day), run(day, "partial"), run(day)[:1]))
            if saved[-1].tags[-1].startswith("part="):
                new, saved = saved[-1], after(saved, saved[-1], **keep)
                assert new in saved
                assert all(point.parts for point in points(saved)), seed
                assert len(points(saved)) <= sum(keep.values()), seed


def test_a_stored_point_tells_a_projects_instant_and_versions():
    stored = json.loads((Path(__file__).parents[3] / "fixtures/backup/projects.json").read_text())
    saved = layout.parse(json.dumps(stored["snapshots"]).encode())
    (point,) = layout.project_points(saved, "blog")
    spec = layout.projects_of(stored["firstLine"])["blog"]
    assert {name: part.id[-1] for name, part in point.parts.items()} == {"uploads": "a", "db": "c"}
    assert (point.is_whole, point.is_one_instant, point.spans_hosts()) == (True, True, False)
    assert point.taken_at == spec.taken_at.timestamp()
    assert (spec.workloads[0].images[0].digests, spec.lacks) == (("sha256:3d",), ("/mnt/media",))
    assert layout.project_points(saved, "shop") == []
