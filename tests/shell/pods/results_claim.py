"""Replaces the claim to which a pod copies its results."""

import pytest
import trio

from edgek.errors import Unavailable
from edgek.host.mounts.prepare import empty_dir
from edgek.pods import results_copy
from edgek.util import atomic


class Claim:
    def __init__(self):
        self.refusal = Unavailable("its host is off", hint="try again")
        self.folders = []

    async def copy(self, pod, deps, folder, on_accepted):
        assert not any(c.state.running for c in pod.status.container_statuses)
        assert all(c.image_id for c in pod.status.container_statuses)
        assert empty_dir(deps.config, pod.metadata.uid, "out").is_dir()
        await trio.lowlevel.checkpoint()
        if self.refusal:
            raise self.refusal
        self.folders.append(folder)


@pytest.fixture
def claim(monkeypatch):
    monkeypatch.setattr(results_copy, "copy", (made := Claim()).copy)
    monkeypatch.setattr(atomic, "sync_file_system", lambda path: None)
    return made
