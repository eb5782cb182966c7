"""Waits for a real host, and reports its state if the wait fails."""

from __future__ import annotations

import json
import subprocess
import time

from tests.e2e.conftest import Node
from tests.support.polling import pause


def report(load: subprocess.Popen[str]) -> dict:
    out, _ = load.communicate(timeout=120)
    return json.loads(out)


def agent_answers(node: Node, old_pid: int) -> bool:
    try:
        if node.agent_pid == old_pid:
            return False
    except (OSError, ValueError):
        return False
    return node.run("edgek", "version", check=False).returncode == 0


def wait_until(condition, timeout_s: float = 30) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, "did not happen in time"
        pause(deadline - timeout_s)


def until(condition, node):
    deadline = time.monotonic() + 120
    while not (found := condition()):
        assert time.monotonic() < deadline, node.seen()
        time.sleep(0.3)
    return found
