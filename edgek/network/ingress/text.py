"""Writes users' text into HAProxy's configuration so that it stays text. Pure.

Source: HAProxy 2.6 configuration manual, §2.2 (quoting and escaping) and §8.2.4 (log format).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from hashlib import sha256

Put = Callable[[str, str], str]  # (suffix, content) -> the path of a file with that content

ENDPOINTS = "endpoints.map"  # the only file that changes under its name
ADMIN = "admin.sock"  # the newest worker's; unlike the master's, it answers during a reload
DIGEST_CHARS = 16
# Together they bound the time of one match, since a step can read the whole path.
PATTERN_STEPS_MAX = 10_000
PATTERN_PATH_BYTES_MAX = 4096


def quoted(text: str) -> str:
    """Return one word that HAProxy reads as `text`, which must not be empty or hold a NUL."""
    special = rb"[^\w/.,:;=@%*+?^|()\[\]-]"
    return re.sub(special, lambda byte: b"\\x%02x" % ord(byte[0]), text.encode()).decode()


def literal(text: str) -> str:
    """Return one word that HAProxy reads as a log format that prints `text`."""
    return quoted(text.replace("%", "%%")) or "%[str()]"


def digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:DIGEST_CHARS]


def answer(status: int, text: str) -> str:
    return f'http-request return status {status} content-type text/plain string "{text}"'


def anchored(pattern: str, rest: str = "") -> str:
    """Return one word for a regular expression that matches at the start, in bounded time."""
    return quoted(f"(*LIMIT_MATCH={PATTERN_STEPS_MAX})^(?:{pattern}){rest}")


def undecided(sample: str, pattern: str, when: str = "") -> Iterator[str]:
    """Refuse a path that is too costly to match, because HAProxy would take it for a mismatch.

    With an empty alternative the pattern matches everything, unless it runs out of steps.
    """
    refuse = f"{answer(414, 'this path is too long for a pattern of this host')} if {when}"
    yield f"{refuse} {{ {sample},length gt {PATTERN_PATH_BYTES_MAX} }}"
    yield f"{refuse} !{{ {sample} -m reg {anchored(f'{pattern}|')} }}"
