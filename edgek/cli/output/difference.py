"""Shows in which fields two JSON values differ."""

from __future__ import annotations

import json
from collections.abc import Iterator
from difflib import SequenceMatcher
from os.path import commonprefix
from typing import Any

VALUE_CHARS = 100
CONTEXT_CHARS = 20  # of a long value, before its first difference


def lines(old: Any, new: Any, *, hide_values: bool = False) -> Iterator[str]:
    """Yield "- field: value" for what only `old` has, and "+ field: value" for `new`."""
    before, after = dict(_fields(old)), dict(_fields(new))
    for path in before | after:
        a, b = before.get(path, []), after.get(path, [])
        name = f"{json.dumps(path)[1:-1]}: " if path else ""
        for change, a_from, a_to, b_from, b_to in SequenceMatcher(None, a, b).get_opcodes():
            if change == "equal":
                continue
            removed, added = a[a_from:a_to], b[b_from:b_to]
            same = len(commonprefix(removed + added)) if removed and added else 0  # noqa: RUF071
            for sign, texts in ("-", removed), ("+", added):
                for text in texts:
                    yield f"{sign} {name}{'(hidden)' if hide_values else _excerpt(text, same)}"


def _fields(value: Any, path: str = "") -> Iterator[tuple[str, list[str]]]:
    """Yield the path of each field, and the lines of its value as JSON."""
    if isinstance(value, dict) and value:
        for name, part in value.items():
            yield from _fields(part, f"{path}.{name}" if path else name)
    elif isinstance(value, list) and value:
        for index, part in enumerate(value):
            yield from _fields(part, f"{path}[{index}]")
    elif value is not None:
        parts = value.split("\n") if isinstance(value, str) else [value]
        yield path, [json.dumps(part) for part in parts]


def _excerpt(text: str, start: int) -> str:
    if len(text) > VALUE_CHARS and start > CONTEXT_CHARS:
        text = "..." + text[start - CONTEXT_CHARS :]
    return text if len(text) <= VALUE_CHARS else text[: VALUE_CHARS - 3] + "..."
