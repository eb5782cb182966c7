"""A start that fails on a limit of the host names the limit, and does not blame the pod."""

import json

import pytest

from edgek.api.pod import (
    ContainerState,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
)
from edgek.controllers import start_errors
from edgek.status.explain import remedies
from tests.support.benches.controllerkit import Bench
from tests.support.objects.apikit import pod as document


@pytest.mark.parametrize(
    ("message", "words"),
    [
        ("crun: create keyring `3f`: Disk quota exceeded: OCI runtime error", "keys.maxkeys="),
        ("runc: unable to create session key: disk quota exceeded", "kernel keys"),
        (
            "allocation failed; exceeded num_locks (2048)",
            "locks",
        ),
        ("conmon: Failed to create inotify fd: Too many open files", "max_user_instances="),
        ("pipe2: too many open files", "LimitNOFILE"),
        ("fork/exec /usr/bin/conmon: resource temporarily unavailable", "TasksMax"),
        ("crun: executable file `inotifywait` not found in $PATH", ""),
    ],
)
def test_the_remedy_names_the_limit(message, words):
    said = {"message": "too many open files", "facts": {"cause": start_errors.classify(message)}}
    bench = Bench()
    bench.apply(json.dumps(document()))
    bench.settle()
    (pod,) = bench.pods()
    ended = ContainerStateTerminated(exit_code=128, reason="StartError", **said)
    status = ContainerStatus(name="c", last_state=ContainerState(terminated=ended))
    remedy = remedies.of_exit(pod, status, bench.snapshot).text()
    assert start_errors.waits_for_a_person(ContainerStateWaiting(**said)) == bool(words)
    if not words:
        assert "check its command" in remedy
        return
    assert remedy.startswith(f"on host {pod.spec.node_name}, the limit on ")
    assert words in remedy
    waits = ContainerStateWaiting(reason="ContainerCreating", **said)
    status = ContainerStatus(name="c", state=ContainerState(waiting=waits))
    assert remedies.waiting(pod, status, bench.snapshot).remedy == remedy
