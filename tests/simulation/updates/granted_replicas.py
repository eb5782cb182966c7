"""Failovers of a project whose replicas lie in its folders' grant on the spare.

    renamed    each folder is the very directory that its replica had, and nothing is copied
    once       each replica is checked once, and the service starts once, unless an accident comes

The checks of `failovers.py` apply too. A simulated grant's view is the granted folder itself.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

from edgek.api import levels
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.cluster.cache import claims
from edgek.host.mounts.folders import REPLICAS, Folder
from edgek.storage.layout.on_disk import COPIES, MARKER, TRASH
from tests.simulation.cluster import volumes
from tests.simulation.cluster.agent import Machine
from tests.simulation.cluster.stateful_trials import SEEN_S, expect
from tests.simulation.storage import drive, workers
from tests.simulation.storage.trials import PASS_S
from tests.simulation.updates import failovers, trials
from tests.simulation.updates.failovers import FailoverWorld
from tests.simulation.updates.world import CLAIMS, FIRST

GRANT = Folder(Path(drive.FOLDERS), 0, (0,), (0,), "/", keeps_owners=True, has_replicas=True)


def run(seed: int, site: str, trial: Callable, *arguments: object) -> str:
    with (
        mock.patch.object(Folder, "view", lambda folder, _: folder.path),
        mock.patch.object(Folder, "is_mounted", return_value=True),
        mock.patch.object(volumes.Store, "level", levels.LEVEL, create=True),
    ):
        return failovers.run(seed, site, trial, *arguments)


def _directory(machine: Machine) -> Path:
    return Path(machine.drive.real(drive.FOLDERS), REPLICAS)


def _grant(world: FailoverWorld, machine: Machine) -> None:
    """Do what `edgek protect --replicas` has root do."""
    (_directory(machine) / MARKER).mkdir(parents=True)
    machine.grants = (GRANT.grant(),)
    if machine.agent:
        world.stop(machine, power=False)
    world.start(machine)


def _replicas_in(directory: Path | str) -> list[Path]:
    return sorted(Path(directory, COPIES).glob("replica-*/[0-9]*/data"))


def _await_relocation(world: FailoverWorld, machine: Machine) -> None:
    def is_done() -> bool:
        inside = _replicas_in(_directory(machine))
        return len(inside) == len(CLAIMS) and not _replicas_in(machine.drive.volumes)

    world.net.run(20 * PASS_S, until=is_done)
    expect(is_done(), f"the replicas are in {_replicas_in(machine.drive.volumes)}")
    world.net.run(PASS_S)


def _prepare(world: FailoverWorld) -> None:
    _grant(world, world.spare)
    _await_relocation(world, world.spare)


@contextmanager
def _only_renaming(world: FailoverWorld, machine: Machine) -> Iterator[list[str]]:
    """Check that the block makes the machine's replicas its folders. Yield the workers' jobs."""
    jobs = list[str]()
    run_job = workers._Worker.run

    async def noting(worker: workers._Worker, job: dict) -> None:
        if worker._drive is machine.drive:
            jobs.append(job["do"])
        await run_job(worker, job)

    complete = (data for data in _replicas_in(_directory(machine)) if _is_complete(data))
    inodes = {data.stat().st_ino for data in complete}
    with mock.patch.object(workers._Worker, "run", noting):
        yield jobs
    folders = (machine.drive.real(f"{drive.FOLDERS}/{name}") for name in CLAIMS)
    found = {os.stat(folder).st_ino for folder in folders if os.path.isdir(folder)}
    expect(found == inodes, "renamed: the folders are not the replicas")
    expect(not {"put", "put_draft", "duplicate"}.intersection(jobs), f"renamed: it runs {jobs}")
    snapshot = machine.agent.snapshot
    for claim in snapshot.list(PersistentVolumeClaim):
        expect(claims.volume_of(claim, snapshot).is_folder(), f"{claim.key} has left its folder")


def _is_complete(data: Path) -> bool:
    return workers.complete(str(data.parents[1])) == str(data.parent)


def renamed(world: FailoverWorld, accident: Callable | None = None, at: int = 0) -> int:
    """Return the number of steps."""
    _prepare(world)
    world.kill(world.home)
    steps = trials.plan_accident(world, accident, at)
    with _only_renaming(world, world.spare) as jobs:
        world.fail_over(world.home, world.spare)
        world.await_running(FIRST, world.spare)
        world.on_step = None
        world.net.run(trials.AWAY_S[-1] + SEEN_S)
    if accident is None:
        expect(jobs.count("damage") == len(CLAIMS), f"once: it runs {jobs}")
        starts = [line for line in steps if line.startswith(f"{world.spare.name} runs ")]
        expect(len(starts) == 1, f"once: {starts}")
    world.end()
    return len(steps)


def renamed_by_itself(world: FailoverWorld) -> None:
    _prepare(world)
    world.stop(world.home, power=True)
    with _only_renaming(world, world.spare):
        world.net.run(2 * PASS_S, until=lambda: bool(world.spare.containers))
        world.await_running(FIRST, world.spare)
    world.end()


def over_a_stale_folder(world: FailoverWorld, accident: Callable | None = None, at: int = 0) -> int:
    """The project fails over there and back. Its first lost writes are then in the trash."""
    home, spare = world.home, world.spare
    _prepare(world)
    world.write()
    world.kill(home)
    stale = [drive.read(home.drive.real(f"{drive.FOLDERS}/{name}")) for name in CLAIMS]
    world.fail_over(home, spare)
    _grant(world, home)
    _await_relocation(world, home)
    world.kill(spare)
    steps = trials.plan_accident(world, accident, at)
    with _only_renaming(world, home):
        world.fail_over(spare, home)
        world.await_running(FIRST, home)
        world.on_step = None
        world.net.run(trials.AWAY_S[-1] + SEEN_S)
    trashed = [writes for _, writes in drive.contents(str(_directory(home) / TRASH))]
    expect(all(writes in trashed for writes in stale), f"the trash has {trashed}, not {stale}")
    world.home, world.spare = spare, home
    world.end()
    return len(steps)


def beside_other_files(world: FailoverWorld) -> None:
    """A folder that has a stranger's file keeps it, and the project runs in ordinary volumes."""
    _prepare(world)
    letter = Path(world.spare.drive.real(drive.FOLDERS), CLAIMS[0], "letter")
    letter.parent.mkdir()
    letter.write_text("theirs")
    world.stop(world.home, power=True)
    world.net.run(2 * PASS_S, until=lambda: bool(world.spare.containers))
    world.await_running(FIRST, world.spare)
    expect(os.listdir(letter.parent) == ["letter"], "the folder was written")
    world.end()


def while_relocating(world: FailoverWorld, accident: Callable | None = None, at: int = 0) -> int:
    """The project's host dies just after an accident in the move of its replicas."""

    def both(world: FailoverWorld, machine: Machine) -> None:
        world.on_step = None
        if machine is world.spare:
            accident(world, machine)
        world.stop(world.home, power=True)

    _grant(world, world.spare)
    steps = trials.plan_accident(world, both if accident else None, at)
    world.net.run(
        PASS_S, until=lambda: not world.home.agent or not _replicas_in(world.spare.drive.volumes)
    )
    world.on_step = None
    world.net.run(0.01)
    if world.home.agent:
        world.stop(world.home, power=True)
    world.net.run(trials.AWAY_S[-1] + SEEN_S)
    world.fail_over(world.home, world.spare)
    world.await_running(FIRST, world.spare)
    world.end()
    return len(steps)


def below_the_level(world: FailoverWorld) -> None:
    """The replicas stay where an older agent would find them."""
    with mock.patch.object(volumes.Store, "level", levels.LEVEL_MIN):
        _grant(world, world.spare)
        world.net.run(2 * PASS_S)
    expect(not _replicas_in(_directory(world.spare)), "a replica has gone into the grant")
