"""Builds the password file that the Secret of a login holds."""

from __future__ import annotations

import ctypes
import secrets
import sys

from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.client.reading import content, standard_input
from edgek.network.routes.logins import password_file
from edgek.util.safe_text import decoded, undecodable

COST = 8  # of bcrypt
BYTES_MAX = 72  # bcrypt ignores the rest of a password


def build(names: tuple[str, ...], piped: bool, file: str | None) -> bytes:
    """The users of the file, and `names` with new passwords. Raises Failure."""
    users = _parsed(content(file), file) if file is not None else {}
    if not names and (piped or not users):
        raise Failure("the user name is missing", "give --user USER or --from-file FILE")
    for name in names:
        if not name.isprintable() or ":" in name or name.strip()[:1] in ("", "#"):
            raise Failure(f"{name!r} cannot be a user's name", "leave out ':' and a leading '#'")
    for name, password in zip(names, _passwords(names, piped), strict=True):
        if not 0 < len(password.encode()) <= BYTES_MAX or "\0" in password:
            raise Failure(f"the password of {name} must be text of 1 to {BYTES_MAX} bytes")
        users[name.strip()] = _hashed(password)
    made = "".join(f"{name}:{hashed}\n" for name, hashed in users.items()).encode()
    _parsed(made, "the login")
    return made


def _parsed(data: bytes, title: str) -> dict[str, str]:
    try:
        return dict(password_file(data))
    except ValueError as error:
        raise Failure(*f"{title}: {error}".rsplit("; ", 1)) from None


def _passwords(names: tuple[str, ...], piped: bool) -> list[str]:
    if not names or sys.stdin.isatty():
        return [Terminal().prompt(f"Password of {name}", hidden=True, twice=True) for name in names]
    try:
        text = decoded(standard_input()).rstrip("\n") if piped else ""
    except UnicodeDecodeError as error:
        message = f"read the passwords: {undecodable(error)}"
        raise Failure(message, "save their file as UTF-8") from None
    found = text.split("\n") if text else []
    if len(found) != len(names):
        hint = "pipe in one line for each --user, with --password-stdin"
        raise Failure(f"expected {len(names)} passwords, got {len(found)}", hint)
    return found


def _hashed(password: str) -> str:
    """By crypt(3), which HAProxy checks it with. Python has no module for it."""
    try:
        library = ctypes.CDLL("libcrypt.so.1")
        library.crypt_gensalt.restype = library.crypt.restype = ctypes.c_char_p
        salt = library.crypt_gensalt(b"$2y$", ctypes.c_ulong(COST), secrets.token_bytes(16), 16)
    except OSError, AttributeError:
        salt = None
    if not salt:
        hint = "run `htpasswd -cB FILE USER`, and give --from-file FILE"
        raise Failure("this system's C library cannot make bcrypt hashes", hint)
    return str(library.crypt(password.encode(), salt).decode())
