"""The replicas of a project, sent by real workers: their node has all of one pass, or none."""

import json
import shutil
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio
from attrs import evolve

from edgek.api.kinds.persistentvolumeclaim import INBOX
from edgek.controllers.storage import retention
from edgek.errors import Conflict, Unavailable
from edgek.storage.copies import workers
from edgek.storage.copies.interface import Stage
from edgek.storage.copies.staged import StagedCopies
from edgek.storage.layout import on_disk
from tests.integration.storage.copies.copying import FAR, pair, pytestmark  # noqa: F401
from tests.support.paths import FIXTURES

NAMES = ("replica-db", "replica-uploads")
SAMPLE = FIXTURES / "copies/staged.json"
MIB = 1 << 20
# A child keeps the worker's locked descriptor open, as a worker does that is slow to exit.
SLOW_EXIT = """
import fcntl, subprocess
def lock_and_share(fd, operation, flock=fcntl.flock):
    flock(fd, operation)
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
    if operation == fcntl.LOCK_EX:
        subprocess.run(["setsid", "--fork", "sleep", "10"], pass_fds=[fd], **streams)
fcntl.flock = lock_and_share
"""


class Project:
    """Two copies of one volume stand for those of two claims."""

    def __init__(self, pair):  # noqa: F811
        self.near = pair.near.copies
        self.far = pair.far.copies
        self.pair = pair
        self.copies = pair.far.rig.directory / on_disk.COPIES

    async def stage(self, point, names=NAMES, pause=nullcontext):
        (self.pair.source / "rows").write_text(point)
        stage = Stage(point, {"reason": f"spec of {point}"})
        return [
            await self.near.send(self.pair.volume, FAR, name, pause=pause, stage=stage)
            for name in names
        ]

    async def renew(self, point, names=NAMES):
        copies = await self.stage(point, names)
        await self.near.switch(FAR, names, point)
        return copies

    async def held(self):
        """Return the points of the complete copies, whose files and specs must agree."""
        points = []
        for copy in await self.far.list():
            assert (await self.far.path(copy.name) / "rows").read_text() == copy.point
            assert await self.far.spec_of(copy.name) == {"reason": f"spec of {copy.point}"}
            points.append(copy.point)
        return points

    def restart(self):
        self.far.staged = StagedCopies(self.pair.far.volumes)


@pytest.fixture
async def project(pair):  # noqa: F811
    return Project(pair)


async def test_the_previous_point_stays_until_the_next_is_whole(project):
    await project.renew("one")
    await project.stage("two", NAMES[:1])
    with pytest.raises(Conflict):
        await project.near.switch(FAR, NAMES, "two")
    await project.stage("two", NAMES[1:])
    project.restart()
    assert await project.held() == ["one", "one"]
    await project.renew("three")
    assert await project.held() == ["three", "three"]


async def test_copies_that_are_no_point_are_continued_as_one(project):
    """Releases up to 2026.12.3 sent each replica by itself."""
    (project.pair.source / "stays").write_text("the same")
    for name in NAMES:
        await project.near.send(project.pair.volume, FAR, name, pause=nullcontext)
    files = [await project.far.path(name) / "stays" for name in NAMES]
    inodes = [file.stat().st_ino for file in files]
    await project.stage("one")
    assert [copy.point for copy in await project.far.list()] == ["", ""]

    await project.near.switch(FAR, NAMES, "one")
    assert await project.held() == ["one", "one"]
    assert [(await project.far.path(name) / "stays").stat().st_ino for name in NAMES] == inodes


async def test_an_unchanged_copy_is_only_staged_when_another_has_changed(project):
    await project.renew("one")
    await trio.sleep(0.1)  # A file that has just changed is listed differently.

    async def send(name, point, skips):
        stage = Stage(point, {}, skips)
        return await project.near.send(
            project.pair.volume, FAR, name, pause=nullcontext, stage=stage
        )

    await send(NAMES[0], "two", False)
    await project.near.switch(FAR, NAMES[:1], "two")
    skipped = await send(NAMES[0], "three", True)
    assert skipped.same_as == "two"
    assert not list(project.copies.glob(f"*/{on_disk.STAGED_RECORD}"))
    changed = await send(NAMES[1], "three", True)  # It has another spec.
    with pytest.raises(Conflict):
        await project.near.switch(FAR, NAMES, "three", [evolve(skipped, same_as="one")])
    await project.near.switch(FAR, NAMES, "three", [skipped])
    held = [(copy.point, copy.taken_at) for copy in await project.far.list()]
    assert held == [("three", skipped.taken_at), ("three", changed.taken_at)]


async def test_a_pass_waits_for_a_keeper_that_has_just_booted(project, monkeypatch):
    context = project.far._context
    pause = context.config.state_dir.parent / "libpod/tmp/pause.pid"
    hidden = pause.rename(pause.with_name("hidden"))

    async def start_podman():
        hidden.rename(pause)

    booting = SimpleNamespace(adopted=SimpleNamespace(wait=start_podman))
    monkeypatch.setattr(project.far, "_context", evolve(context, pods=booting))
    (copy,) = await project.stage("one", NAMES[:1])
    assert copy.point == "one"


@pytest.mark.long
async def test_a_switch_that_was_cut_short_is_finished_before_the_next_pass(project):
    await project.renew("one")
    await project.stage("two")
    on_disk.switch_copies(str(project.pair.far.rig.directory), {NAMES[0]: "two"})
    project.restart()
    await project.stage("three", NAMES[1:])
    assert await project.held() == ["two", "two"]


@pytest.mark.long
async def test_a_late_switch_is_refused_once_a_copy_is_sent_anew(project):
    await project.renew("one")
    await project.stage("two")
    await project.far.staged.expect(NAMES[1], "three")  # Its worker is about to start.
    with pytest.raises(Conflict):
        await project.near.switch(FAR, NAMES, "two")
    assert await project.held() == ["one", "one"]


@pytest.mark.long
async def test_a_point_in_use_is_not_renewed(project):
    await project.renew("one")
    await project.stage("two")
    async with project.far.kept(NAMES):
        with pytest.raises(Conflict, match="used for a recovery"):
            await project.near.switch(FAR, NAMES, "two")
        with pytest.raises(Conflict, match="used for a recovery"):
            await project.near.send(project.pair.volume, FAR, NAMES[0], pause=nullcontext)
        assert await project.held() == ["one", "one"]


@pytest.mark.long
async def test_a_claim_that_fails_leaves_the_whole_point(project):
    def cannot_freeze():
        raise Unavailable("its pod cannot be frozen")

    await project.renew("one")
    await project.stage("two", NAMES[:1])
    with pytest.raises(Unavailable, match="cannot be frozen"):
        await project.stage("two", NAMES[1:], pause=cannot_freeze)
    assert (project.copies / NAMES[1] / "2").is_dir(), "its next generation was begun"
    with pytest.raises(Conflict):
        await project.near.switch(FAR, NAMES, "two")
    assert await project.held() == ["one", "one"]


@pytest.mark.long
async def test_a_staged_pass_writes_what_changed_and_is_resumed(project):
    big = project.pair.source / "big"
    big.write_bytes(bytes(range(256)) * (20 * MIB // 256))
    written = []
    for number in range(4):
        with big.open("r+b") as file:
            file.seek(number * MIB)
            file.write(b"changed")
        await project.stage("abandoned", NAMES[:1])
        written += (copy.written_bytes for copy in await project.stage("again", NAMES[:1]))
        await project.renew(f"point {number}", NAMES[:1])
        assert (await project.far.path(NAMES[0]) / "big").read_bytes() == big.read_bytes()
    assert max(written) < MIB
    with big.open("r+b") as file:
        file.write(b"once more")
    (copy,) = await project.renew("last", NAMES[:1])
    assert copy.written_bytes < MIB
    generations = [path for path in (project.copies / NAMES[0]).iterdir() if path.name.isdigit()]
    assert len(generations) == 2


@pytest.mark.long
@pytest.mark.parametrize("is_inbox", [False, True])
async def test_an_emptied_claim_keeps_its_copy_unless_it_is_an_inbox(
    project, monkeypatch, is_inbox
):
    claim = retention.claim_with(project.pair.volume.claim_uid(), project.near._context.snapshot)
    marked = evolve(claim, metadata=evolve(claim.metadata, annotations={INBOX: "true"}))
    monkeypatch.setattr(retention, "claim_with", lambda *_: marked if is_inbox else claim)
    scans = [project.pair.source / f"scan{number}" for number in range(5)]
    for scan in scans:
        scan.write_text("page")
    await project.renew("one", NAMES[:1])
    for scan in scans:
        scan.unlink()
    monkeypatch.setattr(workers, "_START", SLOW_EXIT + workers._START)
    await project.renew("two", NAMES[:1])
    assert await project.held() == ["two"]
    kept = list((project.pair.far.rig.directory / on_disk.TRASH).glob("*/scan*"))
    assert len(kept) == (0 if is_inbox else 5)


def test_a_stored_staged_record_is_read(tmp_path):
    record = json.loads(SAMPLE.read_text())
    place = tmp_path / on_disk.COPIES / record["name"]
    (place / str(record["generation"]) / "data").mkdir(parents=True)
    shutil.copy(SAMPLE, place)
    staged = on_disk.copies_and_staged(str(tmp_path))["staged"]
    on_disk.switch_copies(str(tmp_path), staged)
    assert on_disk.copies(str(tmp_path)) == {record["name"]: record}
