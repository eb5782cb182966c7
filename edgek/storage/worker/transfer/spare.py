"""What a replica keeps between passes, so that the next one writes only what has changed.

`spare` is a tree of hard links to the complete generation, and becomes the next one. `versions` has
an older version of each large file that has changed, and becomes its next version. Each is
compared with the complete generation before it is used, and may be removed. Of the tree, only the
paths in its note are compared, if it has one: see `spare_note.py`.

The files that a staged pass has replaced or removed take their room until the next pass begins.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
import time
from collections.abc import Iterable
from contextlib import suppress

from edgek.storage.worker import attributes, host, listing
from edgek.storage.worker.blocks import LARGE
from edgek.storage.worker.host import PLACE
from edgek.storage.worker.transfer import spare_note
from edgek.storage.worker.transfer.generation import LISTING

NAMES = ("spare", "versions", spare_note.NAME)
TREE, VERSIONS = f"{PLACE}/spare", f"{PLACE}/versions"
NOTED_MAX = 100  # A longer note is emptied once it is done, so that no pause goes through it again.
UNUSED_S = 7 * 24 * 3600.0  # after which a version is removed
FREE_SHARE, FREE_BYTES = 0.2, 2 << 30  # With less than both free, no versions are kept.


def mirror(generation: int) -> set[bytes] | None:
    """Make the spare directory a tree of hard links to this numbered version of the replica. Return
    the paths that were compared, or None if all were."""
    os.makedirs(VERSIONS, exist_ok=True)
    paths = spare_note.read(PLACE, generation) if os.path.isdir(f"{TREE}/data") else None
    if paths is None:
        spare_note.remove(PLACE)
        link_tree(f"{PLACE}/{generation}", TREE, keeps_versions=True)
    else:
        _link_paths(os.fsencode(f"{PLACE}/{generation}/"), os.fsencode(f"{TREE}/"), paths)
    return paths


def _link_paths(ours: bytes, theirs: bytes, paths: Iterable[bytes]) -> None:
    """Do as `link_tree` for a twin that differs only in these paths."""
    directories = set[bytes]()
    for path in sorted(paths):
        directories |= {path, os.path.dirname(path) or path}
        model = listing.lstat(ours + path)
        present = listing.lstat(theirs + path)
        if _identity(model) == _identity(present):
            continue
        if present:
            _retire(theirs, path, keeps_version=True)
        if model:
            _link(ours + path, theirs + path, is_directory=stat.S_ISDIR(model.st_mode))
    for path in directories:
        if _identity(listing.lstat(ours + path)) == 0:
            copy_attributes(ours + path, theirs + path)


def _identity(status: os.stat_result | None) -> int | None:
    """Return what twins have in common: a file's inode, or 0 for a directory."""
    if status is None:
        return None
    return 0 if stat.S_ISDIR(status.st_mode) else status.st_ino


def link_tree(generation: str, twin: str, *, keeps_versions: bool = False) -> None:
    """Make `twin` a tree of hard links to the directory `generation`. This writes only to
    directories. With `keeps_versions`, the large files that it replaces are kept for reuse."""
    ours = os.fsencode(f"{generation}/")
    theirs = os.fsencode(f"{twin}/")
    os.makedirs(theirs + listing.ROOT, exist_ok=True)
    waiting = [listing.ROOT]
    while waiting:
        directory = waiting.pop()
        models = _children(ours, directory)
        present = _children(theirs, directory)
        for path, _ in present.items() - models.items():
            _retire(theirs, path, keeps_version=keeps_versions)
        for path, inode in models.items() - present.items():
            _link(ours + path, theirs + path, is_directory=not inode)
        waiting += (path for path, inode in models.items() if not inode)
        copy_attributes(ours + directory, theirs + directory)


def _retire(top: bytes, path: bytes, *, keeps_version: bool) -> None:
    """Remove a path from a twin. With `keeps_version`, a large file is kept for reuse."""
    status = os.lstat(top + path)
    if keeps_version and stat.S_ISREG(status.st_mode) and status.st_size >= LARGE:
        os.rename(top + path, _version(path))
    listing.delete(top + path)


def _link(model: bytes, twin: bytes, *, is_directory: bool) -> None:
    if is_directory:
        os.mkdir(twin)
    else:
        os.link(model, twin, follow_symlinks=False)


def copy_attributes(model: bytes, twin: bytes) -> None:
    """Give a directory's twin its owner, mode, time and extended attributes."""
    entry = listing.entry(twin, os.lstat(model))
    extended = attributes.extended(model)
    if not attributes.match(os.lstat(twin), entry, extended):
        attributes.apply(twin, entry, extended)


def renew(replaced: int, generation: int) -> None:
    """Recycle the replica's `replaced` version as a tree of hard links to the current one."""
    try:
        if os.path.lexists(f"{PLACE}/{replaced}/data"):  # It may have gone to the trash.
            host.remove(TREE)
            os.rename(f"{PLACE}/{replaced}", TREE)
        compared = mirror(generation)
        if not os.path.exists(f"{TREE}/{LISTING}"):  # The next listing is written over it.
            shutil.copyfile(f"{PLACE}/{generation}/{LISTING}", f"{TREE}/{LISTING}")
        if compared is None or len(compared) > NOTED_MAX:
            host.sync_file_system(PLACE)
            spare_note.write(PLACE, generation, ())
    except OSError:  # The pass is complete, and the next one reports a lasting problem.
        spare_note.remove(PLACE)
        host.remove(TREE, VERSIONS)


def renew_if_due(generation: int) -> None:
    """Prepare the spare hard links before a transfer, so that no pause has to make them."""
    has_successor = os.path.isdir(f"{PLACE}/{generation + 1}")
    if os.path.isdir(f"{PLACE}/{generation - 1}") or not has_successor:
        renew(generation - 1, generation)


def prune(large: Iterable[bytes]) -> None:
    """Keep older versions only of these large files, while they are used and the disk has room."""
    disk = shutil.disk_usage(PLACE)
    has_room = disk.free >= min(FREE_SHARE * disk.total, FREE_BYTES)
    with suppress(FileNotFoundError), os.scandir(VERSIONS) as versions:
        changed_at = {version.path: version.stat().st_ctime for version in versions}
        wanted = changed_at.keys() & map(_version, large) if has_room and changed_at else set()
        for path, ctime in changed_at.items():
            if path not in wanted or time.time() - ctime > UNUSED_S:
                os.unlink(path)


def take(path: bytes) -> bool:
    """Move the older version of a file to its path, if there is one without other links."""
    version = _version(path)
    status = listing.lstat(version)
    if status is None or status.st_nlink > 1:
        return False
    os.rename(version, path)
    return True


def _version(path: bytes) -> str:
    """Return the path at which the older version of a file is kept."""
    return f"{VERSIONS}/{hashlib.sha256(path).hexdigest()}"


def _children(top: bytes, directory: bytes) -> dict[bytes, int]:
    """Return the inodes of a directory's children by path, with 0 for a subdirectory.

    This may run while pods are frozen, so the inodes come from the directory itself, unless its
    first file shows that the file system does not tell the real ones there, as FUSE may not."""
    with os.scandir(top + directory) as scan:
        children = list(scan)
    files = [child for child in children if not child.is_dir(follow_symlinks=False)]
    is_told = not files or files[0].inode() == os.lstat(files[0]).st_ino
    prefix = directory + b"/"
    inodes = dict.fromkeys((prefix + child.name for child in children), 0)
    for file in files:
        inodes[prefix + file.name] = file.inode() if is_told else os.lstat(file).st_ino
    return inodes
