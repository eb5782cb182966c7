"""Writes a person's text into units so that it stays text.

Source: systemd.syntax(7), systemd.service(5) and systemd.unit(5).
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from edgek.host.install.system import InstallError

UNIT_NAME_MAX = 255


def plain(text: str) -> str:
    if not text.isprintable():
        raise InstallError(f"{text!a} has an unprintable character. Use a name without it.")
    return text


def unit_word(text: str) -> str:
    """Return one word of an Exec line."""
    escaped = re.sub(r'[\\"]', r"\\\g<0>", plain(text))
    return f'"{escaped}"'.replace("%", "%%").replace("$", "$$")


def unit_value(text: str) -> str:
    """Return the whole value of a setting that knows no quotes, such as Where=."""
    if plain(text) != text.strip() or text.endswith("\\"):
        raise InstallError(
            f"systemd cannot be given {text!r}. Use a name that has no space at either end and "
            f"no backslash at its end."
        )
    return text.replace("%", "%%")


def unit_name(path: Path, suffix: str) -> str:
    """Return the name of a path's unit, as `systemd-escape --path --suffix` does."""
    raw = os.fsencode(path).strip(b"/")
    escaped = re.sub(rb"^\.|[^A-Za-z0-9:_./]", lambda found: b"\\x%02x" % found[0][0], raw)
    name = f"{escaped.decode().replace('/', '-') or '-'}.{suffix}"
    if len(name) > UNIT_NAME_MAX:
        raise InstallError(f"{path} is too long for the name of a unit. Use a shorter path.")
    return name
