"""The start of a container that must not run twice is on the disk before it happens."""

import errno
import logging
import os
import shutil

import pytest
import trio

from edgek.api.kinds.pod_state import CUT_OFF
from edgek.host.runtime.model import Phase
from tests.support.pods.podman_rig import Rig, pod_document


async def stopped_at_the_start(folder, nursery):
    """Return a rig whose agent ended while it asked Podman to start the pod's container."""
    await (rig := Rig(folder)).start(nursery)
    start, asked = rig.runtime.start, trio.Event()

    async def hang(id):
        if rig.runtime.containers[id].infra:
            return await start(id)
        asked.set()
        return await trio.sleep_forever()

    rig.runtime.start = hang
    rig.create(pod_document("once", restartPolicy="Never"))
    await asked.wait()
    await stop(rig)
    rig.runtime.start = start
    return rig


async def stop(rig):
    rig.stop()
    await trio.sleep(1)


def boot(rig):
    rig.runtime.boot()
    shutil.rmtree(rig.config.run_dir / "pods")


async def outcome(rig):
    await rig.until(lambda: rig.status("once").phase in ("Running", "Failed"))
    return rig.status("once").phase


async def test_a_restart_of_the_agent_does_not_fail_the_pod(tmp_path, nursery, autojump_clock):
    rig = await stopped_at_the_start(tmp_path, nursery)
    await rig.start(nursery)
    assert await outcome(rig) == "Running"


@pytest.mark.parametrize("is_listed", [True, False])
async def test_a_boot_fails_the_pod(tmp_path, nursery, autojump_clock, is_listed):
    rig = await stopped_at_the_start(tmp_path, nursery)
    boot(rig)
    if not is_listed:
        del rig.runtime.containers[rig.runtime.find("main").id]
    await rig.start(nursery)
    assert await outcome(rig) == "Failed"
    assert rig.status("once").container_statuses[0].state.terminated.reason == CUT_OFF


@pytest.mark.parametrize("boots", [True, False])
async def test_a_full_disk_delays_the_start(tmp_path, nursery, autojump_clock, monkeypatch, boots):
    fsync = os.fsync

    def refuse(fd):
        if os.readlink(f"/proc/self/fd/{fd}").endswith(".started"):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        fsync(fd)

    await (rig := Rig(tmp_path)).start(nursery)
    monkeypatch.setattr(os, "fsync", refuse)
    rig.create(pod_document("once", restartPolicy="Never"))
    await rig.until(lambda: rig.events("Failed") or rig.events("Started"))
    assert rig.runtime.find("main").phase is Phase.CREATED
    assert "No space left on device. It waits" in rig.events("Failed")[0]
    if boots:
        await stop(rig)
        boot(rig)
        await rig.start(nursery)
    monkeypatch.setattr(os, "fsync", fsync)
    assert await outcome(rig) == "Running"


@pytest.mark.parametrize(("code", "phase", "lines"), [(0, "Succeeded", 0), (1, "Failed", 2)])
async def test_only_a_failed_run_is_logged(
    tmp_path, nursery, autojump_clock, caplog, code, phase, lines
):
    await (rig := Rig(tmp_path)).start(nursery)
    caplog.set_level(logging.INFO, "edgek")
    rig.create(pod_document("once", restartPolicy="Never"))
    await rig.until_phase("once", "Running")
    rig.runtime.finish(rig.runtime.find("main").id, code)
    await rig.until_phase("once", phase)
    rig.delete("once")
    await rig.until(lambda: not rig.pods.workers)
    assert sum("default/once" in line for line in caplog.messages) == lines
