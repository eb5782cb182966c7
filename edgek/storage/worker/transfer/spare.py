"""What a replica keeps between passes, so that the next one writes only what has changed.

`spare` is a tree of hard links to the complete generation, and becomes the next one. `versions` has
an older version of each large file that has changed, and becomes its next version. Neither is
trusted: each is compared with the complete generation before it is used, and may be removed.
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

NAMES = ("spare", "versions")
TREE, VERSIONS = (f"{PLACE}/{name}" for name in NAMES)
UNUSED_S = 7 * 24 * 3600.0  # after which a version is removed
FREE_SHARE, FREE_BYTES = 0.2, 2 << 30  # With less than both free, no versions are kept.


def mirror(generation: int) -> None:
    """Make the spare directory a tree of hard links to this numbered version of the replica."""
    os.makedirs(VERSIONS, exist_ok=True)
    link_tree(f"{PLACE}/{generation}", TREE, keeps_versions=True)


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
            status = os.lstat(theirs + path)
            if keeps_versions and stat.S_ISREG(status.st_mode) and status.st_size >= LARGE:
                os.rename(theirs + path, _version(path))
            listing.delete(theirs + path)
        for path, inode in models.items() - present.items():
            if inode:
                os.link(ours + path, theirs + path, follow_symlinks=False)
            else:
                os.mkdir(theirs + path)
        waiting += (path for path, inode in models.items() if not inode)
        entry = listing.entry(theirs + directory, os.lstat(ours + directory))
        extended = attributes.extended(ours + directory)
        if not attributes.match(os.lstat(entry.path), entry, extended):
            attributes.apply(entry.path, entry, extended)


def renew(replaced: int, generation: int) -> None:
    """Recycle the replica's `replaced` version as a tree of hard links to the current one."""
    try:
        if os.path.lexists(f"{PLACE}/{replaced}/data"):  # It may have gone to the trash.
            host.remove(TREE)
            os.rename(f"{PLACE}/{replaced}", TREE)
        mirror(generation)
    except OSError:  # The pass is complete, and the next one reports a lasting problem.
        host.remove(TREE, VERSIONS)


def renew_if_due(generation: int) -> None:
    """Prepare the spare hard links after a staged transfer, so that no pause has to make them."""
    has_successor = os.path.isdir(TREE) or os.path.isdir(f"{PLACE}/{generation + 1}")
    if os.path.isdir(f"{PLACE}/{generation - 1}") or not has_successor:
        renew(generation - 1, generation)


def prune(large: Iterable[bytes]) -> None:
    """Keep older versions only of these large files, while they are used and the disk has room."""
    disk = shutil.disk_usage(PLACE)
    has_room = disk.free >= min(FREE_SHARE * disk.total, FREE_BYTES)
    wanted = set(map(_version, large)) if has_room else set()
    with suppress(FileNotFoundError), os.scandir(VERSIONS) as versions:
        for version in versions:
            if version.path not in wanted or time.time() - version.stat().st_ctime > UNUSED_S:
                os.unlink(version.path)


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
