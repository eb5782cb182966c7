"""Reads a signal as people write it."""

from __future__ import annotations

import re
import signal


def signal_number(text: str) -> int | None:
    """Return the number of a signal such as `SIGHUP`, `hup` or `1`, or None if there is none."""
    if re.fullmatch("[0-9]{1,2}", text):
        return int(text) if 0 < int(text) < signal.NSIG else None
    return signal.Signals.__members__.get("SIG" + text.upper().removeprefix("SIG"))
