"""A pod waits for its Job's inputs, says why, and mounts them read-only."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest
import trio

from edgek.api.kinds.pod_state import created_at
from edgek.controllers.settled import PATIENCE_S, SETTLING, UNSETTLED
from edgek.errors import Unavailable
from edgek.status.behaviours.registry import settled
from edgek.storage.inputs import retention
from edgek.storage.inputs.interface import InputsAway, InputsLost
from tests.shell.pods.helpers import mounted, volume
from tests.support.pods.podman_rig import IMAGE, Rig, pod_document, running_rig

DIGEST = "sha256:" + "ab" * 32


class FakeTrees:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.error: Exception | None = None
        self.is_slow = False
        self.asked: set[tuple[str, str]] = set()
        self.running = 0

    async def ensure(self, namespace, digest, progress):
        self.asked.add((namespace, digest))
        if self.error:
            raise self.error
        self.running += 1
        try:
            while self.is_slow:
                progress(1 << 20, 4 << 20)
                await trio.sleep(1)
        finally:
            self.running -= 1
        return self.folder


@pytest.fixture
def trees(tmp_path, monkeypatch):
    fake = FakeTrees(tmp_path / "tree")
    fake.folder.mkdir()
    monkeypatch.setattr("edgek.pods.inputs._trees", lambda _: fake)
    return fake


def reader(**spec):
    source = volume({"inputs": {"digest": DIGEST}})
    return pod_document("web", restartPolicy="Never", **source, **spec)


def waits(rig: Rig) -> str:
    states = (c.state.waiting for c in rig.status("web").container_statuses)
    return next((state.message or "" for state in states if state), "")


async def verdict_much_later(rig: Rig):
    await rig.until(lambda: rig.cache.snapshot.find(rig.pod("web").key) == rig.pod("web"))
    pod = rig.pod("web")
    return settled(pod, rig.cache.snapshot, created_at(pod) + 2 * PATIENCE_S)


async def test_every_mount_is_read_only_and_no_group_is_applied(tmp_path, trees, autojump_clock):
    document = reader(securityContext={"fsGroup": 2000})
    mounts = document["spec"]["containers"][0]["volumeMounts"]
    mounts[0]["readOnly"] = False
    mounts.append({"name": "v", "mountPath": "/part", "subPath": "data"})
    side = {"name": "side", "image": IMAGE, "restartPolicy": "Always", "volumeMounts": mounts}
    document["spec"]["initContainers"] = [side]
    async with running_rig(tmp_path) as rig:
        rig.create(document)
        await rig.until_phase("web", "Running")
        assert mounted(rig) == trees.folder
        assert trees.asked == {("default", DIGEST)}
        for name in ("side", "main"):
            made = rig.runtime.payloads[rig.runtime.find(name).id]["mounts"]
            options = {m["destination"]: m["options"] for m in made}
            assert "ro" in options["/v"]
            assert "ro" in options["/part"]
        assert {(asked["do"], asked["make"]) for asked in rig.root.asked} == {("bind", False)}


async def test_a_long_fetch_shows_its_progress_and_is_no_problem(tmp_path, trees, autojump_clock):
    trees.is_slow = True
    async with running_rig(tmp_path) as rig:
        rig.create(reader())
        await rig.until(lambda: " of " in waits(rig))
        verdict = await verdict_much_later(rig)
        assert (verdict.state, verdict.reason) == (SETTLING, "fetching its inputs: 1 MiB of 4 MiB")
        assert all(c.infra for c in rig.runtime.containers.values())
        trees.is_slow = False
        await rig.until_phase("web", "Running")


async def test_a_deletion_ends_the_fetch(tmp_path, trees, autojump_clock):
    trees.is_slow = True
    async with running_rig(tmp_path) as rig:
        rig.create(reader())
        await rig.until(lambda: trees.running == 1)
        rig.delete("web")
        await rig.until(lambda: rig.pod("web") is None)
        assert trees.running == 0


@pytest.mark.parametrize(
    ("error", "reason", "step"),
    [
        (InputsLost(), "no host has", "upload the same folder again"),
        (InputsAway(("bench2",)), "bench2", "bring a host that has its inputs back"),
        (Unavailable("no room"), "no room", "check its host"),
        (OSError(errno.EIO, "bad disk"), "bad disk", "check its host"),
    ],
)
async def test_a_pod_without_its_inputs_waits_and_heals(
    tmp_path, trees, autojump_clock, error, reason, step
):
    trees.error = error
    async with running_rig(tmp_path) as rig:
        rig.create(reader())
        await rig.until(lambda: reason in waits(rig))
        await trio.sleep(120)
        verdict = await verdict_much_later(rig)
        assert verdict.state == UNSETTLED
        assert reason in verdict.reason
        assert step in verdict.steps[0].sentence
        assert rig.status("web").phase == "Pending"
        assert len(rig.events("FailedMount")) == 1
        trees.error = None
        await rig.until_phase("web", "Running")
        assert rig.status("web").container_statuses[0].restart_count == 0


async def test_a_new_agent_leaves_the_container_alone(tmp_path, trees, autojump_clock):
    async with running_rig(tmp_path) as rig, trio.open_nursery() as nursery:
        rig.create(reader())
        await rig.until_phase("web", "Running")
        before = rig.runtime.find("main").id
        rig.stop()
        trees.error = InputsAway(("bench2",))
        await rig.start(nursery)
        await trio.sleep(120)
        assert rig.runtime.find("main").id == before
        assert rig.status("web").container_statuses[0].state.running
        rig.stop()


async def test_no_tree_is_collected_under_a_pod_that_the_store_has_lost(
    tmp_path, trees, autojump_clock
):
    def fate() -> retention.Fate:
        running = [worker.state.pod for worker in rig.pods.workers.values()]
        uses = retention.uses_of("default", rig.cache.snapshot, rig.config.node_name, running)
        tree = retention.Tree(digest=DIGEST, arrived_at=0.0, is_uploaded=False)
        return retention.decide([tree], uses, 2 * retention.NEWEST_S)[DIGEST].fate

    async with running_rig(tmp_path) as rig, trio.open_nursery() as nursery:
        assert fate() is retention.Fate.REMOVE
        rig.create(reader())
        await rig.until_phase("web", "Running")
        rig.stop()
        rig.store = Rig(tmp_path).store
        await rig.start(nursery)
        await rig.until(lambda: bool(rig.pods.quarantined()))
        assert fate() is retention.Fate.KEEP
        rig.stop()
