"""`edgek protect --replicas` for a project whose last changes take longer than its limit."""

import re

import pytest

from edgek.api.kinds.volumereplica import FREEZE_LIMIT, VolumeReplica
from edgek.storage.copies.sending import Sending
from edgek.storage.replicas.passes import ANSWER_S
from tests.simulation.cluster.world import small_limits
from tests.simulation.commands import shell
from tests.simulation.commands.project import Project
from tests.simulation.commands.site import COMPOSE_FILE, PATIENCE_S
from tests.simulation.commands.world import CommandWorld
from tests.simulation.storage import workers

PROTECT = "edgek protect --replicas"


class Library:
    """A project with two claims, of which each pass takes 14 seconds."""

    def __init__(self, monkeypatch):
        self.world = CommandWorld()
        self.transfers = 0  # that have come to their end; each walks its volume
        project = Project(self.world, "library")
        (project.folder("n1") / "files").mkdir(parents=True)
        (project.folder("n1") / "compose.yaml").write_text(COMPOSE_FILE)
        assert not self.run(f"{project.compose} up -d").failure
        self.world.net.run(70.0)
        check = Sending._check_source

        async def count(sending, volume):
            self.transfers += 1
            await check(sending, volume)

        monkeypatch.setattr(Sending, "_check_source", count)
        monkeypatch.setattr(workers, "SLOW_S", 14.0)

    def run(self, command, answer=None):
        return shell.run(self.world.machines["n1"], command, answer and shell.Keyboard(answer))

    def replicas(self):
        return self.world.machines["n1"].agent.snapshot.list(VolumeReplica, "library")

    def limits_s(self):
        return [(replica.spec.freeze_limit or FREEZE_LIMIT).seconds for replica in self.replicas()]

    def is_copied(self):
        return all(replica.status.copy for replica in self.replicas())


@pytest.fixture
def library(monkeypatch):
    with small_limits():
        yield Library(monkeypatch)


@pytest.mark.parametrize("is_late", [False, True], ids=["soon", "late"])
def test_a_person_allows_the_measured_freeze_and_the_command_goes_on(library, is_late):
    def answer():
        if library.replicas():
            library.world.net.run(ANSWER_S + 30 if is_late else 30)
        return "y"

    result = library.run(PROTECT, answer)
    assert not result.failure
    assert "must be frozen for about 15 s every 5m. The limit is 10 s." in result.notes
    assert (library.is_copied(), library.limits_s()) == (True, [30, 30])
    assert not any(replica.status.needed_freeze for replica in library.replicas())
    assert library.transfers > 2 if is_late else library.transfers == 2


@pytest.mark.parametrize("way", ["script", "--yes on a terminal", "no"])
def test_without_a_yes_the_limit_stays_and_the_printed_command_completes_the_copy(library, way):
    answers = iter(["y", "n"] if way == "no" else [])
    command = PROTECT if way == "no" else f"{PROTECT} --yes"
    result = library.run(command, None if way == "script" else lambda: next(answers))
    assert "the last changes takes 15 s" in result.failure
    assert (library.is_copied(), library.limits_s()) == (False, [10, 10])
    assert not library.run(re.search("`(edgek patch [^`]*)`", result.failure)[1]).failure
    assert library.world._within(PATIENCE_S, library.is_copied)
    assert library.transfers == 2
