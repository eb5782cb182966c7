"""Lists the manifests folder and sets the inotify watches that its symbolic links need.

This blocks, so it runs in a worker thread. inotify watches directories, not paths. To follow a
link, each directory entry that the link's resolution depends on is watched in its parent. A watch
is always set before the entry is read, so no change falls between the two.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from attrs import define, field

from edgek.sources.filedrop.reading import identity_of, is_folder, is_manifest, is_near_miss, shown
from edgek.util import inotify
from edgek.util.birth import birth_ns

SAVED = inotify.IN_CLOSE_WRITE | inotify.IN_MOVED_TO
REMOVED = inotify.IN_MOVED_FROM | inotify.IN_DELETE
ADDED = inotify.IN_MOVED_TO | inotify.IN_CREATE
_SELF = inotify.IN_DELETE_SELF | inotify.IN_MOVE_SELF
_ENTRIES = ADDED | REMOVED | _SELF | inotify.IN_ATTRIB
_CONTENTS = _ENTRIES | SAVED | inotify.IN_MODIFY
LINKS_MAX = 40  # in one path, as in Linux


@define
class Listing:
    """What is in the folder. A file of a linked folder is named "link/file.yaml"."""

    error: OSError | None = None  # why the folder cannot be listed
    identity: str = ""
    manifests: list[str] = field(factory=list)
    folders: set[str] = field(factory=set)  # real subfolders, which are not read
    near_misses: set[str] = field(factory=set)  # such as web.yaml.txt
    problems: dict[str, str] = field(factory=dict)  # link -> why it is not followed
    linked: dict[str, str] = field(factory=dict)  # linked folder -> its real path and identity
    births: dict[str, int] = field(factory=dict)  # by the name of a linked folder, or "" for itself
    # All watch descriptors. For a folder that is read, the prefixes of its files' names.
    watches: dict[int, set[str]] = field(factory=dict)
    # (watch descriptor, entry) -> the names whose resolution depends on it; "" is the folder.
    dependents: dict[tuple[int, str], set[str]] = field(factory=dict)


def list_and_watch(
    directory: Path, watch: inotify.Inotify, inputs: Mapping[str, Collection[str]]
) -> Listing:
    """`inputs` has the paths that each project uses. "FOLDER/*" is any entry of that folder."""
    lister = _Lister(directory, watch)
    listing = lister.listing
    # After a failure the folder's own entry is watched too. It may have come back meanwhile.
    for last in (0, _ENTRIES):
        lister.trace("", last)
        try:
            listing.identity = lister.scan("")
        except OSError as error:
            listing.error = error
        else:
            listing.error = None
            break
    for name, paths in inputs.items():
        for path in paths:
            lister.trace(name, _CONTENTS, path)
    listing.manifests.sort()
    return listing


def _cause(error: OSError) -> str:
    if error.errno == errno.ENOSPC:
        return "too many folders are watched; raise the sysctl fs.inotify.max_user_watches"
    return os.strerror(error.errno or errno.EIO)


class _Lister:
    def __init__(self, directory: Path, watch: inotify.Inotify) -> None:
        self._directory = directory.absolute()
        self._watch = watch
        self.listing = Listing()

    def scan(self, prefix: str) -> str:
        """Watches and lists one folder, and returns its identity. Raises OSError."""
        folder = self._directory / prefix
        descriptor = self._add(folder, _CONTENTS)
        identity = identity_of(os.stat(folder))
        self.listing.births[prefix.rstrip("/")] = birth_ns(os.path.realpath(folder))
        with os.scandir(folder) as entries:
            found = [(entry.name, entry.is_symlink()) for entry in entries]
        self.listing.watches[descriptor].add(prefix)
        for entry, is_link in found:
            name = prefix + entry
            if is_manifest(entry):
                self.listing.manifests.append(name)
                if is_link:
                    self.trace(name, _CONTENTS)
            elif is_folder(entry) and is_link and not prefix:
                self._follow(name)
            elif is_folder(entry) and os.path.isdir(folder / entry):
                self.listing.folders.add(name)
            elif is_near_miss(entry):
                self.listing.near_misses.add(name)
        return identity

    def _follow(self, name: str) -> None:
        """Reads a link that is not named like a manifest, if it leads to a folder."""
        self.trace(name, _ENTRIES)
        try:
            identity = self.scan(f"{name}/")
        except NotADirectoryError:
            if is_near_miss(name):
                self.listing.near_misses.add(name)
        except OSError as error:
            self.listing.problems[name] = f"the link cannot be followed: {_cause(error)}"
        else:
            target = shown(os.path.realpath(self._directory / name))
            self.listing.linked[name] = f"{target}\n{identity}"

    def trace(self, name: str, last: int, used: str = "") -> None:
        """Resolves a name, or a path that it has `used`, step by step. Watches the links on the
        way, the first missing entry, and (for the events in `last`) the final entry."""
        here, parts, links = Path("/"), list((self._directory / (used or name)).parts), 0
        while parts and links <= LINKS_MAX:
            part = parts.pop(0)
            path = here.parent if part == ".." else here / part
            if not parts and last:
                self._depend(name, path, last)
            try:
                if not stat.S_ISLNK(os.lstat(path).st_mode):
                    with suppress(OSError):
                        self._add(path, _SELF)
                    here = path
                    continue
                self._depend(name, path, _ENTRIES)
                parts[:0] = Path(os.readlink(path)).parts
                links += 1
            except OSError:
                self._depend(name, here, _ENTRIES)  # its permissions may be what is wrong
                self._depend(name, path, _ENTRIES)
                if not os.path.lexists(path):
                    return
                parts.insert(0, part)  # it appeared before the watch was set
                links += 1

    def _depend(self, name: str, path: Path, mask: int) -> None:
        try:
            descriptor = self._add(path.parent, mask)
        except OSError as error:
            if os.path.exists(self._directory / name):
                where = shown(str(path.parent))
                self.listing.problems[name] = f"changes in {where} are not seen: {_cause(error)}"
        else:
            self.listing.dependents.setdefault((descriptor, path.name), set()).add(name)

    def _add(self, folder: Path, mask: int) -> int:
        descriptor = self._watch.add(folder, mask | inotify.IN_ONLYDIR | inotify.IN_MASK_ADD)
        self.listing.watches.setdefault(descriptor, set())
        return descriptor
