"""One copy on a disk. Every step can be repeated after a crash.

    .edgek/copies/NAME/record.json    names the generation that is complete
    .edgek/copies/NAME/7/data         the files
    .edgek/copies/NAME/7/listing      what the source looked like when they were copied
    .edgek/copies/NAME/1/origin.json  the volume of a replica's first pass: see `first_copy.py`
    .edgek/copies/NAME/8/             an unfinished pass, which shares unchanged files with 7
    .edgek/copies/NAME/staged.json    says that 8 is whole, and awaits the switch: see `staged.py`
    .edgek/copies/NAME/spare/, versions/    what a replica's next pass starts from: see `spare.py`
    .edgek/copies/NAME/spare.json     where the spare may differ: see `spare_note.py`

Renaming the record switches from one generation to the next. A replaced generation is removed,
unless it has a `trash.json`. It then shares no file with its successor, and goes to the trash.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from edgek.storage.layout import on_disk
from edgek.storage.layout.on_disk import COPIES, COPY_RECORD, STAGED_RECORD
from edgek.storage.worker import cp, host
from edgek.storage.worker.transfer import spare_note
from edgek.storage.worker.wire import Failed


def lock(directory: str, name: str) -> str:
    """Create and lock a replica's or snapshot's directory until exit, and return its path."""
    place, _ = lock_with_descriptor(directory, name)
    return place


def lock_with_descriptor(directory: str, name: str) -> tuple[str, int]:
    """Do as `lock`, and also return the descriptor that can unlock the directory earlier."""
    on_disk.make_directories(f"{directory}/{COPIES}", 0o700)
    place = f"{directory}/{COPIES}/{name}"
    on_disk.make_directories(place, 0o700)
    fd = os.open(place, os.O_RDONLY | os.O_DIRECTORY)
    fcntl.flock(fd, fcntl.LOCK_EX)
    on_disk.trash_replaced(directory, name)
    return place, fd


def unstage(place: str) -> int:
    """Delete a replica's `staged.json` durably, before the staged files change. Return the number
    of the version that it named, or 0."""
    staged = on_disk.read_copy(place, STAGED_RECORD)
    with suppress(FileNotFoundError):
        os.unlink(f"{place}/{STAGED_RECORD}")
        on_disk.sync(place)
    return int(staged["generation"]) if staged else 0


def reopen(place: str) -> bool:
    """Make a new snapshot unfinished again, durably, so that its files may be changed in place.
    Return whether that was done."""
    copy = on_disk.read_copy(place)
    if copy is None or copy["generation"] != 1:
        return False
    os.unlink(f"{place}/{COPY_RECORD}")
    on_disk.sync(place)
    return True


def keep_only(place: str, *generations: int | str) -> None:
    """Empty `place`, except for `record.json`, these versions and those bound for the trash."""
    host.remove(*_give_up_others(place, *generations))


def _give_up_others(place: str, *generations: int | str) -> list[str]:
    """Return the paths that `keep_only` removes, after ending the note that describes them."""
    kept = {COPY_RECORD, *map(str, generations), *on_disk.to_trash(place)}
    if spare_note.NAME not in kept:
        spare_note.remove(place)
    return [f"{place}/{name}" for name in os.listdir(place) if name not in kept]


def _remove_later(directory: str, *paths: str) -> None:
    """Have the agent delete trees in the background, or else delete them now."""
    host.remove(*(path for path in paths if not _expire(directory, path)))


def _expire(directory: str, path: str) -> bool:
    """Rename a tree to where nothing uses it, and the agent deletes it. Return False if that fails,
    as on a full disk."""
    try:
        on_disk.make_directories(f"{directory}/{on_disk.REMOVING}", 0o700)
        on_disk.move(path, f"{directory}/{on_disk.REMOVING}/{os.urandom(8).hex()}")
    except OSError:
        return not os.path.lexists(path)
    return True


def remove(directory: str, name: str) -> None:
    """Lock a replica or snapshot, and delete it without the trash."""
    _remove(lock(directory, name))


def discard(
    directory: str, name: str, owner: Mapping[str, Any], confirmed: Mapping[str, float] = {}
) -> None:
    """Move a replica's or snapshot's complete version to the trash, and delete the rest."""
    place = lock(directory, name)
    copy = on_disk.read_copy(place) or unfinished_replica(place, name)
    if copy is not None:
        keep_only(place, copy["generation"])
        on_disk.trash_copy(directory, trash_record(on_disk.as_confirmed(copy, confirmed), owner))
    _remove(place)


def unfinished_replica(place: str, name: str) -> dict[str, Any] | None:
    """Describe what a replica's first pass has received. It is all that is left of a volume whose
    disk died in that pass. Since it lacks files, a recovery does not offer it as the volume."""
    data = f"{place}/1/data"
    if not (name.startswith("replica-") and os.path.isdir(data) and os.listdir(data)):
        return None
    left_out = ["some of its files"]
    return {"name": name, "generation": 1, "epoch": 0, "taken_at": 0, "left_out": left_out}


def trash_record(copy: Mapping[str, Any], owner: Mapping[str, Any]) -> dict[str, Any]:
    """Return a trash entry's metadata: the volume's, with the replica's or snapshot's as "copy"."""
    own = {key: value for key, value in copy.items() if key not in ("owner", "spec")}
    return {**owner, "copy": own}


def record_if_kept(
    previous: Mapping[str, Any],
    record: Mapping[str, Any],
    moved: str,
    counts: Iterable[tuple[int, int]],
) -> dict[str, Any] | None:
    """Return the trash metadata for a replica's previous version if that must be kept: the new one
    may be of older data, or one of the `counts` (new, previous) has fallen below half.

    The data may be older if the claim has got another volume by anything but a move."""
    kept = trash_record(previous, previous.get("owner", record["owner"]))
    # Both sides of a partition may have a volume of one epoch.
    same_node = previous.get("sender") in (None, record["sender"])
    is_same = same_node and previous["epoch"] == record["epoch"]
    if is_same or moved == f"{previous['epoch']}-{record['epoch']}":
        if all(2 * new >= old for new, old in counts):
            return None
        kept["copy"]["unreported"] = record["taken_at"]
    return kept


def activate(
    directory: str, name: str, target: str, record: Mapping[str, Any], keep: bool, in_use: bool
) -> None:
    """Make a replica or snapshot the volume at `target`, which a PV names if it is `in_use`.

    Services wait for a replica, so what is left of one is deleted later."""
    place = lock(directory, name)
    is_failover = name.startswith("replica-") and not keep
    dispose = partial(_remove_later, directory) if is_failover else host.remove
    home, volume = os.path.split(target)
    copy = on_disk.read_copy(place)
    taken_at = copy["taken_at"] if copy is not None else None
    # The mark shows, after a crash, that the target is a duplicate of this very copy.
    mark = f"{place}/activated-{volume}-{taken_at}"
    if copy is not None and not (os.path.lexists(target) and os.path.exists(mark)):
        if os.path.lexists(target):
            if in_use:
                raise Failed(f"{target} is already the directory of a volume", "")
            on_disk.move(target, f"{target}-{os.urandom(3).hex()}")  # It is kept as an orphan.
        # A spare or an unfinished pass shares files with the copy, and must never be used again.
        dispose(*_give_up_others(place, copy["generation"]))
        source = f"{place}/{copy['generation']}/data"
        if keep or not os.path.samefile(home, directory) or _is_shared_snapshot(name, source):
            draft = f"{home}/{on_disk.MARKER}/.draft-{volume}"
            duplicate(source, draft)
            source = draft
            on_disk.write(mark, {})
        host.sync_file_system(place)
        on_disk.write_record(home, volume, record)
        on_disk.move(source, target)
    if not os.path.isdir(target):
        raise Failed("the copy is incomplete", "make it again")
    on_disk.sync(home)
    if not keep:
        _unrecord(place)
        dispose(place)


def relocate(directory: str, name: str, home: str, draft: str) -> None:
    """Move a replica to the directory `home`, through the path `draft` there. After a crash, both
    directories may have it."""
    place = lock(directory, name)
    copy = on_disk.read_copy(place)
    if copy is None:
        raise Failed("the copy is incomplete", "")
    target = f"{home}/{COPIES}/{name}"
    if os.path.lexists(target):
        _remove(target)
    on_disk.make_directories(draft, 0o700)
    keep_only(draft)
    duplicate(f"{place}/{copy['generation']}", f"{draft}/{copy['generation']}")
    on_disk.write(f"{draft}/{COPY_RECORD}", copy)
    on_disk.make_directories(f"{home}/{COPIES}", 0o700)
    on_disk.move(draft, target)
    if not _expire(directory, place):
        _remove(place)


def _is_shared_snapshot(name: str, data: str) -> bool:
    """Return whether `name` is a snapshot that shares hard-linked files with another."""
    return name.startswith("snapshot-") and on_disk.shares_files(data)


def duplicate(source: str, draft: str) -> None:
    """Replace `draft` with a synced copy of a tree. A failure leaves no draft."""
    host.remove(draft)
    try:
        cp.duplicate(source, draft)
        host.sync_file_system(draft)
    except Failed, OSError:
        host.remove(draft)
        raise


def _remove(place: str) -> None:
    _unrecord(place)
    host.remove(place)


def _unrecord(place: str) -> None:
    """Delete a copy's `record.json` durably, so that no rest of its files counts as complete."""
    with suppress(FileNotFoundError):
        os.unlink(f"{place}/{COPY_RECORD}")
    on_disk.sync(place)
