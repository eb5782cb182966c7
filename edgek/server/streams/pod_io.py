"""What the API needs of a process that `NodePodIO` has started or attached to."""

from __future__ import annotations

from typing import Protocol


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
