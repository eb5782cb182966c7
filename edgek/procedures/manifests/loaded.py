"""The objects that were read from files, and the places in those files that errors refer to."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from edgek.client.failure import Failure

if TYPE_CHECKING:
    from edgek.api.files.documents import Written
    from edgek.api.machinery.places import TextPosition
    from edgek.errors import FieldError

_COMPOSE_KEYS = {"spec.loadBalancerIP": "x-edgek.address"}  # by the field that each one becomes


class Loaded(NamedTuple):
    """One object of a file, as it is sent on."""

    file: str
    doc: Any
    place: TextPosition
    application: str = ""  # what tells its application from others, if it has one
    project: str = ""  # the namespace of its Compose project


class Rendered(NamedTuple):
    """The result of an application. With `errors`, `objects` has those that could be made. `name`
    joins the parameters `namespace` and `name`, if there are such."""

    objects: list[Written]
    errors: list[FieldError]
    name: str
    file: str
    checked: list[Any] | None  # the documents, if a namespace was given and all are valid


def wrong(lines: list[str]) -> Failure:
    many = f"{len(lines)} errors" if len(lines) > 1 else "1 error"
    return Failure("\n".join([f"{many}, nothing was applied", *lines]))


def placed(loaded: Sequence[Loaded], field: str, message: str, other_field: str = "") -> str:
    """Translate a field in the agent's error ("items[3].spec.replicas") to file:line:column.

    `other_field` is another item that the message names, which is translated too."""
    found = re.match(r"items\[(\d+)\]\.?(.*)", field)
    if found is None or int(found[1]) >= len(loaded):
        return f"{field}: {message}"
    it, path = loaded[int(found[1])], found[2]
    if first := re.fullmatch(r"items\[(\d+)\]", other_field):
        other = loaded[int(first[1])]
        message = message.replace(other_field, f"{other.file}:{other.place.spot[0]}")
    spot = it.place.find(path)
    file = getattr(spot, "file", it.file)  # In an overlay, each field has its own file.
    place = f"{file}:{spot[0]}:{spot[1]}: " if spot[0] else f"{file}: "
    if it.project:
        path = _COMPOSE_KEYS.get(path, path)
    return f"{place}{path}: {message}" if path else f"{place}{message}"
