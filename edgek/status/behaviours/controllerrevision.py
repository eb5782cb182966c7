"""How ControllerRevisions are shown. The controllers of their owners write them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from edgek.api.kinds.controllerrevision import ControllerRevision
from edgek.api.registry import KINDS
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.tables import AGE, NAME, NONE, Column, count


def _controller(doc: Mapping[str, Any], _: float) -> str:
    for ref in doc["metadata"].get("ownerReferences") or ():
        if ref.get("controller"):
            kind = KINDS.get(ref["kind"])
            group = f".{kind.group}" if kind and kind.group else ""
            return f"{ref['kind'].lower()}{group}/{ref['name']}"
    return NONE


CONTROLLER_REVISION = Behaviour(
    kind=ControllerRevision,
    columns=(
        NAME,
        Column("Controller", _controller),
        Column("Revision", count("revision"), "integer"),
        AGE,
    ),
)
