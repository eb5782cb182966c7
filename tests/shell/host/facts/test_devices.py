"""Devices by class: counted, shared out, plugged in and out."""

from __future__ import annotations

import os
import shutil
import stat
import uuid
from pathlib import Path

import pytest
import trio

from edgek.errors import Unavailable
from edgek.host.facts.devices import Devices, parse
from tests.support.pods.podman_rig import Rig, pod_document, running_rig

KIND = "edgek.test/port"
NULL, ZERO = "/dev/null", "/dev/zero"
TWO = f"{KIND}=/dev/[nz][ue][lr][lo]"  # these two: every machine has them


def test_classes_are_counted_and_plain_files_are_none():
    devices = Devices((TWO, "edgek.test/none=/dev/no-such*", "edgek.test/file=/dev/shm"))
    assert {name: int(n) for name, n in devices.counts.items()} == {
        KIND: 2, "edgek.test/none": 0, "edgek.test/file": 0
    }  # fmt: skip


@pytest.mark.parametrize("line", ["", "x=/dev/null", "a/b", "a/b=/etc/passwd"])
def test_what_is_no_class(line):
    with pytest.raises(ValueError, match="expected example"):
        parse(line)


def test_a_device_has_one_container_until_its_pod_ends():
    devices = Devices((TWO,))
    assert devices.take("a", "main", {KIND: 1}) == (NULL,)
    assert devices.take("b", "main", {KIND: 1}) == (ZERO,)
    assert devices.take("b", "main", {KIND: 1}) == (ZERO,), "again, when it is restarted"
    with pytest.raises(Unavailable, match="wanted, 0 are free"):
        devices.take("c", "main", {KIND: 1})
    devices.release("a")
    assert devices.take("c", "main", {KIND: 1}) == (NULL,)
    assert devices.take("c", "other", {}) == ()
    devices.release("b", "other")
    with pytest.raises(Unavailable):
        devices.take("d", "main", {KIND: 1})
    devices.release("b", "main")
    assert devices.take("d", "main", {KIND: 1}) == (ZERO,)


async def test_plugging_in_and_out_is_heard():
    folder = Path("/dev/shm") / f"edgek-test-{uuid.uuid4().hex[:8]}"
    folder.mkdir()
    try:
        devices, changed = Devices((f"{KIND}={folder}/tty*",)), trio.Event()

        def heard() -> None:
            changed.set()

        async with trio.open_nursery() as nursery:
            await nursery.start(devices.run, heard)
            try:
                os.mknod(folder / "tty0", stat.S_IFCHR | 0o600, os.makedev(1, 3))
            except PermissionError:
                pytest.skip("needs root to make a device")
            with trio.fail_after(30):
                await changed.wait()
            assert int(devices.counts[KIND]) == 1
            changed = trio.Event()
            (folder / "tty0").unlink()
            with trio.fail_after(30):
                await changed.wait()
            assert int(devices.counts[KIND]) == 0
            nursery.cancel_scope.cancel()
    finally:
        shutil.rmtree(folder)


def wanting(name: str, count: str = "1"):
    return pod_document(name, container={"resources": {"limits": {KIND: count}}})


async def test_pods_get_theirs_and_a_new_agent_knows_whose_they_are(tmp_path, autojump_clock):
    rig = Rig(tmp_path, devices=(TWO,))
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(wanting("a"))
        await rig.until_phase("a", "Running")
        rig.stop()
        await rig.start(nursery)
        rig.create(wanting("b"))
        await rig.until_phase("b", "Running")
        given = {
            c.labels["io.edgek.pod"]: rig.runtime.payloads[c.id]["devices"]
            for c in rig.runtime.containers.values()
            if c.labels.get("io.edgek.container")
        }
        assert given == {"a": [{"path": NULL}], "b": [{"path": ZERO}]}
        nursery.cancel_scope.cancel()


async def test_a_pod_waits_for_a_device_that_another_has(tmp_path, autojump_clock):
    async with running_rig(tmp_path, devices=(TWO,)) as rig:
        job = wanting("a", "2")
        job["spec"]["restartPolicy"] = "Never"
        rig.create(job)
        await rig.until_phase("a", "Running")
        rig.create(wanting("b"))
        await rig.until(lambda: bool(rig.events("Failed")))
        assert "0 are free on this node" in rig.events("Failed")[0]
        rig.runtime.finish(rig.runtime.find("main").id, 0)
        await rig.until_phase("a", "Succeeded")
        await rig.until_phase("b", "Running")
