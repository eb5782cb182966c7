"""Runs the product's own programs for single files, `file_access.py` and `point_files.py`, on a
simulated host. Each has a thread, which runs only while its agent's task waits for it."""

from __future__ import annotations

import io
import os
import signal
import sys
import threading
from collections.abc import Callable, Sequence
from types import SimpleNamespace

import trio

from edgek.storage import file_access, point_files
from edgek.storage.programs import STDOUT, Start, python_module
from tests.simulation.storage.tasks import Patched

_rename = os.rename


async def start(others: Start, argv: Sequence[str]):
    """As `NodePodIO.start_as_root`. `others` starts every other program."""
    if argv[:-1] == python_module(file_access.__name__):
        return _Process(file_access.main, argv[-1])
    if argv[:-1] == python_module(point_files.__name__):
        return _Process(point_files.main, argv[-1])
    return await others(argv)


class _Pipes(io.RawIOBase):
    """A program's input and output. It calls `wait` when it has read all input."""

    def __init__(self, wait: Callable[[], None]) -> None:
        self.input, self.output, self.has_ended, self._wait = b"", b"", False, wait

    def readable(self) -> bool:
        return True

    def readinto(self, buffer) -> int:
        while not (self.input or self.has_ended):
            self._wait()
        data, self.input = self.input[: len(buffer)], self.input[len(buffer) :]
        buffer[: len(data)] = data
        return len(data)

    def write(self, data) -> int:
        self.output += bytes(data)
        return len(data)


class _Process:
    """Implements `ExecSession`."""

    def __init__(self, main: Callable[[], None], job: str) -> None:
        self._may_run, self._has_paused = threading.Semaphore(0), threading.Semaphore(0)
        self._pipes, self._news = _Pipes(self._pause), trio.Event()
        self._has_exited, self._error = False, None
        self._surroundings = Patched((
            (sys, "argv", ["", job]), (sys, "stdout", SimpleNamespace(buffer=self._pipes)),
            (sys, "stdin", SimpleNamespace(buffer=io.BufferedReader(self._pipes))),
            (signal, "signal", lambda *_: None),  # Only the main thread may handle one.
            (os, "rename", _rename),  # The drive's checks are for whole volumes.
        ))  # fmt: skip
        threading.Thread(target=self._run, args=(main,), daemon=True).start()
        self._resume()

    def _run(self, main: Callable[[], None]) -> None:
        self._may_run.acquire()
        try:
            main()
        except Exception as error:
            self._error = error
        finally:
            self._has_exited = True
            self._has_paused.release()

    def _pause(self) -> None:
        self._has_paused.release()
        self._may_run.acquire()

    def _resume(self) -> None:
        if not self._has_exited:
            with self._surroundings:
                self._may_run.release()
                self._has_paused.acquire()
        if self._error:
            raise self._error
        self._news.set()

    async def __aenter__(self) -> _Process:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close_stdin()

    async def send_stdin(self, data: bytes) -> None:
        self._pipes.input += data
        self._resume()

    async def close_stdin(self) -> None:
        self._pipes.has_ended = True
        self._resume()

    async def receive(self) -> tuple[int, bytes] | None:
        while not (self._pipes.output or self._has_exited):
            self._news = trio.Event()
            await self._news.wait()
        output, self._pipes.output = self._pipes.output, b""
        return (STDOUT, output) if output else None

    async def wait(self) -> int:
        return 0
