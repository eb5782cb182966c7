"""Every kind says when it does not deliver what it was asked for, and only then."""

import json
import re

import pytest

from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.api.remedies.advice import command
from edgek.cli.verbs import VERBS
from edgek.status.behaviours.registry import BEHAVIOURS, settled, summary
from edgek.status.words.translate import message_of
from tests.support import command_lines, rewording
from tests.support.objects.storagekit import three_nodes
from tests.support.paths import FIXTURES
from tests.unit.status.behaviours.delivered.case import WARNING, every_case
from tests.unit.status.behaviours.delivered.table import NO_CASE, PAGE, render

CASES = every_case()
# Those that ccbb7f917 gives for the cases. A Notifier would send a cause again if its id changed.
RELEASED_IDS = json.loads((FIXTURES / "cause-ids.json").read_text())


def verdict(cluster, case):
    namespace = "default" if KINDS.by_name[case.kind].namespaced else ""
    obj = cluster.snapshot.find(ObjectKey(case.kind, namespace, case.name))
    assert obj is not None, f"{case.kind} {case.name} does not exist"
    return settled(obj, cluster.snapshot, cluster.now)


def complaints(cluster):
    return {c.source: c.reason for c in summary(cluster.snapshot, cluster.now).causes}


def assert_every_cause_has_one_next_step(cluster):
    for cause in summary(cluster.snapshot, cluster.now).causes:
        if cause.state != "Settling":
            message = message_of(cause, cluster.snapshot, cluster.now)
            assert message["next"] or cause.state == WARNING, cause
            for part in (part for step in cause.steps for part in step.parts()):
                command_lines.check(part.command.argv())
                assert str(command("why", cause.key)) not in part.text(), "it leads back"


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.kind}-{case.words}")
def test_a_fault_is_told_with_its_remedy(case):
    cluster = three_nodes()
    case.healthy(cluster)
    assert complaints(cluster) == {}

    case.broken(cluster)
    found = verdict(cluster, case)
    expected = "Settled" if case.state == WARNING else case.state
    assert found.state == expected, (case.when, found.reason)
    text, remedy = found.reason, found.remedy
    if case.state == WARNING:
        ((text, remedy),) = ((warning.text, warning.remedy) for warning in found.warnings)
    assert case.words in text
    if released := RELEASED_IDS.get(f"{case.kind}: {case.words}"):
        assert summary(cluster.snapshot, cluster.now).alarms() <= set(released)
    assert case.remedy in remedy
    assert {key.kind for key in found.causes} == set(case.causes)
    if case.state in ("Unsettled", WARNING):
        assert remedy
        assert set(re.findall(r"(?:`|: |sudo )edgek ([a-z-]+)", remedy)) <= VERBS.keys()
        assert_every_cause_has_one_next_step(cluster)
        rewording.assert_only_sentences_change(cluster.snapshot, cluster.now)
    elif case.state == "Settled":
        assert complaints(cluster) == {}

    if case.mended is not None:
        case.mended(cluster)
        assert complaints(cluster) == {}


def test_every_released_id_belongs_to_a_case():
    assert RELEASED_IDS.keys() <= {f"{case.kind}: {case.words}" for case in CASES}


def test_every_kind_has_a_case_or_a_reason_for_none():
    assert sorted([*{case.kind for case in CASES}, *NO_CASE]) == sorted(BEHAVIOURS)


def test_the_manual_lists_the_settings_of_the_cases():
    assert PAGE.read_text() == render(), (
        "run: python -m tests.unit.status.behaviours.delivered.table"
    )
