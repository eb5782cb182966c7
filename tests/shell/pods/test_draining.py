"""A deleted pod serves on only if something else can take its requests."""

from __future__ import annotations

from typing import Any

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.store.api import Create
from edgek.pods.plan import DRAIN_FAR_S, DRAIN_S, LINGER_S
from tests.support.pods.podman_rig import Rig, pod_document, running_rig

LABELS = {"app": "web"}


def document(api_version: str, kind: str, name: str, **fields: Any) -> dict[str, Any]:
    meta = {"name": name, "namespace": "default", "labels": fields.pop("labels", {})}
    return {"apiVersion": api_version, "kind": kind, "metadata": meta, **fields}


def deployment(name: str, replicas: int, labels: dict[str, str] = LABELS) -> dict[str, Any]:
    template = {"metadata": {"labels": labels}, "spec": pod_document(name)["spec"]}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    return document("apps/v1", "Deployment", name, spec=spec)


def autoscaler(least: int) -> dict[str, Any]:
    target = {"kind": "Deployment", "name": "web"}
    spec = {"target": target, "minReplicas": least, "maxReplicas": 3}
    return document("edgek.dev/v1", "Autoscaler", "web", spec=spec)


def endpoint_slice(labels: dict[str, str]) -> dict[str, Any]:
    return document(
        "discovery.k8s.io/v1",
        "EndpointSlice",
        "web-1",
        labels={"kubernetes.io/service-name": "web", **labels},
        addressType="IPv4",
        endpoints=[{"addresses": ["192.0.2.9"]}],
    )


SERVICE = document("v1", "Service", "web", spec={"selector": LABELS, "ports": [{"port": 80}]})
OTHER_POD = document("v1", "Pod", "other", labels=LABELS, spec=pod_document("other")["spec"])
OWN_SLICE = {"endpointslice.kubernetes.io/managed-by": "endpointslice-controller.edgek.dev"}
INGRESS = document(
    "networking.k8s.io/v1",
    "Ingress",
    "site",
    spec={"defaultBackend": {"service": {"name": "green", "port": {"number": 80}}}},
)
STOPS_WHEN_CUT_OFF = document(
    "edgek.dev/v1",
    "WorkloadPolicy",
    "one",
    spec={"targets": {"selector": {"matchLabels": LABELS}}, "onPartition": "stop"},
)


def add(rig: Rig, made: dict[str, Any]) -> None:
    key = ObjectKey(made["kind"], "default", made["metadata"]["name"])
    rig.store.commit_now([Create(key, made)])


async def serve(rig: Rig, replicas: int = 0, labels: dict[str, str] = LABELS) -> None:
    """Run a pod of a Deployment that wants so many, as its Service's endpoint in the dataplane."""
    add(rig, SERVICE)
    add(rig, deployment("web", replicas))
    key = ObjectKey("Deployment", "default", "web")
    await rig.until(lambda: rig.cache.snapshot.find(key) is not None)
    uid = rig.cache.snapshot.find(key).metadata.uid
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": uid}
    pod = pod_document("web")
    pod["metadata"] |= {"labels": labels, "ownerReferences": [owner | {"controller": True}]}
    rig.create(pod)
    await rig.until_phase("web", "Running")
    rig.reach.move(rig.status("web").pod_ip or "")


async def signalled_after_s(rig: Rig) -> float:
    before = trio.current_time()
    rig.delete("web")
    await rig.until(lambda: bool(rig.runtime.signals))
    return rig.runtime.signals[0][0] - before


@pytest.mark.parametrize(
    "beside",
    [
        deployment("stopped", 0),
        deployment("unselected", 1, {"app": "other"}),
        autoscaler(1),
        endpoint_slice(OWN_SLICE),
    ],
    ids=["a stopped workload", "another Service's workload", "no waking", "a stale slice"],
)
async def test_the_last_pod_is_signalled_at_once(tmp_path, autojump_clock, beside):
    async with running_rig(tmp_path) as rig:
        await serve(rig)
        add(rig, beside)
        assert await signalled_after_s(rig) < LINGER_S


@pytest.mark.parametrize("labels", [LABELS, LABELS | {COMPOSE_SERVICE: "web"}])
@pytest.mark.parametrize(
    "beside",
    [deployment("green", 1), OTHER_POD, autoscaler(0), endpoint_slice({}), INGRESS],
    ids=["a workload", "a pod", "waking", "a user's endpoint", "a new route"],
)
async def test_it_serves_on_if_another_can_take_over(tmp_path, autojump_clock, beside, labels):
    async with running_rig(tmp_path) as rig:
        await serve(rig, labels=labels)
        add(rig, beside)
        assert await signalled_after_s(rig) >= DRAIN_S - 0.01


async def test_it_serves_on_until_its_replacement_comes(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        await serve(rig, replicas=1)
        assert await signalled_after_s(rig) >= DRAIN_S - 0.01


async def test_a_route_that_the_proxies_already_follow_delays_nothing(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        await serve(rig)
        add(rig, INGRESS)
        await trio.sleep(DRAIN_FAR_S + 1)
        assert await signalled_after_s(rig) < LINGER_S


async def test_it_serves_on_while_the_store_may_lack_its_successor(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        await serve(rig)
        add(rig, STOPS_WHEN_CUT_OFF)  # Other pods ignore their deletion until the store is whole.
        rig.cache.set_behind(Behind.REPLAYING)
        assert await signalled_after_s(rig) >= DRAIN_S - 0.01
