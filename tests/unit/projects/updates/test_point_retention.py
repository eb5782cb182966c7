"""Which restore points may give way on a full disk, and which are more than a project keeps."""

import pytest

from edgek.api.kinds import restorepoint
from edgek.api.kinds.restorepoint import BEFORE_RESTORE, MANUAL, RestorePoint, RestorePointSpec
from edgek.api.machinery import times
from edgek.api.meta import ObjectMeta
from edgek.controllers.runtime.writes import create
from edgek.projects.updates.points import retention
from tests.support.benches.controllerkit import Bench


def take(bench, name, reason=BEFORE_RESTORE, project="default"):
    bench.move_to(bench.mono + 1)
    spec = RestorePointSpec(taken_at=times.from_epoch(bench.now), reason=reason)
    bench.commit(create(RestorePoint(metadata=ObjectMeta(name=name, namespace=project), spec=spec)))


def names(points):
    return [point.key.name for point in points]


@pytest.mark.parametrize(
    ("reason", "removable"),
    [
        (restorepoint.BEFORE_UPDATE, ["z", "a"]),
        (restorepoint.FROM_BACKUP, ["z", "a"]),
        (restorepoint.FROM_REPLICA, ["z", "a"]),
        (restorepoint.FROM_OTHER_CLUSTER, ["z", "a"]),
        (MANUAL, ["a"]),
        ("OfALaterRelease", ["a"]),
    ],
)
def test_only_automatic_points_give_way_and_the_oldest_first(reason, removable):
    bench = Bench()
    take(bench, "z", reason)
    take(bench, "a")
    take(bench, "newest")
    take(bench, "later", project="other")
    assert names(retention.removable("default", bench.snapshot)) == removable
    assert retention.removable("other", bench.snapshot) == []


def test_neither_manual_points_nor_those_of_other_projects_use_up_the_number():
    bench = Bench()
    for number in range(retention.NEWEST_KEPT + 2):
        take(bench, f"own{number}")
        take(bench, f"manual{number}", MANUAL)
        take(bench, f"other{number}", project="other")
    assert names(retention.surplus("default", bench.snapshot)) == ["own1"]  # own0 began the day.
