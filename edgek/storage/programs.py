"""Runs programs as root in Podman's namespaces, where the files of all volumes can be read."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any

import trio

from edgek.util.nursery import tasks

PYTHON = (sys.executable, "-I", "-S", "-X", "utf8")
_STDOUT = 1

Start = Callable[[Sequence[str]], Awaitable[Any]]  # `PodIO.start_as_root`
Send = Callable[[bytes], Awaitable[None]]
Source = Callable[[Send], Awaitable[None]]  # It writes a program's input.


async def run(
    start: Start,
    argv: Sequence[str],
    source: Source | None = None,
    output: Send | None = None,
    *,
    errors_max: int = 2048,
) -> tuple[int, bytes, str]:
    """Return the exit code, the output unless `output` takes it, and the end of the errors."""
    kept, errors, left = bytearray(), b"", False

    async def feed() -> None:
        with suppress(trio.BrokenResourceError):  # The program has failed, and says why.
            if source is not None:
                await source(session.send_stdin)
            await session.close_stdin()

    async with await start(argv) as session, tasks() as nursery:
        nursery.start_soon(feed)
        while not left and (message := await session.receive()) is not None:
            if message[0] != _STDOUT:
                errors = (errors + message[1])[-errors_max:]
            elif output is None:
                kept += message[1]
            else:
                try:
                    await output(message[1])
                except trio.BrokenResourceError:
                    left = True
        code = 0 if left else await session.wait()
    if left:
        raise trio.BrokenResourceError("the client left")
    return code, bytes(kept), errors.decode(errors="replace").strip()
