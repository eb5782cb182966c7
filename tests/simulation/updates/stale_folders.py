"""Failovers into the project's stale folders, from replicas that lie outside any grant.

    once   each replica is copied once, and so is each stale folder, before the one start
    trash  the stale folders' files are in the trash

The checks of `failovers.py` apply too.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.client.routes import projects
from edgek.cluster.cache import claims
from edgek.errors import Unavailable
from edgek.procedures.failover import homes
from edgek.procedures.homes import home
from edgek.storage.layout.on_disk import TRASH
from edgek.storage.local import room
from edgek.storage.worker import cp
from tests.simulation.cluster.stateful_trials import SEEN_S, expect
from tests.simulation.storage import drive, workers
from tests.simulation.storage.trials import PASS_S
from tests.simulation.updates import trials
from tests.simulation.updates.failovers import PROJECT, FailoverWorld
from tests.simulation.updates.world import CLAIMS, FIRST


def _leave_stale_folders(world: FailoverWorld) -> list[set[int]]:
    """Fail over, let the first host return as the spare, and kill the second. Return the writes in
    the first host's folders, of which the last is nowhere else."""
    world.write()
    world.kill(world.home)
    with mock.patch.object(homes, "prepare", return_value={PROJECT: (None, [])}):
        world.fail_over(world.home, world.spare)
    world.start(world.home)
    world.net.run(2 * PASS_S)
    world.home, world.spare = world.spare, world.home
    world.kill(world.home)
    return _in_folders(world)


def _in_folders(world: FailoverWorld) -> list[set[int]]:
    return [drive.read(world.spare.drive.real(f"{drive.FOLDERS}/{name}")) for name in CLAIMS]


def _on_folders(world: FailoverWorld) -> list[bool]:
    """Return for each claim whether its volume is a folder."""
    snapshot = world.spare.agent.snapshot
    every = snapshot.list(PersistentVolumeClaim)
    return [claims.volume_of(claim, snapshot).is_folder() for claim in every]


@contextmanager
def _with_login(node: str) -> Iterator[None]:
    """Stand in for the steps over SSH, which find the project's folder at its old path."""
    found = {"freeBytes": 1 << 40, "changedAt": {}}
    root = mock.Mock(node=node, path=drive.FOLDERS, found=found, lines=[], changed_at=dict)
    root.document.return_value = None
    with (
        mock.patch.object(projects, "recorded_files", return_value=mock.Mock(folder=root.path)),
        mock.patch.object(home, "reach"),
        mock.patch.object(home, "plan_from", return_value=root),
        mock.patch.object(home, "prepare", return_value=[]),
    ):
        yield


@contextmanager
def _counting_copies() -> Iterator[Counter[str]]:
    """Count each way in which a host copies a tree, except the passes of replicas."""
    copies = Counter[str]()
    run_job, duplicate = workers._Worker.run, cp.duplicate

    async def noting(worker: workers._Worker, job: dict) -> None:
        if job["do"] in ("put", "put_draft", "make_draft"):
            copies[job["do"]] += 1
        elif job["do"] == "receive" and not job["name"].startswith("replica-"):
            copies[job["name"].partition("-")[0]] += 1
        await run_job(worker, job)

    def duplicating(source: str, copy: str) -> None:
        copies["duplicate"] += 1
        duplicate(source, copy)

    with (
        mock.patch.object(workers._Worker, "run", noting),
        mock.patch.object(cp, "duplicate", duplicating),
    ):
        yield copies


def copied_once(world: FailoverWorld, accident: Callable | None = None, at: int = 0) -> int:
    """Return the number of steps."""
    stale = _leave_stale_folders(world)
    spare = world.spare
    steps = trials.plan_accident(world, accident, at)
    with _with_login(spare.name), _counting_copies() as copies:
        world.fail_over(world.home, spare)
        world.await_running(FIRST, spare)
        world.on_step = None
        world.net.run(trials.AWAY_S[-1] + SEEN_S)
    if accident is None:
        expect(copies == {"replaced": len(CLAIMS), "put": len(CLAIMS)}, f"once: {copies}")
        starts = [line for line in steps if line.startswith(f"{spare.name} runs ")]
        expect(len(starts) == 1, f"once: {starts}")
    expect(all(_on_folders(world)), "a claim has left its folder")
    trashed = [writes for _, writes in drive.contents(str(Path(spare.drive.volumes, TRASH)))]
    expect(all(writes in trashed for writes in stale), f"trash: it has {trashed}, not {stale}")
    world.end()
    return len(steps)


def without_room_in_the_trash(world: FailoverWorld) -> None:
    """The service does not wait for folders that cannot be saved, and those stay as they are."""
    stale = _leave_stale_folders(world)
    with (
        mock.patch.object(homes, "prepare", return_value={PROJECT: (None, [])}),
        mock.patch.object(room, "require", side_effect=Unavailable("it needs 1Gi")),
    ):
        world.fail_over(world.home, world.spare)
        world.await_running(FIRST, world.spare)
    expect(not any(_on_folders(world)), "a claim has gone into its folder")
    expect(_in_folders(world) == stale, "a stale folder was written")
    world.end()
