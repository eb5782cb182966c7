"""Objects and paths that several tests of the API share."""

from __future__ import annotations

import sys

from edgek.api.kinds.persistentvolumeclaim import FOLDER_CLASS
from tests.support.server.rolekit import NATIVE, SIZE, doc

MAPS = "/api/v1/namespaces/default/configmaps"


def config_map(name, data=None, labels=None):
    meta = {"name": name, "labels": labels or {}}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": data or {"a": "1"}}


def deployment(name="web", replicas=2):
    return {
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"containers": [{"name": "c", "image": "x:1"}]},
            },
        },
    }  # fmt: skip


CORE = "/api/v1/namespaces/default"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"


def service(name, selector=True, **labels):
    spec = {"ports": [{"port": 80}], **({"selector": {"app": name}} if selector else {})}
    return {"metadata": {"name": name, "labels": labels}, "spec": spec}


def slice_(name, *endpoints):
    meta = {"name": name, "labels": {"kubernetes.io/service-name": "web"}}
    listed = [{"addresses": [ip], "conditions": conditions} for ip, conditions in endpoints]
    return {"metadata": meta, "addressType": "IPv4", "ports": [{"port": 8080}], "endpoints": listed}


MARKS = {"edgek.dev/folder": "/srv/shop", "edgek.dev/compose-source": "."}
CLAIM = doc(
    "PersistentVolumeClaim",
    "folder",
    meta={"annotations": MARKS},
    spec=SIZE | {"storageClassName": FOLDER_CLASS},
)


async def projects(it, user, query=""):
    answer = await it.ask(user, "GET", f"{NATIVE}/dashboard/projects{query}")
    return {item["name"]: item for item in answer.json()["items"]}


EDGEK = (sys.executable, "-m", "edgek.cli.main")
