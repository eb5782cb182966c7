"""The applications of the site that the benchmarks `site` and `node` measure."""

from __future__ import annotations

from collections.abc import Iterator

import hostkit

FILL = "for n in `seq 100`; do [ -e /data/$n ] || head -c 100000 /dev/urandom > /data/$n; done"
WITH_VOLUME = ["sh", "-ec", f"{FILL}; exec /entrypoint"]


def manifest(version: str, kind: str, name: str, **spec: object) -> dict:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def has_volume(number: int) -> bool:
    return number % 4 == 0


def application(number: int) -> Iterator[dict]:
    name = f"app{number}"
    labels, host = {"app": name}, f"{name}.site.test"
    web = {"name": "web", "image": hostkit.HELLO, "readinessProbe": {"httpGet": {"port": 8080}}}
    pod = {"containers": [web]}
    if has_volume(number):
        web |= {"command": WITH_VOLUME, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
        pod["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
        size = {"requests": {"storage": "100Mi"}}
        yield manifest(
            "v1", "PersistentVolumeClaim", name, accessModes=["ReadWriteOnce"], resources=size
        )
    template = {"metadata": {"labels": labels}, "spec": pod}
    yield manifest(
        "apps/v1", "Deployment", name, selector={"matchLabels": labels}, template=template
    )
    yield manifest("v1", "Service", name, selector=labels, ports=[{"port": 8080}])
    backend = {"service": {"name": name, "port": {"number": 8080}}}
    rule = {
        "host": host,
        "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]},
    }
    yield manifest("networking.k8s.io/v1", "Ingress", name, rules=[rule], tls=[{"hosts": [host]}])
