"""A person answers a command's question only after the agent has dropped its idle connection."""

import os
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from edgek.api.kinds.storageclass import BUILT_IN
from edgek.api.meta import ObjectKey
from edgek.api.stored import update_record
from edgek.api.stored.group_record import PROBATION, UNDO, Group
from edgek.api.stored.update_record import Update
from edgek.storage.layout.records import Entry
from tests.support.server.command import COMMAND, Edgek
from tests.support.server.rolekit import cluster, workload
from tests.support.server.stored_points import HISTORY, as_agent, point

pytestmark = pytest.mark.real_clock

IDLE_S = 1.0
WEB = ObjectKey("Deployment", "shop", "web")


@asynccontextmanager
async def answered_late(edgek, *words, prompt=b"[y/n]", answer=b"y"):
    """Run a command on a terminal, and answer once the agent has closed its connections."""
    keyboard, terminal = os.openpty()
    process = await trio.lowlevel.open_process(
        [*COMMAND, *words], stdin=terminal, stdout=terminal, stderr=terminal, env=edgek.environment
    )
    try:
        shown = b""
        with trio.move_on_after(60):
            while prompt not in shown.lower():
                await trio.lowlevel.wait_readable(keyboard)
                shown += os.read(keyboard, 4096)
        assert prompt in shown.lower(), shown.decode()
        await eventually(lambda: not edgek.world.server.counts()["connections"])
        os.write(keyboard, answer + b"\n")
        yield process
    finally:
        process.kill()
        await process.wait()
        os.close(keyboard)
        os.close(terminal)


async def eventually(condition):
    with trio.fail_after(30):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.02)


async def test_delete_point(tmp_path):
    async with cluster(idle_timeout_s=IDLE_S) as it:
        await as_agent(it, HISTORY, point())
        words = "project", "delete-point", "shop", "monday"
        async with answered_late(Edgek(it.world, tmp_path), *words) as process:
            assert await process.wait() == 0
        stored = it.world.store.get(ObjectKey("RestorePoint", "shop", "monday"))
        assert stored is None or "deletionTimestamp" in stored["metadata"]


class Trash:
    """A node's volumes, of which there is only an orphaned directory."""

    def __init__(self):
        self.purged = []
        self.snapshots = SimpleNamespace(kept=self.trash)

    async def get(self):
        return self

    async def trash(self):
        return []

    async def orphans(self):
        top = Path("/volumes")
        fields = {"claim": None, "volume": None, "seconds_left": None}
        return [Entry(name="pvc-a", directory=top, path=top / "pvc-a", **fields)]

    async def purge(self, _directory, name):
        self.purged.append(name)

    def here(self):
        return []

    def classes(self):
        return BUILT_IN

    def directories(self):
        return {"/volumes": False}


async def test_volume_purge(tmp_path):
    trash = Trash()
    async with (
        cluster(idle_timeout_s=IDLE_S, volumes=trash.get) as it,
        answered_late(Edgek(it.world, tmp_path), "volume", "purge", "pvc-a") as process,
    ):
        assert await process.wait() == 0
    assert trash.purged == ["pvc-a"]


async def test_rollout_undo(tmp_path):
    group = Group(policy="p", phase=PROBATION, leader="n1", claims=("a",), snapshot="s")
    record = Update(number=1, state=update_record.PROBATION, since=0, group=group).text()
    web = workload("Deployment", "web")
    web["metadata"]["annotations"] = {f"{update_record.PREFIX}n1": record}
    async with cluster(idle_timeout_s=IDLE_S) as it:
        await as_agent(it, web)

        def is_asked_for():
            return UNDO in it.world.store.get(WEB)["metadata"]["annotations"]

        words = "rollout", "undo", "deploy/web", "-n", "shop", "--with-data"
        async with answered_late(Edgek(it.world, tmp_path), *words) as process:
            await eventually(lambda: is_asked_for() or process.poll() is not None)
        assert is_asked_for()


async def test_up_with_a_point_that_would_lack_a_folder(tmp_path):
    def write(image):
        service = f"{{image: '{image}', volumes: ['{tmp_path}/data:/data']}}"
        file.write_text(f"name: shop\nservices: {{web: {service}}}")

    def is_applied():
        spec = it.world.store.get(WEB)["spec"]["template"]["spec"]
        return spec["containers"][0]["image"] == "app:2"

    file = tmp_path / "compose.yaml"
    async with cluster(idle_timeout_s=IDLE_S) as it:
        edgek = Edgek(it.world, tmp_path)
        write("app:1")
        await edgek("apply", "-f", file)
        await as_agent(it, HISTORY)
        write("app:2")
        async with answered_late(
            edgek, "compose", "-f", file, "up", "-d", prompt=b"which?", answer=b"l"
        ) as process:
            await eventually(lambda: is_applied() or process.poll() is not None)
        assert is_applied()
