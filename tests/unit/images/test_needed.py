"""Which local images the stored workloads need."""

import pytest

from edgek.api.kinds.job import Job
from edgek.host.runtime.model import StoredImage
from edgek.images import needed
from tests.support.benches.controllerkit import NODE, Bench, deployment_yaml
from tests.support.objects.storagekit import manifest

DIGEST = "sha256:" + "d" * 64
STORED = [
    *(StoredImage(id=f"v{n}", names=(f"docker.io/library/img:{n}",)) for n in (1, 2, 3)),
    StoredImage(id="ab" * 32, digests=(f"docker.io/library/img@{DIGEST}",)),
]


def template(image="img:1", **more):
    spec = {"containers": [{"name": "c", "image": image}], **more}
    return {"metadata": {"labels": {"a": "b"}}, "spec": spec}


def job(image="img:1", **more):
    return {"template": template(image, restartPolicy="Never"), **more}


def stateful_set(image, replicas=0):
    spec = {"replicas": replicas, "selector": {"matchLabels": {"a": "b"}}}
    return manifest("StatefulSet", "web", "apps/v1", spec=spec | {"template": template(image)})


def needs(bench, me=NODE):
    """Return whether each needed image is essential."""
    return {id: need.is_essential for id, need in needed.of(bench.snapshot, STORED, me).items()}


@pytest.mark.parametrize(
    "text",
    [
        deployment_yaml(replicas=0),
        stateful_set("img:1"),
        manifest("Job", "web", "batch/v1", spec=job(suspend=True)),
        manifest(
            "CronJob",
            "web",
            "batch/v1",
            spec={"schedule": "@daily", "jobTemplate": {"spec": job()}},
        ),
        manifest("Pod", "web", spec=template(nodeSelector={"no": "such"})["spec"]),
    ],
)
def test_a_workload_that_runs_nothing_needs_its_image(text):
    bench = Bench()
    bench.apply(text)
    bench.settle()
    assert needs(bench) == {"v1": True}
    assert needed.of(bench.snapshot, STORED, NODE)["v1"].users[0].endswith("default/web")


@pytest.mark.parametrize("image", [f"img@{DIGEST}", f"img:9@{DIGEST}", "ab" * 6])
def test_an_image_is_found_by_its_digest_or_its_id(image):
    bench = Bench()
    bench.apply(deployment_yaml(replicas=0, image=image))
    assert needs(bench) == {"ab" * 32: True}


@pytest.mark.parametrize("make", [stateful_set, lambda image: deployment_yaml(image=image)])
def test_an_undo_needs_the_revision_before_the_present_one(make):
    bench = Bench()
    for n in (1, 2, 3):
        bench.apply(make(f"img:{n}"))
        bench.run_all()
    assert needs(bench) == {"v2": False, "v3": True}


def test_an_image_that_runs_on_another_host_is_not_essential():
    bench = Bench()
    bench.apply(deployment_yaml(replicas=1))
    bench.settle()
    assert needs(bench, me="other") == {"v1": True}
    bench.run_all()
    assert needs(bench, me="other") == {"v1": False}
    assert needs(bench) == {"v1": True}


def test_a_job_that_has_ended_needs_nothing():
    bench = Bench()
    bench.apply(manifest("Job", "web", "batch/v1", spec=job(backoffLimit=0)))
    bench.run_all()
    assert needs(bench) == {"v1": True}
    bench.fail_pod(bench.pods()[0], "Error")
    bench.settle()
    assert "Failed" in [c["type"] for c in bench.doc(Job, "web")["status"]["conditions"]]
    assert needs(bench) == {}
