"""A Compose service keeps its address, and what depends on it restarts if that is not possible."""

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_SERVICE, DEPENDS_ON, RESTART
from edgek.cluster.store.api import Allocate
from tests.support.pods.podman_rig import NODE, pod_document, running_rig

AS_DOCKER = {"options": [{"name": "ndots", "value": "1"}]}


async def run(rig, name, service="", needs="", **spec):
    doc = pod_document(name, container={"name": service or "main"}, **spec)
    doc["metadata"]["labels"] = {COMPOSE_SERVICE: service} if service else {}
    doc["metadata"]["annotations"] = {DEPENDS_ON: f"{service}:{needs}=started"} if needs else {}
    rig.create(doc)
    await rig.until_phase(name, "Running")
    return rig.status(name).pod_ip


async def remove(rig, name):
    count = len(rig.pods.workers)
    rig.delete(name)
    await rig.until(lambda: len(rig.pods.workers) < count)


async def test_the_next_pod_gets_the_address_also_from_another_agent(tmp_path, autojump_clock):
    (tmp_path / "run").mkdir()
    async with running_rig(tmp_path) as rig, trio.open_nursery() as nursery:
        first = await run(rig, "api-1", "api")
        await remove(rig, "api-1")
        rig.stop()
        await trio.sleep(1)
        await rig.start(nursery)
        assert first not in {await run(rig, "plain"), await run(rig, "db-1", "db")}
        assert await run(rig, "api-2", "api") == first
        rig.stop()


async def test_it_waits_for_a_pod_that_is_still_stopping(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        hook = {"lifecycle": {"preStop": {"exec": {"command": ["slow"]}}}}
        doc = pod_document("api-1", container=hook)
        doc["metadata"]["labels"] = {COMPOSE_SERVICE: "api"}
        rig.create(doc)
        await rig.until_phase("api-1", "Running")
        first, rig.hooks.gate = rig.status("api-1").pod_ip, trio.Event()
        assert await run(rig, "api-2", "api") != first
        await remove(rig, "api-2")
        rig.delete("api-1")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run, rig, "api-3", "api")
            await trio.sleep(1)
            assert not rig.status("api-3").pod_ip
            rig.hooks.gate.set()
        assert rig.status("api-3").pod_ip == first


async def test_a_kept_address_is_given_away_if_there_is_no_other(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        node = ObjectKey("Node", "", NODE)
        rig.store.commit_now([Allocate(node, {"spec.podCIDR": "10.42.0.0/30"})])
        first = await run(rig, "api-1", "api")
        await remove(rig, "api-1")
        assert await run(rig, "plain") == first


@pytest.mark.parametrize(
    ("spec", "restarts"),
    [
        ({"dnsConfig": AS_DOCKER}, 1),
        ({}, 0),
        ({"dnsConfig": AS_DOCKER, "restartPolicy": "Never"}, 0),
    ],
)
async def test_a_dependent_restarts_once_if_the_address_changes(
    tmp_path, autojump_clock, spec, restarts
):
    async def count():
        await trio.sleep(60)
        (front,) = rig.status("front").container_statuses
        assert front.state.running
        return front.restart_count

    async with running_rig(tmp_path) as rig:
        await run(rig, "api-1", "api")
        await run(rig, "front", "front", needs="api", **spec)
        await remove(rig, "api-1")
        await run(rig, "api-2", "api")
        await run(rig, "api-3", "api")
        assert await count() == 0
        await remove(rig, "api-2")
        assert await count() == restarts


@pytest.mark.parametrize(("rule", "restarts"), [("no", 0), ("unset", 1), ("on-failure", 1)])
async def test_only_restart_no_gets_an_event_instead(tmp_path, autojump_clock, rule, restarts):
    async with running_rig(tmp_path) as rig:
        await run(rig, "api-1", "api")
        doc = pod_document("front", dnsConfig=AS_DOCKER)
        marks = {DEPENDS_ON: "main:api=started", RESTART: f"main={rule}"}
        doc["metadata"] |= {"labels": {COMPOSE_SERVICE: "front"}, "annotations": marks}
        rig.create(doc)
        await rig.until_phase("front", "Running")
        await run(rig, "api-2", "api")
        await remove(rig, "api-1")
        await trio.sleep(60)
        (front,) = rig.status("front").container_statuses
        assert (front.restart_count, bool(front.state.running)) == (restarts, True)
        told = ["main may need a restart: api" in text for text in rig.events("DependencyMoved")]
        assert told == [True] * (1 - restarts)
