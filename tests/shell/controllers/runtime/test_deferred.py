"""A kind's code is loaded, and its controllers are started, only when an object needs them."""

import pickle
import subprocess
import sys
from functools import partial

import pytest
import trio
import yaml

from edgek.agent.wiring import registry as wiring
from edgek.agent.wiring.deferred import later
from edgek.agent.wiring.host import Host
from edgek.api.decoding.decode import admit
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Create
from edgek.controllers.runtime import task as runtime
from edgek.controllers.runtime.disruptions import TRACKING
from edgek.host.facts.health import HealthRegistry
from tests.fakes.store import MemoryStore
from tests.support.benches.controllerkit import config, facts

SPEC = "{restartPolicy: Never, containers: [{name: c, image: app}]}"
JOB = f"""
apiVersion: batch/v1
kind: Job
metadata: {{name: once, namespace: default}}
spec: {{suspend: true, template: {{spec: {SPEC}}}}}
"""
ORPHAN = f"""
apiVersion: v1
kind: Pod
metadata: {{name: left, namespace: default, finalizers: [{TRACKING}]}}
spec: {SPEC}
"""
IDLE = """
import sys, trio, trio.testing, edgek.agent.daemon
from functools import partial
from edgek.agent.wiring.deferred import later
from edgek.agent.wiring import registry as wiring
from edgek.status.behaviours import registry
from edgek.agent.wiring.host import Host
from edgek.cluster.cache.cache import Cache
from edgek.controllers.runtime import task
from edgek.host.facts.health import HealthRegistry
from tests.fakes.store import MemoryStore
import pickle

async def main():
    host = Host(*pickle.load(sys.stdin.buffer), HealthRegistry(), lambda: "192.0.2.1")
    store, cache = MemoryStore(), Cache()
    async with trio.open_nursery() as nursery:
        await nursery.start(cache.run, store)
        made = wiring.controllers(host, defer=True)
        run = partial(task.run, later=later(host, cache))
        await nursery.start(run, made, cache, store, lambda: 1.8e9)
        await trio.sleep(5)
        registry.summary(cache.snapshot, 1.8e9)
        nursery.cancel_scope.cancel()

trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
print(*sys.modules)
"""
UNUSED = (
    "edgek.api.schema",
    "edgek.autoscaling",
    "edgek.storage.backup",
    "edgek.controllers.jobs",
    "edgek.controllers.storage.claim",
    "edgek.controllers.storage.volume",
    "edgek.controllers.workloads.daemon",
    "edgek.controllers.workloads.history",
    "edgek.projects.updates.probation",
    "edgek.controllers.workloads.rebalancing",
    "edgek.projects.updates.restarts",
    "edgek.controllers.workloads.statefulset",
    "edgek.sources.gitsource",
    "edgek.images.peers",
    "edgek.host.mounts.staleness",
    "edgek.status.notifier_task",
    "edgek.storage.offsite",
    "edgek.storage.operations",
    "edgek.storage.programs",
    "edgek.server.backup",
    "edgek.storage.volumes.monitor",
    "edgek.server.rest.watch",
    "edgek.server.streams.portforward",
    "edgek.server.volumes",
)


def test_an_idle_agent_imports_no_unused_feature():
    done = subprocess.run(
        [sys.executable, "-c", IDLE],
        input=pickle.dumps((config(), facts())),
        capture_output=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()
    loaded = done.stdout.decode().split()
    assert [name for name in loaded if name.startswith(UNUSED)] == []
    behaviours = {
        name.split(".")[3] for name in loaded if name.startswith("edgek.status.behaviours.")
    }
    assert behaviours == {"base", "registry", "namespace", "node"}  # the kinds that it has stored


def put(store, text):
    doc = admit(yaml.safe_load(text), create=True)
    key = ObjectKey(doc["kind"], "default", doc["metadata"]["name"])
    store.commit_now([Create(key, doc)])
    return key


async def start(nursery, store):
    cache, host = Cache(), Host(config(), facts(), HealthRegistry(), lambda: "192.0.2.1")
    await nursery.start(cache.run, store)
    made = wiring.controllers(host, defer=True)
    run = partial(runtime.run, later=later(host, cache))
    handle = await nursery.start(run, made, cache, store, lambda: 1.8e9)
    await trio.sleep(1)
    return handle


@pytest.mark.parametrize("stored_before_the_start", [True, False])
async def test_the_first_object_starts_its_controllers(
    stored_before_the_start, nursery, autojump_clock
):
    store = MemoryStore()
    if stored_before_the_start:
        key = put(store, JOB)
    handle = await start(nursery, store)
    if not stored_before_the_start:
        assert "job" not in handle.runners
        key = put(store, JOB)
        await trio.sleep(1)
    assert [each["type"] for each in store.get(key)["status"]["conditions"]] == ["Suspended"]
    first, key = handle.runners["job"], put(store, JOB.replace("once", "twice"))
    await trio.sleep(1)
    assert store.get(key)["status"]["conditions"]
    assert handle.runners["job"] is first
    assert "cronjob" not in handle.runners


async def test_a_pod_that_outlived_the_last_job_loses_its_finalizer(nursery, autojump_clock):
    store = MemoryStore()
    key = put(store, ORPHAN)
    await start(nursery, store)
    assert not store.get(key)["metadata"].get("finalizers")


async def test_a_project_that_is_down_and_has_no_policy_can_be_restored(nursery, autojump_clock):
    store = MemoryStore()
    meta = "{name: history, namespace: default}"
    put(store, f"{{apiVersion: edgek.dev/v1, kind: ProjectHistory, metadata: {meta}}}")
    handle = await start(nursery, store)
    assert {"groups", "histories"} <= handle.runners.keys()


async def test_rebalancing_starts_with_the_first_part_time_host(autojump_clock):
    host = Host(config(), facts(), HealthRegistry(), lambda: "192.0.2.1")
    store, cache, started = MemoryStore(), Cache(), set()

    async def note(wait):
        started.update(controller.name for controller in await wait())

    async with trio.open_nursery() as nursery:
        await nursery.start(cache.run, store)
        for wait in later(host, cache):
            nursery.start_soon(note, wait)
        for name, value in (("server", "false"), ("bench", "true")):
            meta = {"name": name, "labels": {"edgek.dev/part-time": value}}
            doc = admit({"apiVersion": "v1", "kind": "Node", "metadata": meta}, create=True)
            await store.commit([Create(ObjectKey("Node", "", name), doc)])
            await trio.sleep(1)
            assert ("rebalancing" in started) == (name == "bench")
        nursery.cancel_scope.cancel()
