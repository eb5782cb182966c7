"""Two API servers whose nodes report what they use."""

from __future__ import annotations

from contextlib import asynccontextmanager

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create
from edgek.host.facts.usage import Measured, Use
from tests.support.server.serverkit import FakePodIO, serving
from tests.support.server.two_nodes import Way

MIB = 1 << 20


@asynccontextmanager
async def two():
    """Hosts n1 and n2, a pod on each; n1 is asked."""
    way = Way()
    async with (
        serving(node="n1", remote=way) as near,
        serving(node="n2", remote=way, pod_io=FakePodIO()) as far,
    ):
        way.far, way.nursery = far, near.nursery
        for world in (near, far):
            for name in ("n1", "n2"):
                for kind, version in (("Node", "v1"), ("Member", "edgek.dev/v1")):
                    doc = {"apiVersion": version, "kind": kind, "metadata": {"name": name}}
                    await world.store.commit([Create(ObjectKey(kind, "", name), doc)])
                await world.put_pod(f"on-{name}", node=name, labels={"at": name})
        for world, cpu in ((near, 0.25), (far, 1.5)):
            world.pod_io.measured = await measured(world, cpu)
        yield near, way


async def measured(world, cpu):
    """Of the pod here: container c uses `cpu`."""
    name = f"on-{world.config.node_name}"
    uid = world.store.get(ObjectKey("Pod", "default", name))["metadata"]["uid"]
    exact = cpu < 1
    return Measured(
        at=0.0, window_s=1.0, node=Use(cpu, 100 * MIB), pods={uid: {"c": Use(cpu, MIB, exact)}}
    )
