"""Chooses the script of requests that belongs to a recording."""

from __future__ import annotations

from tests.reference.exchanges import Script
from tests.reference.fields import Fields
from tests.reference.options import Options

SPECIAL = {"options": Options, "fields": Fields}  # The other recordings are of one kind each.


def script(server, case: str) -> Script:
    return SPECIAL[case](server) if case in SPECIAL else Script(server, case)
