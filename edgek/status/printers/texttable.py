"""Renders a Table as aligned text, which `edgek get` prints unchanged.

The client sends `Accept: text/plain;as=Table`. The query parameters `wide`, `namespaces`, `labels`
and `labelColumns=app,tier` add columns, `prefix` puts "pod/" before names, `headers=false` omits
the header, and `hosts` shows where each Event happened. A watch keeps the column widths of its
first lines.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from edgek.api.registry import Kind
from edgek.cluster.store.api import Document
from edgek.status.printers.tables import EVENT_HOST, NONE, Column
from edgek.util.classes import define, field, frozen
from edgek.util.humanize import padded_line
from edgek.util.tasks.sliced import Sliced, at_once, mapping

_CONTROL = dict.fromkeys((*range(32), 127), "?")  # a message must not move the reader's cursor


class TableQuery(Protocol):
    """The query parameters of a request."""

    def get(self, name: str, /) -> str: ...
    def flag(self, name: str, /) -> bool: ...


@frozen
class Style:
    wide: bool = False
    namespaces: bool = False
    labels: bool = False
    headers: bool = True
    prefix: bool = False
    hosts: bool = False
    label_columns: tuple[str, ...] = ()

    @classmethod
    def of(cls, query: TableQuery) -> Style:
        return cls(
            query.flag("wide"),
            query.flag("namespaces"),
            query.flag("labels"),
            query.get("headers") != "false",
            query.flag("prefix"),
            query.flag("hosts"),
            tuple(name for name in query.get("labelColumns").split(",") if name),
        )


@define
class TextTable:
    """Formats batches of documents; the widths only grow."""

    kind: Kind
    columns: Sequence[Column]
    style: Style
    _widths: list[int] = field(factory=list)
    _headers_printed: bool = False

    def render(self, documents: Iterable[Document], now: float) -> str:
        """Lines for these documents; "" for none. The header comes once, before the first."""
        return at_once(self.rendering(documents, now))

    def rendering(self, documents: Iterable[Document], now: float) -> Sliced[str]:
        rows = yield from mapping(lambda doc: self._row(doc, now), documents)
        if not rows:
            return ""
        if self.style.headers and not self._headers_printed:
            rows.insert(0, self._headers())
        self._headers_printed = True
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        if self._widths:
            widths = [max(a, b) for a, b in zip(widths, self._widths, strict=True)]
        self._widths = widths
        return "".join((yield from mapping(lambda row: padded_line(row, widths), rows)))

    def _columns(self) -> Sequence[Column]:
        chosen = [c for c in self.columns if self.style.wide or not c.priority]
        if self.style.hosts and self.kind.name == "Event":
            message = next(n for n, c in enumerate(chosen) if c.name == "Message")
            chosen.insert(message, EVENT_HOST)  # the message is long
        return chosen

    def _headers(self) -> list[str]:
        head = ["NAMESPACE"] if self.style.namespaces else []
        tail = [name.rpartition("/")[2].upper() for name in self.style.label_columns]
        tail += ["LABELS"] if self.style.labels else []
        return [*head, *(c.name.upper() for c in self._columns()), *tail]

    def _row(self, doc: Document, now: float) -> list[str]:
        meta = doc["metadata"]
        cells = [str(c.cell(doc, now)).translate(_CONTROL) for c in self._columns()]
        if self.style.prefix and self._columns()[0].format == "name":
            group = f".{self.kind.group}" if self.kind.group else ""
            cells[0] = f"{self.kind.singular}{group}/{cells[0]}"
        if self.style.namespaces:
            cells.insert(0, meta.get("namespace", ""))
        labels = meta.get("labels") or {}
        cells += [labels.get(name, "") for name in self.style.label_columns]
        if self.style.labels:
            cells.append(",".join(f"{k}={v}" for k, v in sorted(labels.items())) or NONE)
        return cells
