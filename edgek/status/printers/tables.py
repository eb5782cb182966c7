"""Tables for `get`, and the columns that several kinds share.

The server builds them for kubectl and for our own CLI, which therefore needs to know no kinds.
Columns with priority 1 appear with `-o wide`. Source: Kubernetes' printers; meta.k8s.io/v1 Table.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from edgek.api.stored import running_images
from edgek.cluster.store.api import Document
from edgek.status.printers.ages import age
from edgek.util.classes import frozen

Cell = Callable[[Document, float], Any]
NONE = "<none>"


@frozen
class Column:
    name: str
    cell: Cell
    type: str = "string"
    priority: int = 0
    format: str = ""

    def definition(self) -> dict[str, Any]:
        return {
            "name": self.name,
            "type": self.type,
            "format": self.format,
            "description": "",
            "priority": self.priority,
        }


def table(
    columns: Sequence[Column],
    documents: Iterable[Document],
    now: float,
    *,
    metadata: Mapping[str, Any] | None = None,
    include: str = "Metadata",  # Metadata, Object or None: what each row includes
    headers: bool = True,
) -> dict[str, Any]:
    """A meta.k8s.io/v1 Table of documents that are all of one kind."""
    rows = [row(columns, doc, now, include) for doc in documents]
    return {
        "kind": "Table",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": dict(metadata or {}),
        "columnDefinitions": [c.definition() for c in columns] if headers else [],
        "rows": rows,
    }


def row(columns: Sequence[Column], doc: Document, now: float, include: str) -> dict[str, Any]:
    return {"cells": [column.cell(doc, now) for column in columns], **_object(doc, include)}


def _object(doc: Document, include: str) -> dict[str, Any]:
    if include == "None":
        return {}
    if include == "Object":
        return {"object": doc}
    return {"object": as_metadata(doc)}


def as_metadata(doc: Document) -> dict[str, Any]:
    return {
        "kind": "PartialObjectMetadata",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": doc["metadata"],
    }


def _name(doc: Document, _: float) -> str:
    return str(doc["metadata"]["name"])


def _age(doc: Document, now: float) -> str:
    return age(doc["metadata"].get("creationTimestamp"), now)


def at(*path: str, default: Any = NONE) -> Cell:
    def cell(doc: Document, _: float) -> Any:
        value: Any = doc
        for step in path:
            value = value.get(step) if isinstance(value, Mapping) else None
        return default if value is None or value == "" else value

    return cell


def count(*path: str) -> Cell:
    return at(*path, default=0)


def joined(*path: str) -> Cell:
    """Return a cell that shows the list of texts at `path`."""
    find = at(*path, default=())
    return lambda doc, now: ",".join(find(doc, now)) or NONE


def _of_containers(field: str) -> Cell:
    return lambda doc, _: ",".join(c[field] for c in running_images.containers(doc)) or NONE


def selector_at(*path: str) -> Cell:
    """Return a cell that shows the selector at `path` in the spec."""
    find = at("spec", *path, default=None)
    return lambda doc, now: selector_text(find(doc, now))


def selector_text(selector: Mapping[str, Any] | None) -> str:
    """A selector (LabelSelector or plain map) as `-l` takes it."""
    if not selector:
        return NONE
    plain = selector
    terms: list[str] = []
    if "matchLabels" in selector or "matchExpressions" in selector:
        plain = selector.get("matchLabels") or {}
        for rule in selector.get("matchExpressions") or ():
            key, values = rule["key"], ",".join(rule.get("values") or ())
            terms.append(
                {
                    "Exists": key,
                    "DoesNotExist": f"!{key}",
                    "In": f"{key} in ({values})",
                    "NotIn": f"{key} notin ({values})",
                }.get(rule["operator"], key)
            )
    return ",".join([*(f"{k}={v}" for k, v in sorted(plain.items())), *terms]) or NONE


def event_source(doc: Document, _: float) -> str:
    source = doc.get("source") or {}
    parts = [source.get("component") or doc.get("reportingComponent") or "", source.get("host", "")]
    return ", ".join(w for w in parts if w) or NONE


def _event_host(doc: Document, _: float) -> str:
    return str((doc.get("source") or {}).get("host") or doc.get("reportingInstance") or NONE)


NAME = Column("Name", _name, format="name")
AGE = Column("Age", _age)
EVENT_HOST = Column("Node", _event_host)  # for our own CLI: kubectl does not know it
TEMPLATE = (
    Column("Containers", _of_containers("name"), priority=1),
    Column("Images", _of_containers("image"), priority=1),
    Column("Selector", selector_at("selector"), priority=1),
)
