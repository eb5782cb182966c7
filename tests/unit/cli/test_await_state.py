"""How `edgek run -i` and `edgek debug -i` wait for their container."""

import pytest

from edgek.cli.containers import attach
from edgek.client.failure import Failure

RUNNING = {"running": {}}
CREATING = {"waiting": {"reason": "ContainerCreating"}}


def pod(app, debugger):
    own = [{"name": "app", "state": app}]
    added = [{"name": "debugger", "state": debugger}]
    return {"status": {"containerStatuses": own, "ephemeralContainerStatuses": added}}


@pytest.fixture
def awaited(monkeypatch):
    def wait(docs, container, *wanted):
        monkeypatch.setattr(attach, "until", lambda *args: any(map(args[4], docs)))
        return attach.await_state(None, "default", "web", container, *wanted)

    return wait


def test_only_the_named_container_counts(awaited):
    docs = [{}, pod(RUNNING, CREATING)]
    assert awaited(docs, "app") == RUNNING
    assert awaited(docs, "debugger") is None


def test_a_wait_for_the_end_passes_over_the_run(awaited):
    ended = {"terminated": {"exitCode": 3}}
    docs = [pod(RUNNING, RUNNING), pod(RUNNING, ended)]
    assert awaited(docs, "debugger", ("terminated",)) == ended


def test_a_container_that_cannot_start_ends_the_wait(awaited):
    no_image = {"waiting": {"reason": "ErrImagePull", "message": "no such image"}}
    with pytest.raises(Failure, match="start debugger: ErrImagePull: no such image"):
        awaited([pod(RUNNING, no_image)], "debugger")
    with pytest.raises(Failure, match="pod web was deleted"):
        awaited([None], "app")
