"""Objects that need something of the site."""

from __future__ import annotations

from tests.support.objects.apikit import obj, service


def named(doc, name, **annotations):
    return {**doc, "metadata": {**doc["metadata"], "name": name, "annotations": annotations}}


def claim(name="x", **spec):
    size = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    return obj("PersistentVolumeClaim", name, spec={**size, **spec})


def ingress(name="x", *, host="a.example.com", of=None, **annotations):
    spec = {
        "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}},
        "tls": [{"hosts": [host], "secretName": name}],
    }
    return named(obj("Ingress", spec={**spec, "ingressClassName": of}), name, **annotations)


def balancer(name, ip=None, **annotations):
    return named(service(type="LoadBalancer", loadBalancerIP=ip), name, **annotations)
