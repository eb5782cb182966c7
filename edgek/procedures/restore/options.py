"""What a person asks of a restore."""

from __future__ import annotations

from typing import NamedTuple


class RestoreOptions(NamedTuple):
    """Without `point` and `at`, it goes to the point before the last update."""

    project: str
    point: str = ""
    at: str | None = None  # a local time, as a person writes it
    to: str | None = None  # the folder for one file, or the new folder of a project that is lost
    force: bool = False  # The project's unreachable host is switched off.
    discards: bool = False  # The present data is not saved first.
    ignores_images: bool = False
    yes: bool = False
    dry_run: bool = False
