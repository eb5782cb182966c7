"""Which places with data the snapshot of one of a BackupSchedule's `paths` has.

restic saves a symbolic link as a link, so a place below the path may be elsewhere. The node checks
each place that it knows when it saves the path, and writes the result into the snapshot's tags.
The worker imports this, so it uses only the standard library.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple
from urllib.parse import quote, unquote

CHECKED, HAS, LACKS, PATH = "checked", "has=", "lacks=", "path="


class SavedPath(NamedTuple):
    node: str
    path: str
    has: tuple[str, ...] | None = None  # None: nothing was checked, so all below the path counts.
    lacks: tuple[str, ...] = ()  # These are behind a link, or in a directory that is left out.

    @classmethod
    def from_tags(cls, tags: Iterable[str]) -> SavedPath:
        every = list(tags)

        def values(prefix: str) -> tuple[str, ...]:
            return tuple(unquote(t.removeprefix(prefix)) for t in every if t.startswith(prefix))

        node, _, path = next(iter(values(PATH)), "").partition(":")
        has = values(HAS) if CHECKED in every else None
        return cls(node=node, path=path, has=has, lacks=values(LACKS))

    def tags(self) -> list[str]:
        own = f"{PATH}{self.node}:{quote(self.path, errors='replace')}"
        return [own] if self.has is None else [own, *check_tags(self.has, self.lacks)]

    def holds(self, place: str) -> bool:
        """Return whether the snapshot has a place that is at or below its path."""
        return place not in self.lacks and (self.has is None or place in self.has)


def check_tags(has: Iterable[str], lacks: Iterable[str]) -> list[str]:
    places = (*((HAS, each) for each in has), *((LACKS, each) for each in lacks))
    return [CHECKED, *(prefix + quote(each, errors="replace") for prefix, each in places)]
