"""Runs the real kubectl against an API server."""

from __future__ import annotations

import os
import shutil

import pytest
import trio

from tests.support.server.serverkit import FakePodIO, serving

KUBECTL = shutil.which("kubectl")
pytestmark = pytest.mark.skipif(KUBECTL is None, reason="kubectl is not installed")

EXEC_START_S = 0.5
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
      - {name: c, image: "localhost/hello:1", ports: [{containerPort: 80}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: cm}
data: {a: "1"}
"""


class Kubectl:
    """Runs kubectl against one world, in a HOME of its own."""

    def __init__(self, world, port, home):
        self.world, self.home = world, home
        self._server = f"http://127.0.0.1:{port}"
        self.manifest = home / "manifest.yaml"
        self.manifest.write_text(MANIFEST)

    async def __call__(self, *words, code=0, stdin=b""):
        """Its output; fails when the exit code is another."""
        with trio.fail_after(60):
            done = await trio.run_process(
                [KUBECTL, "--server", self._server, *words],
                capture_stdout=True, capture_stderr=True, check=False, stdin=stdin,
                env={**os.environ, "HOME": str(self.home), "KUBECONFIG": os.devnull},
            )  # fmt: skip
        out = (done.stdout + done.stderr).decode()
        assert done.returncode == code, f"{words}: exit {done.returncode}: {out}"
        return out

    def delay_execs(self, monkeypatch):
        """Let a program take time to start, as it does in a container.

        kubectl 1.34 reads its WebSocket before it has set up its streams. It discards a message
        that comes in between, and prints "Unknown stream id". A fake can answer that early.
        """
        fake = type(self.world.pod_io)
        start = fake.exec

        async def start_later(*args, **options):
            await trio.sleep(EXEC_START_S)
            return await start(*args, **options)

        monkeypatch.setattr(fake, "exec", start_later)


@pytest.fixture
async def kubectl(tmp_path):
    async with serving(pod_io=FakePodIO({"c": [b"hello\n"]})) as world:
        await world.put_pod("pod", status={"phase": "Running"}, labels={"app": "web"})
        yield Kubectl(world, await world.tcp_proxy(), tmp_path)
