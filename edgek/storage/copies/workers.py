"""Starts the worker for the jobs of `worker/jobs.py`, in Podman's namespaces."""

from __future__ import annotations

import json
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, TypeVar

import trio

from edgek import LOCATION
from edgek.errors import Unavailable
from edgek.host.mounts.cleanup import pause_pid
from edgek.host.runtime.exec.nsexec import Session
from edgek.storage.context import Context
from edgek.storage.copies import relay
from edgek.storage.copies.interface import Progress
from edgek.storage.local.directories import Directories
from edgek.storage.worker import jobs, wire
from edgek.storage.worker.jobs import Call
from edgek.util.inotify import LIBRARY_FOLDER

R = TypeVar("R")

_START = (
    f"import sys; sys.path += [sys.argv.pop(1), {LIBRARY_FOLDER!a}]; "
    "from edgek.storage.worker.main import main; main()"
)


class Workers:
    """`what` says what a job does, for the message of the EdgekError that its failure raises."""

    def __init__(self, context: Context, volumes: Directories) -> None:
        self._context = context
        self._volumes = volumes

    async def start(self, call: Call[Any]) -> Session:
        """Start a worker, whose stream the caller handles."""
        return await self.start_program(worker_command(call.name, **call.arguments))

    async def start_program(self, argv: Sequence[str]) -> Session:
        """Start any program in Podman's namespaces."""
        helper = self._context.helper
        pid = pause_pid(self._context.config)
        if helper is None or pid is None:
            raise Unavailable("cannot copy volumes: Podman has not created its user namespace yet")
        return await helper.start(pid, argv, stdin=True, in_mntns=True)

    async def run(self, what: str, call: Call[None]) -> None:
        """Have a worker do a job that changes files, and needs no stream."""
        try:
            async with await self.start(call) as session:
                if failure := await relay.Worker(session).failure(self._here(what)):
                    raise failure
        finally:
            self._volumes.recheck()

    async def follow(
        self, what: str, call: Call[None], progress: Callable[[Progress], Awaitable[None]]
    ) -> None:
        """Have a worker do a job that reports its progress."""
        async with await self.start(call) as session:
            frames = relay.Frames(relay.Worker(session), self._here(what))
            message = await frames.message()
            while message["do"] == "progress":
                done = message["done"]
                total = message["total"]
                await progress(Progress(phase="Restoring", done_bytes=done, total_bytes=total))
                message = await frames.message()

    async def query(self, what: str, call: Call[R], *, is_large: bool = False) -> R:
        """Return a worker's answer. If the job `is_large`, its arguments go by stdin, because they
        may not fit on a command line."""
        started = Call[R](call.name, {"has_input": True}) if is_large else call
        async with await self.start(started) as session:
            worker = relay.Worker(session)
            if is_large:
                with suppress(trio.BrokenResourceError):  # Its failure tells why.
                    await worker.send(wire.message("input", job=call.arguments))
            output = b""
            while chunk := await worker.receive():
                output += chunk
            if failure := await worker.failure(self._here(what)):
                raise failure
        answer: R = json.loads(output)
        return answer

    def _here(self, what: str) -> str:
        return f"{what} on node {self._context.config.node_name}"


def worker_command(do: str, **arguments: Any) -> list[str]:
    """Return the command line that runs the worker with the job named `do`."""
    own_mounts = ["unshare", "--mount", "--propagation=slave"] if jobs.named(do).confines else []
    python = [sys.executable, "-I", "-S", "-c", _START, LOCATION]
    return [*own_mounts, *python, json.dumps({"do": do, **arguments})]
