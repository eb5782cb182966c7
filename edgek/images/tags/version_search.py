"""Searches the registries' tags for newer versions. It stores nothing, so no update follows.

Only `edgek update` searches. The tags come from the first mirror or registry that lists any.
Each registry gets one request at a time. A higher number alone proves nothing, since projects
change their numbering, so a version counts only if its image was built later. Docker Hub counts
reading that date as a pull, so the search leaves half of the allowed pulls to the pods.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from copy import copy
from urllib.parse import urlencode

import trio
from attrs import define, field

from edgek.errors import EdgekError
from edgek.host.runtime.credentials import Credentials
from edgek.images.tags import versions
from edgek.images.tags.registry import PAGE_TAGS, FewPulls, Passing, Registries, Tag
from edgek.util import progress

PAGES_MAX = 100  # of one list
PAGES_BEFORE_SKIP = 5  # A list of up to this many pages is read whole.
LIST_S = 30.0  # After this long, no further page of a list is asked for.
KEPT_S = 3600.0  # For this long, a list of several pages is not read again.
SERIES_MAX = 3  # the images that are looked at for a patch, and for a minor or major version
REBUILT_S = 90 * 86400.0  # Maintained series are rebuilt within this time, in any order.
IRREGULAR = "edgek cannot compare a tag of this form, so look for newer ones yourself"

Question = tuple[str, tuple[Credentials, ...]]  # a full name with a tag, and the logins for it


@define
class Newer:
    """What a search has found for one image."""

    tags: list[str] = field(factory=list)
    major: str = ""  # the one of `tags` that is a new major version
    source: str = ""  # a web address
    problem: str = ""  # why `tags` may be incomplete
    is_passing: bool = False  # The problem is a limit or an outage.
    pages: int = 0  # how many were read
    unchecked: list[str] = field(factory=list)  # higher versions, whose images may be older
    listed_by: Tag | None = None


class VersionSearch:
    def __init__(self, registries: Registries) -> None:
        # A search obeys the limits that checks have met, but its own never hold up an update.
        self._checks_limited = registries.limited
        self._registries = copy(registries)
        self._registries.limited = {}
        self._kept: dict[Question, tuple[float, Newer]] = {}  # until when, monotonic

    async def find(self, questions: Iterable[Question]) -> dict[Question, Newer]:
        """Leave out the images whose tag is a name, such as `latest`."""
        now, limited = trio.current_time(), self._registries.limited
        limited |= {
            key: until
            for key, until in self._checks_limited.items()
            if until > limited.get(key, now)
        }
        self._kept = {question: kept for question, kept in self._kept.items() if kept[0] > now}
        by_registry: dict[str, list[Question]] = {}
        found: dict[Question, Newer] = {}
        for name, logins in dict.fromkeys(questions):
            if versions.parse(tag := name.rpartition(":")[2]):
                by_registry.setdefault(name.partition("/")[0], []).append((name, logins))
            elif versions.is_irregular(tag):
                found[name, logins] = Newer(problem=IRREGULAR)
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
        for question in questions:  # The images come last, because they can meet a limit on pulls.
            await _compare(found[question], question[0].rpartition(":")[2])
            if found[question].is_passing:
                self._kept.pop(question, None)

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


async def _read(candidate: Tag, tag: str) -> Newer:
    """Read one list. An empty one, as a mirror may have, counts as no page. A part of a list
    yields no version, since its highest may be years old.

    The OCI specification orders tags lexically, so 1.10 precedes 1.9 and nothing can be skipped.
    GHCR lists the oldest first instead, so a long list that is out of order goes on at `tag`."""
    newer, deadline = Newer(listed_by=candidate), trio.current_time() + LIST_S
    higher: list[str] = []
    is_lexical = is_before_tag = True
    try:
        names, following = await candidate.first_page()
        while names or following:
            newer.pages += 1
            higher = [it for level in versions.higher(tag, [*higher, *names]) for it in level]
            if not following:
                break
            if newer.pages >= PAGES_MAX or trio.current_time() > deadline:
                seen = ", but it has higher versions" if higher else ""
                raise EdgekError(f"its list of tags is too long to read to the end{seen}")
            is_lexical &= names in (sorted(names), sorted(names, key=str.lower))
            is_before_tag &= tag not in names
            if is_before_tag and not is_lexical and newer.pages >= PAGES_BEFORE_SKIP:
                is_before_tag = False
                with suppress(EdgekError):  # Some registries take only their own tokens as `last`.
                    query = urlencode({"n": PAGE_TAGS, "last": tag})
                    names, following = await candidate.page(query)
                    continue
            names, following = await candidate.page(following)
    except EdgekError as error:
        newer.problem, newer.is_passing = error.message, isinstance(error, Passing)
        return newer
    newer.unchecked = higher
    newer.problem = IRREGULAR if versions.is_irregular(tag) and not higher else ""
    return newer


async def _compare(newer: Newer, tag: str) -> None:
    """Name the highest patch, minor and major version whose image was built after the tag's."""
    levels, newer.unchecked = versions.higher(tag, newer.unchecked), []
    if not (levels and newer.listed_by):
        return
    doubtful = []
    try:
        own = await newer.listed_by.origin(tag)
        for level in levels:
            for other in level[:SERIES_MAX]:
                new = await newer.listed_by.origin(other)
                later_s = new.created - own.created if new.created and own.created else 0.0
                if later_s > 0:
                    newer.tags.append(other)
                    newer.major = other if versions.is_major(tag, other) else ""
                    newer.source = new.source or own.source
                    break
                if later_s > -REBUILT_S:
                    doubtful.append(other)
            else:
                doubtful += level[SERIES_MAX : SERIES_MAX + 1]
    except FewPulls as error:
        highest = ", ".join(level[0] for level in levels if level[0] not in newer.tags)
        newer.problem = f"edgek has not compared it with {highest}, because {error.message}"
        newer.is_passing = True
    except EdgekError as error:
        newer.problem, newer.is_passing = error.message, isinstance(error, Passing)
    if doubtful and not newer.problem:
        newer.problem = (
            f"edgek cannot compare it with {', '.join(doubtful)}: "
            "the number is higher, but the image is not known to be built later"
        )
