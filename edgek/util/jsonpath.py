"""Implements kubectl's JSONPath templates, such as `{.items[*].metadata.name}`. Pure.

As in kubectl, a missing field prints nothing, several values are joined by spaces, and values other
than strings print as JSON. Unlike in kubectl, braces around a path are optional, and a filter
treats 80 and "80" as equal. Source: client-go util/jsonpath.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any

Step = Callable[[Any], list[Any]]  # a value -> what lies one step below it
Path = tuple[Step, ...]

DESCENTS_MAX = 2  # `..` in one path: each multiplies what is looked at
_NAME = re.compile(r"(?:\\.|[^\s\\.,$@{}()\[\]'\"])+")
_SLICE = re.compile(r"(-?\d*):(-?\d*)(?::(\d*))?")
_FILTER = re.compile(r"(.+?)\s*(==|!=|<=|>=|=~|<|>)\s*(.+)", re.DOTALL)
_QUOTED = re.compile(r"""("(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*')""", re.DOTALL)
_NUMBER = re.compile(r"-?\d{1,15}(\.\d{1,15})?")
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "0": "\0"}


class PathError(ValueError):
    """A template or path that cannot be read; the text says where."""


class Template:
    """Text with `{...}` in it. Raises PathError when it cannot be read."""

    def __init__(self, text: str) -> None:
        if "{" not in text and text[:1] in (".", "$", "@"):
            text = f"{{{text}}}"  # a bare path: nobody wants it printed
        self._parts = _Parts(text).read()

    def render(self, document: Any) -> str:
        return "".join(_rendered(self._parts, document))


def parse(path: str) -> Path:
    """With or without braces and the leading dot. Raises PathError."""
    text = path.strip()
    if text[:1] == "{" and text[-1:] == "}":
        text = text[1:-1].strip()
    return tuple(_steps(text, path))


def follow(path: Path, document: Any) -> list[Any]:
    values = [document]
    for step in path:
        values = [inner for value in values for inner in step(value)]
    return values


def text_of(value: Any) -> str:
    if isinstance(value, str):
        return value
    import json

    return json.dumps(value, separators=(",", ":"), ensure_ascii=False, sort_keys=True)


# --- templates ------------------------------------------------------------------------------


class _Range:
    def __init__(self, path: Path, body: list[Part]) -> None:
        self.path = path
        self.body = body


Part = str | Path | _Range


class _Parts:
    """Reads a template from left to right."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0

    def read(self, *, inside: bool = False) -> list[Part]:
        """Up to the end of the text, or, `inside` a range, to its `{end}`."""
        parts: list[Part] = []
        while self._at < len(self._text):
            opened = self._text.find("{", self._at)
            if opened != self._at:
                opened = len(self._text) if opened < 0 else opened
                parts.append(self._text[self._at : opened])
                self._at = opened
                continue
            self._at = _closing(self._text, opened) + 1
            action = self._text[opened + 1 : self._at - 1].strip()
            if action == "end":
                if not inside:
                    raise PathError("{end} without a {range ...} before it")
                return parts
            parts.append(self._part(action))
        if inside:
            raise PathError("a {range ...} without its {end}")
        return parts

    def _part(self, action: str) -> Part:
        if _QUOTED.fullmatch(action):
            return unquoted(action)
        word, _, rest = action.partition(" ")
        if word == "range":
            return _Range(parse(rest), self.read(inside=True))
        return parse(action)


def _rendered(parts: list[Part], document: Any) -> Iterator[str]:
    for part in parts:
        if isinstance(part, str):
            yield part
        elif isinstance(part, _Range):
            for value in follow(part.path, document):
                yield from _rendered(part.body, value)
        else:
            yield " ".join(text_of(v) for v in follow(part, document))


def _closing(text: str, opened: int) -> int:
    """The place of the bracket that closes the one at `opened`; quoted ones do not count."""
    pairs, open_, at = {"{": "}", "[": "]", "(": ")"}, [text[opened]], opened + 1
    while at < len(text):
        char = text[at]
        if char == "\\":
            at += 1
        elif char in "\"'":
            quoted = _QUOTED.match(text, at)
            if quoted is None:
                raise PathError(f"a quote that is not closed: {text[at:][:40]}")
            at = quoted.end() - 1
        elif char in pairs:
            open_.append(char)
        elif char == pairs[open_[-1]]:
            open_.pop()
            if not open_:
                return at
        at += 1
    raise PathError(f"a bracket that is not closed: {text[opened:][:40]}")


def unquoted(text: str) -> str:
    return re.sub(r"\\(.)", lambda m: _ESCAPES.get(m[1], m[1]), text[1:-1], flags=re.DOTALL)


# --- paths ----------------------------------------------------------------------------------


def _steps(text: str, whole: str) -> Iterator[Step]:
    at, descents = (1 if text[:1] in ("$", "@") else 0), 0
    while at < len(text):
        dots = 2 if text.startswith("..", at) else int(text[at] == ".")
        if dots == 2:
            descents += 1
            if descents > DESCENTS_MAX:
                raise PathError(f"more than {DESCENTS_MAX} times '..' in {whole!r}")
            yield _all_below
        elif not dots and at and text[at] != "[":
            raise PathError(f"cannot read {text[at:]!r} in {whole!r}: expected . or [")
        at += dots
        if at == len(text):
            return  # "." is the whole
        if text[at] == "[":
            end = _closing(text, at)
            yield _subscript(text[at + 1 : end].strip(), whole)
            at = end + 1
        elif text[at] == "*":
            yield _each
            at += 1
        elif name := _NAME.match(text, at):
            yield _field(re.sub(r"\\(.)", r"\1", name[0]))
            at = name.end()
        else:
            raise PathError(f"cannot read {text[at:]!r} in {whole!r}: expected a field's name")


def _subscript(inside: str, whole: str) -> Step:
    """What stands in brackets: *, a filter, or numbers, ranges and quoted names, by commas."""
    if inside == "*":
        return _each
    if inside[:2] == "?(" and inside[-1:] == ")":
        return _filter(inside[2:-1].strip(), whole)
    pieces = [p.strip() for p in _QUOTED.sub(lambda m: m[0].replace(",", "\0"), inside).split(",")]
    steps = [_member(piece.replace("\0", ","), whole) for piece in pieces]
    return lambda value: [found for step in steps for found in step(value)]


def _member(text: str, whole: str) -> Step:
    if _QUOTED.fullmatch(text):
        return _named(text)
    if re.fullmatch(r"-?\d{1,9}", text):
        index = int(text)
        return lambda value: _items(value)[index : index + 1 or None]
    if found := _SLICE.fullmatch(text):
        start, stop, step = (int(part) if part else None for part in found.groups())
        if step != 0:
            return lambda value: _items(value)[start:stop:step]
    raise PathError(
        f"cannot read [{text}] in {whole!r}: expected a number, 'name', * or ?(@.field==\"value\")"
    )


def _named(quoted: str) -> Step:
    """['a.b'] is the field of that name; where there is none, the path .a.b, as kubectl has it."""
    exact = _field(unquoted(quoted))
    if not re.fullmatch(r"[\w\-]+(\.[\w\-]+)+", quoted[1:-1]):
        return exact
    path = parse(quoted[1:-1])
    return lambda value: exact(value) or follow(path, value)


def _filter(test: str, whole: str) -> Step:
    compared = _FILTER.fullmatch(test)
    if compared is None:
        path = parse(test)
        return lambda value: [item for item in _items(value) if follow(path, item)]
    left, operator, right = parse(compared[1]), compared[2], _operand(compared[3])
    if operator not in _COMPARE:
        raise PathError(f"{operator} is not known in {whole!r}: use ==, !=, <, <=, > or >=")
    holds = _COMPARE[operator]

    def chosen(value: Any) -> list[Any]:
        out = []
        for item in _items(value):
            ours, theirs = follow(left, item), right(item)
            if len(ours) == len(theirs) == 1 and holds(*_alike(ours[0], theirs[0])):
                out.append(item)
        return out

    return chosen


def _operand(text: str) -> Step:
    """The right side of a comparison: a path, a quoted text, a number or a bare word."""
    if text[0] in "@$":
        path = parse(text)
        return lambda item: follow(path, item)
    value = unquoted(text) if _QUOTED.fullmatch(text) else text
    return lambda _: [value]


_COMPARE: dict[str, Callable[[Any, Any], bool]] = {
    "==": lambda a, b: a == b,
    "!=": lambda a, b: a != b,
    "<": lambda a, b: a < b,
    "<=": lambda a, b: a <= b,
    ">": lambda a, b: a > b,
    ">=": lambda a, b: a >= b,
}


def _alike(left: Any, right: Any) -> tuple[Any, Any]:
    """Both as numbers if they are, else both as text."""
    texts = text_of(left), text_of(right)
    if all(_NUMBER.fullmatch(text) for text in texts):
        return float(texts[0]), float(texts[1])
    return texts


def _field(name: str) -> Step:
    return lambda value: [value[name]] if isinstance(value, dict) and name in value else []


def _each(value: Any) -> list[Any]:
    return list(value.values()) if isinstance(value, dict) else _items(value)


def _all_below(value: Any) -> list[Any]:
    """The value and everything in it."""
    return [value, *(found for inner in _each(value) for found in _all_below(inner))]


def _items(value: Any) -> list[Any]:
    return value if isinstance(value, list) else []
