"""A workload that restarts when its ConfigMap or Secret changes."""

from __future__ import annotations

import yaml

from edgek.projects.updates.restarts import QUIET_S
from tests.support.benches.controllerkit import deployment_yaml
from tests.support.objects.storagekit import manifest


def settings(value="1", name="settings", **annotations):
    return manifest("ConfigMap", name, meta={"annotations": annotations}, data={"a": value})


def secret(value="1", **annotations):
    return manifest("Secret", "tls", meta={"annotations": annotations}, stringData={"a": value})


def policy(**spec):
    spec = {"targets": {"selector": {}}, "restartOnChange": True, **spec}
    return manifest("WorkloadPolicy", "all", "edgek.dev/v1", spec=spec)


def web(kind="Deployment", image="img:1", optional=False, **annotations):
    doc = yaml.safe_load(deployment_yaml(replicas=None if kind == "DaemonSet" else 2, image=image))
    doc["kind"], doc["metadata"]["annotations"] = kind, annotations
    pod = doc["spec"]["template"]["spec"]
    pod["containers"][0]["envFrom"] = [{"configMapRef": {"name": "settings", "optional": optional}}]
    pod["volumes"] = [{"name": "tls", "secret": {"secretName": "tls"}}]
    return yaml.safe_dump(doc)


def rest(bench):
    bench.run_all()
    bench.advance(QUIET_S + 1)
    bench.run_all()
