"""The steps for pods, Jobs and images name their host, and never lead back to their message."""

import json

import pytest

from edgek.api.core import Node
from edgek.api.machinery import times
from edgek.api.meta import ObjectMeta
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.remedies.advice import login
from edgek.cluster.store.api import PutStatus
from edgek.host.runtime import pull_advice
from edgek.status.behaviours.registry import summary
from edgek.status.words.translate import message_of
from tests.support.benches.controllerkit import deployment_yaml
from tests.support.objects import storagekit as kit
from tests.support.services import webhook

IMAGE, PLAIN = "reg.lan:5000/app:1", "http: server gave HTTP response to HTTPS client"


def advice_of(cluster):
    (cause,) = summary(cluster.snapshot, cluster.now).causes
    return message_of(cause, cluster.snapshot, cluster.now)


def without_image(error, *, has_facts=True):
    cluster = kit.three_nodes()
    spec = {"nodeName": "n2", "containers": [{"name": "c", "image": IMAGE}]}
    cluster.apply(kit.manifest("Pod", "web", spec=spec))
    facts = pull_advice.diagnosis(IMAGE, error)
    waiting = {"reason": "ErrImagePull", "message": f"{error} (hint: do this, or do that)"}
    status = {"name": "c", "state": {"waiting": waiting | {"facts": facts if has_facts else {}}}}
    (pod,) = cluster.live()
    cluster.commit(PutStatus(pod.key, {"phase": "Pending", "containerStatuses": [status]}))
    return advice_of(cluster)["steps"]


def test_a_registry_is_trusted_on_the_host_that_pulls():
    first = without_image(PLAIN)[0]
    assert first["host"] == "n2"
    assert 'on host n2, add registries_insecure = ["reg.lan:5000"]' in first["text"]


def test_an_older_members_hint_is_one_plain_step_on_its_host():
    first = without_image(PLAIN, has_facts=False)[0]
    assert first == {"text": "on host n2, do this, or do that", "command": [], "host": "n2"}
    assert not without_image("manifest unknown", has_facts=False)[0]["host"]


def test_a_login_is_made_for_the_pods_registry_and_namespace():
    create = " ".join(without_image("unauthorized")[1]["command"])
    assert "docker-registry login-1 -n default --docker-server reg.lan:5000" in create


def test_a_services_login_keeps_those_of_its_account():
    meta = ObjectMeta(name="web", namespace="shop", labels={COMPOSE_SERVICE: "web"})
    refs = json.loads(login("reg.lan", meta, ["old"]).then.command.words[-1])
    assert refs == {"imagePullSecrets": [{"name": "old"}, {"name": "login-2"}]}


def test_an_images_name_does_not_become_an_option():
    steps = pull_advice.steps("--all", {"problem": "Missing"}, pull_advice.Step)
    assert not any("--all" in step.command.words for step in steps)


@pytest.mark.parametrize("keeps_pod", [True, False])
def test_a_failed_job_does_not_advise_its_own_explanation(keeps_pod):
    cluster = kit.three_nodes()
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "a"}]}}
    spec = {"backoffLimit": 0, "template": template}
    cluster.apply(kit.manifest("Job", "export", "batch/v1", spec=spec))
    cluster.serve()
    (pod,) = cluster.live()
    cluster.fail_pod(pod)
    cluster.advance(5)
    if not keeps_pod:
        cluster.delete(type(pod), pod.key.name)
        cluster.serve()
    message = advice_of(cluster)
    assert "edgek why" not in str(message)
    expected = f"edgek logs {pod.key.name}" if keeps_pod else "edgek retry job/export"
    assert message["command"] == expected


def test_a_cordon_is_lifted_by_the_hosts_name():
    cluster = kit.three_nodes()
    doc = cluster.doc(Node, "n2", "")
    cluster.apply(json.dumps(doc | {"spec": {"unschedulable": True}}))
    selector = {"kubernetes.io/hostname": "n2"}
    spec = {"nodeSelector": selector, "containers": [{"name": "c", "image": "a"}]}
    cluster.apply(kit.manifest("Pod", "web", spec=spec))
    cluster.settle()
    assert advice_of(cluster)["command"] == "edgek uncordon n2"


def never_ready(cluster, image):
    manifest = deployment_yaml(replicas=1, image=image, extra="  progressDeadlineSeconds: 30\n")
    cluster.apply(manifest.replace("ports:", "readinessProbe: {tcpSocket: {port: 81}}, ports:"))
    cluster.settle()
    state = {"running": {"startedAt": times.epoch_to_wire(cluster.now)}}
    running = {"name": "c", "started": True, "ready": False, "state": state}
    for pod in cluster.live():
        cluster.commit(PutStatus(pod.key, {"phase": "Running", "containerStatuses": [running]}))
    cluster.advance(40)
    return advice_of(cluster)


def test_only_a_deployment_with_an_earlier_template_is_advised_to_go_back():
    cluster = kit.three_nodes()
    first = never_ready(cluster, "a:1")
    assert "TCP port 81" in first["next"]
    assert first["command"].startswith("edgek logs web-")
    assert never_ready(cluster, "a:2")["command"] == "edgek rollout undo deployment/web"


def test_no_period_is_added_to_a_command_in_a_plain_remedy():
    cluster, remedy = kit.three_nodes(), "correct it: edgek edit deployment/web"
    cause = webhook.cause("web", steps=remedy)
    assert message_of(cause, cluster.snapshot, cluster.now)["next"] == remedy


@pytest.mark.parametrize(("memory", "verb"), [("1Mi", "uncordon"), ("1Pi", "delete")])
def test_no_host_is_uncordoned_for_a_pod_that_is_too_large_for_all(memory, verb):
    cluster = kit.three_nodes()
    cluster.edit(Node, "n1", lambda doc: doc.setdefault("spec", {}).update(unschedulable=True), "")
    large = {"name": "c", "image": IMAGE, "resources": {"requests": {"memory": memory}}}
    selector = {"kubernetes.io/hostname": "n1"} if verb == "uncordon" else {}
    spec = {"nodeSelector": selector, "containers": [large]}
    cluster.apply(kit.manifest("Pod", "web", spec=spec))
    cluster.advance(700)
    assert advice_of(cluster)["steps"][0]["command"][1] == verb
