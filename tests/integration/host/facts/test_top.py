"""`edgek top` and `kubectl top` against a real socket: one figure, two clients."""

from __future__ import annotations

import re

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create, PutStatus
from edgek.host.facts.usage import Measured, Use
from tests.support.server.command import Edgek
from tests.support.server.kubectl import KUBECTL, Kubectl
from tests.support.server.serverkit import serving

MIB = 1 << 20


@pytest.fixture
async def world():
    async with serving() as made:
        pod = await made.put_pod("web", labels={"app": "web"}, containers=("c", "side"))
        node = ObjectKey("Node", "", "n1")
        document = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}
        status = {"allocatable": {"cpu": "2", "memory": "1Gi"}}
        await made.store.commit([Create(node, document)])
        await made.store.commit([PutStatus(node, status)])
        uses = {"c": Use(0.25, 30 * MIB), "side": Use(0.0011, 2 * MIB, exact=False)}
        uid = made.store.get(pod)["metadata"]["uid"]
        made.pod_io.measured = Measured(
            at=1.0, window_s=1.0, node=Use(0.5, 512 * MIB), pods={uid: uses}
        )
        yield made


async def test_edgek_top(world, tmp_path):
    edgek = Edgek(world, tmp_path)
    assert re.search(r"n1 +500m +25% +512Mi +50%", await edgek("top", "nodes"))
    said = await edgek("top", "pods")
    assert re.search(r"web +252m +32Mi", said)
    assert "no cgroup memory controller" in said
    said = await edgek("top", "pod", "web", "--containers", "--no-headers")
    assert re.search(r"web +c +250m +30Mi\nweb +side +2m +2Mi", said)
    assert "nothing is running" in await edgek("top", "po", "-l", "app=other")
    assert "no metrics for svc" in await edgek("top", "svc", code=1)


@pytest.mark.skipif(KUBECTL is None, reason="kubectl is not installed")
async def test_kubectl_top(world, tmp_path):
    kubectl = Kubectl(world, await world.tcp_proxy(), tmp_path)
    assert re.search(r"n1 +500m +25% +512Mi +50%", await kubectl("top", "nodes"))
    assert re.search(r"web +252m +32Mi", await kubectl("top", "pods"))
    assert re.search(r"web +side +2m +2Mi", await kubectl("top", "pods", "--containers", "-A"))
