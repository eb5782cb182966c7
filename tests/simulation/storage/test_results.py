"""Simulated copies of a Job's results. See `storage/results.py`."""

from contextlib import nullcontext
from functools import cache

import pytest

from edgek.api.results import pod_folder
from edgek.errors import Conflict
from edgek.storage.copies import results as agents
from edgek.storage.local.directories import Directories
from edgek.storage.volumes.monitor import Monitor
from edgek.storage.worker import results as worker
from edgek.util.gates import Gates
from tests.simulation.running import name_of
from tests.simulation.seeds import drawn_steps
from tests.simulation.storage import result_copies, results
from tests.simulation.storage.results import (
    blackout,
    crash,
    deleted_meanwhile,
    frozen_meanwhile,
    full_disk,
    in_place,
    night,
    partition,
    power_cut,
    with_a_failover,
    with_a_move,
)


@cache
def steps():
    counts = []
    assert results.run(0, lambda *arguments: counts.append(in_place(*arguments))) == ""
    return counts[0]


@pytest.mark.long
@pytest.mark.parametrize("trial", [in_place, with_a_move], ids=name_of)
@pytest.mark.parametrize(
    "accident", [power_cut, blackout, crash, partition, full_disk], ids=name_of
)
def test_each_index_has_its_results_once_after_an_accident_at_any_step(trial, accident):
    """Each seed picks another step, so EDGEK_SEEDS=0..99 tries them all."""
    for step in drawn_steps(steps(), 10, f"{trial.__name__} {accident.__name__}"):
        assert results.run(0, trial, accident, step) == "", step


async def _nothing(*_):
    pass


# Each trial passes, and with its planted bug it breaks the named rule.
BUGS = {
    "the files are not synced": (
        (in_place, blackout, "has renamed"),
        [(result_copies._Worker, "_sync", lambda *_: None)],
        "whole",
    ),
    "a block that is there counts as whole": (
        (in_place, blackout, "syncs"),
        [(worker, "_digest", lambda block: str(len(block)))],
        "whole",
    ),
    "a later pod replaces the results of its index": (
        (in_place, night, "has arrived"),
        [(worker.Receiver, "_is_published", lambda self: _remove_published(self))],
        "overwritten",
    ),
    "a volume that moves takes results": (
        (with_a_move, None, "receive listed"),
        [
            (agents.Results, "_volume_of", lambda self, pod: _first_volume(self, pod)),
            (Directories, "writing", lambda *_: nullcontext()),
        ],
        "arrived",
    ),
    "a host that is cut off from its replica takes results": (
        (with_a_failover,),
        [(agents.Results, "_require_current", lambda *_: None)],
        "arrived",
    ),
    "a frozen claim takes results": (
        (frozen_meanwhile, None, "receive listed"),
        [(Gates, "passing", lambda *_: nullcontext())],
        "trial: frozen",
    ),
    "the folder of a deleted pod stays": (
        (deleted_meanwhile, None, "syncs"),
        [(Monitor, "_discard_results", _nothing)],
        "hidden",
    ),
}
_volume_of = agents.Results._volume_of


def _first_volume(self, pod):
    known = vars(self).setdefault("volumes", {})
    return known.get(pod.key) or known.setdefault(pod.key, _volume_of(self, pod))


def _remove_published(self):
    parent, name = self._job["folder"].split("/")
    if worker.status_of(self._top, self._job["folder"]):
        with worker.opened(parent, worker._DIRECTORY, self._top) as fd:
            worker.remove_tree(fd, name, name)
    return False


@pytest.mark.parametrize("bug", BUGS)
def test_a_trial_passes_and_finds_its_planted_bug(bug, monkeypatch):
    """Which host takes a step first depends on the seed, and a bug may need another one."""
    trial, patches, rule = BUGS[bug]

    def finds(seed):
        assert results.run(seed, *trial) == ""
        with monkeypatch.context() as planted:
            for patch in patches:
                planted.setattr(*patch)
            return results.run(seed, *trial).startswith(rule)

    assert any(map(finds, range(3)))


def test_a_member_sends_only_its_own_pods_results_into_their_folder():
    def trial(world, *_):
        agent, refusals = world.other().agent, []
        own = next(pod for pod in world.pods() if pod.spec.node_name == agent.name)
        foreign = next(pod for pod in world.pods() if pod.spec.node_name != agent.name)

        async def send(pod, folder):
            with pytest.raises(Conflict) as caught:
                await agent.volumes.storage.volumes.get().results.send(pod, folder, "", {})
            refusals.append(caught.value.message)

        for pod in (foreign, own):
            agent.volumes.tasks.start(send, pod, pod_folder(foreign))
        world.net.run(10.0)
        assert len(refusals) == 2
        assert all(f"not the results of a pod on node {agent.name}" in why for why in refusals)

    assert results.run(0, trial) == ""


@pytest.mark.parametrize(("step_s", "stalls"), [(20.0, False), (agents.STALL_S + 20, True)])
def test_only_a_copy_without_progress_is_ended(step_s, stalls):
    def trial(world, *_):
        lines = []
        world.on_step, world.copies.step_s, world.copies.is_held = lines.append, step_s, False
        world.net.run(agents.STALL_S + 60)
        assert not world.copies.arrived
        assert any("made no progress" in line for line in lines) == stalls

    assert results.run(0, trial) == ""


def test_a_host_receives_only_so_many_copies_at_once(monkeypatch):
    monkeypatch.setattr(agents, "RECEIVING_MAX", 1)

    def trial(world, *_):
        world.copies.step_s = 1.0
        taken = world.release(0, None)
        world.await_(lambda: len(world.copies.arrived) == results.COMPLETIONS, "they wait")
        ends = [line.split()[-1] for line in taken if line.endswith(("listed", "done"))]
        assert ends == ["listed", "done"] * results.COMPLETIONS

    assert results.run(0, trial) == ""
