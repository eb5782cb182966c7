"""Decodes the protobuf requests of client-go and kubectl into the equivalent JSON documents.

Answers are always JSON. `scripts/protobuf-fields` writes `protobuf.json`, which has the JSON name,
form and type of each field number. No message there contains itself, which bounds the depth.

    pointer     is sent only if it is set, so 0, false and {} are values
    optional    is always sent, and is left out of the document if it is zero
    required    is always sent, and is in the document even if it is zero
    inline      is a message whose fields belong to the outer object in JSON
    list, map   are sent once for each entry

A field that the table lacks becomes the key "protobuf field N" unless it is zero, so the verbs
treat it like an unknown field in JSON.
"""

from __future__ import annotations

import base64
from collections import Counter
from collections.abc import Iterator, Mapping
from copy import deepcopy
from functools import cache
from importlib.resources import files
from typing import Any

import orjson

from edgek.api.machinery import times
from edgek.errors import BadRequest, TooLarge, Unsupported
from edgek.util import limits

MAGIC = b"k8s\0"
# Of one request. Go also sends the empty fields, so there are several for each value of JSON.
FIELDS_MAX = 10 * limits.VALUES_MAX
EMPTY_DEPTH_MAX = 8  # An unknown field with more levels of empty messages counts as set.
VARINT_BYTES_MAX = 10
# The messages that are not objects in JSON.
SPECIAL = ("Quantity", "IntOrString", "Time", "MicroTime", "FieldsV1", "RawExtension", "Strings")
_VARINT, _BYTES = 0, 2
_FIXED_SIZES = {1: 8, 5: 4}

Raw = int | bytes


@cache
def table() -> dict[str, Any]:
    raw = orjson.loads(files(__package__).joinpath("protobuf.json").read_bytes())
    messages = {
        name: {int(number): tuple(field) for number, field in fields.items()}
        for name, fields in raw["messages"].items()
    }
    return {"kinds": raw["kinds"], "messages": messages}


def message_of(version: str, kind: str) -> str | None:
    """The kind's name in the table. DeleteOptions come with the version of any group."""
    kinds: dict[str, str] = table()["kinds"]
    return kinds.get(kind if kind == "DeleteOptions" else f"{version} {kind}")


def read(body: bytes, old: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """`old` is the stored object, if the body updates one. Raises BadRequest, TooLarge, and
    Unsupported for a kind that has no protobuf."""
    if not body.startswith(MAGIC):
        raise BadRequest("read body: not in Kubernetes' protobuf format")
    decoder = _Decoder()
    envelope = dict(decoder.fields(body[len(MAGIC) :]))
    about = dict(decoder.fields(envelope.get(1, b"")))
    version, kind = (_text(about.get(number, b"")) for number in (1, 2))
    name = message_of(version, kind)
    if name is None or envelope.get(3):  # It names a compression, which nobody implements.
        problem = f"protobuf of kind {kind[:80]!r} in {version[:80]!r} is not supported"
        raise Unsupported(f"read body: {problem}", hint="send application/json")
    doc = {"apiVersion": version, "kind": kind}
    decoder.message(name, envelope.get(2, b""), doc)
    if old is not None and (version, kind) == (old["apiVersion"], old["kind"]):
        _restore(name, doc, old)
    return doc


def _restore(name: str, sent: dict[str, Any], old: Mapping[str, Any]) -> None:
    """Adds to an update what the stored object has and protobuf cannot express: explicit zeros such
    as `readOnly: false`, and fields that have no number. Without them, writing back what was read
    would change a template and replace its pods."""
    known = _by_key(name)
    for key, stored in old.items():
        form, of = known.get(key, ("", ""))
        if key not in sent:
            if not form or (form != "pointer" and _is_zero(of, stored)):
                sent[key] = deepcopy(stored)
        elif not stored or form == "map" or of not in table()["messages"]:
            continue
        elif form == "list":
            before = dict(_identified(stored))
            for identity, entry in _identified(sent[key]):
                _restore(of, entry, before.get(identity, {}))
        else:
            _restore(of, sent[key], stored)


def _is_zero(of: str, value: Any) -> bool:
    return not value or (of, value) == ("Quantity", "0")


def _identified(entries: list[Any]) -> Iterator[tuple[tuple[str, int], Any]]:
    """Identifies each entry by its name or type, and by how many before it have the same."""
    seen = Counter[str]()
    for entry in entries:
        name = str(entry.get("name") or entry.get("type"))
        seen[name] += 1
        yield (name, seen[name]), entry


@cache
def _by_key(name: str) -> dict[str, tuple[str, str]]:
    found: dict[str, tuple[str, str]] = {}
    for key, form, of in table()["messages"][name].values():
        found |= _by_key(of) if form == "inline" else {key: (form, of)}
    return found


class _Decoder:
    """Decodes one request, and counts its fields."""

    def __init__(self) -> None:
        self._messages = table()["messages"]
        self._left = FIELDS_MAX

    def message(self, name: str, data: Raw, out: dict[str, Any]) -> bool:
        """Adds the message's fields to `out`. Returns whether any of them is set."""
        known, any_set = self._messages[name], False
        for number, raw in self.fields(data):
            if number in known:
                key, form, of = known[number]
                try:
                    any_set |= self._field(key, form, of, raw, out)
                except _Broken as broken:
                    raise _Broken(broken.problem, f"{key}.{broken.path}".strip(".")) from None
            elif self._is_set(raw):
                out[f"protobuf field {number}"] = any_set = True
        return any_set

    def _field(self, key: str, form: str, of: str, raw: Raw, out: dict[str, Any]) -> bool:
        if form == "inline":
            return self.message(of, raw, out)
        if form == "map":
            entry = dict(self.fields(raw))
            value, _ = self._value(of, entry.get(2, b""))
            out.setdefault(key, {})[_text(entry.get(1, b""))] = value
            return True
        if form == "list":
            items = self._packed(raw) if of == "int" and isinstance(raw, bytes) else (raw,)
            out.setdefault(key, []).extend(self._value(of, item)[0] for item in items)
            return True
        value, is_set = self._value(of, raw, out.pop(key, None))
        if value is not None and (is_set or form != "optional"):
            out[key] = value
        return is_set or form == "pointer"

    def _value(self, of: str, raw: Raw, earlier: Any = None) -> tuple[Any, bool]:
        """Returns the value, and whether it is not Go's zero value. A message that is sent twice
        is merged into the `earlier` one."""
        value: Any
        if of == "string":
            value = _text(raw)
        elif of == "int":
            value = _integer(raw)
        elif of == "bool":
            value = bool(_integer(raw))
        elif of == "bytes":
            value = base64.b64encode(_bytes(raw)).decode()
        elif of in SPECIAL:
            value = self._special(of, raw)
            return value, not _is_zero(of, value)
        else:
            value = earlier or {}
            return value, self.message(of, raw, value) or bool(earlier)
        return value, bool(value)

    def _special(self, of: str, raw: Raw) -> Any:
        if of == "Strings":
            return [_text(item) for number, item in self.fields(raw) if number == 1]
        parts = dict(self.fields(raw))
        if of == "Quantity":
            return _text(parts.get(1, b"0"))
        if of == "IntOrString":
            return _text(parts.get(3, b"")) if parts.get(1) else _integer(parts.get(2, 0))
        if not parts:
            return None
        if of in ("Time", "MicroTime"):
            return _time(parts, micro=of == "MicroTime")
        text = _bytes(parts.get(1, b"")) or b"null"
        self._spend(self._left + 1 if limits.is_over(text, self._left) else limits.count(text))
        try:
            return orjson.loads(text)
        except orjson.JSONDecodeError as error:
            raise _Broken(f"not JSON: {error}") from None

    def _is_set(self, raw: Raw, depth: int = 0) -> bool:
        """Whether a field of unknown type is not zero."""
        if not raw or isinstance(raw, int):
            return bool(raw)
        try:
            inner = (self._is_set(value, depth + 1) for _, value in self.fields(raw))
            return depth == EMPTY_DEPTH_MAX or any(inner)
        except _Broken:
            return True  # It is text.

    def fields(self, raw: Raw) -> Iterator[tuple[int, Raw]]:
        """Yields the number and the value of each field of a message."""
        data, at = _bytes(raw), 0
        while at < len(data):
            self._spend(1)
            tag, at = _varint(data, at)
            number, form = tag >> 3, tag & 7
            if not number or (form not in (_VARINT, _BYTES) and form not in _FIXED_SIZES):
                raise _Broken("not a field")
            value, at = (_FIXED_SIZES[form], at) if form in _FIXED_SIZES else _varint(data, at)
            if form == _VARINT:
                yield number, value
                continue
            if value > len(data) - at:
                raise _Broken("a field is cut off")
            yield number, data[at : at + value]
            at += value

    def _packed(self, data: bytes) -> Iterator[int]:
        at = 0
        while at < len(data):
            self._spend(1)
            value, at = _varint(data, at)
            yield value

    def _spend(self, count: int) -> None:
        self._left -= count
        if self._left < 0:
            raise TooLarge(f"read body: more than {FIELDS_MAX} fields in the protobuf")


class _Broken(BadRequest):
    def __init__(self, problem: str, path: str = "") -> None:
        place = f" at {path}" if path else ""
        super().__init__(f"read body: broken protobuf{place}: {problem}")
        self.problem, self.path = problem, path


def _varint(data: bytes, at: int) -> tuple[int, int]:
    if at < len(data) and data[at] < 0x80:  # as most are
        return data[at], at + 1
    value = 0
    for index, byte in enumerate(data[at : at + VARINT_BYTES_MAX]):
        value |= (byte & 0x7F) << (7 * index)
        if byte < 0x80:
            return value & ((1 << 64) - 1), at + index + 1
    raise _Broken("a number has no end")


def _integer(raw: Raw) -> int:
    if not isinstance(raw, int):
        raise _Broken("expected a number")
    return raw - (1 << 64) if raw >> 63 else raw


def _bytes(raw: Raw) -> bytes:
    if isinstance(raw, int):
        raise _Broken("expected text or a message, got a number")
    return raw


def _text(raw: Raw) -> str:
    try:
        return _bytes(raw).decode()
    except UnicodeDecodeError as error:
        raise _Broken(f"text is not UTF-8: {error.reason}") from None


def _time(parts: dict[int, Raw], *, micro: bool) -> str:
    try:
        text = times.epoch_to_wire(_integer(parts.get(1, 0)))
    except ValueError:
        raise _Broken("expected a time in the years 1 to 9999") from None
    return f"{text[:-1]}.{_integer(parts.get(2, 0)) // 1000 % 10**6:06}Z" if micro else text
