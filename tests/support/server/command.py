"""Runs the command as a process, against a real API server."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
import trio

from edgek.api.meta import ObjectKey
from tests.support.server.serverkit import FakePodIO, serving

MANIFEST = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, labels: {app: web}}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - {name: c, image: "localhost/hello:1"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: cm}
data: {a: "1"}
"""
WEB = ObjectKey("Deployment", "default", "web")
POD = ObjectKey("Pod", "default", "pod")
COMMAND = [sys.executable, "-m", "edgek.cli.main"]


class Edgek:
    def __init__(self, world, home):
        self.world, self.home = world, home
        self.file = home / "web.yaml"
        self.file.write_text(MANIFEST)
        self.environment = {
            **os.environ, "EDGEK_SOCKET": str(world.config.socket), "PYTHONPATH": os.getcwd(),
        }  # fmt: skip

    async def __call__(self, *words, code=0, stdin=b""):
        """Its output; fails when the exit code is another."""
        with trio.fail_after(60):
            done = await trio.run_process(
                [*COMMAND, *words], capture_stdout=True, capture_stderr=True, check=False,
                stdin=stdin, env=self.environment,
            )  # fmt: skip
        out = (done.stdout + done.stderr).decode()
        assert done.returncode == code, f"{words}: exit {done.returncode}: {out}"
        return out

    async def run(self, *words, task_status):
        """Until terminated; the starter gets the process, all it says in a pipe."""
        await trio.run_process(
            [*COMMAND, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False,
            task_status=task_status, env={**self.environment, "PYTHONUNBUFFERED": "1"},
        )  # fmt: skip


@pytest.fixture
async def edgek(tmp_path):
    async with serving(pod_io=FakePodIO({"c": [b"one\n", b"two\n"]})) as world:
        ready = [{"type": "Ready", "status": "True"}]
        running = {"phase": "Running", "conditions": ready}
        await world.put_pod("pod", status=running, labels={"app": "web"})
        yield Edgek(world, tmp_path)
