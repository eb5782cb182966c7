"""The pods of a node whose store is catching up."""

import pytest
import trio

from edgek.cluster.replication.backlog import Behind
from edgek.cluster.store.api import Delete
from edgek.errors import Conflict
from edgek.storage.operations.replicas import require_current
from tests.support.pods.podman_rig import Rig, key, pod_document, running_rig


def running(rig: Rig) -> set[str]:
    workers = rig.pods.workers.values()
    return {worker.state.key.name for worker in workers if worker.state.running_ids()}


async def test_pods_neither_begin_nor_end_until_it_has_caught_up(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("old"))
        await rig.until_phase("old", "Running")
        rig.cache.set_behind(Behind.REPLAYING)
        rig.delete("old")
        rig.create(pod_document("new"))
        await trio.sleep(300)
        assert running(rig) == {"old"}
        rig.cache.set_behind(None)
        await rig.until_phase("new", "Running")
        await rig.until(lambda: rig.pod("old") is None)
        assert running(rig) == {"new"}


async def test_a_promotion_is_refused_while_no_pod_could_start(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        await require_current(rig.cache, "one")
        rig.cache.set_behind(Behind.INTERRUPTED)
        with pytest.raises(Conflict, match="node one is catching up"):
            await require_current(rig.cache, "one")


async def test_without_peers_it_runs_what_it_ran_before(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("old"))
        await rig.until_phase("old", "Running")
        container = rig.pod("old").spec.containers[0].name
        rig.cache.set_behind(Behind.REPLAYING)
        rig.store.commit_now([Delete(key("old"))])
        rig.create(pod_document("new"))
        rig.runtime.finish(rig.runtime.find(container).id, 1)
        await trio.sleep(300)
        assert running(rig) == set()
        rig.cache.set_behind(Behind.INTERRUPTED)
        await rig.until(lambda: running(rig) == {"old"})
        await trio.sleep(300)
        assert running(rig) == {"old"}
