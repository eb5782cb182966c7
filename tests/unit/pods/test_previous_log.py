"""Which attempt `logs --previous` reads while a container waits."""

from types import SimpleNamespace

import pytest

from edgek.api.codec import structure_lenient
from edgek.pods.exec.io import NodePodIO
from edgek.pods.logs.reader import log_path


@pytest.mark.parametrize(
    ("logs", "restarts", "newest"),
    [((1, 2), 2, "ended"), ((1, 2, 3), 2, "ended"), ((2, 3), 3, "created")],
    ids=["backing off", "created, which the status lacks", "created"],
)
def test_it_is_the_one_that_ended_last(tmp_path, logs, restarts, newest):
    for attempt in logs:
        (path := log_path(tmp_path, "u", "c", attempt)).parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    status = {
        "name": "c", "restartCount": restarts, "containerID": newest, "state": {"waiting": {}},
        "lastState": {"terminated": {"exitCode": 3, "containerID": "ended"}},
    }  # fmt: skip
    pod = structure_lenient({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "uid": "u"},
        "status": {"containerStatuses": [status]},
    })  # fmt: skip
    io = SimpleNamespace(_config=SimpleNamespace(state_dir=tmp_path))
    assert NodePodIO._attempt(io, pod, "c", previous=True) == 2
