"""Starts pods and agents on real Podman, and reads what their containers say."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import trio

from tests.support import polling
from tests.support.pods.podman_agent import Agent
from tests.support.pods.podman_host import IMAGE, PodmanHost


def shell(line: str, **more: Any) -> dict[str, Any]:
    return {"image": IMAGE, "command": ["/bin/sh", "-c", line], **more}


def said(host: PodmanHost, container: str = "main") -> str:
    """All that containers of that name have logged, without the times."""
    lines = (
        line.split(" ", 3)[-1]
        for path in sorted(host.state.glob(f"pods/*/logs/{container}/*.log"))
        for line in path.read_text().splitlines()
    )
    return "\n".join(lines)


async def until_said(host: PodmanHost, text: str, container: str = "main") -> None:
    """conmon writes when the container speaks, a moment after it runs."""
    with trio.fail_after(30):
        while text not in said(host, container):  # noqa: ASYNC110
            await trio.sleep(0.05)  # what we wait for is in another process


async def start(agent: Agent, doc: dict[str, Any]) -> str:
    name = doc["metadata"]["name"]
    await agent.tell(do="create", doc=doc)
    await agent.until_running(name)
    return name


async def end(agent: Agent, name: str, grace: int = 20) -> None:
    await agent.tell(do="delete", name=name, grace=grace)
    await agent.until_gone(name)


EDGEK = str(Path(sys.executable).with_name("edgek"))


until = partial(polling.until, timeout_s=180)


@contextmanager
def background(*argv: str) -> Iterator[subprocess.Popen]:
    with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.terminate()


class Node:
    def __init__(self, host: PodmanHost, netns: str) -> None:
        self.host, self.netns = host, netns
        self.inside = ("ip", "netns", "exec", netns)

    @contextmanager
    def agent(self, **settings: object) -> Iterator[subprocess.Popen]:
        host, file = self.host, self.host.home / "agent.toml"
        settings |= {
            "node_name": "attic", "node_ip": "127.0.0.1", "network": False, "podman_spawn": True,
            "state_dir": str(host.state), "run_dir": str(host.runtime),
            "manifests_dir": str(host.home / "manifests"), "podman_socket": str(host.socket),
        }  # fmt: skip
        file.write_text("".join(f"{k} = {json.dumps(v)}\n" for k, v in settings.items()))
        launcher, *rest = host.prefix()
        argv = (launcher, "--netns", self.netns, *rest, EDGEK, "agent", "--config", str(file))
        with background(*argv) as process:
            until(lambda: process.poll() is not None or not self.run("image", "ls").returncode)
            assert process.poll() is None
            yield process
            self.run("delete", "pods", "--all", "--grace-period=1")

    def run(self, *argv: str, data: bytes = b"", path: str = "") -> subprocess.CompletedProcess:
        env = {**os.environ, "EDGEK_SOCKET": str(self.host.runtime / "edgek.sock")}
        env["PATH"] = path or env["PATH"]
        return subprocess.run([EDGEK, *argv], input=data, capture_output=True, env=env)

    def edgek(self, *argv: str, **more) -> str:
        done = self.run(*argv, **more)
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout.decode()

    def refusal(self, *argv: str, **more) -> str:
        done = self.run(*argv, **more)
        assert done.returncode == 1
        return done.stderr.decode()

    def imported(self) -> dict[str, str]:
        items = json.loads(self.edgek("image", "ls", "-o", "json"))["items"]
        return {item["name"]: item["id"] for item in items if item["imported"]}

    def pod(self, name: str, image: str, **spec: object) -> None:
        spec |= {"containers": [{"name": "main", "image": image}]}
        spec |= {"terminationGracePeriodSeconds": 0}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
        self.edgek("apply", "-f", "-", data=json.dumps(pod).encode())

    def container(self, pod: str) -> dict:
        status = json.loads(self.edgek("get", "pod", pod, "-o", "json")).get("status", {})
        return (status.get("containerStatuses") or [{"state": {}}])[0]

    def outcome(self, pod: str) -> str:
        """ "running", or why it cannot get its image."""

        def look() -> str:
            state = self.container(pod)["state"]
            waiting = state.get("waiting", {})
            failed = waiting["message"] if "Image" in waiting.get("reason", "") else ""
            return "running" if "running" in state else failed

        return until(look)
