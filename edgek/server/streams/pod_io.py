"""The interface through which the API reaches this node's containers.

Implementations raise NotFound for a missing container or log, BadRequest for a container that is
not running, and Unavailable.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping, Sequence
from typing import Protocol

from trio.abc import HalfCloseableStream

from edgek.api.pod import Pod
from edgek.host.facts.usage import Measured, Sample
from edgek.host.runtime.exec.overrides import NONE, Overrides


class ExecSession(Protocol):
    """One process in a container. Leaving its context kills the process and frees everything."""

    async def __aenter__(self) -> ExecSession: ...
    async def __aexit__(self, *exc: object) -> bool | None: ...
    async def send_stdin(self, data: bytes) -> None: ...
    async def close_stdin(self) -> None: ...
    async def resize(self, width: int, height: int) -> None:
        """Columns and rows of the terminal; ignored without a tty."""
        ...

    async def receive(self) -> tuple[int, bytes] | None:
        """(channel, data), channel 1 stdout (or the terminal) and 2 stderr; None at the end."""
        ...

    async def wait(self) -> int:
        """The exit code; 128 + n when signal n ended it."""
        ...


class PodIO(Protocol):
    def processes(self) -> Mapping[str, Mapping[str, int]]:
        """The pid of each running container, by pod uid and container name."""
        ...

    async def readings(self) -> Mapping[str, Mapping[str, Sample]]:
        """The counters of each running container, by pod uid and container name."""
        ...

    async def usage(self) -> Measured:
        """What this node and its pods use now; takes about a second."""
        ...

    def logs(
        self,
        pod: Pod,
        container: str,
        *,
        follow: bool = False,
        previous: bool = False,
        since_s: float | None = None,  # age of the oldest wanted line, seconds
        tail: int | None = None,  # lines
        timestamps: bool = False,
        limit_bytes: int | None = None,
    ) -> AsyncGenerator[bytes, None]:
        """Chunks of whole lines. With `follow` it ends when the container has ended. Errors are
        raised from the first step of the iteration."""
        ...

    async def exec(
        self,
        pod: Pod,
        container: str,
        argv: Sequence[str],
        *,
        stdin: bool = False,
        stdout: bool = True,
        stderr: bool = True,
        tty: bool = False,
        overrides: Overrides = NONE,
    ) -> ExecSession:
        """Starts the process. Raises when it cannot be started."""
        ...

    async def start_as_root(self, argv: Sequence[str]) -> ExecSession:
        """Starts a program of the host as root in Podman's user and mount namespaces."""
        ...

    async def files(self, pod: Pod, container: str, verb: str, overrides: Overrides) -> ExecSession:
        """Starts `storage/container_files.py` for the container, with the rights of an exec."""
        ...

    async def replay(self, pod: Pod, container: str, *, stdin: bool = False) -> ExecSession:
        """Like `attach`, with the output from the start. The process may have ended."""
        ...

    async def attach(self, pod: Pod, container: str, *, stdin: bool = False) -> ExecSession:
        """Attaches to the container's main process. Leaving the session does not stop it."""
        ...

    async def dial(self, pod: Pod, port: int) -> HalfCloseableStream:
        """A connection to that port as from inside the pod (127.0.0.1)."""
        ...

    async def signal(self, pod: Pod, container: str, number: int) -> None:
        """Send a person's signal to the container's main process, if that runs."""
        ...

    def set_grace(self, pod: Pod, seconds: int) -> None:
        """Set the grace period of the pod's deletion, which has begun or is about to."""
        ...
