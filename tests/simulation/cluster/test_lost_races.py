"""A command succeeds although a controller writes the same object just before it."""

import pytest

from edgek.cluster.store.api import Create
from edgek.controllers.runtime.writes import edit, with_annotations
from tests.simulation.cluster import manifests, volumes
from tests.simulation.cluster.stateful_trials import SEEN_S, expect
from tests.simulation.storage import restores, terminal


def overtake_next_request(monkeypatch, agent):
    """Return a list that gets the request's write, once another write has come before it."""
    commit = volumes.Store.commit
    overtaken = []

    async def commit_second(store, writes):
        if volumes.REQUEST.get() and not overtaken:
            overtaken.append(writes[0])
            agent.commit(*rivals_of(writes[0], agent.snapshot), who="storage")
        return await commit(store, writes)

    monkeypatch.setattr(volumes.Store, "commit", commit_second)
    return overtaken


def rivals_of(write, snapshot):
    if isinstance(write, Create):
        return (write,)
    present = snapshot.find(write.key)
    return edit(present, with_annotations(present, {"example.com/seen": "true"}))


def mount_the_claim(trial):
    """A restore point holds only the claims that a container mounts."""
    workload = manifests.deployment(restores.APP, restores.APP)
    (container,) = workload["spec"]["template"]["spec"]["containers"]
    container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    trial.world.operators.apply(trial.host.agent, workload)
    trial.world.net.run(SEEN_S)


@pytest.mark.parametrize(
    "command",
    [
        "edgek volume move notes {}",
        "edgek project move default {} --yes",
        "edgek project snapshot default",
    ],
)
def test_a_command_succeeds_after_a_lost_race(command, monkeypatch):
    def race(world):
        trial = restores.Trial(world)
        mount_the_claim(trial)
        overtaken = overtake_next_request(monkeypatch, trial.host.agent)
        done = terminal.run(trial.host.agent, command.format(trial.other.name))
        expect(not done.failure, done.failure)
        expect(bool(overtaken), "the command wrote nothing")
        world.calm()

    assert restores.run(0, "folder", race) == ""
