"""Containers stop in the reverse order of their dependencies, and resume in that order."""

from __future__ import annotations

from signal import SIGKILL, SIGTERM

import pytest
import trio

from edgek.api.podspec.options import COMPOSE_SERVICE, DEPENDS_ON
from edgek.controllers.runtime.writes import delete
from edgek.pods.dependency_waits import RESUME_WAIT_S
from edgek.storage.obstacles import Obstacle
from edgek.storage.task import Storage
from tests.shell.pods.helpers import WORDS, running
from tests.support.pods.podman_rig import Rig, pod_document, running_rig

CHAIN = {"db": "", "app": "db", "web": "app"}
GRACE_S = 40


async def start(rig: Rig, needs: dict[str, str]) -> None:
    """Run a pod for each service. They ignore the stop signal."""
    for name, needed in needs.items():
        container = {"name": name, "command": ["/bin/ignore-term"]}
        doc = pod_document(name, container=container, terminationGracePeriodSeconds=GRACE_S)
        if needed:
            doc["metadata"]["annotations"] = {DEPENDS_ON: f"{name}:{needed}=started"}
        rig.create(doc)
        await rig.until_phase(name, "Running")
    await trio.sleep(1)  # The cache follows the store.


def hold(monkeypatch, rig: Rig, obstacle: Obstacle, names=CHAIN) -> None:
    """Let storage put an obstacle in the way of the named pods."""
    obstacles = dict.fromkeys(names, obstacle)
    monkeypatch.setattr(
        Storage, "obstacle", lambda _, pod, rivals: obstacles.get(pod.key.name, Obstacle())
    )
    for worker in rig.pods.workers.values():
        worker.wake()


def signals(rig: Rig) -> list[int]:
    return [number for _, _, number in rig.runtime.signals]


@pytest.mark.parametrize("cause", ["deletion", "shutdown", "restore"])
async def test_each_gets_its_whole_grace_after_its_dependents(
    tmp_path, autojump_clock, monkeypatch, cause
):
    async with running_rig(tmp_path) as rig, trio.open_nursery() as nursery:
        await start(rig, CHAIN)
        if cause == "shutdown":
            nursery.start_soon(rig.pods.close, WORDS, 600.0)
        elif cause == "restore":
            hold(monkeypatch, rig, Obstacle(stop="restored"))
        else:
            for name in reversed(CHAIN):
                rig.delete(name, GRACE_S)
        await trio.sleep(GRACE_S - 1)
        for left in ({"db", "app", "web"}, {"db", "app"}, {"db"}, set()):
            assert running(rig) == left
            await trio.sleep(GRACE_S)
        assert signals(rig) == [SIGTERM, SIGKILL] * 3


async def test_a_dependent_that_stays_delays_nothing(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        await start(rig, CHAIN)
        rig.delete("db", GRACE_S)
        await trio.sleep(1)
        assert signals(rig) == [SIGTERM]


async def test_a_service_without_grace_keeps_its_pod_until_it_is_killed(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        doc = pod_document("db", terminationGracePeriodSeconds=0)
        doc["metadata"]["labels"] = {COMPOSE_SERVICE: "db"}
        rig.create(doc)
        await rig.until_phase("db", "Running")
        rig.store.commit_now([delete(rig.pod("db"))])
        await rig.until(lambda: rig.pod("db") is None)
        assert not running(rig)
        assert signals(rig) == [SIGKILL]


async def test_a_promotion_ends_the_wait(tmp_path, autojump_clock, monkeypatch):
    async with running_rig(tmp_path) as rig:
        await start(rig, CHAIN)
        hold(monkeypatch, rig, Obstacle(stop="restored"))
        await trio.sleep(1)
        assert signals(rig) == [SIGTERM]
        hold(monkeypatch, rig, Obstacle(stop="switched", is_urgent=True))
        await trio.sleep(1)
        assert signals(rig) == [SIGTERM] * 3


async def test_a_short_shutdown_still_signals_all(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        await start(rig, CHAIN)
        await rig.pods.close(WORDS, 10.0)
        assert signals(rig) == [SIGTERM] * 3


@pytest.mark.parametrize("database", ["starts", "is stopped", "never starts"])
async def test_after_a_reboot_a_service_waits_but_not_for_ever(
    tmp_path, autojump_clock, monkeypatch, database
):
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        await start(rig, {"db": "", "app": "db"})
        await rig.pods.close(WORDS, 600.0)
        await trio.sleep(1)
        hold(monkeypatch, rig, Obstacle(unheard="its disk is late"), ["db"])
        rig.stop()
        await rig.start(nursery)
        await trio.sleep(60)
        assert not running(rig)
        if database == "starts":
            hold(monkeypatch, rig, Obstacle())
        elif database == "is stopped":
            rig.delete("db", GRACE_S)
        else:
            await trio.sleep(RESUME_WAIT_S - 60)
        await trio.sleep(5)
        assert "app" in running(rig)
        nursery.cancel_scope.cancel()
