"""The test's end of `podman_child.py`: start it, tell it, listen, kill it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio

from tests.support.paths import ROOT
from tests.support.pods.podman_host import PodmanHost

CHILD = Path(__file__).with_name("podman_child.py")
WAIT_S = 60.0  # for one thing to happen, on a machine that others use too


class Agent:
    def __init__(self, process: trio.Process) -> None:
        self._process = process
        self._buffer = b""
        self.status: dict[str, Any] = {}  # pod name -> newest status document, None when gone
        self.health: dict[str, Any] = {}
        self.adopted: list[str] | None = None
        self.history: list[dict[str, Any]] = []

    @property
    def pid(self) -> int:
        return self._process.pid

    async def tell(self, **command: Any) -> dict[str, Any]:
        """Send a command, wait for its answer."""
        assert self._process.stdin is not None
        await self._process.stdin.send_all(json.dumps(command).encode() + b"\n")
        answers: list[dict[str, Any]] = []

        def answered() -> bool:
            answers.extend(h for h in self.history[-1:] if h.get("done") == command["do"])
            return bool(answers)

        del self.history[:]
        await self.until(answered)
        return answers[0]

    async def until(self, condition: Callable[[], bool]) -> None:
        """Read what the agent says until the condition holds."""
        with trio.fail_after(WAIT_S):
            while not condition():
                await self._hear()

    async def until_running(self, name: str) -> dict[str, Any]:
        await self.until(lambda: self.phase(name) == "Running" and self.container(name)["ready"])
        return self.container(name)

    async def until_gone(self, name: str) -> None:
        await self.until(lambda: name in self.status and self.status[name] is None)

    def phase(self, name: str) -> str:
        return (self.status.get(name) or {}).get("phase", "")

    def container(self, name: str, kind: str = "containerStatuses") -> dict[str, Any]:
        return ((self.status.get(name) or {}).get(kind) or [{"ready": False, "state": {}}])[0]

    def waiting(self, name: str) -> str:
        return self.container(name)["state"].get("waiting", {}).get("reason", "")

    async def kill(self) -> None:
        self._process.kill()
        await self._process.wait()

    async def _hear(self) -> None:
        assert self._process.stdout is not None
        while b"\n" not in self._buffer:
            chunk = await self._process.stdout.receive_some()
            assert chunk, "the agent process ended"
            self._buffer += chunk
        line, _, self._buffer = self._buffer.partition(b"\n")
        said = json.loads(line)
        self.history.append(said)
        if "pod" in said:
            self.status[said["pod"]] = said["status"]
        if "health" in said:
            self.health = said
        if "adopted" in said:
            self.adopted = said["uids"]


@asynccontextmanager
async def running_agent(host: PodmanHost, **settings: Any):
    """An agent process on the host. Killed when the context ends, unless it ended before."""
    settings = {"podman_spawn": True, **settings}
    words = [f"{name}={json.dumps(value)}" for name, value in settings.items()]
    process = await trio.lowlevel.open_process(
        [
            *host.prefix(), "env", f"PYTHONPATH={ROOT}", sys.executable, str(CHILD),
            str(host.state), str(host.socket), *words,
        ],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=None if os.environ.get("EDGEK_TEST_LOGS") else subprocess.DEVNULL,
    )  # fmt: skip
    agent = Agent(process)
    try:
        await agent.until(lambda: agent.adopted is not None)
        yield agent
    finally:
        with trio.CancelScope(shield=True):
            if process.returncode is None:
                process.kill()
                await process.wait()
            for stream in (process.stdin, process.stdout):
                assert stream is not None
                await stream.aclose()
