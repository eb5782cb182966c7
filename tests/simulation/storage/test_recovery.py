"""Simulated clusters in which disks and hosts die, and people do what edgek tells them."""

import pytest

from edgek.controllers.storage import losses
from edgek.errors import NotFound, Unavailable
from tests.simulation.cluster.stateful_trials import fair, run
from tests.simulation.cluster.world import small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.mutants.cluster import planted
from tests.simulation.seeds import seeds
from tests.simulation.storage import keepers, terminal, trials


@pytest.mark.parametrize("trial", trials.TRIALS, ids=lambda trial: trial.__name__)
def test_a_single_accident_ends_well(trial):
    for seed in seeds(1):
        assert run(seed, [trial]) == "", seed


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "trial", "checker"),
    [
        ("a deleted claim's replica is erased at once",
         trials.claim_deleted_after_its_disk, "last copy"),
        ("undoing a move makes no epoch", trials.move_undone, "back"),
        ("writes to a superseded volume are not reported", trials.promoted_on_a_minority, "silent"),
        ("the trash has no least age", trials.restore_on_a_short_disk, "last copy"),
        ("an emptied volume empties its replica", trials.emptied_volume, "last copy"),
        ("a promotion that lost writes is Settled", trials.promotion_after_a_power_cut, "silent"),
    ],
)  # fmt: skip
def test_the_right_checker_finds_a_planted_bug(name, trial, checker):
    with planted(name):
        assert run(0, [trial]).startswith(f"{trial.__name__}: {checker}: ")


@pytest.mark.parametrize("error", [FileNotFoundError, Unavailable])
def test_an_error_that_ends_an_agent_is_not_swallowed_by_a_waiting_command(error):
    async def fail():
        raise error("planted")

    with small_limits():
        _, (asked, other, _) = fair(0)
        other.volumes.tasks.start(fail)
        with pytest.raises(Broken, match="planted"):
            terminal.run(asked, "edgek volume trash")


def test_a_volume_that_is_deleted_while_it_is_prepared_fails_only_the_pod(monkeypatch):
    async def sources(*_, **__):
        raise NotFound("replace PersistentVolume: not found")

    with small_limits():
        world, (agent, _, _) = fair(0)
        monkeypatch.setattr(agent.volumes.storage, "sources", sources)
        mounts = []
        agent.volumes.prepare(None, mounts.append)
        world.net.run(1.0)
    assert mounts == [None]


@pytest.mark.parametrize("command", ["edgek delete pvc notes", "edgek volume recover --all"])
def test_advice_that_cannot_be_carried_out_is_a_violation(command, monkeypatch):
    monkeypatch.setattr(keepers, "_messages", lambda agent: [f"run `{command}`"])
    assert run(0, [trials.node_removed]).startswith("node_removed: advice: ")


@pytest.mark.parametrize("since", [losses.BEGINNING, 60.0])
def test_people_read_each_form_of_a_dismissed_loss(since):
    span = losses.span(losses.Gap("", since, 120.0))
    (read,) = keepers.accepted(f"accepted the loss of any writes {span}\npvc/notes dismissed\n")
    assert (read.since, read.until) == (since, 120.0)
