"""An old pod runs until its node has the new images."""

import pytest

from edgek.api.apps import Deployment
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.meta import get_condition
from edgek.api.workload import FETCHED, NEXT_IMAGES
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.workloads import next_images
from edgek.host.facts.health import RUNTIME
from edgek.status.behaviours.registry import settled
from tests.support.benches.controllerkit import NODE, Bench

both = pytest.mark.parametrize("cls", [Deployment, StatefulSet])


def apply(bench, cls, image, spec=""):
    how = "strategy: {type: Recreate}" if cls is Deployment else "serviceName: web"
    bench.apply(f"""
apiVersion: apps/v1
kind: {cls.KIND}
metadata: {{name: web}}
spec:
  {how}
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec: {{containers: [{{name: c, image: "{image}"}}], {spec}}}
""")
    bench.settle()


def running(cls, image="img:1"):
    bench = Bench()
    bench.board.report(RUNTIME, ok=True, version="podman://5")
    apply(bench, cls, image)
    bench.run_all()
    return bench


def request(bench):
    (pod,) = bench.live()
    return pod.metadata.annotations.get(NEXT_IMAGES, "").split()


def answer(bench, error=""):
    (pod,) = bench.live()
    text = f"{request(bench)[0]} {error}".strip()
    bench.commit(*edit(pod, with_annotations(pod, {FETCHED: text})))
    bench.settle()


def verdict(bench, cls):
    return settled(bench.snapshot.get(cls, "default", "web"), bench.snapshot, bench.now)


@both
def test_the_old_pod_stops_only_when_the_new_image_is_there(cls):
    bench = running(cls)
    apply(bench, cls, "img:2", "imagePullSecrets: [{name: login}]")
    assert request(bench)[1:] == ["secret=login", "IfNotPresent=img:2"]
    assert verdict(bench, cls).state == "Settling"
    answer(bench, "img:2: denied (hint: log in)")
    found = verdict(bench, cls)
    assert (found.state, found.remedy[:7]) == ("Unsettled", "log in,")
    assert found.reason.endswith("has the new images: img:2: denied")
    answer(bench)
    assert not bench.live()
    bench.run_all()
    assert [pod.spec.containers[0].image for pod in bench.pods()] == ["img:2"]
    assert verdict(bench, cls).state == "Settled"


@both
def test_another_template_replaces_the_request_and_the_old_one_withdraws_it(cls):
    bench = running(cls)
    (before,) = bench.pods()
    apply(bench, cls, "typo:2")
    answer(bench, "no such image")
    apply(bench, cls, "img:2")
    assert request(bench)[1:] == ["IfNotPresent=img:2"]
    assert verdict(bench, cls).state == "Settling"
    apply(bench, cls, "img:1")
    (pod,) = bench.live()
    assert pod.metadata.uid == before.metadata.uid
    assert pod.metadata.annotations == before.metadata.annotations
    assert verdict(bench, cls).state == "Settled"


@both
@pytest.mark.parametrize(("image", "waits"), [("img:1", False), ("img:latest", True)])
def test_the_same_name_is_fetched_again_only_with_always(cls, image, waits):
    bench = running(cls, image)
    apply(bench, cls, image, "terminationGracePeriodSeconds: 5")
    assert bool(bench.live()) == waits


@both
def test_nothing_waits_for_a_node_that_the_new_pod_must_leave(cls):
    bench = running(cls)
    apply(bench, cls, "img:2", "nodeSelector: {disk: fast}")
    assert not bench.live()


@both
def test_a_pod_that_does_not_serve_does_not_wait(cls):
    bench = running(cls)
    apply(bench, cls, "img:2")
    (pod,) = bench.live()
    assert next_images.pending(pod, bench.snapshot) == ""
    bench.cache.present(NodeLiveness({NODE: Away(bench.now)}))
    assert next_images.pending(pod, bench.snapshot) is None
    bench.cache.present(NodeLiveness())
    bench.run_pod(pod, ready=False)
    bench.advance(31)
    assert not bench.live()


def test_a_change_to_a_rolling_update_withdraws_the_request():
    bench = running(Deployment)
    apply(bench, Deployment, "img:2")
    bench.edit(
        Deployment, "web", lambda doc: doc["spec"].update(strategy={"type": "RollingUpdate"})
    )
    bench.settle()
    assert [NEXT_IMAGES in pod.metadata.annotations for pod in bench.live()] == [False, False]


def test_the_progress_deadline_covers_the_wait():
    bench = running(Deployment)
    apply(bench, Deployment, "img:2")
    for seconds, reason in ((590, "FetchingImages"), (20, "ProgressDeadlineExceeded")):
        bench.advance(seconds)
        assert get_condition(bench.deployment().status.conditions, "Progressing").reason == reason
    answer(bench)
    bench.run_all()
    assert verdict(bench, Deployment).state == "Settled"
