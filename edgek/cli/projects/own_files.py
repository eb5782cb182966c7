"""Says which lines of a project's Compose and env files differ from those of a restore point.

Any value may be a secret, so it shows only line numbers, keys and the names of images.
"""

from __future__ import annotations

import os
import re
from collections import ChainMap
from collections.abc import Iterator
from contextlib import suppress
from difflib import SequenceMatcher
from itertools import zip_longest
from pathlib import Path

from edgek.cli.client import destination
from edgek.cli.client.http import Client
from edgek.cli.failure import Failure

FILE_BYTES_MAX = 1 << 20
_IMAGE = re.compile(r"""\s*image:\s*["']?([^\s"']+)""")
_KEY = re.compile(r"\s*([\w.-]+):(?:\s|$)|\s*- [\"']?([A-Z_][A-Z0-9_]*)=[^=]")


def read_text(path: Path) -> str | None:
    """Return the text of a regular file, or None. It follows no link, which a pod may have made."""
    with suppress(OSError):
        if path.is_file() and path.resolve() == path:
            with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
                return _decoded(file.read(FILE_BYTES_MAX))
    return None


def differences(client: Client, project: str, point: str) -> list[str]:
    """Describe each differing line. Only an administrator may read the records, and gets any.

    A file that this machine lacks is taken from the record of the project's last apply."""
    from edgek.cli.client import projects
    from edgek.updates import saved_files

    present = projects.named(client, project)
    try:
        applied = present.own_files()
        saved = saved_files.read(project, point, present.snapshot)
    except Failure as failure:
        if failure.reason != "Forbidden":
            raise
        return []
    if saved is None or applied is None:
        return []
    reads_disk = applied.folder and applied.by_administrator and not destination.remote()
    lines = list[str]()
    for name in sorted(saved.files.keys() | applied.files.keys()):
        if name not in saved.files:
            lines.append(f"{name}: the point does not have this file")
        elif name not in applied.files:
            lines.append(f"{name}: the project no longer uses this file")
        else:
            text = read_text(Path(applied.folder, name)) if reads_disk else None
            if text is None:
                text = _decoded(applied.files[name])
            lines += compare(name, _decoded(saved.files[name]), text)
    return lines


def compare(name: str, saved: str, present: str) -> list[str]:
    """Describe how a file's present text differs from its text in the point."""
    if name.endswith((".yaml", ".yml")):
        return list(_changed_lines(name, saved, present, names_keys=True))
    changed = _changed_variables(name, saved, present)
    if changed is None:
        return list(_changed_lines(name, saved, present, names_keys=False))
    return changed


def _changed_variables(name: str, saved: str, present: str) -> list[str] | None:
    """Name the variables that differ, or return None if either text is no valid env file."""
    from edgek.compose.values import Report
    from edgek.compose.variables import read_env
    from edgek.errors import Invalid

    report = Report()
    try:
        old = read_env(saved, name, ChainMap(), report)
        new = read_env(present, name, ChainMap(), report)
        report.check()
    except Invalid:
        return None
    lines = []
    for variable, value in new.items():
        if variable not in old:
            lines.append(f"{name}:{value.spot[0]}: {variable} is new")
        elif old[variable].data != value.data:
            lines.append(f"{name}:{value.spot[0]}: {variable} differs")
    return lines + [f"{name}: {variable} was removed" for variable in old if variable not in new]


def _changed_lines(name: str, saved: str, present: str, *, names_keys: bool) -> Iterator[str]:
    old = saved.splitlines()
    new = present.splitlines()
    matcher = SequenceMatcher(None, old, new)
    for _, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        pairs = zip_longest(old[old_start:old_end], new[new_start:new_end], fillvalue="")
        for index, (before, after) in enumerate(pairs, new_start):
            if before != after and not (_is_remark(before) and _is_remark(after)):
                change = _change(before, after) if names_keys else "this line differs"
                yield f"{name}:{min(index, new_end) + 1}: {change}"


def _change(before: str, after: str) -> str:
    """Describe the change of one line of a Compose file."""
    old_image = _IMAGE.match(before)
    new_image = _IMAGE.match(after)
    if old_image and new_image and old_image[1] != new_image[1]:
        return f"image is {new_image[1]}, and was {old_image[1]}"
    if _is_remark(after):
        return f"{_key(before) or 'a line'} was removed"
    return f"{_key(after) or 'this line'} {'is new' if _is_remark(before) else 'differs'}"


def _key(line: str) -> str:
    match = _KEY.match(line)
    return "".join(match.groups("")) if match else ""


def _is_remark(line: str) -> bool:
    """Return whether a line is empty or a comment."""
    return line.lstrip()[:1] in ("", "#")


def _decoded(content: bytes) -> str:
    return content.decode("utf-8-sig", errors="replace")
