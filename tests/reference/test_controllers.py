"""edgek's controllers do what Kubernetes' did in the recordings that scripts/reference made."""

from __future__ import annotations

import difflib

import pytest

from tests.reference.driver import FOLDER, SCENARIOS, Driver, recording
from tests.reference.sides import Edgek

# The intended differences. fixtures/reference/differences has the exact lines of each.
DIFFERENCES = {
    "claim-any-node": "A hostPath volume that could be on any node is bound with its first pod.",
    "claim-reclaim-delete": "edgek never removes a static volume's files, so it does not try to.",
    "daemonset-raised-min-ready": "maxUnavailable also protects pods that are only ready so far.",
    "daemonset-taints": "Kubernetes notices a NoSchedule taint only at its next reconcile.",
    "deletion-namespace": "edgek goes on when the last pod has ended. Kubernetes polls for that.",
    "deployment-raised-min-ready": "The reason of Progressing moves on once a new pod exists.",
    "deployment-young-pods": "A pod that is not ready goes before one that serves.",
    "job-backoff-limit-parallel": "A Job that fails keeps the pods that it ends, for their logs.",
    "job-backoff-limit-per-index": "During a backoff, Kubernetes' counts are too low.",
    "job-deadline": "A Job that fails keeps the pods that it ends, for their logs.",
    "job-deadline-while-suspended": (
        "Resuming a Job restarts its deadline. Kubernetes documents that too, but fails a Job that "
        "was suspended for longer than its deadline."
    ),
    "job-indexed": "During a backoff, Kubernetes does not count the pods that are still active.",
    "statefulset-broken-update": "A corrected template replaces the pod that blocks the rollout.",
    "statefulset-foreground-deletion": "The revisions are deleted with the pods, not after them.",
    "statefulset-on-delete": "The rollout counts as complete when all pods have been replaced.",
    "statefulset-retention-changed": "Retain also protects the claims of pods that are gone.",
    "statefulset-scale-down-cancelled": "The pod is wanted again, so its data is kept.",
}


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_edgek_does_what_kubernetes_did(scenario):
    intended = FOLDER / "differences" / f"{scenario}.diff"
    found = difference(scenario)
    assert found == (intended.read_text() if scenario in DIFFERENCES else ""), found


def test_no_recording_or_difference_is_left_over():
    assert {file.stem for file in FOLDER.glob("recordings/*")} == set(SCENARIOS)
    stored = {file.stem for file in FOLDER.glob("differences/*") if file.read_text()}
    assert stored == set(DIFFERENCES) <= set(SCENARIOS)


def difference(scenario: str) -> str:
    _header, *recorded = recording(scenario).read_text().splitlines(keepends=True)
    played = Driver(Edgek(scenario), scenario).play().splitlines(keepends=True)
    return "".join(difflib.unified_diff(recorded, played, "kubernetes", "edgek", n=1))
