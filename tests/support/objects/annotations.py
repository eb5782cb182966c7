"""Ingresses with other controllers' annotations, and the verdicts on them."""

from __future__ import annotations

import json

import pytest
import yaml

from edgek.api.decoding.decode import admit
from edgek.api.ingress import Ingress
from edgek.api.kinds.ingress_annotations import MIDDLEWARES
from edgek.status.behaviours.registry import settled
from tests.support.benches.controllerkit import Bench, deployment_yaml, service_yaml
from tests.support.objects.ingresses import ingress_yaml

NGINX = "nginx.ingress.kubernetes.io/"
ALLOW = f"{NGINX}whitelist-source-range"
ROOT = "web.test/ Prefix web:80"


def with_annotations(text: str, annotations: dict[str, str]) -> str:
    doc = yaml.safe_load(text)
    doc["metadata"]["annotations"] = annotations
    return yaml.safe_dump(doc)


def annotated(name: str, annotations: dict[str, str], *rules: str, more: str = "") -> str:
    return with_annotations(ingress_yaml(name, *rules, more=more), annotations)


@pytest.fixture
def bench() -> Bench:
    made = Bench()
    made.apply(service_yaml("web"), deployment_yaml(replicas=0))
    made.settle()
    return made


def verdict(bench: Bench, name: str = "site"):
    bench.settle()
    return settled(bench.snapshot.get(Ingress, "default", name), bench.snapshot, bench.now)


BASIC = {"auth-type": "basic", "auth-secret": "users"}
LAN = {"sourceRange": ["192.0.2.0/24"]}


def nginx(given):
    return {NGINX + name: value for name, value in given.items()}


def admitted(text):
    doc = yaml.safe_load(text)
    doc["metadata"].setdefault("namespace", "default")
    return admit(doc, create=True)


def using(*names):
    return {MIDDLEWARES: ", ".join(f"{name}@kubernetescrd" for name in names)}


def users(namespace="default"):
    """The password of ann is "password"."""
    head = {"apiVersion": "v1", "kind": "Secret"}
    data = {"auth": "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="}
    meta = {"name": "users", "namespace": namespace}
    return json.dumps({**head, "metadata": meta, "stringData": data})
