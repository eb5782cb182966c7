"""Splits the bytes of a file into untyped documents with their positions, and expands Lists.

Bad input raises only Invalid, or BadRequest for a request body. To keep the CLI's start fast,
PyYAML and the typed classes are imported only when they are needed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any, NamedTuple

import attrs

from edgek.api.files import jsontext
from edgek.api.machinery.places import ERRORS_MAX as ERRORS_MAX
from edgek.api.machinery.places import TextError, TextPosition
from edgek.errors import BadRequest, FieldError, Invalid
from edgek.util.safe_text import ZERO_BYTES, decoded

FILE_BYTES_MAX = 8 << 20  # the default of Config.body_bytes_max
_LIST_KEYS = ("apiVersion", "kind", "metadata", "items")
_BINARY = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")


class Written(NamedTuple):
    """A value with its position. `path` is its place in a List ("items[3]"), if it has one."""

    value: Any
    place: TextPosition
    path: str = ""


def read_all(
    data: bytes,
    file: str = "",
    *,
    bytes_max: int = FILE_BYTES_MAX,
    warnings: list[FieldError] | None = None,
) -> list[Written]:
    """Returns all documents of a file, with Lists expanded. Raises Invalid for bad text.

    For `warnings`, see `tolerate_duplicates`."""
    errors: list[FieldError] = []
    found = list(objects(data, file, errors, bytes_max=bytes_max))
    tolerate_duplicates(errors, warnings, file)
    if errors:
        raise invalid(errors, file)
    return found


def objects(
    data: bytes, file: str, errors: list[FieldError], *, bytes_max: int = FILE_BYTES_MAX
) -> Iterator[Written]:
    """Like `read_all`, but yields what it can read and appends the problems to `errors`."""
    for doc, place in _documents(data, bytes_max, errors, json_only=file.endswith(".json")):
        kind = doc.get("kind") if isinstance(doc, Mapping) else None
        if not isinstance(kind, str) or not kind.endswith("List"):
            yield Written(doc, place)
            continue
        items = doc.get("items")
        if not isinstance(items, list):
            errors.append(at("items", "expected a list of objects", place))
            continue
        unknown = (key for key in doc if key not in _LIST_KEYS)
        for key in islice(unknown, max(ERRORS_MAX - len(errors), 0)):
            from edgek.api.machinery.fields import did_you_mean  # slow, so only on errors

            hint = did_you_mean(key, ("items", "metadata"))
            errors.append(at(key[:80], f"unknown field of a {kind[:80]}", place, hint))
        of = {} if kind == "List" else {"apiVersion": doc.get("apiVersion"), "kind": kind[:-4]}
        for n, item in enumerate(items):
            whole = {**of, **item} if isinstance(item, Mapping) else item
            yield Written(whole, place.keys["items"][1].items[n], f"items[{n}]")


def plain(data: bytes, file: str, errors: list[FieldError]) -> Iterator[tuple[Any, TextPosition]]:
    """Like `objects`, for a file that holds no manifests, so that nothing is taken for a List."""
    return _documents(data, FILE_BYTES_MAX, errors, json_only=file.endswith(".json"))


def load_one(data: bytes, *, nodes_max: int = 0) -> Any:
    """Returns the single document of a YAML or JSON request body. Raises BadRequest."""
    errors: list[FieldError] = []
    docs = [doc for doc, _ in _documents(data, FILE_BYTES_MAX, errors, nodes_max=nodes_max)]
    tolerate_duplicates(errors, [], "")  # The server asks `duplicate_keys` about them.
    if errors:
        raise BadRequest(f"read body: {errors[0]}")
    if len(docs) != 1:
        raise BadRequest(f"read body: expected one document, got {len(docs)}")
    return docs[0]


def duplicate_keys(data: bytes, *, nodes_max: int = 0) -> list[FieldError]:
    """Returns the keys that a text has twice, as far as it can be read."""
    errors: list[FieldError] = []
    list(_documents(data, FILE_BYTES_MAX, errors, nodes_max=nodes_max))
    return list(filter(_is_duplicate_key, errors))


def read_one(data: bytes, *, nodes_max: int = 0) -> tuple[Any, TextPosition]:
    """Returns the single document of a text, unchecked, with its positions. Raises Invalid."""
    errors: list[FieldError] = []
    docs = list(_documents(data, FILE_BYTES_MAX, errors, nodes_max=nodes_max))
    if not errors and len(docs) != 1:
        errors.append(FieldError("", f"expected one document, got {len(docs)}", line=1, column=1))
    if errors:
        raise invalid(errors, "")
    return docs[0]


# --- text -> documents ------------------------------------------------------------------------


def _documents(
    data: bytes,
    bytes_max: int,
    errors: list[FieldError],
    *,
    json_only: bool = False,
    nodes_max: int = 0,
) -> Iterator[tuple[Any, TextPosition]]:
    """Yields the documents that can be read, and appends the problems to `errors`."""
    text = decode(data, bytes_max, errors)
    if text is None:
        return
    try:
        if json_only:
            yield from jsontext.read(text, errors)
        elif text.lstrip()[:1] in ("{", "["):
            yield from _json_or_flow(text, errors, nodes_max, bytes_max)
        else:
            yield from _yaml(text, errors, nodes_max, bytes_max)
    except TextError as error:
        errors.append(error.error)


def _json_or_flow(
    text: str, errors: list[FieldError], nodes_max: int, bytes_max: int
) -> Iterator[tuple[Any, TextPosition]]:
    """Tries JSON and then YAML flow style. If both fail, reports the error further in."""
    noticed: list[FieldError] = []
    try:
        documents = list(jsontext.read(text, noticed))
    except TextError as no_json:
        noticed.clear()
        try:
            documents = list(_yaml(text, noticed, nodes_max, bytes_max))
        except TextError as no_yaml:
            further = max(no_json, no_yaml, key=lambda e: (e.error.line, e.error.column))
            raise further from None
    errors += noticed
    yield from documents


def _yaml(
    text: str, errors: list[FieldError], nodes_max: int, bytes_max: int
) -> Iterator[tuple[Any, TextPosition]]:
    from edgek.api.files import yamltext  # and with it PyYAML: 10 ms that JSON does not need

    return yamltext.read(text, errors, nodes_max, bytes_max)


def decode(data: bytes, bytes_max: int, errors: list[FieldError]) -> str | None:
    """Returns the text of a file, or None after appending to `errors` why it has none."""

    def refuse(message: str, hint: str, before: str = "") -> None:
        line, column = before.count("\n") + 1, len(before) - before.rfind("\n")
        errors.append(FieldError("", message, hint, line=line, column=column))

    if len(data) > bytes_max:
        message = f"more than the limit of {bytes_max} bytes for one file"
        refuse(message, "split it into several files")
        return None
    text = decoded(data, "replace")
    if binary := _BINARY.search(text):
        message = f"expected text, got binary data (the byte 0x{ord(binary[0]):02x})"
        hint = f"it has {ZERO_BYTES}; save it as UTF-8" if binary[0] == "\0" else ""
        refuse(message, hint, text[: binary.start()])
        return None
    try:
        return decoded(data)
    except UnicodeDecodeError as error:
        if error.encoding == "utf-8":
            message = f"expected UTF-8 text, got the byte 0x{error.object[error.start]:02x}"
            refuse(message, "save it as UTF-8", decoded(error.object[: error.start]))
        else:
            refuse("the file begins like UTF-16 but is not valid UTF-16", "save it as UTF-8")
        return None


# --- errors -----------------------------------------------------------------------------------


def tolerate_duplicates(
    errors: list[FieldError], warnings: list[FieldError] | None, file: str
) -> None:
    """Moves duplicate keys from `errors` to `warnings`, unless that is None.

    A document with two kinds stays an error. It lacks a "---", and its first object would be lost.
    """
    if warnings is None:
        return
    found, errors[:] = errors[:], []
    for error in found:
        if _is_duplicate_key(error) and error.code != "TwoObjects":
            warnings.append(attrs.evolve(error, file=file, hint="the last value is used"))
        else:
            errors.append(error)


def _is_duplicate_key(error: FieldError) -> bool:
    return error.reason == "FieldValueDuplicate" and not error.path


def at(path: str, message: str, place: TextPosition, hint: str = "") -> FieldError:
    line, column = place.find(path)
    return FieldError(path, message, hint, line=line, column=column)


def invalid(errors: list[FieldError], file: str) -> Invalid:
    ordered = sorted(errors[: ERRORS_MAX + 1], key=lambda e: (e.file, e.line, e.column, e.path))
    placed = tuple(attrs.evolve(e, file=e.file or file) for e in ordered)
    count = f"{len(placed)} errors" if len(placed) != 1 else "1 error"
    return Invalid(f"read {file or 'manifest'}: {count}", placed)
