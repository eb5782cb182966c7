"""The standings of points, and the choice among them, against a model of what the owner has."""

import math
import random
from datetime import UTC, datetime
from functools import partial
from typing import NamedTuple

import pytest

from edgek.api import parsed_texts
from edgek.api.copies import KnownCopy
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.cli.projects import listing
from edgek.client.failure import Failure
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import emptied, losses, recovery
from edgek.procedures import chooser, points
from edgek.procedures.restore import choice
from edgek.projects.project import Project
from edgek.projects.recovery import fetched_points
from edgek.projects.recovery.fetched_points import Contents, FetchedClaim, OtherPoint
from edgek.projects.updates.points import timeline
from edgek.projects.updates.records import versions
from edgek.status.reports import project_reports
from edgek.storage.operations import former_replicas
from tests.simulation.seeds import seeds
from tests.support.benches.controllerkit import NODE
from tests.support.benches.rollbackkit import PROBATION_S
from tests.unit.projects.updates.grouped import WithHistory, web


class Site(WithHistory):
    """A project with the real controllers, and with copies in other stores."""

    def __init__(self):
        self.others = {}
        super().__init__()

    def copy(self, store="backup", size=100):
        self.work()
        parts = {"tables": FetchedClaim(time=self.now, size_bytes=size)}
        id = str(len(self.others))
        other = OtherPoint(project="default", store=store, id=id, taken_at=self.now, parts=parts)
        self.others[other.name] = other, tuple(versions.present("default", self.snapshot).values())
        self.work()
        return other.name

    def go_to(self, name):
        """Restore a point of any store, and return the point that undoes this."""
        if name in self.others:
            other, workloads = self.others[name]
            contents = Contents(self.snapshot, workloads)
            local = fetched_points.planned(other, contents, self.snapshot)
            self.commit(*fetched_points.create_point(local, contents, self.snapshot))
            name = local.key.name
        request = self.restore(name).request
        assert request.outcome == "Done"
        return request.point

    def upgrade(self, number, *, crashes=False):
        """Return the points that the upgrade has taken."""
        known = self.points()
        self.apply(web(number))
        self.work()
        if crashes:
            self.crash("web")
        self.work(PROBATION_S + 5)
        return [name for name in self.points() if name not in known]

    def claim(self):
        return self.snapshot.get(PersistentVolumeClaim, "default", "tables")

    def notice_emptying(self, last_full):
        """A replica's pass finds the files gone. Return that replica."""
        replica = self.copy("replica", size=0)
        self.commit(*emptied.report(self.claim(), last_full, self.others[replica][0].taken_at))
        return replica

    def dismiss(self):
        claim = self.claim()
        keys = (key for key in claim.metadata.annotations if key.startswith(losses.LOSS_PREFIX))
        self.commit(*edit(claim, with_annotations(claim, dict.fromkeys(keys))))

    def timeline(self, at=None, behind_s=0):
        others = [other for other, _ in self.others.values()]
        project = Project("default", self.snapshot)
        return project_reports.history_of(project, self.now - behind_s, others, at or math.inf)

    def chosen(self, at=None, **options):
        fitting = choice.up_to(self.timeline(at, **options), at and datetime.fromtimestamp(at, UTC))
        return chooser.best(fitting)["name"] if any(map(chooser.is_good, fitting)) else None


class Data(NamedTuple):
    """The model knows no times or gaps. Data is the list of what has happened to it."""

    version: int = 1
    copies: tuple = ()  # the points that were taken of it
    before_upgrades: tuple = ()
    after_emptying: frozenset = frozenset()  # pairs of an emptying's replica and a later point


class Owner:
    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.site = Site()
        self.data = Data()
        self.saved = {}  # what each point has
        self.dismissed = set()
        self.last_target = None
        self.upgrade_points = set()

    def note(self, point, *, is_emptied=False):
        data = self.data
        emptyings = {each for each, _ in data.after_emptying} | ({point} if is_emptied else set())
        marked = data.after_emptying | {(each, point) for each in emptyings}
        self.data = data._replace(copies=(*data.copies, point), after_emptying=marked)
        self.saved[point] = self.data

    def back_up(self):
        self.note(self.site.copy())

    def snapshot(self):
        self.note(self.site.take())

    def upgrade(self, crashes=False):
        number = len(self.upgrade_points) + 2
        before, *rewound = self.site.upgrade(number, crashes=crashes)
        self.note(before)
        self.upgrade_points.add(before)
        upgrades = (*self.data.before_upgrades, before)
        self.data = self.data._replace(version=number, before_upgrades=upgrades)
        if crashes:
            self.note(*rewound)
            self.data = self.saved[before]

    def fail_upgrade(self):
        self.upgrade(crashes=True)

    def restore(self):
        if names := self.listed():
            self.last_target = self.rng.choice(names)
            self.note(self.site.go_to(self.last_target))
            self.data = self.saved[self.last_target]

    def empty(self):
        self.note(self.site.notice_emptying(self.site.now), is_emptied=True)

    def dismiss(self):
        self.site.dismiss()
        self.dismissed |= set(self.site.others)

    def listed(self):
        return [point["name"] for point in points.every_point(self.site.timeline())]

    def meant_by_time(self, data):
        doubtful = {point for each, point in data.after_emptying if each not in self.dismissed}
        good = set(self.listed()) - doubtful
        return next((point for point in reversed(data.copies) if point in good), None)

    def meant_by_before_update(self):
        undone = {self.last_target} & self.upgrade_points
        wanted = undone.union(self.data.before_upgrades).intersection(self.listed())
        return next((point for point in reversed(self.data.copies) if point in wanted), "")


@pytest.mark.parametrize("seed", seeds(30))
def test_the_choice_is_what_the_owner_means_after_any_history(seed):
    owner = Owner(seed)
    site = owner.site
    steps = [owner.back_up, owner.upgrade, owner.restore, owner.restore] * 2
    steps += [owner.snapshot, owner.fail_upgrade, owner.empty, owner.dismiss]
    past = {}
    for step in owner.rng.choices(steps, k=12):
        step()
        past[site.now + 1] = owner.data
        site.work()
        assert f"web:{owner.data.version}" in site.running()
        assert site.chosen() == owner.meant_by_time(owner.data)
        assert site.timeline()["beforeUpdate"] == owner.meant_by_before_update()
    for moment, data in past.items():
        assert site.chosen(moment) == owner.meant_by_time(data)


def test_a_backup_of_an_undone_version_is_taken_back_until_the_undo_is_undone():
    site = Site()
    (before,) = site.upgrade(2)
    backup = site.copy()
    undo = site.go_to(before)
    assert site.chosen() == before
    rows = [line for line in listing._point_lines(site.timeline()) if line.endswith("taken back")]
    assert [row.split()[0] for row in rows] == [backup, undo]
    site.go_to(undo)
    assert site.timeline()["otherItems"][0]["standing"] == "Good"


def test_before_update_is_not_offered_for_a_point_that_cannot_be_restored():
    site = Site()
    site.upgrade(2)
    answer = site.timeline()
    assert "--before-update" in " ".join(listing._point_lines(answer))
    points.find_point(answer, answer["beforeUpdate"])["problem"] = "its host is lost"
    assert "--before-update" not in " ".join(listing._point_lines(answer))


def test_before_update_passes_over_an_old_tag_that_was_rolled_back():
    site = Site()
    site.upgrade(3, crashes=True)
    assert site.timeline()["beforeUpdate"] == ""
    (before,) = site.upgrade(2)
    site.upgrade(1, crashes=True)
    assert site.timeline()["beforeUpdate"] == before


@pytest.mark.parametrize(("size", "is_good"), [(90, True), (10, False), (0, False)])
def test_its_size_tells_about_a_backup_between_the_two_passes_of_an_emptying(size, is_good):
    site = Site()
    older = site.copy()
    last_full = site.now
    between = site.copy(size=size)
    site.notice_emptying(last_full)
    assert site.chosen() == (between if is_good else older)


@pytest.mark.parametrize(
    ("before", "size", "standing"),
    [
        pytest.param([("backup", 100)], 50, "Good", id="half"),
        pytest.param([("backup", 100)], 49, "Doubtful", id="less than half"),
        pytest.param([("backup", 100)], None, "Good", id="unknown size"),
        pytest.param([("backup", 100), ("replica", 900)], 90, "Good", id="larger store"),
        pytest.param([("backup", 100), ("replica", 10)], 10, "Doubtful", id="smaller store"),
        pytest.param([("backup", 900), ("backup", 100)], 90, "Good", id="larger once"),
        pytest.param([("backup", 10), ("backup", 100)], 10, "Doubtful", id="smaller once"),
        pytest.param([("replica", 100)], 1, "Good", id="first of its store"),
        pytest.param([("replica", 100)], 0, "Doubtful", id="first of its store and empty"),
    ],
)
def test_a_size_is_compared_with_the_last_full_one_of_the_same_store(before, size, standing):
    site = Site()
    last_full = int(site.now)
    site.commit(*emptied.report(site.claim(), last_full, last_full + 100))
    point = partial(KnownCopy, name="", node="", epoch=0)
    entries = [
        point(kind=store, time=last_full - age, sizes={"tables": full})
        for age, (store, full) in enumerate(reversed(before))
    ]
    entries.append(point(kind="backup", time=last_full + 50, sizes={"tables": size, "other": 0}))
    found = timeline.standings("default", entries, site.snapshot, last_full + 200)
    assert list(found) == [*["Good"] * len(before), standing]


def test_a_restore_ends_the_doubt_about_later_backups_without_a_dismissal():
    site = Site()
    site.copy()
    site.notice_emptying(site.now)
    site.go_to(site.chosen())
    assert site.copy() == site.chosen()


RECOVERED = f"{parsed_texts.RECOVERED_FROM} the copy snapshot-c7025c on host n1"
RETURNED = RECOVERED.replace("snapshot", "released")


@pytest.mark.parametrize(
    ("switches", "standing"),
    [
        pytest.param([(RECOVERED, 90, 130)], "Good", id="from before"),
        pytest.param([(parsed_texts.ROLLED_BACK, 90, 130)], "Good", id="rollback"),
        pytest.param([(RECOVERED, 90, 130), (RECOVERED, 135, 140)], "Good", id="and from later"),
        pytest.param([(RECOVERED, 105, 130)], "Doubtful", id="from between the passes"),
        pytest.param([(RECOVERED, 115, 130)], "Doubtful", id="from after"),
        pytest.param([(RECOVERED, 80, 90)], "Doubtful", id="earlier recovery"),
        pytest.param([(RECOVERED, losses.BEGINNING, 130)], "Doubtful", id="from nothing"),
        pytest.param([(RECOVERED, 90, 130), ("promoted", 115, 140)], "Doubtful", id="and back"),
        pytest.param([(RETURNED, 90, 130)], "Doubtful", id="former volume"),
        pytest.param([("late writes", 90, 130)], "Doubtful", id="no recovery"),
        pytest.param([(RECOVERED, 90, 130), ("late writes", 130, 160)], "Doubtful", id="cut off"),
    ],
)
def test_a_volume_recovered_from_before_its_emptying_has_good_copies_again(switches, standing):
    site = Site()
    site.commit(*emptied.report(site.claim(), 100, 110))
    for switch in switches:
        site.commit(*losses.report(site.claim(), losses.Loss(*switch, NODE, "replaced")))
    entries = [KnownCopy(kind="replica", name="", node="", epoch=0, time=at) for at in (120, 150)]
    found = timeline.standings("default", entries, site.snapshot, 200)
    assert list(found) == ["Doubtful", standing]
    assert any(loss.noticed for loss in losses.pending(site.claim())) == (standing == "Doubtful")


def test_a_recovery_from_a_copy_that_a_wrong_clock_has_dated_leaves_the_doubt():
    site = Site()
    now = int(site.now)
    site.commit(*emptied.report(site.claim(), now + 100, now + 110))
    copy = KnownCopy(kind="snapshot", name="s", node=NODE, epoch=1, time=now + 9000)
    gap = recovery.gap(site.claim(), copy, site.snapshot, now + 130)
    assert losses.BEGINNING < gap.since < now + 100
    loss = losses.Loss(gap.cause, gap.since, gap.until, NODE, "replaced")
    site.commit(*losses.report(site.claim(), loss))
    later = KnownCopy(kind="replica", name="", node="", epoch=0, time=now + 150)
    assert list(timeline.standings("default", [later], site.snapshot, now + 200)) == ["Doubtful"]
    assert any(loss.noticed for loss in losses.pending(site.claim()))


def test_the_last_full_copy_of_an_emptied_replica_is_a_point_with_the_version_of_its_time():
    site = Site()
    site.copy()
    last_full = site.now
    site.work()
    site.commit(*emptied.report(site.claim(), last_full, site.now, node=NODE, entry="kept"))
    site.upgrade(2)
    (former,) = former_replicas.points("default", site.snapshot)
    site.others[former.name] = former, timeline.versions_at("default", site.snapshot, last_full)
    assert site.chosen() == former.name
    site.go_to(former.name)
    assert "web:1" in site.running()


def test_a_point_that_is_dated_after_now_is_named_and_not_taken():
    site = Site()
    older = site.copy()
    site.work(1500)
    newer = site.copy()
    fitting = choice.up_to(site.timeline(behind_s=1500), None)
    assert chooser.best(fitting)["name"] == older
    (line,) = choice.passed_over_lines(fitting, chooser.best(fitting))
    assert line.startswith(newer)
    assert "clock" in line


class Person:
    def __init__(self, *answers):
        self.answers = iter(answers)
        self.lines = []
        self.say = self.lines.append

    def prompt(self, *_, **__):
        return next(self.answers)


def test_a_person_picks_from_a_timeline_that_has_a_fetched_backup_once(monkeypatch):
    site = Site()
    backup = site.copy()
    site.go_to(backup)
    monkeypatch.setattr(points, "whole_history", lambda *_: site.timeline())
    person = Person("3", "2")
    assert listing.ask_which_point(None, "default", person) == backup
    assert [line[0] for line in person.lines if "web:1" in line] == ["2", "1"]
    with pytest.raises(Failure, match="nothing was changed"):
        listing.ask_which_point(None, "default", Person(""))
