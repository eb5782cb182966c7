"""Caches what was read from a repository for two minutes.

One command asks the agent several times about the same backup, and each run of restic takes a
second or more to log in, derive its key and load the index. A snapshot never changes, so what was
read of it stays true. Nothing is kept for longer, so that an idle agent has its memory back.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any

import trio

KEPT_S = 120.0

_kept = trio.lowlevel.RunVar[dict[Hashable, Any]]("recent")


def recall(key: Hashable) -> Any:
    """Return the value that is kept under this key, or None."""
    return _kept.get({}).get(key)


def keep(key: Hashable, value: object) -> None:
    kept = _kept.get({})
    _kept.set(kept)
    kept[key] = value

    async def expire() -> None:
        await trio.sleep(KEPT_S)
        if kept.get(key) is value:
            del kept[key]

    trio.lowlevel.spawn_system_task(expire)
