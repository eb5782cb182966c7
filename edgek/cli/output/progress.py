"""Shows on a terminal how far the agent is with a slow answer."""

from __future__ import annotations

import json
import sys

from edgek.cli.terminal import Verbatim
from edgek.client.failure import printable
from edgek.util.humanize import binary_size


def show(text: str) -> None:
    """Replace the line with the agent's latest report. An empty text erases it."""
    line = _line(text) if text else ""
    if sys.stderr.isatty():
        sys.stderr.write(Verbatim(f"\r\033[K{line}"))
        sys.stderr.flush()


def _line(text: str) -> str:
    report = json.loads(text)
    line = report["phase"]
    if report["total"]:
        done_bytes = min(report["done"], report["total"])
        line += f": {binary_size(done_bytes)} of {binary_size(report['total'])}"
    return printable(line)
