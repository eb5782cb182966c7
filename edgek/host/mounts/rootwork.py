"""Runs `as_root.py` and `du` as root in Podman's namespaces.

Each call starts one short-lived process (about 20 ms), so callers batch their requests.
"""

from __future__ import annotations

import json
import signal
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any, Protocol

from edgek.errors import Unavailable
from edgek.host.mounts import as_root

TIMEOUT_S = 60.0  # on a slow card; mounting and making a directory take a millisecond
SIZES_TIMEOUT_S = 300.0  # millions of files on a slow card; what was not reached counts as nothing
ANSWER_BYTES_MAX = 16 << 20  # the records of thousands of persistent volumes

Request = dict[str, Any]  # {"do": verb, and its arguments}: the functions of `as_root`
Answer = dict[str, Any]  # {"ok": result} or {"errno": n, "error": message}


class TimedOut(Unavailable):
    """The helper overran its time and was killed."""


class Done(Protocol):
    """The part of `edgek.host.runtime.exec.nsexec.Completed` that is needed."""

    @property
    def exit_code(self) -> int: ...
    @property
    def output(self) -> bytes: ...


class MountNamespace(Protocol):
    """The part of `edgek.host.runtime.exec.nsexec.Zygote` that is needed."""

    async def run_in_mntns(
        self, pid: int, argv: list[str], *, stdin: bytes, timeout_s: float, output_bytes_max: int
    ) -> Done: ...


class RootWork:
    def __init__(self, helper: MountNamespace, pause_pid: Callable[[], int | None]) -> None:
        """`pause_pid`: any process that keeps Podman's namespaces, as `cleanup.pause_pid`."""
        self._helper = helper
        self._pause_pid = pause_pid

    async def ask(
        self,
        requests: Sequence[Request],
        program: ModuleType = as_root,
        timeout_s: float = TIMEOUT_S,
    ) -> list[Answer]:
        """Return one answer for each request. Raises Unavailable if the helper could not run."""
        argv = [sys.executable, "-I", "-S", str(program.__file__)]
        done = await self._run(argv, json.dumps(requests).encode(), timeout_s)
        if done.exit_code == -signal.SIGKILL:
            raise TimedOut(f"the volume helper did not finish within {timeout_s:g} s")
        try:
            answers = json.loads(done.output)
        except ValueError:
            message = done.output.decode(errors="replace").strip()[-500:]
            raise Unavailable(
                f"the volume helper failed with exit code {done.exit_code}: {message}"
            ) from None
        return list(answers)

    async def run_module(self, module: str, request: Request, timeout_s: float) -> Answer:
        """Run a module of edgek as a program that reads and writes JSON. Raises Unavailable."""
        argv = [sys.executable, "-I", "-m", module]
        done = await self._run(argv, json.dumps(request).encode(), timeout_s)
        try:
            return dict(json.loads(done.output))
        except ValueError:
            message = done.output.decode(errors="replace").strip()[-500:]
            raise Unavailable(
                f"{module} ended with exit code {done.exit_code}: {message}"
            ) from None

    async def sizes(self, places: Sequence[Path]) -> bytes:
        """Return the output of `du`: a "<bytes>\\t<path>" line for each path, mixed with errors for
        missing paths. Raises Unavailable."""
        argv = ["nice", "-n", "19", "du", "-sxB1", "--", *map(str, places)]
        return (await self._run(argv, b"", SIZES_TIMEOUT_S)).output

    async def remove(self, place: Path) -> None:
        """Remove a tree, without following symlinks or crossing mounts. Raises Unavailable."""
        argv = ["nice", "-n", "19", "rm", "-rf", "--one-file-system", "--", str(place)]
        done = await self._run(argv, b"", SIZES_TIMEOUT_S)
        if done.exit_code:
            raise Unavailable(f"remove {place}: {done.output.decode(errors='replace')[-500:]}")

    async def _run(self, argv: list[str], stdin: bytes, timeout_s: float) -> Done:
        pid = self._pause_pid()
        if pid is None:
            raise Unavailable(
                "cannot prepare volumes: Podman has not created its user namespace yet"
            )
        return await self._helper.run_in_mntns(
            pid, argv, stdin=stdin, timeout_s=timeout_s, output_bytes_max=ANSWER_BYTES_MAX
        )
