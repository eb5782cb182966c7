"""Prints what `edgek plan` found missing at the site, with commands that can be pasted."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

OBJECTS_MAX = 3  # named for each entry


def lack_lines(lacks: list[dict[str, Any]]) -> Iterator[str]:
    if lacks:
        yield "The site lacks:"
    for lack in lacks:
        names = [
            f"{kind.lower()}/{name}" + ("" if at in ("", "default") else f" -n {at}")
            for kind, at, name in lack["objects"]
        ]
        more = f" and {len(names) - OBJECTS_MAX} more" if len(names) > OBJECTS_MAX else ""
        whose = f"  {lack['what']}, for {', '.join(names[:OBJECTS_MAX])}{more}"
        command = "  # ".join(filter(None, (lack["command"], lack["note"])))
        # A line break in a manifest's path must not look like the start of another command.
        yield from (line.replace("\n", r"\n") for line in (whose, f"    {command}"))
