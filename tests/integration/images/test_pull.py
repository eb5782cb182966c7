"""Images pulled by real rootless Podman from a registry on loopback."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
import trio

from edgek.images.pulls import STALLED_S
from tests.support.pods.podman_agent import running_agent
from tests.support.pods.podman_host import PodmanHost, root_archive
from tests.support.pods.podman_rig import pod_document
from tests.support.pods.registry import Registry

pytestmark = pytest.mark.podman
SLEEP = ["/bin/sleep", "1000"]


@pytest.fixture(scope="module")
def host() -> Iterator[PodmanHost]:
    with PodmanHost("pull") as made:
        yield made


@pytest.fixture
def registry(host: PodmanHost) -> Iterator[Registry]:
    names = ("team/web:1", "team/slow:1", "team/late:1", "team/once:1")
    with Registry(root_archive(), *names) as made:
        settings = host.home / ".config" / "containers" / "registries.conf"
        host.run("mkdir", "-p", str(settings.parent))
        settings.write_text(made.settings())
        yield made


def pod(name: str, image: str) -> dict[str, object]:
    return pod_document(name, container={"image": image, "command": SLEEP})


def is_here(host: PodmanHost, image: str) -> bool:
    """A listing fails while one of its images is being removed."""
    listed = host.podman("images", check=False)
    return "REPOSITORY" not in listed or image in listed


async def test_pods_get_their_images(host, registry):
    """One pull for two pods; a registry that stalls holds up nobody and is given up with its pod;
    what the registry refuses is said in its words, and healed by the next try."""
    registry.hold("team/slow")
    registry.refuse["team/late"] = (403, "not for you")
    settings = {"image_pulls_max": 2, "restart_backoff_s": 2.0}
    async with running_agent(host, **settings) as agent:
        web, slow, late = (f"{registry.address}/team/{n}:1" for n in ("web", "slow", "late"))
        for name, image in (("slow", slow), ("a", web), ("b", web), ("late", late)):
            await agent.tell(do="create", doc=pod(name, image))
        await agent.until_running("a")
        await agent.until_running("b")
        assert registry.pulls("team/web") == 1
        events = (await agent.tell(do="events"))["events"]
        assert any(
            e.startswith(f'Pulled Successfully pulled image "{web}" in ') and "Image size: 2" in e
            for e in events
        )

        await agent.until(lambda: agent.waiting("late") == "ImagePullBackOff")
        events = (await agent.tell(do="events"))["events"]
        assert any(e.startswith(f'Failed Failed to pull image "{late}": ') for e in events)
        assert f'BackOff Back-off pulling image "{late}"' in events
        del registry.refuse["team/late"]
        await agent.until_running("late")

        assert agent.phase("slow") == "Pending"
        await agent.tell(do="delete", name="slow", grace=0)
        await agent.until_gone("slow")
        registry.let_go("team/slow")
    assert "team/slow" not in host.podman("images"), "its pull ended with it"


@pytest.mark.long
async def test_a_rate_limit_is_named_although_podman_is_silent(host, registry):
    registry.refuse["team/late"] = (429, "slow down")
    async with running_agent(host) as agent:
        await agent.tell(do="create", doc=pod("limited", f"{registry.address}/team/late:1"))
        await trio.sleep(STALLED_S)
        await agent.until(lambda: agent.waiting("limited") == "ImagePullBackOff")
        events = (await agent.tell(do="events"))["events"]
        assert any("(HTTP 429), so pulls wait until" in e for e in events), "\n".join(
            events + registry.asked
        )
        await agent.tell(do="delete", name="limited", grace=0)
        await agent.until_gone("limited")


@pytest.mark.long
async def test_unused_images_go_when_the_disk_is_full(host, registry):
    """Every disk is fuller than 0 %."""
    settings = {"image_gc_high_percent": 0, "image_gc_low_percent": 0, "image_age_min_s": 0.0}
    async with running_agent(host, **settings) as agent:
        await agent.tell(do="create", doc=pod("once", f"{registry.address}/team/once:1"))
        await agent.until_running("once")
        assert "team/once" in host.podman("images")
        await agent.tell(do="delete", name="once", grace=0)
        await agent.until_gone("once")
        with trio.fail_after(60):
            while is_here(host, "team/once"):  # noqa: ASYNC110 (Podman tells nobody)
                await trio.sleep(0.5)
    assert "localhost/edgek-test" in host.podman("images"), "no registry could give it back"
