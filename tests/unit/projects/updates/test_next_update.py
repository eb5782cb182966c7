"""A further image that is asked for during a probation."""

import pytest
import yaml

from edgek.api.kinds.pod_state import AWAITS_POINT
from edgek.api.kinds.restorepoint import ImageVersion
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.stored import digests
from edgek.controllers.runtime.writes import edit
from edgek.projects.updates import history, port_check
from edgek.projects.updates.records import versions
from edgek.projects.updates.triggers import image_gate
from edgek.status.reports import starts
from tests.support.benches.controllerkit import NODE
from tests.support.benches.groupkit import database, member
from tests.unit.projects.updates import grouped
from tests.unit.projects.updates.grouped import WithHistory, WithPoints
from tests.unit.projects.updates.versions import CLOSED, MOVED, Updated, VersionedProject, db, web


def labelled_web(number, value):
    secret, doc = yaml.safe_load_all(web(number, value))
    doc["metadata"]["labels"][COMPOSE_SERVICE] = "web"
    return yaml.safe_dump_all([secret, doc])


class Site(Updated, WithPoints):
    """A project in which web:2 is on probation with a setting of its own, and has just come up."""

    def __init__(self, *, ruled=False):
        VersionedProject.__init__(self, database()[0], db(), web(1), ruled=ruled)
        self.up(db())
        self.commit(*port_check.record(self.deployment("web"), {80}, self.snapshot))
        self.up(labelled_web(2, "b"))
        self.report("")

    def edit_tag(self):
        self.up(labelled_web(3, "c"))

    def move_tag(self):
        old = self.deployment("web")
        self.commit(*edit(old, digests.taken(old, {"web:2": MOVED}, NODE)))
        self.work()
        self.work()

    def edit_other_tag(self):
        self.up(db(2))

    def returns_to(self):
        (report,) = starts.reports("default", self.snapshot, self.now)
        return report.returns_to


@pytest.mark.parametrize("ruled", [False, True])
@pytest.mark.parametrize("upgrade", [Site.edit_tag, Site.move_tag, Site.edit_other_tag])
def test_a_failed_second_upgrade_returns_to_the_first(upgrade, ruled):
    site = Site(ruled=ruled)
    upgrade(site)
    first, second = site.points()
    site.fail()
    assert first in site.points()
    assert (site.restored, site.running(), site.value()) == ([second], {"db:1", "web:2"}, "b")


@pytest.mark.parametrize(
    "trouble",
    [
        lambda site: site.report(CLOSED),
        lambda site: site.run_pod(site.pod_of("web"), ready=False),
        lambda site: site.end_run("db", exit_code=1),
    ],
    ids=["closed port", "not ready", "exit"],
)
def test_an_image_joins_an_update_that_is_in_trouble(trouble):
    site = Site()
    trouble(site)
    site.edit_tag()
    (first,) = site.points()
    assert site.returns_to() == "web:1"
    site.fail()
    assert (site.restored, site.running()) == ([first], {"db:1", "web:1"})


def test_a_version_that_is_ready_only_for_a_moment_does_not_pass():
    site = Site()
    site.apply(labelled_web(3, "c"))
    site.advance(1)
    assert site.returns_to() == ""
    site.report(CLOSED)
    site.work()
    assert (len(site.points()), site.running()) == (1, {"db:1", "web:3"})


def test_an_edit_without_an_image_passes_nothing():
    site = Site()
    site.up(labelled_web(2, "c"))
    assert (len(site.points()), site.returns_to()) == (1, "web:1")


def test_a_moved_tag_is_told_apart_by_its_digest():
    site = Site()
    site.move_tag()
    assert site.returns_to() == f"web:2 (sha256:{b'web:2'.hex()})"


def test_no_point_from_before_another_update_is_used_again():
    bench = WithHistory()
    bench.take("web:2")
    for number in (2, 1, 2):
        bench.work(100)
        bench.apply(grouped.web(number))
        bench.work()
    *_, third = bench.points()
    bench.crash("web")
    bench.work()
    assert bench.restored == [third]


def test_the_next_migration_does_not_run_before_a_new_point():
    def app(number):
        return member("web", number, needs="migrate=completed")

    def migrate():
        bench._status(bench.pod_of("migrate"), ready=False, phase="Succeeded")
        bench.work()

    def gate(image):
        own = history.of("default", bench.snapshot)
        pod = bench.pod_of("migrate")
        return image_gate.decide(pod, ImageVersion(image=image), own, bench.snapshot, bench.now)

    bench = WithPoints(*database(), member("migrate", kind="Job"), app(1))
    migrate()
    bench.commit(*versions.create_history("default", bench.snapshot))
    bench.work(100)
    bench.apply(app(2), member("migrate", 2, kind="Job"))
    bench.work()
    assert not gate("migrate:2").reason
    migrate()
    bench.apply(member("migrate", 3, kind="Job"))
    bench.settle()
    assert (bench.state().phase, gate("migrate:3").reason) == ("Probation", AWAITS_POINT)
    bench.apply(app(3))
    assert bench.state().phase == "Probation"
    assert bench.why_held(bench.pod_of("migrate"))
    bench.work()
    assert (len(bench.points()), "migrate:3" in bench.running()) == (2, True)
