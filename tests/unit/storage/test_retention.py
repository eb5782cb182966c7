"""Which snapshots of a restic repository expire."""

from datetime import UTC, datetime
from random import Random
from typing import NamedTuple

import pytest

from edgek.storage.offsite.layout import Saved, points
from edgek.storage.offsite.retention import Present, expired, lower_counts

DAY, START = 86400, datetime(2026, 1, 1, 3, tzinfo=UTC).timestamp()
KEEP = {"last": 1, "daily": 0, "weekly": 0, "monthly": 0}


def run(day, *marks, claim="a"):
    time, token = START + day * DAY, f"run={day}"
    part = Saved(f"v{day}", time, "n", (token, f"claim={claim}"))
    return [part, Saved(f"p{day}", time + 1, "n", (token, "point", f"part=v{day}", *marks))]


def after(saved, new, claims=(), **keep):
    old = expired(saved, new.time, KEEP | keep, Present(claims=claims))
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


def test_a_project_keeps_its_newest_point_without_a_file_that_changed_in_the_freeze():
    saved = [each for day in range(5) for each in run(day, claim="shop/data")]
    for index in (4, 6, 8):
        saved[index] = saved[index]._replace(tags=(*saved[index].tags, "changing=data/video"))
    old = expired(saved, saved[-1].time, KEEP, Present(projects=["shop"]))
    assert [p.saved.id for p in points([s for s in saved if s not in old])] == ["p1", "p4"]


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


def test_lower_counts_end_with_the_last_point_alone():
    lower = lower_counts({"last": 3, "daily": 7, "weekly": 4, "monthly": 6})
    assert [tuple(keep.values()) for keep in lower] == [(1, 3, 2, 3), (1, 1, 1, 1), (1, 0, 0, 0)]


PROJECTS = {"blog": ("blog/db", "blog/files"), "feeds": ("feeds/db",)}
SOURCES = PROJECTS | {"path=n:/srv": ("path=n:/srv",)}
CLAIMS = [claim for claims in PROJECTS.values() for claim in claims]


class Backup(NamedTuple):
    """What the model knows of a point, without looking at its tags."""

    id: str
    time: float
    parts: dict  # the id by claim or path
    is_extra: bool

    def of(self, source):
        """Return the ids of the source's parts if the backup has it whole."""
        ids = [self.parts.get(name) for name in SOURCES[source]]
        return None if None in ids else ids

    def snapshot(self):
        whole = [source for source in SOURCES if self.of(source)]
        tags = ["point", *(f"part={id_}" for id_ in self.parts.values())]
        tags += (f"project={name}" for name in whole if name in PROJECTS)
        tags += ["partial"] * (len(whole) < len(SOURCES)) + ["extra"] * self.is_extra
        return Saved(self.id, self.time, "n", tuple(tags))


def covered(backups, keep):
    """Return the ids that `keep` covers among these, as restic counts: from the newest back."""
    ids = {backup.id for backup in backups[-keep["last"] :]}
    for name, period_of in (
        ("daily", lambda day: day),
        ("weekly", lambda day: day.isocalendar()[:2]),
        ("monthly", lambda day: (day.year, day.month)),
    ):
        seen = []
        for backup in reversed(backups):
            period = period_of(datetime.fromtimestamp(backup.time, UTC).date())
            if period not in seen and len(seen) < keep[name]:
                seen.append(period)
                ids.add(backup.id)
    return ids


def history(rng):
    """Yield each backup with its new snapshots. Sources fail for long, and runs are retried."""
    time, broken, last = START, set(), None
    for number in range(60):
        if rng.random() < 0.3:
            broken ^= {rng.choice([*CLAIMS, "path=n:/srv"])}
        is_retry = last is not None and rng.random() < 0.25
        time += rng.choice((60, 9000)) if is_retry else rng.choice((0.1, 1, 1, 9)) * DAY
        parts, new = {}, []
        for source, names in SOURCES.items():
            if is_retry and last.of(source):
                parts |= zip(names, last.of(source), strict=True)
                continue
            for name in sorted(set(names) - broken):
                tag = f"claim={name}" if name in CLAIMS else name
                new.append(Saved(f"{name}-{number}", time - 1, "n", (tag,)))
                parts[name] = new[-1].id
        last = Backup(f"p{number}", time, parts, last.is_extra if is_retry else rng.random() < 0.15)
        yield last, [*new, last.snapshot()]


@pytest.mark.parametrize("seed", range(25))
def test_retention_agrees_with_a_model_that_never_forgets(seed):
    rng = Random(seed)
    keep = {name: rng.randint(name == "last", 3) for name in KEEP}
    present = Present(PROJECTS, ["path=n:/srv"], CLAIMS)
    saved, ever = [], []
    for backup, snapshots in history(rng):
        ever.append(backup)
        saved += snapshots
        old = expired(saved, backup.time, keep, present)
        saved = [each for each in saved if each not in old]
        left = {point.saved.id for point in points(saved)}
        needed = {backup.id}  # for the cluster's objects
        for source in SOURCES:
            whole = [each for each in ever if each.of(source)]
            runs = [*{tuple(each.of(source)): each for each in whole}.values()]
            needed |= {each.id for each in whole[-1:]}
            if regular := [each for each in runs if not each.is_extra]:
                needed |= covered(regular, keep)
        assert needed <= left, "a backup that `keep` covers is gone"
        named = {id_ for each in ever if each.id in left for id_ in each.parts.values()}
        assert {each.id for each in saved} == left | named, "a point is kept or removed as a whole"
        complete = [each for each in ever if all(map(each.of, SOURCES))]
        regular = [each for each in ever if not each.is_extra]
        allowed = needed | {each.id for each in complete[-1:]}
        allowed |= covered(regular, keep) | covered([e for e in regular if e in complete], keep)
        allowed |= set({claim: each.id for each in ever for claim in each.parts}.values())
        counted = {each.id for each in regular}
        assert left & counted <= allowed, "a backup that nothing covers has stayed"
        if backup in complete and backup in regular:
            assert left <= counted, "an extra backup has outlived a regular one"


def test_the_last_backup_of_a_wanted_source_stays_although_no_point_is_complete():
    part, point = run(0, "partial")
    first = [part._replace(tags=(*part.tags, "volume=retained")), point]
    saved, now = [*first, *run(1, "partial")], START + 9 * DAY
    assert expired(saved, now, KEEP, Present()) == first
    assert expired(saved, now, KEEP, Present(wanted=["volume=retained"])) == []


def tagged(saved, *tags):
    return saved._replace(tags=(*saved.tags, *tags))


def test_an_emptied_claim_keeps_its_last_files_from_before_that_and_its_last_files_at_all():
    saved = []
    for day, is_empty in enumerate((False, False, True, False, False, True, True)):
        part, point = run(day)
        saved += [tagged(part, *["empty"] * is_empty), point]
    saved += run(7, claim="b")
    old = expired(saved, START + 9 * DAY, KEEP, Present(emptied=[("a", START + 2.5 * DAY)]))
    assert [each.id for each in saved if each not in old] == ["v1", "p1", "v4", "p4", "v7", "p7"]


def test_what_the_next_run_goes_on_from_stays():
    drafts = [Saved(name, START, "n", ()) for name in ("of-b", "of-a", "of-sent", "unused")]
    (b, first), (a, second) = run(1, claim="b"), run(2)
    sent = Saved("sent", START + 3 * DAY, "n", ("draft=of-sent",))
    saved = [*drafts, tagged(b, "draft=of-b"), first, tagged(a, "draft=of-a"), second, sent]
    old = expired(saved, START + 9 * DAY, KEEP, Present(claims=["b"], sent=["sent"]))
    assert [each.id for each in old] == ["unused"]
