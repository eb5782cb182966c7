"""Simulated moves of a whole project. See `storage/project_moves.py`."""

import pytest
import trio

from edgek.storage import obstacles
from edgek.storage.operations import move
from tests.simulation.running import name_of
from tests.simulation.seeds import drawn_steps
from tests.simulation.storage import drive, project_moves, restores, workers
from tests.simulation.updates.trials import blackout, crash, partition, power_cut


def test_a_project_arrives_whole_after_a_power_cut():
    assert (
        restores.run(0, "folder", project_moves.to_another_host, power_cut, restores.WRITING) == ""
    )


@pytest.mark.long
def test_a_folder_with_other_files_is_refused():
    assert restores.run(0, "folder", project_moves.into_other_files) == ""


@pytest.mark.long
@pytest.mark.parametrize(
    ("trial", "accident"),
    [
        (project_moves.to_another_host, power_cut),
        (project_moves.to_another_host, partition),
        (project_moves.to_another_host, blackout),
        (project_moves.to_another_host, crash),
        (project_moves.to_another_host, restores.full_disk),
        (project_moves.after_a_failover, power_cut),
    ],
    ids=name_of,
)
def test_a_move_survives_an_accident_at_any_step(trial, accident):
    """Each seed picks another step, so EDGEK_SEEDS=0..199 tries them all."""
    counts = []
    assert restores.run(0, "folder", lambda world: counts.append(trial(world))) == ""
    for step in drawn_steps(counts[0], 3):
        assert restores.run(0, "folder", trial, accident, step) == "", step


@pytest.mark.long
def test_a_pod_waits_for_the_other_claims_of_its_project(monkeypatch):
    put = workers._Worker._put

    async def slow_put(*arguments, **more):
        await trio.sleep(10)
        await put(*arguments, **more)

    monkeypatch.setattr(workers._Worker, "_put", slow_put)
    assert restores.run(0, "folder", project_moves.to_another_host) == ""
    monkeypatch.setattr(obstacles, "WITH_PROJECT", "never")
    assert "starts a pod on a part" in restores.run(0, "folder", project_moves.to_another_host)


def test_a_plan_waits_for_the_size_of_a_new_volume(monkeypatch):
    sizes = drive.Drive.sizes

    async def slow_sizes(*arguments):
        await trio.sleep(5)
        return await sizes(*arguments)

    monkeypatch.setattr(drive.Drive, "sizes", slow_sizes)
    trial = project_moves.planned_before_the_measurement
    assert restores.run(0, "folder", trial) == ""
    monkeypatch.setattr(move, "MEASURING_S", 0)
    assert "the plan has the sizes" in restores.run(0, "folder", trial)
