"""Two people retry a sweep on different hosts, with an accident."""

import io

import pytest

from edgek.api.kinds.job import Job, indexes_of
from edgek.controllers.jobs import retries
from tests.simulation.cluster import pods
from tests.simulation.cluster.stateful_trials import SEEN_S, expect
from tests.simulation.running import name_of
from tests.simulation.seeds import seeds
from tests.simulation.storage import results, terminal
from tests.simulation.storage.tasks import Patched

COUNT = 4
CREATE = "edgek create job tune --image sound:1 --each - --requests cpu=10m --results /out=tuned"


def attempts(world):
    return [job for job in world.agents[0].snapshot.list(Job) if job.key.name != "fit"]


def await_end(world):
    def have_ended():
        types = [{c.type for c in job.status.conditions} for job in attempts(world)]
        return all(each & {"Complete", "Failed"} for each in types)

    world.net.run(SEEN_S)
    world.await_(have_ended, "a Job does not end")
    world.await_(lambda: len(world.agents) == len(world.staying), "a host stays away")


def trial(world, accident, _):
    world.release(0, None)
    with Patched(((pods, "FAILING", 1.0),)):
        lines = io.TextIOWrapper(io.BytesIO(b"--seed 1\n" * COUNT))
        expect(not terminal.run(world.agents[0], CREATE, lines).failure, "it is refused")
        await_end(world)
    for failing in (0.8, 0.0):
        with Patched(((pods, "FAILING", failing),)):
            for machine in world.rng.sample(world.staying, 2):
                terminal.run(machine.agent, "edgek retry job/tune")
            world.net.run(world.rng.uniform(0.0, 3.0))
            accident(world, world.rng.choice(world.staying))
            world.net.run(results.AWAY_S[-1])
            await_end(world)
    world.calm()
    world.net.run(2 * SEEN_S)
    first, *later = every = attempts(world)
    for before, retry in zip(every, later, strict=False):
        expect(indexes_of(retry.spec) == retries.failed(before), f"twice: {retry.spec.retry}")
    expect(not retries.still_failed(first, every), "an index has no result")
    world.copies.check("default", "tuned", COUNT)


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("accident", [results.blackout, results.partition], ids=name_of)
def test_retries_run_only_what_has_failed_and_each_index_has_one_result(seed, accident):
    assert results.run(seed, trial, accident) == ""
