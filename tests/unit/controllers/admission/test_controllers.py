"""The controller runtime passes every object that a controller creates through the chain."""

import pytest

from edgek.api.core import Namespace
from edgek.controllers.admission import chain
from edgek.errors import Forbidden
from tests.support.benches.controllerkit import Bench

WEB = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: c, image: x}]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {selector: {app: web}, ports: [{port: 80}]}
"""
SHOP = "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}"


@pytest.fixture
def bench():
    made = Bench()
    made.apply(SHOP)
    made.run_all()
    return made


@pytest.mark.parametrize("kind", ["ReplicaSet", "Pod", "EndpointSlice"])
def test_a_refused_object_is_created_only_once_it_is_allowed(bench, kind, monkeypatch):
    def deny(request):
        if request.key.kind == kind and request.key.name != replica_set_name():
            raise Forbidden("no")
        return request

    def replica_set_name():
        """The ReplicaSet controller first asks about a pod of this name. That question passes."""
        return next((d["metadata"]["name"] for d in bench.store.list("ReplicaSet").docs), None)

    with monkeypatch.context() as patch:
        patch.setattr(chain, "STEPS", (*chain.STEPS, deny))
        bench.apply(WEB)
        bench.advance(1)
        assert not bench.store.list(kind, "shop").docs
    bench.advance(60)
    assert bench.store.list(kind, "shop").docs


def test_only_creations_pass_the_chain(bench, monkeypatch):
    seen = set()

    def note(request):
        seen.add((request.operation, request.by_controller))
        return request

    monkeypatch.setattr(chain, "STEPS", (*chain.STEPS, note))
    bench.apply(WEB)
    bench.run_all()
    assert bench.store.list("Deployment").docs[0]["status"]["replicas"] == 1
    assert seen == {("create", True)}


def test_a_terminating_namespace_refuses_only_pods(bench):
    bench.delete(Namespace, "shop", "")
    bench.apply(WEB)
    bench.run_all()
    (replica_set,) = bench.store.list("ReplicaSet").docs
    assert "being terminated" in replica_set["status"]["conditions"][0]["message"]
    assert not bench.store.list("Pod").docs
