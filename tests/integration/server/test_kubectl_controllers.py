"""What real kubectl makes of the objects that controllers complete."""

import json

import pytest

from edgek.api.meta import ObjectKey
from edgek.controllers.lifecycle import namespace
from edgek.controllers.workloads import history
from edgek.controllers.workloads.deployment import revision_of
from tests.support import clients
from tests.support.server.kubectl import MANIFEST, kubectl, pytestmark  # noqa: F401

# ruff: noqa: F811
DEPLOYMENT = MANIFEST.partition("---")[0]


async def cached(world, key):
    await world.cache.wait_revision(int(world.store.get(key)["metadata"]["resourceVersion"]))
    return world.cache.snapshot.find(key)


@pytest.mark.parametrize("verb", ["create", "apply --server-side"])
async def test_no_write_follows_the_creation_of_a_namespace(kubectl, verb):
    text = b"apiVersion: v1\nkind: Namespace\nmetadata: {name: new}"
    await kubectl(*verb.split(), "-f", "-", stdin=text)
    made = await cached(kubectl.world, ObjectKey("Namespace", "", "new"))
    assert namespace.reconcile(kubectl.world.cache.snapshot, made.key, 0).writes == ()


async def test_an_undo_to_the_current_revision_of_a_daemonset_is_skipped(kubectl, monkeypatch):
    monkeypatch.setattr("tests.support.server.kubectl.KUBECTL", clients.KUBECTL)
    version = json.loads(await kubectl("version", "--client", "-ojson"))["clientVersion"]
    if int(version["minor"].rstrip("+")) < 34:
        pytest.skip("kubectl before 1.34 encodes a template differently")
    text = DEPLOYMENT.replace("Deployment", "DaemonSet").replace("  replicas: 2\n", "")
    await kubectl("create", "-f", "-", stdin=text.encode())
    world = kubectl.world
    made = await cached(world, ObjectKey("DaemonSet", "default", "web"))
    await world.store.commit(history.sync(made, world.cache.snapshot).writes)
    assert "skipped rollback" in await kubectl("rollout", "undo", "ds/web", "--to-revision=1")


async def test_a_revision_may_have_64_bits(kubectl):
    await kubectl("create", "-f", "-", stdin=DEPLOYMENT.encode())
    await kubectl("annotate", "deploy/web", f"deployment.kubernetes.io/revision={2**62}")
    made = await cached(kubectl.world, ObjectKey("Deployment", "default", "web"))
    assert revision_of(made) == 2**62
