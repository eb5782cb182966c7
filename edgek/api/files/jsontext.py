"""Reads JSON (RFC 8259), keeps the position of every key and value, and reports duplicate keys.

The YAML parser cannot read all JSON (surrogate pairs, tabs), and the standard library reports no
positions, so this is a small parser built on the library's string scanner. As in kubectl, several
documents may follow each other.
"""

from __future__ import annotations

import re
from array import array
from bisect import bisect_right
from collections.abc import Iterator
from json.decoder import JSONDecodeError
from json.decoder import scanstring as _scanstring  # type: ignore[attr-defined]
from typing import Any

from attrs import define, field

from edgek.api.machinery.places import (
    DOCUMENTS_MAX,
    NODES_MAX,
    OBJECT_NODES_MAX,
    Spot,
    TextError,
    TextPosition,
    note_duplicate,
    object_too_large,
)
from edgek.errors import FieldError
from edgek.util.limits import DEPTH_MAX

_BLANK = re.compile(r"[ \t\r\n]*")
_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]{0,4000})(\.[0-9]+)?([eE][-+]?[0-9]{1,3})?")
_WORD = re.compile(r"true|false|null")
_SURROGATE = re.compile(r"[\ud800-\udfff]")
_WORDS = {"true": True, "false": False, "null": None}


def read(text: str, errors: list[FieldError]) -> Iterator[tuple[Any, TextPosition]]:
    """Each document of the text that is not null. Duplicate keys are added to `errors`.

    Raises TextError at the first place past which nothing can be read.
    """
    reader = _Reader(text, errors)
    at, count = reader.skip(0), 0
    while at < len(text):
        value, place, at = reader.value(at, 0)
        at, count = reader.skip(at), count + 1
        if count > DOCUMENTS_MAX:
            raise TextError(f"more than {DOCUMENTS_MAX} documents", place.spot)
        if value is not None:
            yield value, place


@define
class _Reader:
    text: str
    errors: list[FieldError]
    nodes: int = 0
    object_start: int = 0  # `nodes` when the current document or List item began
    top_key: str = ""  # the key of the document's own mapping that is being read
    lines: array[int] = field(init=False)

    @lines.default
    def _line_starts(self) -> array[int]:
        starts = array("I", [0])  # a list would take 36 bytes a line
        starts.extend(map(re.Match.end, re.finditer("\n", self.text)))
        return starts

    def spot(self, at: int) -> Spot:
        line = bisect_right(self.lines, at)
        return line, at - self.lines[line - 1] + 1

    def skip(self, at: int) -> int:
        found = _BLANK.match(self.text, at)
        return found.end() if found else at

    def fail(self, expected: str, at: int) -> TextError:
        got = repr(self.text[at : at + 1]) if at < len(self.text) else "the end of the text"
        return TextError(f"expected {expected}, got {got}", self.spot(min(at, len(self.text))))

    def value(self, at: int, depth: int) -> tuple[Any, TextPosition, int]:
        """The value that begins at `at` -> (value, place, the position behind it)."""
        first, spot = self.text[at : at + 1], self.spot(at)
        self.nodes += 1
        if self.nodes > NODES_MAX:
            raise TextError(f"more than {NODES_MAX} values", spot)
        if depth == 0 or (depth == 2 and self.top_key == "items"):
            self.object_start = self.nodes
        elif self.nodes - self.object_start > OBJECT_NODES_MAX:
            raise object_too_large(spot)
        if depth >= DEPTH_MAX and first in ("{", "["):
            raise TextError(f"nested deeper than {DEPTH_MAX} levels", spot)
        if first == "{":
            return self._object(at + 1, depth + 1, TextPosition(spot, keys={}))
        if first == "[":
            return self._array(at + 1, depth + 1, TextPosition(spot, items=[]))
        place = TextPosition(spot)
        if first == '"':
            text, end = self._string(at)
            return text, place, end
        found = _NUMBER.match(self.text, at)
        if found:
            of = float if found[1] or found[2] else int
            return of(found[0]), place, found.end()
        found = _WORD.match(self.text, at)
        if found is None:
            raise self.fail("a JSON value", at)
        return _WORDS[found[0]], place, found.end()

    def _string(self, at: int) -> tuple[str, int]:
        try:
            value, end = _scanstring(self.text, at + 1, True)
        except JSONDecodeError as error:
            raise TextError(f"expected JSON: {error.msg}", self.spot(error.pos)) from None
        if not value.isascii() and _SURROGATE.search(value):
            raise TextError("expected text, got half of a surrogate pair", self.spot(at))
        return value, end

    def _object(self, at: int, depth: int, place: TextPosition) -> tuple[Any, TextPosition, int]:
        out: dict[str, Any] = {}
        at = self.skip(at)
        if self.text[at : at + 1] == "}":
            return out, place, at + 1
        while True:
            if self.text[at : at + 1] != '"':
                raise self.fail("a key in double quotes", at)
            spot = self.spot(at)
            key, at = self._string(at)
            if depth == 1:
                self.top_key = key
            at = self.skip(at)
            if self.text[at : at + 1] != ":":
                raise self.fail("':'", at)
            value, child, at = self.value(self.skip(at + 1), depth)
            if key in out:
                note_duplicate(self.errors, key, spot, place.keys[key][0], top=depth == 1)
            out[key], place.keys[key] = value, (spot, child)
            at = self.skip(at)
            if self.text[at : at + 1] == "}":
                return out, place, at + 1
            if self.text[at : at + 1] != ",":
                raise self.fail("',' or '}'", at)
            at = self.skip(at + 1)

    def _array(self, at: int, depth: int, place: TextPosition) -> tuple[Any, TextPosition, int]:
        out: list[Any] = []
        at = self.skip(at)
        if self.text[at : at + 1] == "]":
            return out, place, at + 1
        while True:
            value, child, at = self.value(at, depth)
            out.append(value)
            place.items.append(child)
            at = self.skip(at)
            if self.text[at : at + 1] == "]":
                return out, place, at + 1
            if self.text[at : at + 1] != ",":
                raise self.fail("',' or ']'", at)
            at = self.skip(at + 1)
