"""The rules of Jobs and CronJobs."""

import copy

import pytest

from edgek.api.decoding.decode import admit
from edgek.errors import Invalid
from tests.support.objects.jobkit import cron_doc, job_doc

INDEXED = {"completionMode": "Indexed", "completions": 3}


def policy(action="FailJob", **codes):
    rule = {"action": action, "onExitCodes": {"operator": "In", "values": [1], **codes}}
    return {"podFailurePolicy": {"rules": [rule]}}


def paths(doc, old=None):
    try:
        admit(doc, create=old is None, old=old)
    except Invalid as error:
        return [e.path for e in error.errors]
    return []


@pytest.mark.parametrize(
    ("doc", "path"),
    [
        (job_doc(restart=None), "spec.template.spec.restartPolicy"),
        (job_doc("a" * 64), "metadata.name"),
        (job_doc("a" * 62, **INDEXED), "metadata.name"),
        (job_doc(completions=100_001), "spec.completions"),
        (job_doc(completionMode="Indexed", parallelism=2), "spec.completions"),
        (job_doc(selector={"matchLabels": {"app": "x"}}), "spec.selector"),
        (job_doc(manualSelector=True), "spec.selector"),
        (job_doc(managedBy="kueue.x-k8s.io/multikueue"), "spec.managedBy"),
        (job_doc(backoffLimitPerIndex=1), "spec.backoffLimitPerIndex"),
        (job_doc(restart="OnFailure", **policy()), "spec.podFailurePolicy"),
        (job_doc(**policy("FailIndex")), "spec.podFailurePolicy.rules[0].action"),
        (job_doc(**policy(values=[0])), "spec.podFailurePolicy.rules[0].onExitCodes.values"),
        (
            job_doc(**policy(containerName="x")),
            "spec.podFailurePolicy.rules[0].onExitCodes.containerName",
        ),
        (
            job_doc(**INDEXED, successPolicy={"rules": [{"succeededIndexes": "1-3"}]}),
            "spec.successPolicy.rules[0].succeededIndexes",
        ),
        (job_doc(each=["a", "it's"]), "spec.each[1]"),
        (job_doc(each=["a\nb"]), "spec.each[0]"),
        (job_doc(each=["a"] * 10_001), "spec.each"),
        (job_doc(each=["a" * 16_000] * 66), "spec.each"),
        (job_doc(each=["a"], completions=2), "spec.completions"),
        (job_doc(each=["a"], completionMode="NonIndexed"), "spec.each"),
        (job_doc(**INDEXED, retry={"of": "a", "indexes": "3"}), "spec.retry.indexes"),
        (job_doc(retry={"of": "a", "indexes": "0", "folder": "../a"}), "spec.retry.folder"),
        (job_doc(retry={"of": "a", "indexes": "0", "folder": "a/b"}), "spec.retry.folder"),
        (job_doc(**INDEXED | {"completions": 10_001}, backoffLimitPerIndex=1), "spec.completions"),
        (cron_doc(job={"retry": {"of": "a", "indexes": "0"}}), "spec.jobTemplate.spec.retry"),
        (cron_doc(name="a" * 53), "metadata.name"),
        (cron_doc("0 0 31 2 *"), "spec.schedule"),
        (cron_doc(timeZone="Berlin"), "spec.timeZone"),
        (cron_doc(job={"backoffLimit": -1}), "spec.jobTemplate.spec.backoffLimit"),
    ],
)
def test_refused(doc, path):
    assert paths(doc) == [path]


@pytest.mark.parametrize("doc", [job_doc(), job_doc(**policy()), cron_doc()])
def test_the_same_manifest_and_the_stored_object_can_be_applied_again(doc):
    stored = admit(doc, create=True)
    assert admit(doc, create=False, old=stored) == stored == admit(stored, create=False, old=stored)


def test_what_may_change():
    old = admit(job_doc(suspend=True), create=True)
    assert paths(job_doc(parallelism=3, completions=1, backoffLimit=1), old) == []
    assert paths(job_doc(completions=2), old) == ["spec.completions"]
    assert paths(job_doc(restart="OnFailure"), old) == ["spec.template"]
    moved = copy.deepcopy(old)
    moved["spec"]["template"]["spec"]["nodeSelector"] = {"disk": "ssd"}
    assert paths(moved, old) == []
    started = {**old, "status": {"startTime": "2027-01-01T00:00:00Z"}}
    assert paths(moved, started) == ["spec.template"]


def test_the_arguments_and_the_indexes_of_a_retry_never_change():
    old = admit(job_doc(each=["a", "b"], retry={"of": "a", "indexes": "0"}), create=True)
    new = job_doc(each=["a", "c"], retry={"of": "a", "indexes": "1"})
    assert paths(new, old) == ["spec.each", "spec.retry"]


@pytest.mark.parametrize(
    ("own", "resources", "expected"),
    [
        ({}, {}, (3, 2, "1")),
        ({}, {"requests": {"memory": "1Gi"}}, (3, 2, "1")),
        ({}, {"requests": {"cpu": "100m"}}, (3, 2, "100m")),
        ({"each": ["a"]}, {}, (1, None, None)),
        ({"each": ["a"] * 300}, {}, (250, 2, "1")),
        ({"parallelism": 2}, {}, (2, 2, None)),
        ({"backoffLimitPerIndex": 0}, {}, (3, 0, "1")),
        ({"backoffLimit": 0}, {}, (3, None, "1")),
    ],
)
def test_each_brings_the_defaults_of_a_sweep_unless_the_job_has_its_own(own, resources, expected):
    doc = job_doc(**{"each": ["a", "b", "c"], **own})
    doc["spec"]["template"]["spec"]["containers"][0]["resources"] = resources
    stored = admit(doc, create=True)
    spec = stored["spec"]
    requests = spec["template"]["spec"]["containers"][0].get("resources", {}).get("requests", {})

    assert (spec["parallelism"], spec.get("backoffLimitPerIndex"), requests.get("cpu")) == expected
    assert admit(doc, create=False, old=stored) == stored == admit(stored, create=False, old=stored)
