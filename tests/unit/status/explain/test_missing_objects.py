"""A CronJob says what its pods would lack before its first run."""

import json

import pytest

from edgek.api.meta import ObjectKey
from edgek.status.behaviours.registry import settled
from edgek.status.explain.remedies import GRACE_S
from tests.support.objects import jobkit
from tests.support.objects.storagekit import three_nodes

CLAIM = {"name": "d", "persistentVolumeClaim": {"claimName": "rows"}}
SECRET = {"name": "s", "secret": {"secretName": "login"}}


def with_cron(pod, container=None, **spec):
    doc = jobkit.cron_doc("0 0 1 1 *", **spec)
    template = doc["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    template |= pod
    template["containers"] = [template["containers"][0] | (container or {})]
    cluster = three_nodes()
    cluster.apply(json.dumps(doc))
    return cluster


def verdict(cluster, after_s=GRACE_S + 1):
    cron = cluster.snapshot.find(ObjectKey("CronJob", "default", "tick"))
    return settled(cron, cluster.snapshot, cluster.now + after_s)


def test_all_that_is_missing_is_named_after_a_grace_period():
    cluster = with_cron(
        {"volumes": [CLAIM, SECRET]}, {"envFrom": [{"configMapRef": {"name": "c"}}]}
    )

    assert verdict(cluster, 0).state == "Settling"
    found = verdict(cluster)
    assert found.state == "Unsettled"
    assert all(name in found.reason for name in ('claim "rows"', 'secret "login"', 'configmap "c"'))
    assert found.remedy == (
        "create the claim rows in the namespace default, "
        "or correct the name: edgek edit cronjob/tick"
    )


def test_it_is_settled_once_the_object_exists():
    cluster = with_cron({"volumes": [SECRET]})
    assert "edgek create secret generic login" in verdict(cluster).remedy
    cluster.apply(json.dumps({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}}))
    assert verdict(cluster).state == "Settled"


@pytest.mark.parametrize(
    ("pod", "spec"),
    [
        ({"volumes": [{"name": "s", "secret": {"secretName": "login", "optional": True}}]}, {}),
        ({"volumes": [{"name": "ca", "configMap": {"name": "kube-root-ca.crt"}}]}, {}),
        ({"volumes": [SECRET]}, {"suspend": True}),
    ],
)
def test_what_no_run_waits_for_does_not_count(pod, spec):
    assert verdict(with_cron(pod, **spec)).state == "Settled"


def test_the_claim_for_results_need_not_exist():
    pod = {"volumes": [{"name": "out", "emptyDir": {}}]}
    pod["results"] = {"volume": "out", "claimName": "rows"}
    cluster = with_cron(pod, {"volumeMounts": [{"name": "out", "mountPath": "/out"}]})
    assert verdict(cluster).state == "Settled"
