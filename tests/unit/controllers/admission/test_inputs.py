"""Where an `inputs` volume is allowed, and what a manifest may say that the API does not store."""

from __future__ import annotations

import json

import pytest

from edgek.api.decoding import decode
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest, field_errors
from edgek.controllers.admission.steps.podsecurity import ENFORCE, violations
from edgek.errors import EdgekError
from tests.support.benches.controllerkit import Bench
from tests.support.objects.jobkit import active, cron_doc, job_doc, start
from tests.support.pods.podman_rig import make_pod

DIGEST = "sha256:" + "ab" * 32


def job(**source):
    doc = job_doc()
    doc["spec"]["template"]["spec"]["volumes"] = [{"name": "in", "inputs": source}]
    return doc


def cron(**source):
    doc = cron_doc()
    doc["spec"]["jobTemplate"]["spec"] = job(**source)["spec"]
    return doc


def pod(**source):
    doc = job(**source)
    return doc | {"apiVersion": "v1", "kind": "Pod", "spec": doc["spec"]["template"]["spec"]}


def deployment(**source):
    spec = pod(**source)["spec"] | {"restartPolicy": "Always"}
    template = {"metadata": {"labels": {"a": "b"}}, "spec": spec}
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": template}
    return job() | {"apiVersion": "apps/v1", "kind": "Deployment", "spec": spec}


def refusal(doc):
    with pytest.raises(EdgekError) as caught:
        chain.run(AdmissionRequest(doc, None, Bench().snapshot), chain.STEPS)
    (error,) = field_errors(caught.value)
    return error


@pytest.mark.parametrize(
    ("doc", "problem"),
    [
        (job(), "one of digest, path is required"),
        (job(digest=DIGEST, path="."), "only one of digest, path"),
        (job(path=""), "expected a folder"),
        (job(digest=""), "64 lowercase hex digits"),
        (job(digest=DIGEST[:-1]), "64 lowercase hex digits"),
        (job(digest=DIGEST + "\n"), "64 lowercase hex digits"),
        (cron(digest="sha256:../" + "a" * 61), "64 lowercase hex digits"),
        (deployment(digest=DIGEST), "only in a Job"),
        (pod(digest=DIGEST), "only in a Job"),
        (pod(path="."), "only in a Job"),
    ],
)
def test_bad_inputs_are_refused(doc, problem):
    assert problem in refusal(doc).message


@pytest.mark.parametrize("make", [job, cron])
def test_a_path_is_valid_in_a_file_and_never_stored(make):
    decode.admit(make(path="."), create=True)
    error = refusal(make(path="."))
    assert error.path.endswith("template.spec.volumes[0].inputs.path")
    assert "`edgek apply`, which uploads" in error.hint


def test_the_pods_of_a_job_get_its_inputs_and_can_be_labelled():
    start(bench := Bench(), job(digest=DIGEST))
    (made,) = active(bench)
    assert [(v.inputs.digest, v.empty_dir) for v in made.spec.volumes] == [(DIGEST, None)]
    old = pod(digest=DIGEST)
    new = json.loads(json.dumps(old))
    new["metadata"]["labels"] = {"seen": "yes"}
    request = AdmissionRequest(new, decode.admit(old, create=True), bench.snapshot)
    assert chain.run(request, chain.STEPS).doc["metadata"]["labels"] == {"seen": "yes"}


def test_inputs_break_no_security_level():
    volumes = [{"name": "in", "inputs": {"digest": DIGEST}}]
    for labels in ({ENFORCE: "baseline"}, {ENFORCE: "restricted"}):
        plain = violations(labels, make_pod().spec)
        assert violations(labels, make_pod(volumes=volumes).spec) == plain
