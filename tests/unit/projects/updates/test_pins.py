"""A recorded digest restarts nothing, and a taken one is a revision with a probation."""

import pytest
import yaml
from attrs import evolve

from edgek.api.codec import structure_lenient, unstructure
from edgek.api.relations import revisions
from edgek.api.stored import digests
from edgek.api.stored.update_record import PASSED, ROLLED_BACK, wanted
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest
from edgek.controllers.policies import SAFE_UPDATE, rollback_of
from edgek.controllers.runtime.writes import edit
from edgek.controllers.workloads import next_images
from edgek.errors import Invalid
from edgek.projects.updates.triggers import pins
from edgek.status.behaviours.registry import explain
from tests.support.benches.controllerkit import Bench
from tests.support.benches.rollbackkit import Rollouts, version
from tests.support.objects.storagekit import manifest

ONE, TWO = f"sha256:{'1' * 64}", f"sha256:{'2' * 64}"
PIN = {"targets": {"selector": {}}, "images": {"follow": "Pin"}}


def note(bench, digest):
    (pod,) = bench.live()
    ran = {pod.spec.containers[0].image: (digest[-64:], [digest])}
    bench.commit(
        *edit(bench.web, pins.with_pod_digests(bench.web, pod, ran, bench.snapshot, "n1", "amd64"))
    )
    bench.run_all()


def pinned():
    bench = Rollouts(policy=manifest("WorkloadPolicy", "images", "edgek.dev/v1", spec=PIN))
    note(bench, ONE)
    return bench


def take(bench):
    bench.commit(*edit(bench.web, digests.taken(bench.web, {"img:1": TWO}, "n2")))
    bench.settle()
    return next(pod for pod in bench.live() if digests.STAMP in pod.metadata.annotations)


def running(bench):
    bench.run_all()
    (pod,) = bench.live()
    return digests.run_by(pod, digests.record_of(bench.web))


def changed(**template):
    doc = yaml.safe_load(version(1))
    doc["spec"]["template"]["spec"]["containers"][0] |= template.pop("container", {})
    doc["spec"]["template"]["metadata"] |= template
    return yaml.safe_dump(doc)


def test_the_first_digest_restarts_nothing_and_stays():
    bench = pinned()
    note(bench, TWO)
    assert (digests.of(bench.web), len(bench.sets()), bench.update) == ({"img:1": ONE}, 1, None)
    assert f"the image img:1 is kept at {ONE}" in explain(bench.web, bench.snapshot, bench.now)
    restored = evolve(bench.web, metadata=evolve(bench.web.metadata, uid="another"))
    assert digests.of(restored) == {"img:1": ONE}


def test_a_bad_digest_is_rolled_back_with_no_rule_and_a_later_edit_does_not_try_it():
    bench = pinned()
    bench.crash(take(bench))
    assert (bench.update.state, running(bench)) == (ROLLED_BACK, {"img:1": [ONE]})
    assert digests.of(bench.web) == {"img:1": TWO}
    bench.apply(changed(container={"args": ["other"]}))
    bench.settle()
    assert (running(bench), digests.is_taken(bench.web)) == ({"img:1": [ONE]}, False)
    assert bench.live()[0].spec.containers[0].args == ("other",)


def test_a_bad_digest_does_not_return_when_its_tag_is_changed_and_put_back():
    bench = pinned()
    bench.crash(take(bench))
    for number in (2, 1):
        bench.apply(version(number))
        bench.settle()
    assert digests.of(bench.web) == {"img:1": ONE}
    assert digests.record_of(bench.web).failed == {"img:1": [TWO]}


def test_a_passed_digest_outlasts_an_edit_and_an_undo_brings_back_the_first():
    bench = pinned()
    take(bench)
    bench.run_all()
    bench.advance(61)
    assert bench.update.state == PASSED
    doc = unstructure(bench.web)
    (_, first), (_, last) = revisions.numbered(doc, map(unstructure, bench.sets()))
    assert revisions.is_wanted(doc, last, last)
    assert not revisions.is_wanted(doc, first, last)
    notes = doc["metadata"]["annotations"] | revisions.undo_patch(doc, first)[1]["value"]
    asked = doc | {"metadata": doc["metadata"] | {"annotations": notes}}
    undone = chain.undo_images(AdmissionRequest(asked, doc, bench.snapshot, bench.config)).doc
    assert revisions.RESTORE_IMAGES not in undone["metadata"]["annotations"]
    assert digests.of(structure_lenient(undone)) == {"img:1": ONE}
    assert wanted(structure_lenient(undone)) == bench.web.template()
    bench.apply(changed(container={"args": ["other"]}))
    assert running(bench) == {"img:1": [TWO]}
    assert rollback_of(bench.web, bench.snapshot) is None


def test_a_changed_image_is_resolved_anew():
    bench = pinned()
    for number, digest in ((2, ONE), (1, TWO)):
        bench.apply(version(number))
        assert running(bench) == {}
        note(bench, digest)
    assert digests.of(bench.web) == {"img:1": TWO}


@pytest.mark.parametrize("together", [True, False])
def test_a_tag_keeps_its_digest_while_an_undo_can_bring_it_back_with_data(together):
    spec = PIN | {"together": together, "rollback": {"probation": "1m", "data": "Restore"}}
    bench = Rollouts(policy=manifest("WorkloadPolicy", "images", "edgek.dev/v1", spec=spec))
    note(bench, ONE)
    before = bench.web.template()
    bench.apply(version(2))
    for _ in range(4):
        bench.run_all()
        bench.advance(61)
    assert bench.update.state == PASSED
    note(bench, TWO)
    assert digests.of(bench.web) == {"img:2": TWO}
    assert digests.run_by(before, digests.record_of(bench.web)) == {"img:1": [ONE]}


@pytest.mark.parametrize("policy", ["Always", "IfNotPresent"])
def test_a_restart_fetches_the_tag_only_with_always_and_then_as_an_update(policy):
    bench, container = pinned(), {"imagePullPolicy": policy}
    bench.apply(changed(container=container))
    assert running(bench) == {"img:1": [ONE]}
    bench.apply(changed(container=container, annotations={digests.RESTARTED: "now"}))
    bench.run_all()
    note(bench, TWO)
    expected = (TWO, SAFE_UPDATE) if policy == "Always" else (ONE, None)
    assert (digests.of(bench.web)["img:1"], rollback_of(bench.web, bench.snapshot)) == expected
    if policy == "Always":
        assert digests.run_by(bench.update.good, digests.record_of(bench.web)) == {"img:1": [ONE]}
        bench.advance(61)
        note(bench, TWO)
        bench.apply(changed(container={"imagePullPolicy": "IfNotPresent"}))
        assert running(bench) == {"img:1": [TWO]}


def test_only_an_updates_digest_is_fetched_ahead():
    bench = pinned()
    bench.apply(changed(container={"imagePullPolicy": "Always"}))
    (old,) = [pod for pod in bench.live() if pod.status.phase == "Running"]
    assert not [*next_images._lacking(old, wanted(bench.web), bench.web)]
    new = digests.taken(bench.web, {"img:1": TWO}, "n2")
    assert [*next_images._lacking(old, wanted(new), new)] == [f"Recorded=img:1@{TWO}"]


def test_a_stored_record_is_read():
    text = (
        '{"count":1,"serial":3,"first":{"img:1":["sha256:a"]},"taken":{"img:1":"sha256:b"},'
        '"template":"","ids":{"amd64 sha256:a":"1"},"proven":{"img:1":["sha256:a"]},"newer":1}'
    )
    doc = yaml.safe_load(version(1))
    doc["metadata"]["annotations"] = {"record.edgek.dev/digests-0": text}
    stamp = wanted(structure_lenient(doc)).metadata.annotations
    assert stamp == {"edgek.dev/image-digests": "img:1=sha256:b"}


@pytest.mark.parametrize(
    ("images", "path"),
    [
        ({}, "spec.images.follow"),
        ({"follow": "Pin", "minAge": "1h"}, "spec.images"),
        ({"follow": "Tell", "schedule": "often"}, "spec.images.schedule"),
        ({"follow": "Apply", "timeZone": "Nowhere"}, "spec.images.timeZone"),
    ],
)
def test_a_wrong_policy_names_its_field(images, path):
    text = manifest("WorkloadPolicy", "images", "edgek.dev/v1", spec=PIN | {"images": images})
    with pytest.raises(Invalid) as raised:
        Bench().apply(text)
    assert [error.path for error in raised.value.errors] == [path]
