"""Stored Endpoints become EndpointSlices while their Service has no selector."""

from edgek.api.kinds.endpoints import Endpoints
from tests.support.benches.controllerkit import Bench, service_yaml

SERVICE = """\
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec: {ports: [{port: 80}]}
"""
ENDPOINTS = """\
apiVersion: v1
kind: Endpoints
metadata: {name: web, namespace: default}
subsets:
- addresses: [{ip: 192.0.2.1}]
  notReadyAddresses: [{ip: 192.0.2.2}]
  ports: [{port: 8080}]
"""
SECOND = "- {addresses: [{ip: 192.0.2.3}], ports: [{port: 9090}]}\n"


def published(bench):
    bench.settle()
    return sorted(
        (e.addresses[0], s.ports[0].port, e.conditions.ready)
        for s in bench.slices()
        for e in s.endpoints
    )


def test_slices_follow_the_endpoints_until_they_are_deleted():
    bench, first = Bench(), [("192.0.2.1", 8080, True), ("192.0.2.2", 8080, False)]
    bench.apply(ENDPOINTS + SECOND)
    assert published(bench) == []
    bench.apply(SERVICE)
    assert published(bench) == [*first, ("192.0.2.3", 9090, True)]
    bench.apply(ENDPOINTS.replace("8080", "81"))
    assert published(bench) == [("192.0.2.1", 81, True), ("192.0.2.2", 81, False)]
    bench.delete(Endpoints, "web")
    assert published(bench) == []


def test_a_selector_takes_precedence_and_an_event_says_so():
    bench = Bench()
    bench.apply(SERVICE, ENDPOINTS)
    assert published(bench)
    bench.apply(service_yaml())
    assert published(bench) == []
    assert any("NotUsed" in event for event in bench.events())
