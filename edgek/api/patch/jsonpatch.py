"""Applies a JSON patch (RFC 6902, RFC 6901) to a copy of a document.

The number of operations and the amount of data that `copy` may duplicate are limited.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import orjson

from edgek.api.machinery.places import NODES_MAX
from edgek.errors import BadRequest, FieldError, Invalid
from edgek.util import limits
from edgek.util.limits import DEPTH_MAX

OPERATIONS_MAX = 10_000  # of one patch, as Kubernetes
COPIED_BYTES_MAX = 8 << 20  # by all `copy` operations of one patch; each could double the document
_MEMBERS = {"add": "value", "replace": "value", "test": "value", "move": "from", "copy": "from"}


def json_patch(doc: Mapping[str, Any], operations: Any) -> Any:
    """The document after all operations.

    Raises BadRequest for what is no JSON patch, Invalid when an operation cannot be done on this
    document (no such path, a test that fails). The input is not changed.
    """
    if not isinstance(operations, Sequence) or isinstance(operations, str | bytes):
        raise BadRequest("read patch: expected a list of operations")
    if len(operations) > OPERATIONS_MAX:
        raise BadRequest(f"read patch: more than {OPERATIONS_MAX} operations")
    root: list[Any] = [orjson.loads(orjson.dumps(doc))]
    copied = values = 0
    for index, operation in enumerate(operations):
        op, path, argument = _parse(operation, index)
        if op == "copy":
            data = _dump(_get(root, _pointer(argument, index), index))
            copied += len(data)
            if copied > COPIED_BYTES_MAX:
                raise BadRequest(f"read patch: copies more than {COPIED_BYTES_MAX} bytes")
            values += limits.count(data)
            if values > NODES_MAX:
                raise BadRequest(f"read patch: copies more than {NODES_MAX} values")
            _add(root, path, orjson.loads(data), index)
        else:
            _apply(root, op, path, argument, index)
    return root[0]


def _parse(operation: Any, index: int) -> tuple[str, list[str], Any]:
    if not isinstance(operation, Mapping):
        raise BadRequest(f"read patch: operation {index}: expected a mapping")
    op = operation.get("op")
    if op not in ("add", "remove", "replace", "move", "copy", "test"):
        raise BadRequest(f"read patch: operation {index}: unknown op {str(op)[:40]!r}")
    member = _MEMBERS.get(op)
    if member is not None and member not in operation:
        raise BadRequest(f"read patch: operation {index}: {op} needs {member!r}")
    return op, _pointer(operation.get("path"), index), operation.get(member or "")


def _pointer(text: Any, index: int) -> list[str]:
    if not isinstance(text, str) or (text and not text.startswith("/")):
        raise BadRequest(f"read patch: operation {index}: expected a path such as /spec/replicas")
    return [step.replace("~1", "/").replace("~0", "~") for step in text.split("/")[1:]]


def _apply(root: list[Any], op: str, path: list[str], argument: Any, index: int) -> None:
    match op:
        case "add":
            _add(root, path, argument, index)
        case "remove":
            _remove(root, path, index)
        case "replace":
            _remove(root, path, index)
            _add(root, path, argument, index)
        case "move":
            source = _pointer(argument, index)
            if path[: len(source)] == source and path != source:
                raise BadRequest(f"read patch: operation {index}: moves a value into itself")
            value = _get(root, source, index)
            _remove(root, source, index)
            _add(root, path, value, index)
        case "test":
            if not _equal(_get(root, path, index), argument):
                raise _cannot(index, path, "the test failed: the value is different")


# The document is the one entry of `root`, so that the pointer "" is no special case: "" is
# replaced like an entry of a list.


def _get(root: list[Any], path: list[str], index: int) -> Any:
    at: Any = root[0]
    for step in path:
        if isinstance(at, dict) and step in at:
            at = at[step]
        elif isinstance(at, list):
            at = at[_position(step, len(at) - 1, path, index)]
        else:
            raise _cannot(index, path, f"there is no {step[:60]!r}")
    return at


def _add(root: list[Any], path: list[str], value: Any, index: int) -> None:
    if not path:
        root[0:] = [value]
        return
    at, last = _get(root, path[:-1], index), path[-1]
    if isinstance(at, dict):
        at[last] = value
    elif isinstance(at, list):
        at.insert(len(at) if last == "-" else _position(last, len(at), path, index), value)
    else:
        raise _cannot(index, path, "its parent is not a mapping or a list")


def _remove(root: list[Any], path: list[str], index: int) -> None:
    if not path:
        root[0] = None
        return
    at, last = _get(root, path[:-1], index), path[-1]
    if isinstance(at, dict) and last in at:
        del at[last]
    elif isinstance(at, list):
        del at[_position(last, len(at) - 1, path, index)]
    else:
        raise _cannot(index, path, f"there is no {last[:60]!r}")


def _position(step: str, most: int, path: list[str], index: int) -> int:
    number = step.isascii() and step.isdigit() and (step == "0" or step[0] != "0")
    if not number or len(step) > 9 or int(step) > most:
        raise _cannot(index, path, f"there is no entry {step[:60]!r}")
    return int(step)


def _equal(one: Any, other: Any, depth: int = 0) -> bool:
    """Compares as JSON: 1 equals 1.0 but not true. The smaller value bounds the work."""
    if depth > DEPTH_MAX:
        raise BadRequest(f"read patch: nested deeper than {DEPTH_MAX} levels")
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(
            _equal(value, other[key], depth + 1) for key, value in one.items()
        )
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(
            _equal(*pair, depth + 1) for pair in zip(one, other, strict=True)
        )
    return isinstance(one, bool) is isinstance(other, bool) and bool(one == other)


def _dump(value: Any) -> bytes:
    try:
        return orjson.dumps(value)
    except orjson.JSONEncodeError as error:  # nested past what any document may be
        raise BadRequest(f"read patch: {error}") from None


def _cannot(index: int, path: list[str], why: str) -> Invalid:
    where = "/" + "/".join(path)
    what = f"operation {index} on {where[:120]}"
    return Invalid(f"apply patch: {what}: {why}", (FieldError(what, why),))
