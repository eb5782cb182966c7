"""Reads YAML within fixed limits, and keeps the position of every key and value.

Values are built from libyaml's events, so that duplicate keys can be reported with both positions
and tags never construct objects. Scalars follow the YAML 1.2 core schema, in which `on`, `1:30`,
`010` and dates are strings. There are two exceptions that Kubernetes users expect: a leading zero
is octal in a file mode, and `yes` or `on` is true in a boolean field.

An alias counts with all the values, bytes and levels that it refers to, which stops an alias bomb
or a self-reference at once. Depth is limited before anything recurses.

Source: YAML 1.2.2 §10.3.2, and YAML 1.1 for merge keys (<<).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, NamedTuple

import yaml
from attrs import Factory, define
from yaml import cyaml
from yaml.events import (
    AliasEvent,
    CollectionStartEvent,
    DocumentEndEvent,
    DocumentStartEvent,
    Event,
    MappingEndEvent,
    MappingStartEvent,
    ScalarEvent,
    SequenceEndEvent,
)

from edgek.api.machinery.invisible import misplaced_hint
from edgek.api.machinery.places import (
    BOOLEAN_WORDS,
    DOCUMENTS_MAX,
    NODES_MAX,
    OBJECT_NODES_MAX,
    Spot,
    TextError,
    TextPosition,
    WordPlace,
    note_duplicate,
    object_too_large,
)
from edgek.errors import FieldError
from edgek.util.limits import DEPTH_MAX, TEXT_BYTES_MAX, utf8_bytes

ALIASED_NODES_MAX = 20_000  # nodes that aliases repeat, in one file; each is checked as if typed

_INT = re.compile(r"[-+]?(?:0|[1-9][0-9]{0,4000})")
_OCTAL, _HEX = re.compile(r"0o[0-7]{1,400}"), re.compile(r"0x[0-9a-fA-F]{1,400}")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|(?:0|[1-9][0-9]*)(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]{1,3})?")
_FILE_MODE = re.compile(r"0[0-7]{1,4}")
_MODE_KEYS = ("mode", "defaultMode")
_WORDS: dict[str, Any] = {
    "": None,
    "~": None,
    "null": None,
    "Null": None,
    "NULL": None,
    "true": True,
    "True": True,
    "TRUE": True,
    "false": False,
    "False": False,
    "FALSE": False,
}
_TAG = "tag:yaml.org,2002:"


@define
class _Open:
    """A collection whose end has not come yet."""

    value: dict[str, Any] | list[Any]
    place: TextPosition
    anchor: str | None
    bytes_before: int  # the reader's count when it began
    nodes: int = 1  # of the subtree, those behind aliases counted each time
    levels: int = 1  # of the subtree
    key: str | None = None
    key_spot: Spot = (0, 0)
    merged: list[tuple[Any, TextPosition]] = Factory(list)  # what `<<` names, in order


class _Anchored(NamedTuple):
    """A value that has an anchor, and what each alias of it adds to the file."""

    value: Any
    place: TextPosition
    nodes: int
    levels: int
    size: int


@define
class _Reader:
    """The state of one file."""

    errors: list[FieldError]  # duplicate keys and the like: reading goes on behind them
    stack: list[_Open] = Factory(list)
    anchors: dict[str, _Anchored] = Factory(dict)
    nodes_max: int = NODES_MAX
    bytes_max: int = TEXT_BYTES_MAX
    bytes: int = 0  # of all keys and scalars so far, those behind aliases counted each time
    aliased: int = 0
    nodes: int = 0
    object_start: int = 0  # `nodes` when the current document or List item began
    has_words: bool = False  # the current document has one of the BOOLEAN_WORDS
    result: tuple[Any, TextPosition] | None = None

    # --- one event --------------------------------------------------------------------------

    def take(self, event: Event) -> None:
        spot = _spot(event.start_mark)
        if isinstance(event, ScalarEvent):
            size = utf8_bytes(event.value)
            self.bytes += size
            if self._at_key():
                self._key(event.value, spot)
            else:
                value, place = self._scalar(event, spot), TextPosition(spot)
                if event.implicit[0] and value in BOOLEAN_WORDS:
                    place, self.has_words = WordPlace(spot), True
                if event.anchor is not None:
                    self.anchors[event.anchor] = _Anchored(value, place, 1, 0, size)
                self._done(value, place, 1, 0)
        elif isinstance(event, CollectionStartEvent):
            self._open(event, spot)
        elif isinstance(event, MappingEndEvent | SequenceEndEvent):
            top = self.stack.pop()
            self._merge(top)
            if top.anchor is not None:
                size = self.bytes - top.bytes_before
                self.anchors[top.anchor] = _Anchored(
                    top.value, top.place, top.nodes, top.levels, size
                )
            self._done(top.value, top.place, top.nodes, top.levels)
        elif isinstance(event, AliasEvent):
            self._alias(event.anchor or "", spot)

    def _at_key(self) -> bool:
        top = self.stack[-1] if self.stack else None
        return top is not None and isinstance(top.value, dict) and top.key is None

    def _key(self, key: str, spot: Spot) -> None:
        top = self.stack[-1]
        top.key, top.key_spot = key, spot
        if key in top.place.keys:
            note_duplicate(self.errors, key, spot, top.place.keys[key][0], top=len(self.stack) == 1)

    def _open(self, event: CollectionStartEvent, spot: Spot) -> None:
        if self._at_key():
            raise TextError("expected a plain key, got a mapping or a list", spot)
        if len(self.stack) >= DEPTH_MAX:
            raise TextError(f"nested deeper than {DEPTH_MAX} levels", spot)
        mapping = isinstance(event, MappingStartEvent)
        allowed = _TAG + ("map" if mapping else "seq")
        if event.tag not in (None, "!", allowed):
            raise TextError(f"tag {_short_tag(event.tag)} is not understood", spot)
        place = TextPosition(spot, keys={}) if mapping else TextPosition(spot, items=[])
        self.stack.append(_Open({} if mapping else [], place, event.anchor, self.bytes))
        if event.anchor is not None:
            self.anchors.pop(event.anchor, None)

    def _alias(self, name: str, spot: Spot) -> None:
        if self._at_key():
            raise TextError("expected a plain key, got an alias", spot)
        if any(o.anchor == name for o in self.stack):
            raise TextError(f"alias *{name[:60]} refers to a value that contains it", spot)
        if name not in self.anchors:  # It is not quoted, because it may be a password.
            raise TextError("the alias refers to an undefined anchor; put text in quotes", spot)
        value, place, nodes, levels, size = self.anchors[name]
        self.bytes += size
        self.aliased += nodes
        if self.aliased > ALIASED_NODES_MAX:
            raise TextError(f"aliases repeat more than {ALIASED_NODES_MAX} values", spot)
        # What `<<` names dissolves into its mapping, together with a list around it.
        dissolved = next((n for n, o in enumerate(self.stack[:-3:-1], 1) if o.key == "<<"), 0)
        if len(self.stack) + levels - dissolved > DEPTH_MAX:
            raise TextError(f"nested deeper than {DEPTH_MAX} levels", spot)
        self._check_bytes(spot)
        self._done(value, place, nodes, levels)

    def _check_bytes(self, spot: Spot) -> None:
        if self.aliased and self.bytes > self.bytes_max:
            message = f"more than the limit of {self.bytes_max} bytes once aliases are expanded"
            raise TextError(message, spot, "keep long text in one ConfigMap and refer to that")

    def _done(self, value: Any, place: TextPosition, nodes: int, levels: int) -> None:
        """Adds a complete value to its parent."""
        self.nodes += 1
        if self.nodes > self.nodes_max:
            raise TextError(f"more than {self.nodes_max} values", place.spot)
        if self.nodes - self.object_start > OBJECT_NODES_MAX:
            raise object_too_large(place.spot)
        if not self.stack or (len(self.stack) == 2 and self.stack[0].key == "items"):
            self.object_start = self.nodes
        if not self.stack:
            self._check_bytes(place.spot)
            self.result = (value, place)
            return
        top = self.stack[-1]
        top.nodes += nodes
        if isinstance(top.value, list):
            top.levels = max(top.levels, levels + 1)
            top.value.append(value)
            top.place.items.append(place)
            return
        key, top.key, spot = top.key or "", None, top.key_spot
        if key == "<<" and isinstance(value, dict | list):
            several = isinstance(value, list)
            top.levels = max(top.levels, levels - several)
            top.merged += zip(value, place.items, strict=True) if several else [(value, place)]
            return
        top.levels = max(top.levels, levels + 1)
        top.value[key] = value  # of a duplicate key the last value wins, as in kubectl
        top.place.keys[key] = (spot, place)

    def _merge(self, top: _Open) -> None:
        """Applies `<<`: copies the keys that the mapping does not have itself."""
        for value, place in top.merged:
            if not isinstance(value, dict) or not isinstance(top.value, dict):
                raise TextError("expected mappings after the merge key <<", place.spot)
            for key, entry in value.items():
                if key not in top.value:
                    top.value[key] = entry
                    top.place.keys[key] = place.keys[key]

    # --- scalars ----------------------------------------------------------------------------

    def _scalar(self, event: ScalarEvent, spot: Spot) -> Any:
        text, tag = event.value, event.tag
        if tag is None or tag == "!":
            if not event.implicit[0]:
                return text
            key = self.stack[-1].key if self.stack else None
            if key in _MODE_KEYS and _FILE_MODE.fullmatch(text):
                return int(text, 8)
            return plain(text)
        if tag == _TAG + "str":
            return text
        wanted = {"int": int, "float": float, "bool": bool, "null": type(None)}
        of = wanted.get(tag.removeprefix(_TAG)) if tag.startswith(_TAG) else None
        value = plain(text)
        if of is None and not text:  # It is not quoted, because it may be a password.
            raise TextError("the tag is not understood here; put text in quotes", spot)
        if of is None or not isinstance(value, of):
            raise TextError(f"tag {_short_tag(tag)} is not understood here", spot)
        return value


def plain(text: str) -> Any:
    """A plain (unquoted) scalar by YAML 1.2's core schema. Infinity and NaN stay strings."""
    if text in _WORDS:
        return _WORDS[text]
    first = text[0]
    if not (first.isdigit() or first in "-+."):
        return text
    if _INT.fullmatch(text):
        return int(text)
    if _OCTAL.fullmatch(text):
        return int(text[2:], 8)
    if _HEX.fullmatch(text):
        return int(text[2:], 16)
    if _FLOAT.fullmatch(text):
        value = float(text)
        return value if abs(value) != float("inf") else text
    return text


def read(
    text: str,
    errors: list[FieldError],
    nodes_max: int = 0,
    bytes_max: int = TEXT_BYTES_MAX,
    tags: dict[Spot, str] | None = None,
) -> Iterator[tuple[Any, TextPosition]]:
    """Yields each non-empty document with its positions.

    `nodes_max` (0 means NODES_MAX) limits the values of all documents, and `bytes_max` their keys
    and scalars with aliases expanded. Duplicate keys are appended to `errors`. With `tags`,
    Compose's two tags are allowed and noted there. Raises TextError where reading cannot
    continue."""
    reader = _Reader(errors, nodes_max=nodes_max or NODES_MAX, bytes_max=bytes_max)
    count = 0
    try:
        for event in yaml.parse(text, Loader=_PARSER):
            if isinstance(event, DocumentStartEvent):
                reader.anchors.clear()
                reader.result, reader.has_words = None, False
                count += 1
                if count > DOCUMENTS_MAX:
                    raise TextError(f"more than {DOCUMENTS_MAX} documents", _spot(event.start_mark))
            elif isinstance(event, DocumentEndEvent):
                if reader.result is not None and reader.result[0] is not None:
                    typed = reader.has_words and tags is None
                    yield _with_booleans(*reader.result) if typed else reader.result
            else:
                if tags is not None and getattr(event, "tag", None) in ("!reset", "!override"):
                    node: Any = event
                    tags[_spot(node.start_mark)], node.tag = node.tag, None
                    node.implicit = (not getattr(node, "style", None), False)
                reader.take(event)
    except yaml.MarkedYAMLError as error:
        spot = _spot(error.problem_mark or error.context_mark)
        hint = misplaced_hint(text, spot[0])
        raise TextError(_message(error, text), spot, hint) from None
    except yaml.YAMLError as error:
        raise TextError(f"expected YAML: {str(error).splitlines()[0][:200]}", (1, 1)) from None


def _with_booleans(doc: Any, place: TextPosition) -> tuple[Any, TextPosition]:
    from edgek.api.machinery import booleans  # it imports every kind, and is rarely needed

    return booleans.resolve(doc, place), place


_PARSER: Any = getattr(cyaml, "CLoader", None) or yaml.SafeLoader


def _spot(mark: Any) -> Spot:
    return (mark.line + 1, mark.column + 1) if mark is not None else (1, 1)


def _message(error: yaml.MarkedYAMLError, text: str) -> str:
    if "nesting depth" in (error.problem or ""):  # libyaml looks ahead, and has a bound of its own
        return f"nested deeper than {DEPTH_MAX} levels"
    if "cannot start any token" in (error.problem or "") and error.problem_mark is not None:
        found = text[error.problem_mark.index : error.problem_mark.index + 1]
        if found == "\t":
            return "expected YAML, found a tab: indent with spaces"
        if text.startswith("```", error.problem_mark.index):
            return "expected YAML, found a Markdown code fence: remove the lines with ```"
        return f"expected YAML, found {found!r}: put text that begins with it in quotes"
    value = [part for part in (error.context, error.problem) if part]
    return f"expected YAML: {', '.join(value)[:200]}"


def _short_tag(tag: str) -> str:
    return repr("!!" + tag.removeprefix(_TAG) if tag.startswith(_TAG) else tag)[:80]
