"""A bench on which routes get their Certificates."""

from __future__ import annotations

from edgek.api.kinds.certificate import Certificate
from edgek.network.routes.merge import routes
from tests.support.benches.controllerkit import Bench, deployment_yaml, service_yaml


def bench(*manifests):
    it = Bench()
    it.apply(service_yaml(), deployment_yaml(replicas=1), *manifests)
    it.run_all()
    it.advance(5)
    return it


def made(it):
    return {each.key.name: each.spec.dns_names for each in it.snapshot.list(Certificate)}


def served(it):
    return {host for each in routes(it.snapshot).certificates for host in each.hosts}
