"""A host that joined another cluster: what the old one left running here."""

from __future__ import annotations

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.security.pending import FORMAT, FORMER_FILE
from edgek.cluster.security.trust import FOLDER
from edgek.cluster.store.api import Allocate, Create
from edgek.util.files import dump, write_private
from tests.fakes.store import MemoryStore
from tests.support.pods.podman_rig import NODE, Rig, pod_document


async def test_pods_of_a_cluster_that_was_left_end_those_of_a_stranger_stay(
    tmp_path, autojump_clock
):
    """A host that joined another cluster: what ran here was imported or discarded."""
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        rig.cluster = "old"
        await rig.start(nursery)
        rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        rig.stop()
        labels = {"io.edgek.uid": "foreign", "io.edgek.pod": "other", "io.edgek.cluster": "else",
                  "io.edgek.namespace": "default"}  # fmt: skip
        other = await rig.runtime.create_pod({"name": "o", "infra_name": "oi", "labels": labels})
        rig.store = MemoryStore(rig.config, cluster_id="new")
        rig.cluster = "new"
        write_private(
            rig.config.state_dir / FOLDER / FORMER_FILE, dump({"clusters": ["new", "old"]}, FORMAT)
        )
        rig.store.commit_now([
            Create(ObjectKey("Node", "", NODE), {
                "apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE}}),
            Allocate(ObjectKey("Node", "", NODE), {"spec.podCIDR": "10.42.0.0/24"}),
        ])  # fmt: skip
        await rig.start(nursery)
        mine = rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        await rig.until(
            lambda: (
                {c.labels["io.edgek.uid"] for c in rig.runtime.containers.values()}
                == {mine, "foreign"}
            )
        )
        assert other.infra_id in rig.runtime.containers
        assert rig.pods.report()["quarantinedCount"] == 0
        nursery.cancel_scope.cancel()
