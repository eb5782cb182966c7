"""Lives of whole clusters. Each runs in a process of its own, as `scripts/sim` runs it, since the
order of sets is part of a history. A failure names its seed and the command that replays it."""

import subprocess
import sys

import pytest

from tests.simulation.cluster import trials
from tests.simulation.mutants.cluster import planted
from tests.simulation.running import sim
from tests.simulation.seeds import seeds
from tests.support.paths import ROOT

SEEDS = seeds(100)
HOURS = "0.02"  # a storm of 70 s and its calm; many short lives meet more than a few long ones
BLOCK = 5  # seeds of one test: what fits into its time on a busy machine


@pytest.mark.parametrize("first", SEEDS[::BLOCK])
@pytest.mark.long
def test_clusters_keep_their_promises_through_storms(first, record_property):
    """Every other block has volumes, StatefulSets and Jobs too."""
    kinds = [] if first // BLOCK % 2 else ["--stateless"]
    last = min(first + BLOCK, SEEDS.stop) - 1
    told = sim(*kinds, "--nodes", "3..5", "--seeds", f"{first}..{last}", "--hours", HOURS)
    record_property("simulated_hours", told["simulated_hours"])
    assert told["violations"] == []
    assert told["runs"] == last - first + 1
    assert told["simulated_hours"] >= float(HOURS) * told["runs"]


@pytest.mark.long
def test_a_seed_replays_exactly():
    one, other = (sim("--nodes", "3", "--seeds", "7..8", "--hours", "0.02") for _ in range(2))
    assert one["hashes"] == other["hashes"]
    assert one["hashes"]["7"] != one["hashes"]["8"]


@pytest.mark.long
@pytest.mark.parametrize(
    "name",
    [
        "tombstones are collected early, and nobody is told",
        "everybody allocates from the whole range",
    ],
)
def test_a_planted_bug_is_found(name):
    """Two of them; `scripts/mutants` plants all."""
    command = [sys.executable, ROOT / "scripts" / "mutants", "--workers", "1", name]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("seed", seeds(10))
@pytest.mark.parametrize("trial", trials.TRIALS, ids=lambda trial: trial.__name__)
def test_a_single_accident_ends_well(trial, seed):
    assert trials.run(seed, [trial]) == ""


@pytest.mark.long
@pytest.mark.parametrize("seed", [2, 5, 10])
def test_hosts_behind_a_gateway_stay_in_step(seed):
    """Seeds in which the ring of all members leaves one of them without a stream."""
    trials.behind_a_gateway(seed)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "trial"),
    [
        ("no epoch is opened after a rollback", trials.restored_disk),
        ("absence is taken for deletion", trials.child_before_its_owner),
        ("a snapshot's positions are kept, its objects are not", trials.restored_disk),
        ("who hears of entries he lacks asks nobody", trials.newcomer_gets_a_snapshot),
        ("a block grant leaves the giver what it gives", trials.restored_disk),
        ("every member inherits", trials.removed_member),
        ("a founder with an empty store founds again", trials.wiped_founder),
        ("nobody is ever away", trials.dead_host),
        ("nobody is ever adrift", trials.walled_host),
        ("who stands in for a fenced pod has an identity of his own", trials.fenced_set),
        ("statuses in memory are not told to new streams", trials.newcomer_sees_statuses),
        ("the last writer wins, and the other is forgotten", trials.both_sides_write),
        ("losers are dropped", trials.both_sides_write),
        ("who lost his disk hands out what he gave away", trials.wiped_giver),
        ("statuses said into a dead stream are not passed on", trials.one_cable),
        ("a stale incarnation is accepted", trials.late_packets),
        ("a write is acknowledged before it is on the disk", trials.name_that_was),
        ("everybody owns everything", trials.one_works_on_it),
    ],
)
def test_a_trial_finds_a_planted_bug(name, trial):
    with planted(name):
        # Two owners both create an object only if they race, which about every other seed does.
        assert trials.run(1 if name == "everybody owns everything" else 0, [trial])
