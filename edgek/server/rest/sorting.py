"""Sorts a list by `?sortBy=PATH`, for `edgek get --sort-by`.

As in kubectl, objects without the field come first, and numbers and quantities sort by value.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from edgek.api.quantity import Quantity
from edgek.cluster.store.api import Document
from edgek.errors import BadRequest
from edgek.util import jsonpath

PATH_CHARS_MAX = 500
TEXT_CHARS_MAX = 500  # of a value: longer ones that begin alike stay in their order

Key = tuple[Any, ...]


def sort_by(path: str, docs: Iterable[Document]) -> list[Document]:
    """Raises BadRequest for a path that cannot be read, or that none of the objects has."""
    if len(path) > PATH_CHARS_MAX:
        raise BadRequest(f"read query sortBy: more than {PATH_CHARS_MAX} characters")
    try:
        steps = jsonpath.parse(path)
    except jsonpath.PathError as error:
        raise BadRequest(f"read query sortBy: {error}") from error
    keyed = [(_key(jsonpath.follow(steps, doc)), doc) for doc in docs]
    if keyed and not any(key for key, _ in keyed):
        raise BadRequest(
            f"sort list: none of the objects has a field {path}",
            hint="use -o yaml to see the fields; a path looks like .metadata.name",
        )
    return [doc for _, doc in sorted(keyed, key=lambda pair: pair[0])]


def _key(found: list[Any]) -> Key:
    """The sort key. Its first element keeps numbers from being compared with text."""
    if not found or found[0] is None:
        return ()
    text = jsonpath.text_of(found[0])[:TEXT_CHARS_MAX]
    try:
        return (0, Quantity.parse(text).value)
    except ValueError:
        return (1, text)
