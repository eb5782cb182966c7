"""`volume move` and `drain --move-volumes` as processes. The tests take the movers' part."""

import pytest

from edgek.api.kinds import persistentvolume as pv
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create, PutStatus
from edgek.controllers.storage import move
from tests.integration.cli.cluster.draining import (
    RUNNING,
    budgeted,
    edgek,  # noqa: F401 (a fixture)
    with_volume,
)
from tests.support.objects.storagekit import claim_spec, pod_spec, storage


@pytest.fixture
async def cluster(edgek):  # noqa: F811
    """A pod without a controller has two provisioned volumes on n1."""
    store = edgek.world.store

    async def put(kind, name, spec, **meta):
        doc = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, **meta}, "spec": spec}
        key = ObjectKey(kind, meta.get("namespace", ""), name)
        (written,) = await store.commit([Create(key, doc)])
        return key, written.doc["metadata"]["uid"]

    for name in ("data", "logs"):
        wanted = claim_spec(volumeName=name)
        _, uid = await put("PersistentVolumeClaim", name, wanted, namespace="default")
        spec = {
            "capacity": {"storage": "1Gi"}, "hostPath": {"path": f"/data/{name}"},
            "storageClassName": "local",
            "claimRef": {"namespace": "default", "name": name, "uid": uid},
        }  # fmt: skip
        marks = {pv.NODE: "n1", pv.EPOCH: "1", pv.PROVISIONED_BY: "edgek.dev/local"}
        await put("PersistentVolume", name, spec, annotations=marks)
    spec = pod_spec("data", "logs", nodeName="n1")
    pod, _ = await put("Pod", "app", spec, namespace="default", labels={"app": "web"})
    node = ObjectKey("Node", "", "n2")
    status = {**store.get(node)["status"], "storage": [storage()]}
    await store.commit([PutStatus(pod, RUNNING), PutStatus(node, status)])
    return edgek


def moves(cluster):
    every = cluster.world.cache.snapshot.list(pv.PersistentVolume)
    return {found for volume in every if (found := move.move_of(volume))}


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ("data", 2, "expected CLAIM... NODE"),
        ("data n2", 1, "edgek volume move data logs NODE"),
        ("none n2", 1, "not found"),
        ("data logs n2 --bandwidth=fast", 1, "such as 500k or 10Mi"),
        ("--cancel data", 1, "is not being moved"),
        ("data logs n1", 0, "data is already on node n1"),
        ("data logs n2 --dry-run", 0, "logs is to move to node n2 (dry run)"),
    ],
)
@pytest.mark.long
async def test_these_start_no_move(cluster, words, code, message):
    assert message in await cluster("volume", "move", *words.split(), code=code)
    assert not moves(cluster)


@pytest.mark.long
async def test_a_move_outlasts_its_command_and_a_failure_is_reported(cluster):
    words = ("volume", "move", "data", "logs", "n2")
    assert "the move goes on" in await cluster(*words, "--bandwidth=1M", "--timeout=1ms", code=1)
    (asked,) = moves(cluster)
    assert (asked.node, asked.bytes_per_s) == ("n2", 10**6)
    assert "is under way" in await cluster(*words, "--bandwidth=2M", code=1)
    command = await cluster.world.nursery.start(cluster.run, *words)
    assert b"to node n2: starting" in await command.stdout.receive_some()
    assert moves(cluster) == {asked}
    await cluster.world.store.commit(move.give_up(asked, "no space", cluster.world.cache.snapshot))
    output = b"".join([data async for data in command.stdout])
    assert b"did not move to node n2: no space" in output
    assert await command.wait() == 1


async def test_a_drain_moves_a_pods_volumes_together_and_leaves_static_ones(cluster):
    await with_volume(cluster, "db-0")
    out = await cluster("drain", "n1", "--move-volumes", "--dry-run")
    assert out.count("is to move to node n2 (dry run)") == 2
    assert "pod/db-0 has its volume on n1 and cannot move" in out
    assert "pod/app" not in out


async def test_a_drain_moves_nothing_against_a_disruption_budget(cluster):
    await budgeted(cluster)
    out = await cluster("drain", "n1", "--move-volumes", "--timeout=1s", code=1)
    assert "cannot move the volume of pod default/app" in out
    assert not moves(cluster)
    assert cluster.names() == {"app"}
