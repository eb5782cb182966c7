"""The agents repeat a last pass that was not in the real pause, and commit only one that was."""

import json
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from edgek.errors import Unavailable
from edgek.storage.copies import point_snapshots, together, workers
from edgek.storage.copies.interface import Stage
from edgek.storage.layout import on_disk
from edgek.storage.worker import wire
from tests.integration.storage.copies.copying import FAR, fill, pair, pytestmark  # noqa: F401
from tests.integration.storage.copies.point_project import Project
from tests.support import release
from tests.support.pods.podman_rig import NODE

NAMES = ["replica-db", "replica-uploads"]
# The arguments of the job that the agent of 2026.12.6 gives its worker, apart from `version`
RELEASED = (
    "do directory name record source pauses verify moved guarded basis is_inbox skips_unchanged "
    "confirmed"
)
LOGS_WALKS = """
from edgek.storage.worker import listing
import os
def walk(walker, top, *rest, real=listing.Walker.walk, log=os.open({log!r}, os.O_WRONLY | os.O_APPEND)):
    os.write(log, b"." if top == listing.ROOT else b"")
    return real(walker, top, *rest)
listing.Walker.walk = walk
"""  # noqa: E501


class Transfers:
    """Two copies of one volume stand for those of two claims."""

    def __init__(self, pair, log):  # noqa: F811
        self.pair = pair
        self.log = log
        self.released_receiver = ""  # the folder of its code

    def command(self, real, do, **job):
        *start, code, location, text = real(do, **job)
        if do == "send":
            code = code.replace("; main()", f"\n{LOGS_WALKS.format(log=str(self.log))}\nmain()")
        elif do == "receive" and self.released_receiver:
            location = self.released_receiver
            known = {
                key: value for key, value in json.loads(text).items() if key in RELEASED.split()
            }
            text = json.dumps(known | {"version": wire.VERSION})
        return [*start, code, location, text]

    def walks(self):
        return len(self.log.read_text())

    async def run(self, pause, node=FAR, **options):
        async def send(name, pause):
            await self.pair.near.copies.send(self.pair.volume, node, name, pause=pause, **options)

        await together.copy([partial(send, name) for name in NAMES], pause, keeps_fresh=True)


@pytest.fixture
def transfers(pair, tmp_path, monkeypatch):  # noqa: F811
    fill(pair.source)
    (log := tmp_path / "walks").touch()
    transfers = Transfers(pair, log)
    command = partial(transfers.command, workers.worker_command)
    monkeypatch.setattr(workers, "worker_command", command)
    monkeypatch.setattr(together, "STALE_S", -1)  # Each has waited too long for the other.
    return transfers


def timed_first(source, meanwhile=trio.lowlevel.checkpoint):
    async def pause(passes):
        (source / "dir").rename(source / "renamed")
        await passes.again()
        await meanwhile()
        (source / "renamed/file").write_text("in the pause")
        await passes.run()
        (source / "renamed/file").write_text("after the pause")
        return True

    return pause


async def contents(side):
    return [(await side.copies.path(name) / "link").read_text() for name in NAMES]


@pytest.mark.parametrize("node", [FAR, NODE])
async def test_each_walks_once_and_stores_nothing_before_the_real_pause(transfers, node):
    side = transfers.pair.far if node == FAR else transfers.pair.near

    async def has_no_copy():
        assert await side.copies.list() == []

    await transfers.run(timed_first(transfers.pair.source, has_no_copy), node)
    assert await contents(side) == ["in the pause"] * 2
    assert transfers.walks() == len(NAMES)


@pytest.mark.skipif(not release.is_available(), reason="the git history is missing")
async def test_the_releases_receiver_stages_each_pass_and_ends_with_the_paused_one(
    transfers, tmp_path
):
    (code := tmp_path / "release").mkdir()
    release.export(release.LAST, code)
    transfers.released_receiver = str(code)
    far = transfers.pair.far

    async def has_no_copy():
        assert await far.copies.list() == []

    await transfers.run(timed_first(transfers.pair.source, has_no_copy), stage=Stage("one", {}))
    await transfers.pair.near.copies.switch(FAR, NAMES, "one")
    assert await contents(far) == ["in the pause"] * 2
    assert transfers.walks() == 4 * len(NAMES)
    assert not list((far.rig.directory / on_disk.COPIES).glob(f"*/{on_disk.STAGED_RECORD}"))


async def test_a_point_whose_freeze_runs_out_stops_its_pods_and_walks_once(transfers, monkeypatch):
    source = transfers.pair.source

    @asynccontextmanager
    async def runs_out(*_, **__):
        yield
        (source / "dir/file").write_text("after the freeze")
        raise Unavailable("the limit has passed")

    monkeypatch.setattr(point_snapshots, "freeze_project", runs_out)
    project = Project(transfers.pair)
    assert (await project.take("one", stops=lambda _: False)).atomic
    assert project.tree(await project.path("one")) == project.tree(source)
    assert ((source / "link").read_text(), project.was_held) == ("after the freeze", True)
    assert transfers.walks() == 1
