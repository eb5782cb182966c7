"""Keeps a pass from overwriting a replica's unfinished first copy, which may be all that is left.

The rule is that of a complete generation: it goes to the trash if the pass is of another volume,
or if most of its data is gone from the volume.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from edgek.storage.layout import on_disk
from edgek.storage.worker.host import PLACE
from edgek.storage.worker.transfer import emptying, stored
from edgek.storage.worker.transfer.pages import Page
from edgek.storage.worker.wire import Failed

_ORIGIN = f"{PLACE}/1/origin.json"


def resume(
    directory: str, record: Mapping[str, Any], received: list[Page], offered: list[Page]
) -> list[Page]:
    """Return the listing to go on from: `received`, or none once its files are in the trash."""
    origin = {"epoch": record["epoch"], "sender": record["sender"]}
    copy = stored.unfinished_replica(PLACE, record["name"])
    try:
        if copy and (not _is_from(origin) or _is_emptied(received, offered)):
            on_disk.trash_copy(directory, stored.trash_record(copy, record["owner"]))
            received = []
    except OSError as error:  # The receiver would answer a full disk by removing the files.
        message = f"move an unfinished copy to the trash: {error.strerror}"
        raise Failed(message, "check that its disk works and has room") from None
    on_disk.write(_ORIGIN, origin)
    return received


def _is_from(origin: Mapping[str, object]) -> bool:
    try:
        with open(_ORIGIN, "rb") as file:
            return bool(json.load(file) == origin)
    except FileNotFoundError, ValueError:  # An older release notes none.
        return origin["epoch"] == 1


def _is_emptied(received: list[Page], offered: list[Page]) -> bool:
    return any(2 * new < old for new, old in emptying.deciding_counts(received, offered))
