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
        self.care = ImageCollector(
            config, self.runtime, self.board, lambda: self.in_use, self.tell, self.read
        )

    def read(self, _: Path) -> Room:
        return Room(100, 50 - sum(image.size for image in self.runtime.local.values()))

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
