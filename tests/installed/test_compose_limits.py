"""The remedies that `up` prints for lowered limits raise them."""

import os
import re

import pytest

from tests.docker.sequence_host import SequenceHost
from tests.docker.sequences import Sequence
from tests.site import site

pytestmark = pytest.mark.long
PROJECT = """
services:
  app: {image: registry.test:5000/app:1, pids_limit: 5000, ulimits: {nofile: 4000}}
"""
LIMITS = "/etc/security/limits.conf"
SHOW_LIMIT = "eventually edgek compose exec app sh -c 'ulimit -Hn'"


@pytest.fixture
def edgek(rigs):
    if reason := site.lacking():
        pytest.skip(reason)
    edgek = SequenceHost(f"test{os.getpid()}-limits", "edgek")
    try:
        edgek.up()
        yield edgek
    finally:
        edgek.down()


def test_lowered_limits_are_raised_as_up_says(edgek):
    host = edgek.host
    folder = edgek.write_files(Sequence("search", {"compose.yaml": PROJECT}, [], [], True, []))
    # A rig cannot exceed the machine's limits.
    host.run(f"cat >> {LIMITS}", "* hard nofile 3000\n")
    host.reboot()
    host.settle()
    lowered = edgek.run_line(folder, f"edgek compose up -d && {SHOW_LIMIT}")
    assert lowered.stdout == "3000\n", lowered.stderr
    assert re.findall(r"lowered to (\d+)", lowered.stderr) == ["2048", "3000"]

    host.run(f"cat >> {LIMITS}", re.search(f"add `(.*)` to {LIMITS}", lowered.stderr)[1] + "\n")
    host.run("sed -i '1i container_pids_max = 5000' /etc/edgek/agent.toml")
    host.reboot()
    host.settle()
    recreate = re.search("reboot, and run `(.*)`", lowered.stderr)[1]
    raised = edgek.run_line(folder, f"{recreate} && {SHOW_LIMIT}")
    assert raised.stdout == "4000\n", raised.stderr
    assert "lowered" not in raised.stderr
