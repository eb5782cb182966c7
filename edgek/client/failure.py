"""The error that ends a verb with a message. (`edgek.errors` would import attrs.)"""

from __future__ import annotations

import os

INTERRUPTED = 130  # The exit code after Ctrl-C: 128 + SIGINT.
UNREACHABLE = frozenset({"ServiceUnavailable", "Timeout", "Disconnected"})  # reasons


class Failure(Exception):
    """`message` says what happened and `hint` what to do. `reason` is as in a Kubernetes Status."""

    def __init__(self, message: str, hint: str = "", *, code: int = 1, reason: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.code = code
        self.reason = reason
        self.facts: dict[str, str] = {}  # as in the details of the agent's Status

    def __str__(self) -> str:
        return f"{self.message}\n  {self.hint}" if self.hint else self.message


class tolerating:
    """Like `contextlib.suppress`, for the Failures that have one of these reasons."""

    def __init__(self, *reasons: str) -> None:
        self._reasons = reasons

    def __enter__(self) -> None:
        pass

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> bool:
        return isinstance(error, Failure) and error.reason in self._reasons


def from_os_error(error: OSError) -> Failure:
    """Name the file and the cause of an error that no verb has explained."""
    if isinstance(error, FileNotFoundError) and not error.filename and _current_folder_is_gone():
        return Failure(
            "the current folder was removed or unmounted, as happens when its grant is revoked",
            'enter it again with `cd "$PWD"`, or go to another folder, and repeat the command',
        )
    place = f"{error.filename}: " if error.filename else ""
    denied = isinstance(error, PermissionError) and place
    hint = "check the permissions of this path and of the folders above it" if denied else ""
    return Failure(f"{place}{error.strerror or error}", hint)


def _current_folder_is_gone() -> bool:
    try:
        os.getcwd()
    except FileNotFoundError:
        return True
    return False


def printable(text: str) -> str:
    """Spell out every invisible character, so that an error message shows what is wrong."""
    return "".join(c if c.isprintable() or c in "\n\t" else repr(c)[1:-1] for c in text)


def one_line(text: str) -> str:
    """A reason can quote a container's output, which must not pass for a line of edgek's."""
    return printable(text).replace("\n", r"\n")


def escaped(name: str) -> str:
    r"""Escape control characters, and show bytes that are not UTF-8 as \xNN."""
    text = name.replace("\\", "\\\\").encode(errors="surrogateescape")
    return "".join(
        c if c.isprintable() else repr(c)[1:-1] for c in text.decode(errors="backslashreplace")
    )
