"""Decides which paths a `.dockerignore` leaves out, by the rules of Docker's builder.

A pattern is matched against the whole path from the top, so `*.log` names only files at the top
and `**/*.log` names all. What lies in a named folder is named too. The last pattern that matches
decides, and one that starts with `!` brings a path back.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Sequence
from typing import NamedTuple

FILE = ".dockerignore"
_TOKEN = re.compile(r"\*\*/?|\\.|\[\^?(?:\\.|[^\]\\])+\]|.", re.DOTALL)
_WILDCARD = re.compile(r"[*?\[\\]")


class BadPattern(Exception):
    def __init__(self, line: int, problem: str) -> None:
        super().__init__(line, problem)
        self.line = line
        self.problem = problem


class Pattern(NamedTuple):
    text: str
    is_exception: bool
    expression: re.Pattern[str]  # It matches the named paths, and all that lies in them.


def parse(text: str) -> list[Pattern]:
    """Raises BadPattern."""
    patterns = []
    for number, line in enumerate(text.split("\n"), 1):
        if line.startswith("#") or not line.strip():
            continue
        is_exception = line.strip().startswith("!")
        written = line.strip().removeprefix("!").strip()
        if not written:
            raise BadPattern(number, "`!` needs a pattern after it")
        cleaned = posixpath.normpath(written).lstrip("/")
        try:
            expression = re.compile(f"{_expression(cleaned)}(?:/.*)?", re.DOTALL)
        except (ValueError, re.PatternError) as error:
            raise BadPattern(number, f"{written} is not a valid pattern: {error.args[0]}") from None
        patterns.append(Pattern(cleaned, is_exception, expression))
    return patterns


def is_ignored(patterns: Sequence[Pattern], path: str) -> bool:
    for pattern in reversed(patterns):
        if pattern.expression.fullmatch(path):
            return not pattern.is_exception
    return False


def may_keep_inside(patterns: Sequence[Pattern], folder: str) -> bool:
    """Return whether an exception may bring back something in an ignored folder."""
    inside = f"{folder}/"
    for pattern in reversed(patterns):
        if not pattern.is_exception:
            if pattern.expression.fullmatch(folder):
                return False
            continue
        start = _WILDCARD.split(pattern.text, maxsplit=1)[0]
        may_span = "**" in pattern.text or "[" in pattern.text  # A class may match a slash.
        is_deep_enough = may_span or pattern.text.count("/") >= inside.count("/")
        if is_deep_enough and (start.startswith(inside) or inside.startswith(start)):
            return True
    return False


def _expression(pattern: str) -> str:
    """Raises ValueError."""
    if pattern.startswith("**") and not _WILDCARD.search(pattern[2:]) and pattern[2:3] != "/":
        return f".*{re.escape(pattern[2:])}"  # Docker takes `**.log` as an ending.
    parts = []
    for found in _TOKEN.finditer(pattern):
        token = found[0]
        if token.startswith("**"):
            parts.append(".*" if found.end() == len(pattern) else "(?:.*/)?")
        elif token == "*":
            parts.append("[^/]*")
        elif token == "?":
            parts.append("[^/]")
        elif token == "[":
            raise ValueError("`[` needs characters and a `]` after it")
        elif token == "\\":
            raise ValueError("it ends in a backslash")
        elif token.startswith("["):
            parts.append(_character_class(token[1:-1]))
        else:
            parts.append(re.escape(token[-1]))
    return "".join(parts)


def _character_class(inner: str) -> str:
    negation = "^" if inner.startswith("^") else ""
    members = re.findall(r"\\.|.", inner.removeprefix("^"), re.DOTALL)
    escaped = ("-" if member == "-" else re.escape(member[-1]) for member in members)
    return f"[{negation}{''.join(escaped)}]"
