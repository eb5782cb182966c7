"""Applies a JSON patch (RFC 6902) to a copy of a document, with the library jsonpatch.

The number of operations and the amount of data that `copy` may duplicate are limited. The library's
messages about a document quote its values, which may be a Secret's, so none of them is passed on.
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


def json_patch(doc: Mapping[str, Any], operations: Any) -> Any:
    """The document after all operations.

    Raises BadRequest for what is no JSON patch, Invalid when an operation cannot be done on this
    document (no such path, a test that fails). The input is not changed.
    """
    import jsonpatch  # Most agents never get such a patch.
    import jsonpointer

    if not isinstance(operations, Sequence) or isinstance(operations, str | bytes):
        raise BadRequest("read patch: expected a list of operations")
    if len(operations) > OPERATIONS_MAX:
        raise BadRequest(f"read patch: more than {OPERATIONS_MAX} operations")
    result = orjson.loads(orjson.dumps(doc))
    copied_bytes = copied_values = 0
    for index, operation in enumerate(operations):
        _check_paths(operation, index)
        try:
            if operation.get("op") == "copy":
                source = jsonpointer.resolve_pointer(result, operation["from"])
                data = orjson.dumps(source, default=lambda end_of_list: None)
                copied_bytes += len(data)
                if copied_bytes > COPIED_BYTES_MAX:
                    raise BadRequest(f"read patch: copies more than {COPIED_BYTES_MAX} bytes")
                copied_values += limits.count(data)
                if copied_values > NODES_MAX:
                    raise BadRequest(f"read patch: copies more than {NODES_MAX} values")
            result = jsonpatch.apply_patch(result, [operation], in_place=True)
        except jsonpatch.InvalidJsonPatch as error:
            raise BadRequest(f"read patch: operation {index}: {str(error)[:80]}") from None
        except jsonpatch.JsonPatchTestFailed:
            why = "the test failed: the value is different or missing"
            raise _cannot(operation, index, why) from None
        except jsonpatch.JsonPatchConflict, jsonpointer.JsonPointerException:
            raise _cannot(operation, index, "the object has no such place") from None
        except RecursionError, orjson.JSONEncodeError:
            raise BadRequest(f"read patch: nested deeper than {DEPTH_MAX} levels") from None
    return result


def _check_paths(operation: Any, index: int) -> None:
    """Raise BadRequest for paths that fit no document. The library takes them for conflicts."""
    where = f"read patch: operation {index}"
    if not isinstance(operation, Mapping):
        raise BadRequest(f"{where}: expected a mapping")
    op = operation.get("op")
    for member in ("path", "from") if op in ("move", "copy") else ("path",):
        path = operation.get(member)
        if not isinstance(path, str) or (path and not path.startswith("/")):
            raise BadRequest(f"{where}: expected a path such as /spec/replicas in {member!r}")
    if op == "move" and operation["path"].startswith(operation["from"] + "/"):
        raise BadRequest(f"{where}: moves a value into itself")


def _cannot(operation: Mapping[str, Any], index: int, why: str) -> Invalid:
    what = f"operation {index} on {operation['path'][:120] or '/'}"
    if operation["op"] in ("move", "copy"):
        what += f" from {operation['from'][:120] or '/'}"
    return Invalid(f"apply patch: {what}: {why}", (FieldError(what, why),))
