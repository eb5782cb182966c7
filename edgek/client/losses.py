"""Reads the losses of writes that the agent has recorded on a claim."""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import UTC, datetime

from edgek.api.document import Document

LOSS_PREFIX = "edgek.dev/loss-"
BEGINNING = 1  # the start of a loss that reaches back without limit


def lost_spans(claim: Document) -> list[str]:
    """Return the span of time of each of the claim's losses, as a phrase."""
    spans = []
    for name, text in (claim["metadata"].get("annotations") or {}).items():
        if name.startswith(LOSS_PREFIX):
            with suppress(KeyError, OSError, OverflowError, TypeError, ValueError):
                loss = json.loads(text)
                since, until = (datetime.fromtimestamp(loss[k], UTC) for k in ("since", "until"))
                start = f"from {since:%FT%TZ} to" if loss["since"] > BEGINNING else "until"
                spans.append(f"{start} {until:%FT%TZ}")
    return sorted(set(spans))
