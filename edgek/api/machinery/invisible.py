"""Hints about invisible characters and unusual spaces.

They come with text copied from a web page or a chat, and YAML treats them as letters. They are
legal inside values, so they only explain errors and never cause one.
"""

from __future__ import annotations

import io
import re
from itertools import islice

_INVISIBLE = re.compile(r"[\xa0\u2000-\u200b\u202f\u205f\u2060\u3000\ufeff]")
# In the indentation, in or right after a key, or at the end of a line.
_MISPLACED = re.compile(
    rf"""^[ \-]*[\w./"'-]*:? *({_INVISIBLE.pattern})|({_INVISIBLE.pattern})\r?$"""
)
LINES_BEFORE = 10
CHARS_MAX = 200  # of a value or a line that are searched


def invisible_hint(value: object) -> str:
    """What to do about the first invisible character of a string; "" if it has none."""
    found = _INVISIBLE.search(value, 0, CHARS_MAX) if isinstance(value, str) else None
    return f"it contains {_advice(found[0])}" if found else ""


def misplaced_hint(text: str, last: int) -> str:
    """The likely cause of a syntax error in the line `last` (1-based); "" if there is none.

    The parser notices the mistake late, so the lines just before are searched too."""
    start = max(last - LINES_BEFORE, 1)
    lines = enumerate(islice(io.StringIO(text), start - 1, last), start)
    for number, line in reversed(list(lines)):
        found = _MISPLACED.search(line[:CHARS_MAX])
        if found:
            group = 1 if found[1] else 2
            return f"line {number}, column {found.start(group) + 1} has {_advice(found[group])}"
    return ""


def _advice(character: str) -> str:
    code = f"U+{ord(character):04X}"
    if character == "\ufeff":
        return f"a byte order mark ({code}): remove it"
    if not character.isspace():
        return f"an invisible character ({code}): remove it"
    name = "a no-break space" if character in "\xa0\u2007\u202f" else "an unusual space"
    return f"{name} ({code}): type a plain space instead"
