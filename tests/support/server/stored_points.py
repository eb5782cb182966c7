"""Puts a project with restore points into an API server's store."""

from __future__ import annotations

from contextlib import asynccontextmanager

from edgek.cluster.store.api import Apply, key_in
from edgek.projects.updates import history
from edgek.server.context import caught_up
from tests.support.server.rolekit import NATIVE, SIZE, cluster, doc, workload

SHOP = f"{NATIVE}/projects/shop"
RESTORE = f"{SHOP}/restore?point=monday"


def version(image="app:1", **pod_spec):
    made = workload("Deployment", "web", container={"image": image}, **pod_spec)
    template = made["spec"]["template"]
    return {"kind": "Deployment", "name": "web", "template": template, "images": [{"image": image}]}


def point(name="monday", day=1, **spec):
    usual = {"takenAt": f"2026-06-0{day}T12:00:00Z", "reason": "Manual", "workloads": [version()]}
    return doc("RestorePoint", name, spec=usual | spec)


HISTORY = doc("ProjectHistory", "history", spec={"workloads": [version()]})


async def commit(it, *writes):
    await it.world.store.commit(writes)
    await caught_up(it.context())


async def as_agent(it, *docs):
    await commit(it, *(Apply(key_in(each), each) for each in docs))


def history_in(it):
    return history.of("shop", it.world.cache.snapshot)


@asynccontextmanager
async def project():
    async with cluster() as it:
        await it.put(workload("Deployment", "web"), doc("PersistentVolumeClaim", "a", spec=SIZE))
        await as_agent(it, HISTORY, point())
        yield it
