"""Says which tags are newer versions, and which link of an image may be shown. It is pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

# A number with more than five digits is a date or a hash.
_VERSION = re.compile(r"(v?)(\d{1,5}(?:\.\d{1,5}){0,3})(-[\w.-]+)?", re.ASCII)
_PRE_RELEASE = re.compile(r"[-.](alpha|beta|rc|pre|preview|dev|nightly|snapshot)(?![a-z])")
_SOURCE = "org.opencontainers.image.source"
_LINK = re.compile(r"https?://[\w.-]{1,100}(:\d{1,5})?(/[\w./~%+-]{0,150})?", re.ASCII)


class Version(NamedTuple):
    """Only versions of one shape can be compared."""

    shape: tuple[str, int, bool, str]  # prefix, count of numbers, whether a year leads, and suffix
    numbers: tuple[int, ...]


def parse(tag: str) -> Version | None:
    """Return None for a name, a date or a pre-release."""
    match = _VERSION.fullmatch(tag)
    if not match or _PRE_RELEASE.search(tag.lower()):
        return None
    prefix, text, suffix = match.groups("")
    numbers = tuple(map(int, text.split(".")))
    has_year = numbers[0] >= 1000
    if has_year and len(numbers) == 1:
        return None
    return Version((prefix, len(numbers), has_year, suffix), numbers)


def higher(tag: str, others: Iterable[str]) -> list[list[str]]:
    """Return the higher patch, minor and major versions of the tag's shape, as far as they exist.

    Each list has the last version of every series, such as 2.x and 3.x, with the highest first."""
    if (own := parse(tag)) is None:
        return []
    later = sorted(
        (version.numbers, other)
        for other in others
        if (version := parse(other)) and version.shape == own.shape and version > own
    )
    levels: dict[int, dict[int, str]] = {}
    for numbers, other in later:
        first_change = next(n for n, number in enumerate(numbers) if number != own.numbers[n])
        levels.setdefault(first_change, {})[numbers[first_change]] = other
    return [list(reversed(series.values())) for series in levels.values()]


def is_major(tag: str, other: str) -> bool:
    """Return whether the two versions differ in their first number, which is not a year."""
    own, new = parse(tag), parse(other)
    return bool(own and new and not own.shape[2] and own.numbers[0] != new.numbers[0])


def is_irregular(tag: str) -> bool:
    """Return whether the tag has digits outside a version, so that its successors may differ in
    shape. Those may be a date, a hash or the number of a build."""
    version = parse(tag)
    return any(map(str.isdigit, version.shape[3] if version else tag))


def source(labels: object) -> str:
    """Return the web address of the source in an image's labels or annotations, or "".

    The image's author wrote it, so anything but a plain address is dropped."""
    stated = labels.get(_SOURCE) if isinstance(labels, dict) else None
    link = str(stated).partition("#")[0].removesuffix(".git")
    return link if _LINK.fullmatch(link) else ""
