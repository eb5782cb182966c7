"""Runs programs as root in Podman's namespaces, where the files of all volumes can be read."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import trio

from edgek import LOCATION
from edgek.util.tasks.nursery import tasks

PYTHON = (sys.executable, "-I", "-S", "-X", "utf8")
STDOUT = 1

Start = Callable[[Sequence[str]], Awaitable[Any]]  # `NodePodIO.start_as_root`
Send = Callable[[bytes], Awaitable[None]]
Source = Callable[[Send], Awaitable[None]]  # It writes a program's input.


class Result(NamedTuple):
    code: int
    output: bytes
    errors: str


def python_module(name: str) -> list[str]:
    """Return the command that calls `main` of one of edgek's modules."""
    start = f"import sys; sys.path.append(sys.argv.pop(1)); from {name} import main; main()"
    return [*PYTHON, "-c", start, LOCATION]


async def run(
    start: Start,
    argv: Sequence[str],
    source: Source | None = None,
    output: Send | None = None,
    *,
    errors_max: int = 2048,
) -> Result:
    """Run a program to its end, with input from `source`. Return its exit code, its output unless
    `output` takes that, and the end of its error output."""
    kept = bytearray()
    errors = b""
    client_left = False

    async def feed() -> None:
        """Write the program's input, and close it."""
        with suppress(trio.BrokenResourceError):  # The program has failed, and says why.
            if source is not None:
                await source(session.send_stdin)
            await session.close_stdin()

    async with await start(argv) as session, tasks() as nursery:
        nursery.start_soon(feed)
        while not client_left:
            message = await session.receive()
            if message is None:
                break
            channel, data = message
            if channel != STDOUT:
                errors = (errors + data)[-errors_max:]
            elif output is None:
                kept += data
            else:
                try:
                    await output(data)
                except trio.BrokenResourceError:
                    client_left = True
        code = 0 if client_left else await session.wait()
    if client_left:
        raise trio.BrokenResourceError("the client left")
    return Result(code, bytes(kept), errors.decode(errors="replace").strip())
