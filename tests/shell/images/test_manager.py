"""Images that are brought here: shared, in turn, given up when the registry stalls."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio
import trio.testing

from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.model import Image
from edgek.images.imported import Imported
from edgek.images.manager import Images, ImageUnavailable
from edgek.images.pulls import ANSWER_S, QUIET_S, STALLED_S
from tests.fakes.podman import FakeRuntime

HERE = Image("sha256:here")


class PullingNode:
    def __init__(self, nursery: trio.Nursery, state: Path) -> None:
        self.runtime = FakeRuntime({"reg/here:1": HERE})
        self.images = Images(self.runtime, 2, Imported(state))
        self.nursery = nursery
        self.told: list[tuple[str, str]] = []
        self.got: dict[str, Image | str] = {}

    def offer(self, *names: str, stalls: bool = False) -> None:
        for name in names:
            self.runtime.remote[name] = Image(f"sha256:{name}", size=1234)
            if stalls:
                self.runtime.stalls[name] = trio.Event()

    def ask(self, name: str, policy: str = "IfNotPresent") -> trio.CancelScope:
        scope = trio.CancelScope()

        async def ensure() -> None:
            with scope:
                try:
                    self.got[name] = await self.images.ensure(name, policy, self.tell)
                except ImageUnavailable as error:
                    self.got[name] = f"{error.waiting_reason}: {error.message}"

        self.nursery.start_soon(ensure)
        return scope

    def tell(self, type_: str, reason: str, message: str) -> None:
        self.told.append((reason, message))

    def pulls(self) -> list[str]:
        return [c.removeprefix("pull ") for c in self.runtime.calls if c.startswith("pull ")]


@pytest.fixture
async def world(nursery: trio.Nursery, tmp_path: Path) -> AsyncIterator[PullingNode]:
    made = PullingNode(nursery, tmp_path)
    await nursery.start(made.images.run)
    yield made
    nursery.cancel_scope.cancel()


async def test_what_is_here_is_used_and_said(world, autojump_clock):
    world.ask("reg/here:1")
    await trio.testing.wait_all_tasks_blocked()
    assert world.got == {"reg/here:1": HERE}
    said = 'Container image "reg/here:1" already present on machine'
    assert world.told == [("Pulled", said)]


async def test_one_pull_serves_all_who_wait_and_says_how_long_it_took(world, autojump_clock):
    world.offer("reg/a:1", stalls=True)
    for _ in range(3):
        world.ask("reg/a:1")
    await trio.sleep(2)
    world.runtime.stalls["reg/a:1"].set()
    await trio.testing.wait_all_tasks_blocked()
    assert world.pulls() == ["reg/a:1"]
    assert [reason for reason, _ in world.told] == ["Pulling"] * 3 + ["Pulled"] * 3
    pattern = (
        r'Successfully pulled image "reg/a:1" in 2\.0\d\ds \(2\.0\d\ds including waiting\)\. '
        r"Image size: 1234 bytes\."
    )
    assert re.fullmatch(pattern, world.told[-1][1])


async def test_a_pull_ends_with_the_last_who_waits_for_it(world, autojump_clock):
    world.offer("reg/a:1", stalls=True)
    first, second = world.ask("reg/a:1"), world.ask("reg/a:1")
    await trio.testing.wait_all_tasks_blocked()
    first.cancel()
    await trio.testing.wait_all_tasks_blocked()
    assert world.pulls() == ["reg/a:1"]
    world.ask("reg/a:1")
    await trio.testing.wait_all_tasks_blocked()
    second.cancel()
    await trio.testing.wait_all_tasks_blocked()
    assert world.pulls() == ["reg/a:1"], "it goes on for the one who is left"


async def test_after_a_cancelled_pull_the_next_begins_anew(world, autojump_clock):
    world.offer("reg/a:1", stalls=True)
    only = world.ask("reg/a:1")
    await trio.testing.wait_all_tasks_blocked()
    only.cancel()
    world.ask("reg/a:1")
    await trio.testing.wait_all_tasks_blocked()
    world.runtime.stalls["reg/a:1"].set()
    await trio.testing.wait_all_tasks_blocked()
    assert world.pulls() == ["reg/a:1", "reg/a:1"]
    assert isinstance(world.got["reg/a:1"], Image)


async def test_pulls_take_turns_and_one_that_stalls_holds_up_nobody(world, autojump_clock):
    world.offer("reg/a:1", "reg/b:1", stalls=True)
    world.offer("reg/c:1", "reg/d:1")
    for name in ("reg/a:1", "reg/b:1", "reg/c:1", "reg/d:1"):
        world.ask(name)
        await trio.testing.wait_all_tasks_blocked()
    await trio.sleep(QUIET_S / 2)
    assert world.pulls() == ["reg/a:1", "reg/b:1"]
    await trio.sleep(QUIET_S)
    assert world.pulls() == ["reg/a:1", "reg/b:1", "reg/c:1", "reg/d:1"]
    assert set(world.got) == {"reg/c:1", "reg/d:1"}


async def test_a_pull_that_hears_nothing_is_given_up_and_says_so(world, autojump_clock):
    world.offer("reg/a:1", stalls=True)
    world.ask("reg/a:1")
    await trio.sleep(STALLED_S - 1)
    assert not world.got
    await trio.sleep(2)
    words = f"the registry sent nothing for {STALLED_S:g}s"
    words += " (hint: correct the image's name; if it is your own, run `edgek image push reg/a:1`"
    words += ", or run `edgek image import FILE`)"
    assert world.got == {"reg/a:1": f"ErrImagePull: {words}"}
    assert world.told[-1] == ("Failed", f'Failed to pull image "reg/a:1": {words}')


async def test_without_a_network_the_image_that_is_here_runs_soon(world, autojump_clock):
    """`Always` of a host that boots cut off: nobody refuses, nobody answers."""

    async def silence(reference, heard, who):
        await trio.sleep_forever()

    world.runtime.pull = silence
    world.ask("reg/here:1", "Always")
    await trio.sleep(ANSWER_S + 1)
    assert world.got == {"reg/here:1": HERE}
    assert world.told[-1][0] == "PullFailed"
    assert f"sent nothing for {ANSWER_S:g}s; using the local image" in world.told[-1][1]


async def test_unpacking_may_take_long(world, autojump_clock):
    world.offer("reg/a:1")
    pulled = trio.Event()

    async def pull(reference, heard, who):
        heard(True)
        heard(False)
        await trio.sleep(10 * STALLED_S)
        pulled.set()
        return world.runtime.remote[reference]

    world.runtime.pull = pull
    world.ask("reg/a:1")
    await pulled.wait()
    await trio.testing.wait_all_tasks_blocked()
    assert isinstance(world.got["reg/a:1"], Image)


async def test_who_may_have_an_image_is_asked_each_for_himself(tmp_path, autojump_clock):
    """Another pod's pull is no way around the registry."""
    wrong, right = Credentials("u", "wrong"), Credentials("u", "right")
    async with trio.open_nursery() as nursery:
        world = PullingNode(nursery, tmp_path)
        await nursery.start(world.images.run)
        world.offer("reg/locked:1", stalls=True)
        world.runtime.locked["reg/locked:1"] = right
        got: dict[str, str] = {}

        async def ensure(name: str, *known: Credentials) -> None:
            try:
                found = await world.images.ensure("reg/locked:1", "Always", world.tell, known)
                got[name] = found.id
            except ImageUnavailable as error:
                got[name] = error.waiting_reason

        nursery.start_soon(ensure, "both", wrong, right)
        nursery.start_soon(ensure, "nobody")
        await trio.testing.wait_all_tasks_blocked()
        world.runtime.stalls["reg/locked:1"].set()
        with trio.fail_after(60):
            while len(got) < 2:  # noqa: ASYNC110
                await trio.sleep(1)
        assert got == {"both": "sha256:reg/locked:1", "nobody": "ErrImagePull"}
        nursery.cancel_scope.cancel()
