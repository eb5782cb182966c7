"""The defaults of a Job with `each`, which `edgek create job --completions` uses too."""

from __future__ import annotations

from typing import NamedTuple

PARALLELISM_MAX = 250  # The queue decides how many pods run. This bounds those that wait in it.
RETRIES_PER_INDEX = 2  # With 0, a night on a part-time host would fail an index.


class Defaults(NamedTuple):
    parallelism: int
    backoff_limit_per_index: int | None = None
    cpu: str | None = None  # Pods without a request would all start at once.


def defaults(count: int) -> Defaults:
    """Return the settings for this many indexes."""
    if count == 1:
        return Defaults(parallelism=1)
    return Defaults(min(count, PARALLELISM_MAX), RETRIES_PER_INDEX, cpu="1")
