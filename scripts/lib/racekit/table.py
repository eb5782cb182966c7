"""The figures of a race, and their table in Markdown."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

RECKONED = "~"
AT_LEAST = ">"
FAILED = "failed"
NOTES = {
    RECKONED: "`~` was stopped early, and reckoned from its pace.",
    AT_LEAST: "`>` had not finished by then.",
}
LABELS = {
    "submit": "Submit, until it answers",
    "typical": "The same with a probe, a ConfigMap, a claim and an init container",
    "scale_up": "Scale from 1 to {scaled}",
    "scale_down": "Scale to 0",
    "update": "A rolling update of {updated}",
    "lost": "Requests lost in it",
    "job": "A one-shot Job (mean of {jobs})",
    "cold": "A cold start of {services} services",
    "kill": "A killed container, until it answers",
    "power": "A power cut of one of three hosts",
    "memory": "Memory just after starting {services} services, MB",
    "rest_memory": "Memory at rest, MB",
    "rest_cpu": "Share of one core at rest, %",
}


@dataclass
class Figure:
    """Most have two values: wall time and processor time. In all of them, less is better."""

    values: Sequence[float]
    mark: str = ""


@dataclass
class Column:
    title: str
    role: str
    figures: dict[str, Figure] = field(default_factory=dict)

    @classmethod
    def parse(cls, fields: Mapping[str, Any]) -> Column:
        figures = {key: Figure(**figure) for key, figure in fields["figures"].items()}
        return cls(fields["title"], fields["role"], figures)


def number(value: float) -> str:
    return f"{value:.{2 if value < 1 else 1 if value < 100 else 0}f}"


def cell(key: str, figure: Figure | None) -> str:
    if figure is None or not figure.values:
        return figure.mark if figure else ""
    if key == "lost":
        return "{} of {}".format(*figure.values)
    first, *others = map(number, figure.values)
    return " ".join([figure.mark + first, *(f"({other})" for other in others)])


def share(key: str, ours: Column, peers: Iterable[Column]) -> Figure | None:
    """Divide each value by the least that a peer has. Unfinished work is not compared."""

    def finished(column: Column) -> Sequence[float]:
        figure = column.figures.get(key)
        return figure.values if figure and figure.mark != AT_LEAST else ()

    theirs = [values for values in map(finished, peers) if values]
    if key == "lost" or not theirs or not finished(ours):
        return None
    best = map(min, zip(*theirs, strict=True))
    shares = [value / least for value, least in zip(finished(ours), best, strict=True)]
    return Figure(shares, ours.figures[key].mark)


def markdown(columns: Sequence[Column], sizes: Mapping[str, float]) -> str:
    peers = [column for column in columns if column.role == "peer"]
    compared = [column for column in columns if column.role == "edgek" and peers]
    titles = [column.title for column in columns]
    titles += [f"{column.title} ÷ the best peer" for column in compared]
    rows = [["Measure", *titles]]
    for key, label in LABELS.items():
        figures = [column.figures.get(key) for column in columns]
        if any(figures):
            figures += [share(key, column, peers) for column in compared]
            rows.append([label.format_map(sizes), *(cell(key, each) for each in figures)])
    lines = [f"| {' | '.join(row)} |" for row in rows]
    lines.insert(1, "|---" * len(rows[0]) + "|")
    marks = {figure.mark for column in columns for figure in column.figures.values()}
    notes = [note for mark, note in NOTES.items() if mark in marks]
    legend = " ".join(["Times are seconds, with the processor time in parentheses.", *notes])
    return "\n".join([*lines, "", legend])
