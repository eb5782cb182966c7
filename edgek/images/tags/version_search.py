"""Searches the registries' tags for newer versions. It stores nothing, so no update follows.

Only `edgek update` searches. The tags come from the first mirror or registry that lists any.
Each registry gets one request at a time.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from copy import copy

import trio
from attrs import define, field

from edgek.errors import EdgekError
from edgek.host.runtime import image_names
from edgek.host.runtime.credentials import Credentials
from edgek.images.tags import versions
from edgek.images.tags.registry import Registries, Tag
from edgek.util import progress

PAGES_MAX = 100  # of one list
LIST_S = 30.0  # After this long, no further page of a list is asked for.
KEPT_S = 3600.0  # For this long, a list of several pages is not read again.

Question = tuple[str, tuple[Credentials, ...]]  # a full name with a tag, and the logins for it


@define
class Newer:
    """What a search has found for one image."""

    tags: list[str] = field(factory=list)
    source: str = ""  # a web address
    problem: str = ""  # why `tags` may be incomplete
    pages: int = 0  # how many were read


class VersionSearch:
    def __init__(self, registries: Registries) -> None:
        # A search obeys the limits that checks have met, but its own never hold up an update.
        self._checks_limited = registries.limited
        self._registries = copy(registries)
        self._registries.limited = {}
        self._kept: dict[Question, tuple[float, Newer]] = {}  # until when, monotonic
        self._sources: dict[Question, str] = {}  # Docker Hub counts reading a label as a pull.

    async def find(self, questions: Iterable[Question]) -> dict[Question, Newer]:
        """Leave out the images whose tag is not a version."""
        now, limited = trio.current_time(), self._registries.limited
        limited |= {
            key: until
            for key, until in self._checks_limited.items()
            if until > limited.get(key, now)
        }
        self._kept = {question: kept for question, kept in self._kept.items() if kept[0] > now}
        by_registry: dict[str, list[Question]] = {}
        for name, logins in dict.fromkeys(questions):
            if versions.parse(name.rpartition(":")[2]):
                by_registry.setdefault(name.partition("/")[0], []).append((name, logins))
        found: dict[Question, Newer] = {}
        with progress.step("Looking for newer versions"):
            async with trio.open_nursery() as nursery:
                for own in by_registry.values():
                    nursery.start_soon(self._ask_registry, own, found)
        return found

    async def _ask_registry(
        self, questions: Sequence[Question], found: dict[Question, Newer]
    ) -> None:
        down: dict[str, str] = {}
        for question in questions:
            found[question] = await self._list(question, down)
        for question in questions:  # The links come last, because they can meet a limit on pulls.
            if (newer := found[question]).tags:
                with suppress(EdgekError):
                    newer.source = await self._source(question, down)

    async def _list(self, question: Question, down: dict[str, str]) -> Newer:
        if question in self._kept:
            return self._kept[question][1]
        name, logins = question
        try:
            candidates = await self._registries.candidates(name, logins, down)
        except EdgekError as error:
            return Newer(problem=error.message)
        newer = Newer()
        for candidate in candidates:
            newer = await _read(candidate, name.rpartition(":")[2])
            if newer.pages:
                break
        if newer.pages > 1:
            self._kept[question] = trio.current_time() + KEPT_S, newer
        return newer

    async def _source(self, question: Question, down: dict[str, str]) -> str:
        name, logins = question
        key = image_names.repository(name), logins
        if key not in self._sources:
            tag = await self._registries.look(name, logins, down)
            self._sources[key] = await tag.source()
        return self._sources[key]


async def _read(candidate: Tag, tag: str) -> Newer:
    """Read one list. An empty one, as a mirror may have, counts as no page."""
    newer, deadline = Newer(), trio.current_time() + LIST_S
    try:
        names, following = await candidate.first_page()
        while names or following:
            newer.pages += 1
            newer.tags = versions.newer(tag, [*newer.tags, *names])
            if not following:
                break
            if newer.pages >= PAGES_MAX or trio.current_time() > deadline:
                raise EdgekError("its list of tags is too long to read to the end")
            names, following = await candidate.page(following)
    except EdgekError as error:
        newer.problem = error.message
    return newer
