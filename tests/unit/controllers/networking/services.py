"""A bench on which Services get their addresses."""

from __future__ import annotations

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest
from tests.support.benches.controllerkit import Bench, config


def bench(**changes):
    return Bench(conf=config(**changes))


POOL = {"lb_pool": ("192.0.2.200-192.0.2.201",)}

FIRST, SECOND = "192.0.2.200", "192.0.2.201"
KEY, ASKS = "metallb.universe.tf/allow-shared-ip", "metallb.io/loadBalancerIPs"


def put(b, name, *, port=53, protocol="TCP", namespace="default", notes=None, **spec):
    """Apply a LoadBalancer through admission."""
    key = ObjectKey("Service", namespace, name)
    ports = [{"port": port, "protocol": protocol}]
    doc = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name, "namespace": namespace, "annotations": notes or {}},
        "spec": {"type": "LoadBalancer", "selector": {"app": name}, "ports": ports, **spec},
    }
    request = AdmissionRequest(doc, b.store.get(key), b.snapshot, b.config, apply=True)
    b.commit(Apply(key, chain.run(request, chain.STEPS).doc))
    return key


def held(b, key):
    b.advance(5)
    b.settle()
    return [i.ip for i in b.snapshot.find(key).status.load_balancer.ingress]
