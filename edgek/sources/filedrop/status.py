"""Reports whether each file is applied, how many objects it has, and what is wrong with it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping

from edgek.api.kinds.node import MANIFEST_HELD, MANIFEST_PENDING
from edgek.api.meta import ObjectKey
from edgek.host.facts.health import PartHealth
from edgek.sources.filedrop.core import Applied, Complain, Elsewhere, ManifestFile
from edgek.sources.filedrop.listing import Listing
from edgek.sources.filedrop.reading import NO_PYTHON, is_python, shown
from edgek.util.classes import frozen
from edgek.util.humanize import counted

APPLIED, PENDING, REMOVED = "Applied", "Pending", "Removed"
IGNORED = "ManifestIgnored"
IGNORED_SHOWN_MAX, REASONS_SHOWN_MAX = 20, 5
MESSAGE_CHARS_MAX = 500  # in the Node's condition


@frozen
class FileStatus:
    """The state of one file, or of the directory if `file` is "". `objects` counts those that still
    exist."""

    file: str
    state: str  # one of the above, or a complaint's reason (ManifestInvalid, ...)
    objects: int
    message: str = ""


def status(
    name: str,
    file: ManifestFile | None,
    applied: Applied | None,
    complaint: Complain | None,
    elsewhere: Elsewhere,
    deleted: Callable[[ObjectKey, str], bool],
    awaited: Callable[[ObjectKey], str],
) -> FileStatus | None:
    """The file's status, or None if nothing is left of it. `file` is None if it is missing.
    `awaited` describes what the deletion of an object waits for."""
    objects = applied.objects if applied is not None else {}
    held = applied.held if applied is not None else frozenset()
    gone = {key for key, uid in objects.items() if deleted(key, uid)}
    listed, lost = objects.keys() - held, gone - held
    state, message = PENDING, ""
    if complaint is not None and file is None and objects and gone == objects.keys():
        return None
    if complaint is not None:
        state, message = complaint.reason, complaint.message
    elif file is None and held:
        if held <= gone:
            return None
        state, message = REMOVED, f"removed, but {_kept(held - gone, elsewhere, awaited)}"
    elif applied is not None and file is not None and file.hash == applied.hash:
        state, message = APPLIED, _lost(lost, len(listed))
        if not message and (waiting := held - gone - elsewhere.keys()):
            message = f"no longer listed, but {_kept(waiting, elsewhere, awaited)}"
    return FileStatus(shown(name), state, len(listed) - len(lost), message)


def health(complaints: Iterable[Complain]) -> PartHealth:
    """Sum up the files that are not applied, for the Node's condition. Refusals come first."""
    files = [c for c in complaints if c.file and c.reason not in ("ManifestKept", MANIFEST_HELD)]
    if not files:
        return PartHealth(ok=True)
    first = min(files, key=lambda c: (c.reason == MANIFEST_PENDING, c.file))
    message = first.message.partition("\n")[0][:MESSAGE_CHARS_MAX]
    if not message.startswith(shown(first.file)):
        message = f"{shown(first.file)}: {message}"
    more = f" (and {counted(len(files) - 1, 'more file')})" if len(files) > 1 else ""
    return PartHealth(False, first.reason, message + more, facts=dict(first.facts))


def ignored(listing: Listing, unused: Mapping[str, str]) -> list[FileStatus]:
    """Entries that are passed over. They are reported for the directory, because they are not
    manifests that failed, and must not keep the host from being settled."""
    why = "not read, because its name does not end in .yaml, .yml or .json"
    passed = {name: NO_PYTHON if is_python(name) else why for name in listing.near_misses}
    reasons = sorted({**passed, **unused, **listing.problems}.items())
    lines = [f"{shown(name) or '.'}: {reason}" for name, reason in reasons[:IGNORED_SHOWN_MAX]]
    if more := len(reasons) - len(lines):
        lines.append(f"and {counted(more, 'more file')} not read")
    return [FileStatus("", IGNORED, 0, line) for line in lines]


def _lost(lost: Collection[ObjectKey], listed: int) -> str:
    if not lost:
        return ""
    return (
        f"{len(lost)} of its {counted(listed, 'object')} deleted since ({_first(lost)}); "
        "save the file again to recreate them"
    )


def _kept(
    held: Collection[ObjectKey], elsewhere: Elsewhere, awaited: Callable[[ObjectKey], str]
) -> str:
    others = sorted({shown(o) for key in held for o in elsewhere.get(key, {}).values()})
    if others:
        return f"{_first(held)} kept: also in {others[0]}"
    reasons: dict[str, list[ObjectKey]] = {}
    for key in sorted(held):
        reasons.setdefault(awaited(key), []).append(key)
    told = [f"{_first(keys)} kept until {until}" for until, keys in reasons.items()]
    more = "; and more" if len(told) > REASONS_SHOWN_MAX else ""
    return "; ".join(told[:REASONS_SHOWN_MAX]) + more


def _first(keys: Collection[ObjectKey]) -> str:
    more = f" and {counted(len(keys) - 1, 'more object')}" if len(keys) > 1 else ""
    return f"{min(keys)}{more}"
