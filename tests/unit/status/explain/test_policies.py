"""A policy that selects nothing is a warning, unless a Compose file has made it."""

import pytest

from edgek.api.codec import structure
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.cluster.cache.index import Index
from edgek.status.explain import policies


@pytest.mark.parametrize(("labels", "warnings"), [({}, 1), ({COMPOSE_PROJECT: "shop"}, 0)])
def test_only_a_written_policy_without_targets_is_a_warning(labels, warnings):
    doc = {
        "apiVersion": "edgek.dev/v1",
        "kind": "WorkloadPolicy",
        "metadata": {"name": "images", "namespace": "shop", "labels": labels},
        "spec": {"targets": {"selector": {"matchLabels": {"app": "web"}}}, "together": True},
    }
    assert len(list(policies.of_policy(structure(doc), Index()))) == warnings
