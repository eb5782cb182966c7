"""Turns the bytes of a manifest file into typed, defaulted, valid objects.

The result is either every object of the file or an Invalid error that lists each problem with its
file, line and column. No input causes any other exception.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import attrs

from edgek.api.decoding import unhonoured
from edgek.api.decoding.decode import examine, tidy
from edgek.api.files.documents import (
    ERRORS_MAX,
    FILE_BYTES_MAX,
    Written,
    at,
    invalid,
    objects,
    tolerate_duplicates,
)
from edgek.api.machinery import fields
from edgek.api.machinery.places import TextPosition
from edgek.api.meta import Object, ObjectKey
from edgek.api.registry import KINDS
from edgek.errors import FieldError
from edgek.util.classes import frozen

OBJECTS_MAX = 20_000  # of one file, List items counted
_OF_THE_SYSTEM = ("uid", "resourceVersion")  # of the cluster that an export came from


@frozen
class Manifest:
    """One object of a file.

    `doc` is the manifest as written, with its namespace and without server-side fields. Send this
    one to the server, so that defaults do not count as the user's choice. `obj` is the typed object
    with all defaults."""

    obj: Object
    doc: dict[str, Any]
    place: TextPosition

    @property
    def positions(self) -> Callable[[str], tuple[int, int]]:
        """JSON path -> (line, column) of its key."""
        return self.place.find

    @property
    def key(self) -> ObjectKey:
        return self.obj.key


def load(
    data: bytes,
    file: str = "",
    *,
    namespace: str = "default",
    bytes_max: int = FILE_BYTES_MAX,
    named: bool = True,
    warnings: list[FieldError] | None = None,
) -> list[Manifest]:
    """Returns all objects of a YAML or JSON file, in order.

    A file named *.json must be JSON. Lists are expanded and empty documents are skipped. An object
    without a namespace gets `namespace`. With `named`, generateName is refused, so that applying
    the file again finds the same objects. A key that is written twice is an error, unless
    `warnings` is given: it is then appended there, and its last value is used.

    Raises Invalid with every error of the file, sorted by position."""
    errors: list[FieldError] = []
    found = objects(data, file, errors, bytes_max=bytes_max)
    return _checked(found, file, namespace, errors, named=named, warnings=warnings)


def load_written(
    found: Iterable[Written], file: str, *, namespace: str = "default", named: bool = True
) -> list[Manifest]:
    """Like `load`, for documents that were already read and then changed by an overlay."""
    return _checked(found, file, namespace, [], named=named)


def _checked(
    found: Iterable[Written],
    file: str,
    namespace: str,
    errors: list[FieldError],
    *,
    named: bool = True,
    warnings: list[FieldError] | None = None,
) -> list[Manifest]:
    """`errors` holds the text's errors. `found` may add to it while it is iterated."""
    out: list[Manifest] = []
    for doc, place, path in found:
        if len(errors) >= ERRORS_MAX or len(out) >= OBJECTS_MAX:
            errors.append(at("", f"more than {OBJECTS_MAX} objects in one file", place))
            break
        manifest, wrong = _manifest(doc, place, namespace, named=named)
        errors += [_placed(e, place, path) for e in wrong]
        if manifest is not None:
            out.append(manifest)
    errors += _twice(out)
    tolerate_duplicates(errors, warnings, file)
    if errors:
        raise invalid(errors, file)
    return out


def _manifest(
    doc: Any, place: TextPosition, namespace: str, *, named: bool
) -> tuple[Manifest | None, list[FieldError]]:
    """The object of a document, and what is wrong with it."""
    value = tidy(doc)
    kind = KINDS.get(str(value.get("kind"))) if isinstance(value, dict) else None
    meta = value.get("metadata") if kind is not None else None
    if kind is not None and isinstance(meta, dict):
        for name in _OF_THE_SYSTEM:
            meta.pop(name, None)
        if kind.namespaced and meta.get("namespace") is None:
            meta["namespace"] = namespace
        elif not kind.namespaced:
            meta.pop("namespace", None)  # as Kubernetes does
    obj, errors = examine(value)
    if named and obj is not None and obj.metadata.generate_name and not obj.metadata.name:
        message = "a manifest needs a fixed name, so that applying it again finds the same object"
        errors.append(
            FieldError(
                "metadata.generateName", message, "set metadata.name", reason="FieldValueForbidden"
            )
        )
    return Manifest(obj, value, place) if obj is not None else None, errors


def check_honoured(found: Iterable[tuple[dict[str, Any], TextPosition]], file: str) -> None:
    """Raises Invalid for the values of valid documents that an agent accepts only in an object
    that has them already."""
    errors: list[FieldError] = []
    for doc, place in found:
        obj, _ = examine(doc)
        if obj is not None:
            errors += [_placed(error, place, "") for error in unhonoured.of(obj)]
    if errors:
        raise invalid(errors, file)


# --- places -----------------------------------------------------------------------------------


def _placed(error: FieldError, place: TextPosition, path: str) -> FieldError:
    """Points at the key of a forbidden or incomplete field, and at the value of a wrong one."""
    at_key = error.reason in ("FieldValueForbidden", "FieldValueRequired")
    spot = (place.find if at_key else place.value)(error.path)
    value = fields.join(path, error.path)
    file = getattr(spot, "file", "")
    return attrs.evolve(error, path=value, file=file, line=spot[0], column=spot[1])


def _twice(manifests: list[Manifest]) -> list[FieldError]:
    first: dict[ObjectKey, TextPosition] = {}
    errors = []
    for m in manifests:
        before = first.setdefault(m.key, m.place)
        if before is not m.place and m.key.name:
            line, column = before.value("metadata.name")
            message = f"{m.key} is defined twice, first at {line}:{column}"
            error = FieldError("metadata.name", message, reason="FieldValueDuplicate")
            errors.append(_placed(error, m.place, ""))
    return errors
