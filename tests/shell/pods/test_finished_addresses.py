"""Finished pods do not use up a host's addresses."""

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Allocate
from tests.support.pods.podman_rig import NODE, pod_document, running_rig

FIVE_ADDRESSES = Allocate(ObjectKey("Node", "", NODE), {"spec.podCIDR": "10.42.0.0/29"})


async def start(rig, name):
    rig.create(pod_document(name, container={"name": name}, restartPolicy="Never"))
    await rig.until_phase(name, "Running")
    return rig.status(name).pod_ip


async def finish(rig, name):
    rig.runtime.finish(rig.runtime.find(name).id, 0)
    await rig.until_phase(name, "Succeeded")


async def test_a_sweep_has_more_pods_than_the_block_has_addresses(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.store.commit_now([FIVE_ADDRESSES])
        service, given = await start(rig, "service"), []
        for index in range(12):
            given.append(await start(rig, f"sweep-{index}"))
            await finish(rig, f"sweep-{index}")
        assert len({*given[:4]}) == 4
        assert service not in given
        last = await start(rig, "last")
        for index in range(12):
            rig.delete(f"sweep-{index}")
        await rig.until(lambda: len(rig.pods.workers) == 2)
        others = {await start(rig, f"other-{index}") for index in range(3)}
        assert len({service, last, *others}) == 5


async def test_a_pod_waits_until_one_of_a_full_block_has_finished(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.store.commit_now([FIVE_ADDRESSES])
        given = [await start(rig, f"sweep-{index}") for index in range(5)]
        rig.create(pod_document("late"))
        await trio.sleep(5)
        assert not rig.status("late").pod_ip
        await finish(rig, "sweep-2")
        await rig.until_phase("late", "Running")
        assert rig.status("late").pod_ip == given[2]
