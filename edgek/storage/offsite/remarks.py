"""Names the files that a backup or a restore could not treat as usual, in tags and in messages.

`layout.py` describes the tags.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping
from urllib.parse import quote, unquote_to_bytes

from edgek.storage.offsite.layout import CHANGING, DATA, NAME_CHARS_MAX, Saved
from edgek.util.humanize import first_few
from edgek.util.safe_text import shown

FILES_NAMED_MAX = 5  # in a message


def changing_tags(paths: Collection[bytes]) -> list[str]:
    """Return the tags that name files which were changed during the freeze, by listing path."""
    first = sorted(paths, reverse=True)[: FILES_NAMED_MAX + 1]  # A file precedes its directory.
    return [f"{CHANGING}={quote(path[:NAME_CHARS_MAX])}" for path in first]


def unwatched_tags(reason: str, freeze_s: float) -> list[str]:
    return [f"unwatched={freeze_s:.2f}:{quote(reason)}"] if reason and freeze_s else []


def unwatched_note(part: Saved) -> str:
    """Return a sentence about a volume whose freeze had to list all its files, or ""."""
    seconds, _, reason = shown(os.fsdecode(unquote_to_bytes(part.get("unwatched")))).partition(":")
    what = f"the last freeze took {seconds} s and listed all files: they cannot be watched"
    return f"claim {part.get('claim')}: {what}, because {reason}" if reason else ""


def changing_note(part: Saved) -> str:
    """Return a sentence about the files that a volume's tags name as changing, or ""."""
    paths = [*map(unquote_to_bytes, part.all(CHANGING))]
    files = named(paths[:FILES_NAMED_MAX])
    if len(paths) > FILES_NAMED_MAX:
        files += " and more"
    what = "a program outside the containers was changing these, so they are saved as read"
    return f"claim {part.get('claim')}: {what}: {files}" if paths else ""


def named(paths: Collection[bytes]) -> str:
    """Return the first few of these listing paths, safe to show, and how many more there are."""
    first = sorted(paths)[:FILES_NAMED_MAX]
    names = [shown(os.fsdecode(b"." + path[len(DATA) :][:NAME_CHARS_MAX])) for path in first]
    return first_few(names, len(paths))


def lacking(skipped: Mapping[bytes, Collection[bytes]]) -> str:
    """Return the metadata that a restore has skipped, each kind with its files, or ""."""
    kinds = sorted({name for names in skipped.values() for name in names})
    parts = [
        f"{shown(os.fsdecode(kind))} ({named([p for p in skipped if kind in skipped[p]])})"
        for kind in kinds[:FILES_NAMED_MAX]
    ]
    return first_few(parts, len(kinds))
