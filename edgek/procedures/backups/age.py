"""Encrypts and decrypts a stream with a passphrase, by running the program `age`.

age takes a passphrase only from a terminal, so it gets a pseudo-terminal as its standard input. Its
scrypt takes 256 MiB for a moment. pyrage cannot be used: with a passphrase it does not stream.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from io import BufferedReader
from typing import IO

from edgek.client.failure import Failure
from edgek.host.install import packages
from edgek.util.safe_text import decoded, undecodable

PASSPHRASE_BYTES_MAX = 1024  # A terminal takes lines of up to 4,095 bytes.
WEAK_LENGTH, WEAK_VARIETY = 15, 6  # Fewer characters, or different ones, draw a warning.
WORK_FACTOR_MAX = 18  # This is what age writes. Each step doubles scrypt's memory.
_MAKE_ONE = "`head -c 24 /dev/urandom | base64` makes a good one"
_HEADER = re.compile(rb"age-encryption\.org/v1\n-> scrypt \S+ (\d{1,2})\n")


def read_passphrase(path: str) -> bytes:
    """Return the file's one line as UTF-8, without a byte order mark or space around it."""
    with open(path, "rb") as file:
        raw = file.read(4 * PASSPHRASE_BYTES_MAX + 1)
    try:
        text = decoded(raw, verbatim=True).strip(" \t\r\n")
    except UnicodeDecodeError as error:
        problem = undecodable(error)
    else:
        if not text.strip():
            problem = "it is empty"
        elif re.search(r"[\x00-\x08\x0a-\x1f\x7f]", text):
            problem = "it has several lines or a control character"
        elif len(text.encode()) > PASSPHRASE_BYTES_MAX:
            problem = f"it is longer than {PASSPHRASE_BYTES_MAX} bytes"
        else:
            return text.encode()
    hint = f"it must be one line of text; {_MAKE_ONE}"
    raise Failure(f"read the passphrase in {path}: {problem}", hint)


def warning(passphrase: bytes) -> str:
    """Return a line for stderr if the passphrase is plainly weak."""
    if len(text := passphrase.decode()) >= WEAK_LENGTH and len(set(text)) >= WEAK_VARIETY:
        return ""
    return f"Warning: the passphrase is easy to guess, and guards every Secret; {_MAKE_ONE}\n"


@contextmanager
def encrypting(target: IO[bytes], passphrase: bytes, name: str) -> Iterator[IO[bytes]]:
    """Yield a stream whose bytes go encrypted into `target`. Raises Failure."""
    read_end, write_end = os.pipe()
    with open(read_end, "rb") as source, open(write_end, "wb") as plain:  # noqa: SIM117
        with _running("--passphrase", source, target, [passphrase] * 2) as age:
            source.close()
            with suppress(BrokenPipeError):  # age has failed, and says why.
                try:
                    yield plain
                finally:
                    plain.close()
            if problem := _problem(age):
                raise Failure(f"write {name}: {problem}")


@contextmanager
def decrypting(source: IO[bytes], passphrase: bytes, name: str) -> Iterator[IO[bytes]]:
    """Yield the decrypted stream. Only the end of the block shows that all of it was authentic."""
    header = _HEADER.match(os.pread(source.fileno(), 128, 0))
    if header is None:
        raise Failure(f"read {name}: it is not an edgek backup (an age file with a passphrase)")
    if int(header[1]) > WORK_FACTOR_MAX:
        raise Failure(
            f"read {name}: its key needs {1 << int(header[1]) - 10} MiB of memory, so it was "
            "altered or is not an edgek backup"
        )
    with _running("--decrypt", source, subprocess.PIPE, [passphrase]) as age:
        assert isinstance(age.stdout, BufferedReader)
        try:
            yield age.stdout
        except Exception:
            if not age.stdout.peek(1):  # An early end of the stream may be the real cause.
                _check_decrypted(age, name)
            raise
        while age.stdout.read(1 << 16):
            pass
        _check_decrypted(age, name)


def _check_decrypted(age: subprocess.Popen[bytes], name: str) -> None:
    problem = _problem(age)
    if "incorrect passphrase" in problem:
        raise Failure(f"read {name}: the passphrase is wrong, or the file's header was altered")
    if problem and age.returncode > 0:
        raise Failure(f"read {name}: it is truncated or was altered ({problem})")
    if problem:
        raise Failure(f"read {name}: {problem}")


@contextmanager
def _running(
    mode: str, source: IO[bytes], target: IO[bytes] | int, answers: list[bytes]
) -> Iterator[subprocess.Popen[bytes]]:
    program = packages.locate(packages.AGE)
    if program is None:
        raise Failure("backups need the program age", packages.install_command([packages.AGE]))
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, b"".join(answer + b"\n" for answer in answers))
        # In a session of its own it has no /dev/tty, and asks on its standard input instead.
        # The limit makes Go return scrypt's memory as soon as the key is derived.
        with subprocess.Popen(
            [program, mode, f"/dev/fd/{source.fileno()}"],
            stdin=terminal,
            stdout=target,
            stderr=subprocess.PIPE,
            pass_fds=[source.fileno()],
            start_new_session=True,
            env={"GOMEMLIMIT": "32MiB"},
        ) as age:
            try:
                yield age
            finally:
                age.kill()
    finally:
        os.close(keyboard)
        os.close(terminal)


def _problem(age: subprocess.Popen[bytes]) -> str:
    """Wait for age to end, and return its complaint, or "" if it succeeded."""
    assert age.stderr is not None
    said = age.stderr.read().decode(errors="replace").partition("\n")[0]
    if age.wait() < 0:
        return f"age was ended by signal {-age.returncode}; it needs 300 MB of free memory"
    return (said.removeprefix("age: error: ") or "age failed") if age.returncode else ""
