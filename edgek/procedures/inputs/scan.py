"""Finds the files of a Job's inputs on this machine, without reading them."""

from __future__ import annotations

import os
import posixpath
import stat
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from edgek.client.failure import Failure, escaped
from edgek.procedures.inputs import ignore
from edgek.storage.inputs import listing
from edgek.storage.worker.wire import Failed
from edgek.util import input_files, safe_text
from edgek.util.humanize import binary_size, counted

NAMED_MAX = 5  # paths in one message
IGNORE_BYTES_MAX = 1 << 20
_SPECIAL = {stat.S_IFSOCK: "a socket", stat.S_IFIFO: "a named pipe"}


class Stamp(NamedTuple):
    """What changes whenever a file is written or replaced."""

    mode: int
    size: int = 0
    device: int = 0
    inode: int = 0
    modified_ns: int = 0
    changed_ns: int = 0

    @classmethod
    def of(cls, status: os.stat_result) -> Stamp:
        if stat.S_ISDIR(status.st_mode):  # Its times also change with what is left out.
            return cls(stat.S_IFDIR)
        size = status.st_size if stat.S_ISREG(status.st_mode) else 0
        times = status.st_mtime_ns, status.st_ctime_ns
        return cls(status.st_mode, size, status.st_dev, status.st_ino, *times)


class Scan(NamedTuple):
    source: Path  # the folder or file, as the person named it
    is_folder: bool
    stamps: dict[str, Stamp]  # by the path in the tree
    targets: dict[str, str]  # of the links

    def local(self, path: str) -> Path:
        """Return where a path of the tree is on this machine."""
        return self.source / path if self.is_folder else self.source

    def shown(self, path: str) -> str:
        return escaped(str(self.local(path)))

    @property
    def size_bytes(self) -> int:
        return sum(stamp.size for stamp in self.stamps.values())

    @property
    def leaving_out(self) -> str:
        """Return the words that say how to leave something out."""
        if not self.is_folder:
            return "choose other inputs"
        return f"leave it out with a line in {self.shown(ignore.FILE)}"


def scan(source: Path) -> Scan:
    """Raises Failure if the inputs are unreadable or too large, or have what cannot be sent."""
    found = _listed(source)
    _check_size(found)
    problems = [f"{found.shown(path)} {why}" for path, why in _unsendable(found)]
    if more := problems[NAMED_MAX:]:
        problems[NAMED_MAX:] = [f"and {len(more):,} more"]
    if problems:
        hint = "inputs have only files, folders and relative links among them"
        raise Failure("read inputs: " + "\n  ".join(problems), f"{hint}; {found.leaving_out}")
    return found


def require_unchanged(before: Scan) -> None:
    """Raises Failure if a file was written, added or removed since the scan."""
    now = _listed(before.source).stamps
    if now != before.stamps:
        raise changed(before, min(before.stamps.items() ^ now.items())[0])


def changed(found: Scan, path: str) -> Failure:
    return Failure(
        f"send inputs: {found.shown(path)} changed during the upload",
        f"repeat the command when nothing writes to it, or {found.leaving_out}",
    )


def unreadable(found: Scan, path: str, error: OSError) -> Failure:
    if isinstance(error, FileNotFoundError):
        return changed(found, path)
    hint = f"make it readable, or {found.leaving_out}" if path else ""
    return Failure(f"read inputs: {found.shown(path)}: {error.strerror}", hint)


def _listed(source: Path) -> Scan:
    """Stop just past the limit of entries."""
    try:
        status = source.stat()
    except OSError as error:
        message = f"read inputs: {escaped(str(source))}: {error.strerror}"
        raise Failure(message, "name a folder or a file of this machine") from error
    if not stat.S_ISDIR(status.st_mode):
        return Scan(source, False, {source.name: Stamp.of(status)}, {})
    found = Scan(source, True, {}, {})
    patterns = _patterns(found)
    folders = [""]
    while folders and len(found.stamps) <= listing.ENTRIES_MAX:
        folders += _add_folder(found, folders.pop(), patterns)
    return found


def _add_folder(found: Scan, folder: str, patterns: Sequence[ignore.Pattern]) -> list[str]:
    """Add what lies directly in a folder, and return the folders to look into next."""
    inner = []
    path, prefix = folder, posixpath.join(folder, "")
    try:
        with os.scandir(found.local(folder)) as entries:
            for entry in entries:
                path = prefix + entry.name
                if entry.name == ".git":
                    continue
                is_kept = not ignore.is_ignored(patterns, path)
                is_folder = entry.is_dir(follow_symlinks=False)
                if is_folder and (is_kept or ignore.may_keep_inside(patterns, path)):
                    inner.append(path)
                if is_kept:
                    _add(found, path, entry)
                if len(found.stamps) > listing.ENTRIES_MAX:
                    break
    except OSError as error:
        raise unreadable(found, path, error) from error
    return inner


def _add(found: Scan, path: str, entry: os.DirEntry[str]) -> None:
    found.stamps[path] = Stamp.of(entry.stat(follow_symlinks=False))
    if entry.is_symlink():
        found.targets[path] = os.readlink(entry)
    parent = path.rpartition("/")[0]
    while parent and parent not in found.stamps:  # An exception kept this in an ignored folder.
        found.stamps[parent] = Stamp(stat.S_IFDIR)
        parent = posixpath.dirname(parent)


def _patterns(found: Scan) -> list[ignore.Pattern]:
    file, shown = found.local(ignore.FILE), found.shown(ignore.FILE)
    if not os.path.lexists(file):
        return []
    try:
        input_files.require_regular(str(file))
        with file.open("rb") as opened:
            data = opened.read(IGNORE_BYTES_MAX + 1)
        if len(data) > IGNORE_BYTES_MAX:
            raise Failure(f"read {shown}: it is larger than {binary_size(IGNORE_BYTES_MAX)}")
        return ignore.parse(safe_text.decoded(data))
    except OSError as error:
        raise Failure(f"read {shown}: {error.strerror}") from error
    except UnicodeDecodeError as error:
        message = f"read {shown}: {safe_text.undecodable(error)}"
        raise Failure(message, "save it as UTF-8") from error
    except ignore.BadPattern as bad:
        hint = "to mean a character itself, put a backslash before it"
        raise Failure(f"{shown}:{bad.line}: {bad.problem}", hint) from bad


def _check_size(found: Scan) -> None:
    try:
        listing.check_limits(found.size_bytes, len(found.stamps))
    except Failed as failed:
        message = f"read inputs: {escaped(str(found.source))}: {failed.args[0]}"
        hint = "put large data into a claim with `edgek volume cp`"
        if found.is_folder:
            message += f"\n  the largest parts: {_largest_parts(found)}"
            hint = f"name what the Job does not need in {found.shown(ignore.FILE)}, or {hint}"
        raise Failure(message, hint) from failed


def _largest_parts(found: Scan) -> str:
    sizes, counts = Counter[str](), Counter[str]()
    for path, stamp in found.stamps.items():
        part = path.partition("/")[0]
        sizes[part] += stamp.size
        counts[part] += 1
    if len(found.stamps) > listing.ENTRIES_MAX:
        amounts = [(part, f"at least {counted(n, 'file')}") for part, n in counts.most_common(3)]
    else:
        amounts = [(part, binary_size(size)) for part, size in sizes.most_common(3)]
    return ", ".join(f"{escaped(part)} ({amount})" for part, amount in amounts)


def _unsendable(found: Scan) -> Iterator[tuple[str, str]]:
    """Yield each path that would not be the same in a container, with the reason."""
    top = Path(os.path.realpath(found.source))
    for path, stamp in sorted(found.stamps.items()):
        kind = stat.S_IFMT(stamp.mode)
        if kind == stat.S_IFLNK:
            if problem := _link_problem(found, top, path):
                yield path, f"is a link to {escaped(found.targets[path])}, which {problem}"
        elif kind not in (stat.S_IFDIR, stat.S_IFREG):
            yield path, f"is {_SPECIAL.get(kind, 'a device')}"


def _link_problem(found: Scan, top: Path, path: str) -> str:
    target = found.targets[path]
    named = posixpath.normpath(posixpath.join(posixpath.dirname(path), target))
    real = Path(os.path.realpath(top / path))
    if named.partition("/")[0] == ".." or not real.is_relative_to(top):
        return "lies outside the inputs"
    if posixpath.isabs(target):
        return "is an absolute path"
    if real != top and str(real.relative_to(top)) not in found.stamps and os.path.lexists(real):
        return "is left out"
    return ""
