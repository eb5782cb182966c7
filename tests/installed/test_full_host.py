"""A host runs all the pods that it offers, under the kernel's usual limit of 200 keys."""

from __future__ import annotations

import json

import pytest

from tests.installed.harness import environments

pytestmark = pytest.mark.long

KEYS = "awk -v user=$(id -u edgek): '$1 == user {print $4}' /proc/key-users"


def test_a_host_runs_110_pods_of_two_containers(boot):
    host = boot("full")
    environments.install(host, "--sample")
    host.run("edgek delete deployment/hello service/hello")
    before = int(host.run(KEYS).partition("/")[0])
    idle = {"image": "localhost/edgek-hello:1", "command": ["sleep", "9999"]}
    spec = {"terminationGracePeriodSeconds": 0, "containers": [{"name": n, **idle} for n in "ab"]}
    labels = {"app": "many"}
    template = {"metadata": {"labels": labels}, "spec": spec}
    many = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "many"},
        "spec": {"replicas": 110, "selector": {"matchLabels": labels}, "template": template},
    }
    host.run("edgek apply -f -", json.dumps(many))
    host.run("edgek rollout status deployment/many --timeout=780s", timeout_s=800)
    pods = host.get("pods -l app=many")["items"]
    found = [
        (c["ready"], c["restartCount"]) for p in pods for c in p["status"]["containerStatuses"]
    ]
    assert found == [(True, 0)] * 220
    assert int(host.run(KEYS).partition("/")[0]) < before + 50  # Other rigs have the same user id.
    host.run("edgek logs deployment/many -c a && edgek exec deployment/many -c b -- true")
    host.settle()
