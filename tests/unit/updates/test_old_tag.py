"""What edgek does and says when the owner of a Compose project goes back from a new tag."""

import pytest

from edgek.api.groups import REVERTING
from edgek.behaviours import project_reports
from edgek.cli.projects import listing
from edgek.projects.project import Project
from tests.support.controllerkit import NODE
from tests.unit.updates.test_history import NEW, OLD, service
from tests.unit.updates.test_partial_points import Host, db
from tests.unit.updates.test_project_leader import WithPoints

pytestmark = pytest.mark.slow


class OnProbation(Host, WithPoints):
    """A Compose project that has just got web:2."""

    def __init__(self):
        super().__init__()
        self.edit_tag()
        assert (self.running(), self.state().phase) == (NEW, "Probation")
        (self.point,) = self.points()

    def listed_state(self):
        item = project_reports.overview(Project("default", self.snapshot), self.now)
        return listing._project_row(item | listing._last_copies([]))[1]


@pytest.mark.parametrize(
    ("value", "meanwhile"), [("a", Host.down), ("a", Host.restart), ("b", Host.work)]
)
def test_the_old_tag_never_starts_on_the_data_of_a_version_on_probation(value, meanwhile):
    site = OnProbation()
    meanwhile(site)
    site.up(db(), service("web", 1, value))
    site.work(200)
    assert (site.restored, site.running(), site.value()) == ([site.point], OLD, value)
    assert f"the data is rewound to {site.point}" in site.warnings


def test_after_the_probation_the_old_tag_only_warns():
    site = OnProbation()
    site.work(200)
    site.up(service("web", 1))
    assert (site.restored, site.running()) == ([], OLD)
    assert "web:1 is an earlier version" in site.warnings


def test_a_point_during_the_probation_does_not_make_the_new_version_an_earlier_one():
    site = OnProbation()
    assert site.take()
    site.edit_tag()
    assert site.warnings == ""


def test_no_version_is_said_to_run_while_a_restore_is_stuck():
    site = OnProbation()
    site.fails_in = REVERTING
    site.restore(site.point)
    verdict = site.verdict(site.deployment("web"))
    assert "the disk is full" in verdict.reason
    assert "so it runs" not in verdict.reason


def test_a_rewind_hides_neither_a_failing_service_nor_a_dead_host_in_the_list():
    site = OnProbation()
    site.restore(site.point)
    site.work(200)
    assert site.listed_state() == "Running,Rewound"
    site.fail()
    assert site.listed_state() == "Running,Rewound,Unsettled"
    site.see_away(NODE)
    assert site.listed_state().startswith("Unreachable,")
