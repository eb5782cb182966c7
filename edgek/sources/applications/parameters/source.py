"""Finds the docstrings and positions of a class and its fields in the source text."""

from __future__ import annotations

import ast
import inspect
import os
from functools import cache
from itertools import zip_longest


def place(cls: type, attribute: str = "") -> tuple[str, int, int]:
    """The file, line and column of a field or of the class. The line is 0 if it is unknown."""
    file, node, _ = _find(cls, attribute) or _find(cls, "") or ("", None, "")
    return (shown(file), node.lineno, node.col_offset + 1) if node else ("", 0, 0)


def docstring(cls: type, attribute: str = "") -> str:
    """The string below a field, or the docstring of the class, which a dataclass would invent."""
    found = _find(cls, attribute)
    return found[2] if found else ""


def shown(file: str) -> str:
    return file.removeprefix(os.getcwd() + os.sep)


def _find(cls: type, attribute: str) -> tuple[str, ast.stmt, str] | None:
    owners = cls.__mro__[:-1] if attribute else (cls,)
    return next((_members(c)[attribute] for c in owners if attribute in _members(c)), None)


@cache
def _members(cls: type) -> dict[str, tuple[str, ast.stmt, str]]:
    """The file, statement and docstring of each field, and under "" those of the class."""
    try:
        file, (lines, first) = inspect.getfile(cls), inspect.getsourcelines(cls)
        head = "if True:\n" if lines[0][0].isspace() else "\n"  # A nested class is indented.
        tree = ast.increment_lineno(ast.parse(head + "".join(lines)), first - 2)
    except OSError, TypeError, SyntaxError:
        return {}
    node = next((n for n in ast.walk(tree) if isinstance(n, ast.ClassDef)), None)
    if node is None:
        return {}
    found: dict[str, tuple[str, ast.stmt, str]] = {"": (file, node, ast.get_docstring(node) or "")}
    for statement, below in zip_longest(node.body, node.body[1:]):
        if isinstance(statement, ast.AnnAssign) and isinstance(statement.target, ast.Name):
            text = getattr(below.value, "value", "") if isinstance(below, ast.Expr) else ""
            text = inspect.cleandoc(text) if isinstance(text, str) else ""
            found[statement.target.id] = (file, statement, text)
    return found
