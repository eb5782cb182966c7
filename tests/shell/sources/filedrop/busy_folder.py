"""The file drop with a store that can be busy, and the wait for what it reports."""

from __future__ import annotations

import pytest

from edgek.sources.filedrop import watching
from tests.shell.sources.filedrop.watched_folder import WatchedFolder


@pytest.fixture
async def world(directory):
    made = WatchedFolder(directory)
    await made.prepare()
    return made


@pytest.fixture
def busy(monkeypatch):
    """Keeps the folder from being quiet. Calling the result lets it become quiet."""
    monkeypatch.setattr(watching, "QUIET_S", 3600.0)

    async def end(world):
        monkeypatch.setattr(watching, "QUIET_S", 0.1)
        world.drop._watching.retry_in(0.0)
        await world.rest()
        monkeypatch.setattr(watching, "QUIET_S", 3600.0)

    return end


DEADLINE_S = 300


async def says(world, name, words):
    await world.until(
        lambda: any(words in s.message for s in world.drop.status() if s.file == name)
    )
