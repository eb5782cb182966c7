"""EndpointSlices: which pods, in which slices, under which conditions."""

import pytest
import yaml

from edgek.api.apps import EndpointSlice
from edgek.api.core import Service
from edgek.api.pod import Pod
from edgek.controllers.networking.endpoints import ENDPOINTS_MAX
from tests.support.benches.controllerkit import Bench, deployment_yaml, service_yaml


@pytest.fixture
def bench():
    b = Bench()
    b.apply(service_yaml(), deployment_yaml())
    b.run_all()
    return b


def endpoints(bench, name="web"):
    return [e for s in bench.slices(name) for e in s.endpoints]


def conditions(bench, pod):
    uid = pod.metadata.uid
    (found,) = [e.conditions for e in endpoints(bench) if e.target_ref.uid == uid]
    return (found.ready, found.serving, found.terminating)


def test_one_slice_with_every_pod_behind_its_named_port(bench):
    (slice_,) = bench.slices()
    assert slice_.address_type == "IPv4"
    assert [(p.name, p.protocol, p.port) for p in slice_.ports] == [(None, "TCP", 8080)]
    assert slice_.metadata.labels["endpointslice.kubernetes.io/managed-by"]
    assert slice_.metadata.controller_ref().name == "web"
    got = {e.addresses[0] for e in slice_.endpoints}
    assert got == {p.status.pod_ip for p in bench.pods()}
    assert {e.node_name for e in slice_.endpoints} == {"n1"}


def test_what_the_ports_speak_is_told(bench):
    bench.edit(Service, "web", lambda d: d["spec"]["ports"][0].update(appProtocol="http"))
    bench.run_all()
    assert [p.app_protocol for s in bench.slices() for p in s.ports] == ["http"]


def test_ready_serving_terminating(bench):
    first, second, _ = bench.pods()
    assert conditions(bench, first) == (True, True, False)
    bench.run_pod(first, ready=False)
    bench.settle(["endpoints"])
    assert conditions(bench, first) == (False, False, False)
    bench.delete(Pod, second.metadata.name, grace_s=30)
    bench.settle(["endpoints"])
    assert conditions(bench, second) == (False, True, True)


def test_what_is_not_ready_is_published_when_asked_for(bench):
    bench.edit(Service, "web", lambda d: d["spec"].update(publishNotReadyAddresses=True))
    pod = bench.pods()[0]
    bench.run_pod(pod, ready=False)
    bench.settle(["endpoints"])
    assert conditions(bench, pod) == (True, False, False)


def test_ended_pods_and_pods_without_address_are_left_out(bench):
    bench.fail_pod(bench.pods()[0])
    bench.settle(["endpoints"])
    assert len(endpoints(bench)) == 2
    bench.scale("web", 5)
    bench.settle()
    assert len(endpoints(bench)) == 2


def test_a_service_that_selects_nothing_has_one_empty_slice_which_is_filled_later():
    b = Bench()
    b.apply(service_yaml())
    b.settle()
    (empty,) = b.slices()
    assert empty.endpoints == ()
    b.apply(deployment_yaml())
    b.run_all()
    (filled,) = b.slices()
    assert filled.metadata.uid == empty.metadata.uid
    assert len(filled.endpoints) == 3
    b.scale("web", 0)
    b.run_all()
    (emptied,) = b.slices()
    assert (emptied.metadata.uid, emptied.endpoints) == (empty.metadata.uid, ())


def test_no_selector_is_left_to_people():
    b = Bench()
    b.apply("apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {ports: [{port: 80}]}")
    b.settle()
    assert b.slices() == []


def test_slices_of_people_are_not_touched(bench):
    bench.apply(
        "apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\naddressType: IPv4\n"
        "metadata: {name: mine, labels: {kubernetes.io/service-name: web}}\n"
        "endpoints: [{addresses: [192.0.2.7]}]\nports: [{port: 1}]"
    )
    bench.settle()
    assert len(bench.slices()) == 2
    bench.scale("web", 1)
    bench.run_all()
    assert bench.snapshot.get(EndpointSlice, "default", "mine").endpoints[0].addresses


def test_headless_slices_are_labelled_and_hostnames_told():
    b = Bench()
    b.apply(service_yaml(extra="  clusterIP: None\n"))
    text = deployment_yaml().replace(
        "    spec:\n", "    spec:\n      hostname: db\n      subdomain: web\n"
    )
    b.apply(text)
    b.run_all()
    (slice_,) = b.slices()
    assert slice_.metadata.labels["service.kubernetes.io/headless"] == ""
    assert {e.hostname for e in slice_.endpoints} == {"db"}


def test_pods_that_resolve_a_name_differently_are_in_different_slices(bench):
    other = deployment_yaml("web2", replicas=1).replace(
        "containerPort: 8080", "containerPort: 9090"
    )
    bench.apply(other.replace("app: web2", "app: web, v: '2'"))
    bench.run_all()
    ports = {s.ports[0].port: len(s.endpoints) for s in bench.slices()}
    assert ports == {8080: 3, 9090: 1}


def test_a_name_that_a_pod_lacks_leaves_the_port_out(bench):
    bench.edit(Service, "web", lambda d: d["spec"]["ports"][0].update(targetPort="nope"))
    bench.settle()
    (slice_,) = bench.slices()
    assert slice_.ports == ()


def test_slices_hold_a_hundred_and_one_pod_changes_one_slice():
    b = Bench()
    b.apply(service_yaml(), deployment_yaml(replicas=2 * ENDPOINTS_MAX + 30))
    b.run_all()
    sizes = sorted(len(s.endpoints) for s in b.slices())
    assert sizes == [30, ENDPOINTS_MAX, ENDPOINTS_MAX]
    full = max(b.slices(), key=lambda s: (len(s.endpoints), s.metadata.name))
    before = {s.metadata.name: s.metadata.resource_version for s in b.slices()}
    victim = full.endpoints[50].target_ref.name
    b.delete(Pod, victim, grace_s=0)
    b.settle(["endpoints"])
    after = {s.metadata.name: s.metadata.resource_version for s in b.slices()}
    assert {n for n in after if after[n] != before[n]} == {full.metadata.name}
    b.run_all()  # the replacement fills the gap
    assert sorted(len(s.endpoints) for s in b.slices()) == [30, ENDPOINTS_MAX, ENDPOINTS_MAX]


def test_slices_go_with_their_service(bench):
    bench.delete(Service, "web")
    bench.run_all()
    assert bench.slices() == []


def test_what_a_selector_made_goes_with_it_and_what_a_person_made_stays(bench):
    by_hand = {
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "db", "labels": {"kubernetes.io/service-name": "web"}},
        "ports": [{"port": 5432}], "endpoints": [{"addresses": ["192.168.1.50"]}],
    }  # fmt: skip
    bench.apply(yaml.safe_dump(by_hand))
    bench.edit(Service, "web", lambda d: d["spec"].pop("selector"))
    bench.settle()
    assert [s.metadata.name for s in bench.slices()] == ["db"]
