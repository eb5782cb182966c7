"""The end of a load on a real host, and the return of its agent."""

from __future__ import annotations

import json
import subprocess

from tests.e2e.conftest import Node


def report(load: subprocess.Popen[str]) -> dict:
    out, _ = load.communicate(timeout=120)
    return json.loads(out)


def agent_answers(node: Node, old_pid: int) -> bool:
    try:
        if node.agent_pid == old_pid:
            return False
    except OSError, ValueError:
        return False
    return node.run("edgek", "version", check=False).returncode == 0
