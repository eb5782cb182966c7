"""What `edgek compose up --retry` allows again, with the real controllers."""

import pytest

from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.projects.updates import history
from edgek.server.native.apply_versions import Versions
from tests.support.benches.controllerkit import NODE
from tests.unit.projects.updates.grouped import WithPoints
from tests.unit.projects.updates.versions import NEW, OLD, ProjectWithHistory, service


class Undone(ProjectWithHistory, WithPoints):
    def __init__(self):
        super().__init__()
        self.edit_tag()
        self.restore(*self.points())

    def versions(self):
        return Versions([self.deployment("web")], self.snapshot, NODE)

    def up_with_retry(self):
        web = self.deployment("web")
        versions = self.versions()
        marks = versions.retry()
        assert versions.questions() == {"undoneImages": []}
        self.commit(*marks, *edit(web, with_annotations(web, versions.records().get(web.key, {}))))
        self.work()
        self.work()


@pytest.mark.parametrize("value", ["a", "edited"])
def test_a_retry_takes_a_point_and_runs_the_undone_image(value):
    site = Undone()
    site.up(service("web", 2, value))
    (asked,) = site.versions().questions()["undoneImages"]
    assert (asked["image"], asked["instead"], site.running()) == ("web:2", "web:1", OLD)
    points = len(site.points())
    site.up_with_retry()
    assert (site.running(), site.value(), len(site.points())) == (NEW, value, points + 1)


def test_an_image_that_the_file_no_longer_names_stays_undone():
    site = Undone()
    site.up(service("web", 1))
    assert not any(site.versions().questions().values())
    site.up_with_retry()
    assert site.running() == OLD
    assert [it.image for it in history.undone(history.of("default", site.snapshot))] == ["web:2"]
