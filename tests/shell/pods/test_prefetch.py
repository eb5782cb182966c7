"""A node fetches the images that a pod's controller asks for, over a fake runtime."""

import trio

from edgek.api.workload import FETCHED, NEXT_IMAGES
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.host.runtime.model import Image
from tests.support.pods.podman_rig import pod_document, running_rig

NEW = "reg.example/app:2"


def ask(rig, request):
    pod = rig.pod("web")
    rig.store.commit_now(edit(pod, with_annotations(pod, {NEXT_IMAGES: request})))


def result(rig):
    return rig.pod("web").metadata.annotations.get(FETCHED, "")


async def test_a_failed_fetch_is_reported_and_retried(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        containers = dict(rig.runtime.containers)
        ask(rig, f"r2 secret=missing  nonsense Always= IfNotPresent={NEW}")
        await rig.until(lambda: result(rig))
        assert result(rig).startswith(f"r2 {NEW}: no such image")
        rig.runtime.remote[NEW] = Image("b" * 64)
        await rig.until(lambda: result(rig) == "r2")
        assert NEW in rig.runtime.local
        assert rig.runtime.containers == containers


async def test_a_withdrawn_request_ends_its_pull(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        rig.runtime.remote[NEW], rig.runtime.stalls[NEW] = Image("b" * 64), trio.Event()
        ask(rig, f"r2 IfNotPresent={NEW}")
        await rig.until(lambda: f"pull {NEW}" in rig.runtime.calls)
        ask(rig, None)
        await trio.sleep(5)
        rig.runtime.stalls[NEW].set()
        await trio.sleep(600)
        assert (result(rig), NEW in rig.runtime.local) == ("", False)
