"""The controllers' work for many Jobs and for many indexes, counted on a virtual clock."""

from types import SimpleNamespace

import pytest
import trio

from edgek.api.decoding.decode import admit
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.index import Index
from edgek.cluster.cache.snapshot import unended_on
from edgek.cluster.store.api import Apply, PutStatus
from edgek.controllers.runtime import task as runtime
from edgek.controllers.scheduler import waiting
from edgek.controllers.scheduler.priority import refusal_of
from edgek.host.facts.health import HealthRegistry
from tests.fakes.store import MemoryStore
from tests.support.benches.controllerkit import config, controllers, facts
from tests.support.objects.memberkit import node

RANK_S = 0.001  # the processor time that the runtime is told for each pod that was ranked
ARRIVAL_S = 0.01  # between two Jobs


def now():
    return 1_800_000_000 + trio.current_time()


def job(name, **more):
    container = {"name": "c", "image": "a", "resources": {"requests": {"cpu": "4"}}}
    spec = {"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}, **more}
    meta = {"name": name, "namespace": "default"}
    doc = {"apiVersion": "batch/v1", "kind": "Job", "metadata": meta, "spec": spec}
    return Apply(ObjectKey("Job", "default", name), admit(doc, create=True))


async def pods_ranked(count, monkeypatch):
    """Return how many pods the scheduler puts in order while this many Jobs arrive."""
    ranked, rank = [], waiting.Waiting.rank
    store, cache = MemoryStore(clock=now), Cache()
    every = controllers(config(), facts(), HealthRegistry())
    needed = [each for each in every if each.name in ("job", "scheduler")]
    with monkeypatch.context() as patch:
        patch.setattr(waiting.Waiting, "rank", lambda *args: ranked.append(1) or rank(*args))
        patch.setattr(runtime, "time", SimpleNamespace(thread_time=lambda: len(ranked) * RANK_S))
        async with trio.open_nursery() as nursery:
            await store.commit([node("n1")])
            await nursery.start(cache.run, store)
            await nursery.start(runtime.run, needed, cache, store, now)
            for number in range(count):
                await store.commit([job(f"job{number}")])
                await trio.sleep(ARRIVAL_S)
            await trio.sleep(10)
            nursery.cancel_scope.cancel()
    pods = cache.snapshot.list(Pod)
    assert sum(bool(pod.spec.node_name) for pod in pods) == 1
    assert sum(bool(refusal_of(pod)) for pod in pods) == count - 1
    return len(ranked)


async def test_ten_times_the_jobs_cost_about_ten_times_the_work(monkeypatch, autojump_clock):
    few, many = [await pods_ranked(count, monkeypatch) for count in (30, 300)]
    assert many <= 15 * few


async def objects_read(count, phase, monkeypatch):
    """Return how many objects all controllers get from the cache while this many indexes end."""
    read, objects = [], Index._objects
    store, cache = MemoryStore(clock=now), Cache()
    every = controllers(config(), facts(), HealthRegistry())
    lines = [f"--seed {number}" for number in range(count)]

    def counted(*args):
        found = objects(*args)
        read.append(len(found))
        return found

    with monkeypatch.context() as patch:
        async with trio.open_nursery() as nursery:
            await store.commit([node("n1")])
            await nursery.start(cache.run, store)
            await nursery.start(runtime.run, every, cache, store, now)
            await store.commit([job("fit", each=lines, parallelism=2, backoffLimitPerIndex=0)])
            patch.setattr(Index, "_objects", counted)
            for _ in range(count):
                await trio.sleep(2)
                (pod,) = unended_on(cache.snapshot, "n1")
                await store.commit([PutStatus(pod.key, {"phase": phase})])
            nursery.cancel_scope.cancel()
    return sum(read)


@pytest.mark.parametrize("phase", ["Succeeded", "Failed"])
async def test_ten_times_the_indexes_cost_ten_times_the_work(phase, monkeypatch, autojump_clock):
    few, many = [await objects_read(count, phase, monkeypatch) for count in (10, 100)]
    assert many <= 11 * few
