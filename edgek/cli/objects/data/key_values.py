"""Collects the data of a ConfigMap or Secret from options, as kubectl does.

A file is stored under its name, or under KEY if given as KEY=FILE. A folder adds each of its files.
An env file has KEY=VALUE lines and # comments; a KEY alone takes its value from the environment.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from edgek.client import reading
from edgek.client.failure import Failure
from edgek.util.safe_text import decoded, undecodable

_KEY = re.compile(r"[-._a-zA-Z0-9]+")


def gather(
    literals: Sequence[str], files: Sequence[str], env_files: Sequence[str]
) -> dict[str, bytes]:
    """Raises Failure for what cannot be read, and for a key that comes twice."""
    found: dict[str, bytes] = {}
    every = (
        *(pair for word in literals for pair in _literal(word)),
        *(pair for word in files for pair in _file(word)),
        *(pair for file in env_files for pair in _lines(file)),
    )
    for key, value in every:
        if not _KEY.fullmatch(key):
            hint = "use letters, digits, '-', '_' and '.'; KEY=FILE gives a file another key"
            raise Failure(f"{key} is not a valid key", hint)
        if key in found:
            raise Failure(f"the key {key} is given twice")
        found[key] = value
    return found


def content(file: str) -> bytes:
    """Raises Failure."""
    return reading.content(file, "mount it as a hostPath instead")


def _literal(word: str) -> Iterator[tuple[str, bytes]]:
    key, equals, value = word.partition("=")
    if not key or not equals:
        raise Failure(f"expected KEY=VALUE, got {word}")
    yield key, os.fsencode(value)  # as it was given, whatever it is


def _file(word: str) -> Iterator[tuple[str, bytes]]:
    key, equals, path = word.partition("=")
    if not equals:
        key, path = "", word
    place = Path(path)
    if not place.is_dir():
        yield key or place.name, content(path)
        return
    if key:
        raise Failure(f"{word}: a folder cannot be given a key", f"--from-file {path}")
    for file in sorted(place.iterdir()):
        if file.is_file():
            yield file.name, content(str(file))


def _lines(file: str) -> Iterator[tuple[str, bytes]]:
    try:
        whole = decoded(content(file), verbatim=True)
    except UnicodeDecodeError as error:
        raise Failure(f"read {file}: {undecodable(error)}", "add it with --from-file") from error
    for line in whole.split("\n"):  # not splitlines, which takes other characters for ends, too
        text = line.removesuffix("\r").lstrip()
        if not text or text.startswith("#"):
            continue
        key, equals, value = text.partition("=")
        yield key, value.encode() if equals else os.environb.get(key.encode(), b"")
