"""Pods whose OCI runtime has been removed, so that Podman can neither stop nor start them."""

import trio

from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.errors import RuntimeFailed
from edgek.host.runtime.model import Phase
from tests.support.pods.podman_rig import Rig, pod_document

MISSING = "runtime runc is missing: OCI runtime attempted to invoke a command that was not found"


def runs(rig):
    return [c for c in rig.runtime.containers.values() if c.phase is Phase.RUNNING]


async def without_runtime(folder, nursery, labels=None):
    """Return a rig with a running pod, whose runtime is gone, and the ids of its containers."""
    await (rig := Rig(folder)).start(nursery)
    pod = pod_document("web")
    pod["metadata"]["labels"] = labels or {}
    rig.create(pod)
    await rig.until(lambda: len(runs(rig)) == 2)
    runtime, old = rig.runtime, {*rig.runtime.containers}
    start, remove_pod = runtime.start, runtime.remove_pod

    async def start_unless_old(id):
        if id in old:
            raise RuntimeFailed(MISSING)
        return await start(id)

    async def remove_unless_running(id):
        if any(c.id in old for c in runs(rig)):
            raise RuntimeFailed("not all containers could be removed from pod")
        await remove_pod(id)

    runtime.start, runtime.remove_pod = start_unless_old, remove_unless_running
    return rig, old


async def test_a_deleted_pod_ends(tmp_path, nursery, autojump_clock):
    rig, old = await without_runtime(tmp_path, nursery)
    rig.delete("web")
    with trio.fail_after(20):
        await rig.until(lambda: not rig.runtime.containers)
    assert {id for _, id, _ in rig.runtime.signals} == old


async def test_after_a_reboot_the_containers_are_created_again(tmp_path, nursery, autojump_clock):
    rig, old = await without_runtime(tmp_path, nursery)
    rig.stop()
    await trio.sleep(1)
    rig.runtime.boot()
    await rig.start(nursery)
    with trio.fail_after(20):
        await rig.until(lambda: len(runs(rig)) == 2)
    assert old.isdisjoint(rig.runtime.containers)


async def test_a_compose_container_waits_with_its_files(tmp_path, nursery, autojump_clock):
    rig, old = await without_runtime(tmp_path, nursery, {COMPOSE_SERVICE: "web"})
    rig.stop()
    await trio.sleep(1)
    rig.runtime.boot()
    await rig.start(nursery)
    await trio.sleep(600)
    assert set(rig.runtime.containers) == old
    assert "--force-recreate" in rig.status("web").container_statuses[0].state.waiting.message
