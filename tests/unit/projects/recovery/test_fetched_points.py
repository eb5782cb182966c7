"""Stored points that were fetched from another store keep their origin."""

import json
from datetime import UTC, datetime

from edgek.api.codec import structure_lenient
from edgek.cluster.cache.index import Index
from edgek.procedures import chooser, points
from edgek.procedures.restore import choice
from edgek.projects.project import Project
from edgek.status.reports import project_reports
from tests.support.paths import FIXTURES

FIXTURE = FIXTURES / "history/fetched.json"


def test_a_stored_point_of_another_cluster_is_marked_and_passed_over():
    objects = Index()
    for doc in json.loads(FIXTURE.read_text()):
        objects.put(structure_lenient(doc))
    history = project_reports.history_of(Project("default", objects), 2e9)
    reasons = ["from a replica", "from a backup", "from ANOTHER CLUSTER's backup"]
    assert list(map(points.reason, history["items"])) == reasons
    assert chooser.best(choice.up_to(history, None)) == history["items"][1]
    assert choice.up_to(history, datetime(2026, 1, 1, tzinfo=UTC)) == []
    assert "its oldest is from-replica-20261230-200000 of" in choice.none_fits(history, []).hint
