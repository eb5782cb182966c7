"""A node short of memory ends the pod that takes the most, and leaves the others."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
import trio

from tests.support.pods.podman_agent import running_agent
from tests.support.pods.podman_host import IMAGE, PodmanHost
from tests.support.pods.podman_rig import pod_document

pytestmark = pytest.mark.podman
ALL = 1 << 50  # no machine has so much left: pods go one by one
# 16 MiB. The last command is another than sleep, or the shell would become it and forget them.
HOG = "a=16byteslongitis_; while [ ${#a} -lt 16000000 ]; do a=$a$a; done; sleep 1000; :"


@pytest.fixture(scope="module")
def host() -> Iterator[PodmanHost]:
    with PodmanHost("pressure") as made:
        yield made


def pod(name: str, command: str) -> dict[str, object]:
    argv = ["/bin/sh", "-c", f"trap : TERM; {command}"]
    container = {"image": IMAGE, "command": argv}
    return pod_document(name, container=container, terminationGracePeriodSeconds=2)


@pytest.mark.long
async def test_the_greatest_goes_first(host):
    async with running_agent(host) as agent:
        for name, command in (("small", "sleep 1000"), ("hog", HOG)):
            await agent.tell(do="create", doc=pod(name, command))
            await agent.until_running(name)
        used: dict[str, int] = {}
        with trio.fail_after(60):
            while used.get("hog", 0) <= used.get("small", 0) + (8 << 20):
                pods = (await agent.tell(do="usage"))["pods"]
                used = {name: pod["main"]["memory"] for name, pod in pods.items()}
        await agent.kill()
    async with running_agent(host, memory_available_min_bytes=ALL) as agent:
        await agent.until(lambda: agent.phase("hog") == "Failed")
        assert agent.phase("small") != "Failed", "one at a time"
        status = agent.status["hog"]
        assert status["reason"] == "Evicted"
        assert "low on resource: memory" in status["message"]
        with trio.fail_after(60):
            running = {"hog/main"}
            while "hog/main" in running:
                running = set((await agent.tell(do="report"))["running"])
