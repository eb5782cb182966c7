"""The conversion of stored objects into manifests for Kubernetes."""

import pytest
import yaml

from edgek.api.decoding.decode import admit
from edgek.cli.export.convert import for_kubernetes
from tests.support.benches.controllerkit import deployment_yaml


def stored(text):
    doc = yaml.safe_load(text)
    doc["metadata"]["namespace"] = "shop"
    return admit(doc, create=True)


def converted(sensors, more="", **annotations):
    autoscaler = stored(
        "{apiVersion: edgek.dev/v1, kind: Autoscaler, metadata: {name: web}, spec: {maxReplicas: 9,"
        f" target: {{kind: Deployment, name: web}}, sensors: [{sensors}], {more}}}}}"
    )
    autoscaler["metadata"]["annotations"] = annotations
    manifests, notes = for_kubernetes([autoscaler, stored(deployment_yaml(replicas=0))], ())
    return {doc["kind"]: doc for doc in manifests}, "\n".join(notes)


def test_cpu_and_memory_become_a_horizontal_pod_autoscaler():
    found, notes = converted("cpu: {utilization: 70}, memory: {perReplica: 1Gi}", "minReplicas: 0")
    spec = admit(found["HorizontalPodAutoscaler"], create=True)["spec"]
    assert [metric["resource"]["target"] for metric in spec["metrics"]] == [
        {"type": "Utilization", "averageUtilization": 70},
        {"type": "AverageValue", "averageValue": "1Gi"},
    ]
    assert (spec["minReplicas"], spec["maxReplicas"]) == (1, 9)
    assert spec["behavior"]["scaleDown"]["stabilizationWindowSeconds"] == 60
    assert "replicas" not in found["Deployment"]["spec"]
    assert "minimum is now 1" in notes


@pytest.mark.parametrize(
    ("source", "scaler", "settings"),
    [
        ("redis: {service: r, list: jobs, database: 2}", "redis",
         "{address: 'r.shop.svc:6379', databaseIndex: '2', listName: jobs, listLength: '16'}"),
        ("redis: {service: r, stream: s, group: g}", "redis-streams",
         "{address: 'r.shop.svc:6379', stream: s, consumerGroup: g, lagCount: '16',"
         " activationLagCount: '0'}"),
        ("rabbitmq: {service: r, queue: q}", "rabbitmq",
         "{host: 'amqp://r.shop.svc:5672/', vhostName: /, queueName: q, mode: QueueLength,"
         " value: '16'}"),
        ("nats: {service: n, stream: S, consumer: c}", "nats-jetstream",
         "{natsServerMonitoringEndpoint: 'n.shop.svc:8222', account: $G, stream: S, consumer: c,"
         " lagThreshold: '16'}"),
        ("http: {service: h, path: /s, field: /a.b/0/c~1d}", "metrics-api",
         r"{url: 'http://h.shop.svc:80/s', valueLocation: 'a\.b.0.c/d', targetValue: '16'}"),
    ],
)  # fmt: skip
def test_a_queue_becomes_a_trigger_of_keda(source, scaler, settings):
    found, _ = converted(f"queueDepth: {{{source}, perReplica: 16}}", "minReplicas: 0")
    spec = found["ScaledObject"]["spec"]
    assert spec["triggers"] == [{"type": scaler, "metadata": yaml.safe_load(settings)}]
    assert (spec["minReplicaCount"], spec["cooldownPeriod"]) == (0, 60)


def test_a_paused_autoscaler_leaves_its_target_the_replicas():
    paused = {"autoscaling.keda.sh/paused": "true"}
    found, notes = converted("queueDepth: {redis: {service: r, list: l}, perReplica: 1}", **paused)
    assert found["ScaledObject"]["metadata"]["annotations"] == paused
    assert (found["Deployment"]["spec"]["replicas"], "it is paused" in notes) == (0, True)


def test_credentials_become_a_trigger_authentication():
    redis = "redis: {service: r, list: l, username: me, password: {name: r, key: p}}"
    found, _ = converted(f"queueDepth: {{{redis}, perReplica: 1}}")
    assert found["ScaledObject"]["spec"]["triggers"][0]["authenticationRef"] == {
        "name": "web-keda-0"
    }
    assert found["TriggerAuthentication"]["spec"]["secretTargetRef"] == [
        {"parameter": "password", "name": "r", "key": "p"},
        {"parameter": "username", "name": "web-keda-0", "key": "username"},
    ]
    assert found["Secret"]["stringData"] == {"username": "me"}


def test_a_sleeping_workload_without_an_autoscaler_runs():
    found, notes = converted("openConnections: {service: s, perReplica: 1}", "minReplicas: 0")
    assert list(found) == ["Deployment"]
    assert found["Deployment"]["spec"]["replicas"] == 1
    assert "openConnections has no counterpart" in notes


def test_edgeks_own_kinds_are_listed_and_not_exported():
    policy = stored(
        "{apiVersion: edgek.dev/v1, kind: WorkloadPolicy, metadata: {name: p},"
        " spec: {targets: {selector: {}}, onPartition: stop}}"
    )
    manifests, (note,) = for_kubernetes([policy], ())
    assert manifests == []
    assert note.startswith("WorkloadPolicy shop/p has no counterpart")


def test_a_request_for_volume_features_is_dropped_with_a_note():
    doc = stored(deployment_yaml())
    doc["spec"]["template"]["metadata"]["annotations"] = {"edgek.dev/volume-features": "web"}
    (manifest,), notes = for_kubernetes([doc], ())
    assert "annotations" not in manifest["spec"]["template"]["metadata"]
    assert "get no /.edgek-volumes.json" in notes[0]


def test_results_are_dropped_with_a_note():
    job = stored(
        "{apiVersion: batch/v1, kind: Job, metadata: {name: fit}, spec: {template: {spec: {"
        "restartPolicy: Never, containers: [{name: c, image: i}],"
        " volumes: [{name: out, emptyDir: {}}], results: {volume: out, claimName: results}}}}}"
    )
    (manifest,), (note,) = for_kubernetes([job], ())
    assert "results" not in manifest["spec"]["template"]["spec"]
    assert "Kubernetes has no `results`" in note


def test_inputs_arguments_and_a_retry_are_dropped_with_a_note_each():
    job = stored(
        "{apiVersion: batch/v1, kind: Job, metadata: {name: fit}, spec: {completions: 2,"
        " completionMode: Indexed, each: [a, b], retry: {of: first, indexes: '1'},"
        " template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}],"
        f" volumes: [{{name: in, inputs: {{digest: 'sha256:{'0' * 64}'}}}}]}}}}}}}}"
    )
    (manifest,), (inputs, each, retry) = for_kubernetes([job], ())
    assert not manifest["spec"].keys() & {"each", "retry"}
    assert manifest["spec"]["template"]["spec"]["volumes"] == [{"name": "in", "emptyDir": {}}]
    assert "no `inputs`, so its volume in is now empty" in inputs
    assert "no `each`" in each
    assert "no `retry`, so it runs all indexes, and not only 1" in retry
