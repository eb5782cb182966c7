"""A command on a host whose agent hangs says so, and the step that it prints mends that."""

import re

import pytest

from tests.installed.harness import pod_paths
from tests.installed.harness.pod_paths import RunningPod

pytestmark = pytest.mark.long


def test_the_printed_step_replaces_the_agent_and_stops_no_container(boot):
    host = boot("hung")
    pod_paths.install(host)
    host.run("edgek apply -f -", pod_paths.WEB)
    host.settle()
    before = RunningPod(host).path

    host.run("systemctl kill --kill-whom=main --signal=STOP edgek")
    told = host.attempt("timeout 20 edgek status").stderr
    assert "does not answer" in told
    host.run(re.findall(r"run `sudo (.*?)`", told)[0])

    host.settle()
    assert RunningPod(host).path == before
