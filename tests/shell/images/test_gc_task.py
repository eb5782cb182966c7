"""Images are removed while the disk is too full, and the node says which ones it has."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio
import trio.testing

from edgek.config import Config
from edgek.host.facts.disk import Room
from edgek.host.facts.health import HealthRegistry
from edgek.host.runtime.model import Image
from edgek.images.gc import ReasonToKeep
from edgek.images.gc_task import LOOK_S, RETRY_S, ImageCollector
from tests.fakes.podman import FakeRuntime


class ImageDisk:
    """A disk of 100 bytes: 50 are somebody else's, and an image takes what it says."""

    def __init__(self, nursery: trio.Nursery) -> None:
        sizes = {"reg/a:1": 10, "reg/b:1": 15, "reg/c:1": 10, "localhost/own:1": 4}
        self.runtime = FakeRuntime({n: Image(f"id-{n}", size=s) for n, s in sizes.items()})
        self.board = HealthRegistry()
        self.in_use: set[str] = set()
        self.told: list[tuple[str, str]] = []
        config = Config(node_name="attic", image_age_min_s=0.0)
        self.needs: dict[str, ReasonToKeep] = {}
        self.others = 50
        self.care = ImageCollector(
            config,
            self.runtime,
            self.board,
            lambda: self.in_use,
            self.tell,
            self.read,
            needs=lambda _: self.needs,
        )

    def read(self, _: Path) -> Room:
        images = sum(image.size for image in self.runtime.local.values())
        return Room(100, 100 - self.others - images)

    def tell(self, type_: str, reason: str, message: str) -> None:
        self.told.append((reason, message))

    def names(self) -> list[str]:
        return [image.names[0] for image in self.board.images or ()]


@pytest.fixture
async def world(nursery: trio.Nursery) -> AsyncIterator[ImageDisk]:
    made = ImageDisk(nursery)
    yield made
    nursery.cancel_scope.cancel()


async def test_images_go_until_there_is_room(world, nursery, autojump_clock):
    world.in_use = {"id-reg/a:1"}
    nursery.start_soon(world.care.run)
    await trio.testing.wait_all_tasks_blocked()
    assert sorted(world.runtime.local) == ["localhost/own:1", "reg/a:1", "reg/c:1"]
    assert ("ImagesRemoved", "Removed unused images to free disk space: reg/b:1") in world.told
    assert world.names() == ["reg/a:1", "reg/c:1", "localhost/own:1"]


async def test_a_disk_with_room_costs_podman_nothing(world, nursery, autojump_clock):
    del world.runtime.local["reg/a:1"]
    nursery.start_soon(world.care.run)
    await trio.sleep(LOOK_S + 1)
    assert world.runtime.calls == ["images"], "once, to tell the node's status"
    world.care.changed()
    await trio.sleep(10 * RETRY_S)
    assert world.runtime.calls == ["images"]
    assert len(world.runtime.local) == 3


async def test_where_nothing_may_go_it_is_said_and_tried_again(world, nursery, autojump_clock):
    world.in_use = {f"id-{name}" for name in world.runtime.local}
    nursery.start_soon(world.care.run)
    await trio.testing.wait_all_tasks_blocked()
    assert len(world.runtime.local) == 4
    assert [reason for reason, _ in world.told] == ["FreeDiskSpaceFailed"]
    world.in_use = set()
    await trio.sleep(RETRY_S + LOOK_S + 1)
    assert len(world.runtime.local) < 4


async def test_a_runtime_that_is_away_is_asked_again(world, nursery, autojump_clock):
    world.runtime.unavailable()
    nursery.start_soon(world.care.run)
    await trio.sleep(1)
    world.runtime.recover()
    await trio.sleep(RETRY_S + LOOK_S + 1)
    assert "reg/a:1" not in world.names()


async def test_needed_images_stay_until_the_disk_is_short_and_essential_ones_even_then(
    world, nursery, autojump_clock
):
    world.needs = {
        "id-reg/a:1": ReasonToKeep(("CronJob default/upload",), is_essential=True),
        "id-reg/b:1": ReasonToKeep(("Deployment default/web",), is_essential=False),
        "id-reg/c:1": ReasonToKeep(("Deployment default/db",), is_essential=False),
    }
    nursery.start_soon(world.care.run)
    await trio.sleep(3 * RETRY_S)
    assert len(world.runtime.local) == 4

    world.others = 55
    await trio.sleep(3 * RETRY_S)
    assert sorted(world.runtime.local) == ["localhost/own:1", "reg/a:1", "reg/c:1"]
    (said,) = (message for reason, message in world.told if reason == "NeededImageRemoved")
    assert "reg/b:1" in said
    assert "Deployment default/web" in said

    world.others = 86
    world.care.changed()
    await trio.sleep(3 * RETRY_S)
    assert sorted(world.runtime.local) == ["localhost/own:1", "reg/a:1"]


async def test_an_image_that_one_workload_has_left_stays_for_another(world):
    image = next(each for each in await world.care.refresh() if each.id == "id-reg/a:1")
    world.needs = {image.id: ReasonToKeep(("CronJob default/upload",), is_essential=True)}
    await world.care.discard(image)
    assert "reg/a:1" in world.runtime.local
    world.needs = {}
    await world.care.discard(image)
    assert "reg/a:1" not in world.runtime.local
