"""Writes that are accepted with a warning, and one that looks harmless and is refused."""

from functools import partial

import pytest

from tests.support.server.rolekit import cluster, pod, workload
from tests.support.server.serverkit import serving


async def test_an_ignored_annotation_is_answered_with_a_warning_header():
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    ingress = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {
            "name": "a",
            "annotations": {"nginx.ingress.kubernetes.io/auth-type": "basic"},
        },
        "spec": {"defaultBackend": backend},
    }
    path = "/apis/networking.k8s.io/v1/namespaces/default/ingresses"
    async with serving() as world:
        client = await world.client()
        warned = await client.ask("POST", path, ingress)
        plain = await client.ask("POST", path, {**ingress, "metadata": {"name": "b"}})
    assert warned.status == plain.status == 201
    assert warned.headers["warning"].startswith('299 - "')
    assert "auth-type" in warned.headers["warning"]
    assert "warning" not in plain.headers


async def test_an_endpoint_address_with_a_zone_is_refused():
    doc = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "a"},
        "addressType": "IPv6",
        "endpoints": [{"addresses": ["2001:db8::1%x\nmore"]}],
    }
    async with serving() as world:
        client = await world.client()
        path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
        answer = await client.ask("POST", path, doc)
    assert answer.status == 422
    assert "endpoints[0].addresses[0]" in answer.json()["message"]


@pytest.mark.parametrize("kind", ["Pod", "Deployment", "CronJob"])
async def test_an_editor_may_state_an_selinux_label_and_is_told_that_it_is_ignored(kind):
    make = pod if kind == "Pod" else partial(workload, kind)
    async with cluster() as it:
        for name, label, warns in (("a", {"type": "spc_t"}, True), ("b", {}, False)):
            sent = make(name, container={"securityContext": {"seLinuxOptions": label}})
            answer = await it.create("ed", sent)
            assert (answer.status, b"spc_t" in answer.body) == (201, False)
            assert ("seLinuxOptions is ignored" in answer.headers.get("warning", "")) == warns
