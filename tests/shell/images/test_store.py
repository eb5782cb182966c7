"""Imported images: what pods get, and that the collector never takes one."""

from __future__ import annotations

import io

import pytest
import trio

from edgek.api.kinds.cronjob import CronJob
from edgek.errors import BadRequest, RuntimeUnavailable, Unavailable
from edgek.host.runtime.model import Image
from edgek.images.imported import FILE, Imported
from tests.shell.pods.images import create
from tests.support.pods import archives
from tests.support.pods.podman_rig import Rig, pod_document, running_rig

ALWAYS_FULL = {"image_gc_high_percent": 0, "image_gc_low_percent": 0, "image_age_min_s": 0.0}


async def load(rig: Rig, name: str, mark: str = "") -> str:
    rig.config.state_dir.mkdir(exist_ok=True)
    source = io.BytesIO(archives.docker(name, mark=mark, layer=b"layer"))

    async def receive() -> bytes:
        return source.read(1000)

    await rig.pods.images.load(receive, "")
    return next(i.id for n, i in rig.runtime.local.items() if n.endswith(name))


async def runs(rig: Rig, pod: str, image: str, policy: str = "Always") -> str:
    """The id of the image that a new pod gets."""
    rig.create(pod_document(pod, container={"image": image, "imagePullPolicy": policy}))
    await rig.until_phase(pod, "Running")
    return rig.status(pod).container_statuses[0].image_id


async def test_no_registry_is_asked_for_an_imported_image(tmp_path):
    async with running_rig(tmp_path) as rig:
        rig.runtime.remote["myapp"] = Image("a stranger's")
        built = await load(rig, "localhost/myapp:latest")
        assert await runs(rig, "a", "myapp") == built
        newer = await load(rig, "docker.io/library/myapp:latest")
        assert await runs(rig, "b", "myapp") == newer
        assert await runs(rig, "c", "localhost/myapp") == built
        assert not [call for call in rig.runtime.calls if call.startswith("pull")]


async def test_a_pod_stops_waiting_for_a_silent_registry(tmp_path):
    async with running_rig(tmp_path) as rig:
        rig.runtime.stalls["myapp:1"] = trio.Event()
        rig.create(pod_document("web", container={"image": "myapp:1"}))
        await rig.until(lambda: "pull myapp:1" in rig.runtime.calls)
        await load(rig, "myapp:1")
        await rig.until_phase("web", "Running")
        assert rig.events("Failed") == []


async def test_an_import_whose_answer_was_lost_is_not_collected_after_a_restart(tmp_path):
    async with running_rig(tmp_path, **ALWAYS_FULL) as rig, trio.open_nursery() as nursery:
        store = rig.runtime.load

        async def store_and_die(tar, names):
            await store(tar, names)
            raise RuntimeUnavailable("gone")

        rig.runtime.load = store_and_die
        with pytest.raises(RuntimeUnavailable):
            await load(rig, "reg.example/own:1")
        rig.stop()
        rig.runtime.local["reg.example/pulled:1"] = Image("pulled")
        await rig.start(nursery)
        await rig.until(lambda: bool(rig.events("ImagesRemoved")))
        assert "reg.example/own:1" in rig.runtime.local
        assert "reg.example/pulled:1" not in rig.runtime.local
        rig.stop()


async def test_a_failed_import_changes_nothing(tmp_path):
    async with running_rig(tmp_path) as rig:
        first = await load(rig, "reg.example/a:1")
        rig.runtime.refuse["load"] = "no space left on device"
        for name in ("reg.example/a:1", "reg.example/b:1"):
            with pytest.raises(BadRequest, match="no space left"):
                await load(rig, name, "other")
        del rig.runtime.refuse["load"]
        (rig.config.state_dir / f".{FILE}.new").mkdir()  # the list cannot be written
        with pytest.raises(Unavailable, match=FILE):
            await load(rig, "reg.example/c:1")
        assert Imported(rig.config.state_dir).names == ("reg.example/a:1",)
        assert [i.id for n, i in rig.runtime.local.items() if n.startswith("reg.")] == [first]


async def test_the_image_of_a_workload_without_a_pod_is_not_collected(tmp_path):
    pod = pod_document("", container={"image": "reg.example/nightly:1"}, restartPolicy="Never")
    spec = {"schedule": "@daily", "jobTemplate": {"spec": {"template": {"spec": pod["spec"]}}}}
    async with running_rig(tmp_path, **ALWAYS_FULL) as rig, trio.open_nursery() as nursery:
        rig.config.state_dir.mkdir()
        create(rig, "batch/v1", "CronJob", spec)
        await rig.until(lambda: rig.cache.snapshot.has(CronJob))
        rig.stop()
        rig.runtime.local["reg.example/nightly:1"] = Image("nightly")
        rig.runtime.local["reg.example/other:1"] = Image("other")
        await rig.start(nursery)
        await rig.until(lambda: "reg.example/other:1" not in rig.runtime.local)
        assert "reg.example/nightly:1" in rig.runtime.local
        rig.stop()
