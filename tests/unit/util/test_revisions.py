"""An undo restores the annotations of a revision, and keeps those of the workload itself."""

import pytest

from edgek.api.kinds.gitsource import CREATOR
from edgek.api.meta import DISMISSED
from edgek.api.podspec.options import COMPOSE_UNGRANTED
from edgek.api.relations import revisions
from edgek.api.stored.offers import SPARED
from edgek.api.stored.update_record import RETRY
from edgek.projects.stopping import STOPPED


def after_undo(now, then):
    replica_set = {"metadata": {"annotations": then}, "spec": {"template": {}}}
    _, annotations = revisions.undo_patch({"metadata": {"annotations": now}}, replica_set)
    return annotations["value"]


@pytest.mark.parametrize("key", [STOPPED, SPARED, CREATOR, DISMISSED, RETRY])
def test_the_state_of_the_workload_is_neither_dropped_nor_brought_back(key):
    assert after_undo(now={key: "3"}, then={}) == {key: "3"}
    assert after_undo(now={key: "3"}, then={key: "1"}) == {key: "3"}
    assert after_undo(now={}, then={key: "1"}) == {}


@pytest.mark.parametrize("key", [revisions.CAUSE, COMPOSE_UNGRANTED, "example.com/note"])
def test_other_annotations_go_back_with_the_template(key):
    assert after_undo(now={key: "new"}, then={key: "old"}) == {key: "old"}
    assert after_undo(now={key: "new"}, then={}) == {}
