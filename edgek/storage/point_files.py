"""The program behind `edgek project restore --file`, with the records of `files/records.py`.

It reads a file or a folder of a point, or puts one back into a volume whose pods keep running. It
runs as root in Podman's namespaces, and uses only the standard library.
"""

from __future__ import annotations

import errno
import filecmp
import os
import posixpath
import signal
import stat
from collections import Counter
from contextlib import closing, suppress
from pathlib import PurePosixPath
from urllib.parse import quote, unquote

from edgek.storage import attributed_files
from edgek.storage.files.lookup import located
from edgek.storage.files.records import Record, Records, serve
from edgek.storage.files.sending import send_tree, used_bytes
from edgek.storage.replaced_files import Replaced
from edgek.storage.trees.by_descriptor import opened, status_of, walk
from edgek.storage.trees.errors import Refused, shortened
from edgek.storage.worker import attributes
from edgek.storage.worker.folders.open_files import has_writer
from edgek.util.open_directories import Directories

JOURNALS = ("-wal", "-journal")  # SQLite would apply them to the older file.
_OF_DATABASES = ("PG_VERSION", "ibdata1", "aria_log_control", "WiredTiger")
DISPLACED_MAX = 10  # that are named
_INSTEAD = "restore the whole project, or add --to DIR"


def quoted(path: str) -> str:
    """Return a path as ASCII, which JSON and queries can carry even if the path is not UTF-8."""
    return quote(path, errors="surrogateescape")


def unquoted(text: str) -> str:
    """Return the path that `quoted` has encoded."""
    return unquote(text, errors="surrogateescape")


def shown(text: str) -> str:
    r"""Return a text with \xNN for the bytes of its paths that are not UTF-8."""
    return text.encode(errors="surrogateescape").decode(errors="backslashreplace")


def _has(records: Records, job: Record, _request: Record) -> None:
    """Say whether the point has the path, with its size, its disk usage, the journal that it needs,
    and where its links lead. That path is percent-encoded, because it may not be UTF-8."""
    path = job["path"]
    if not _exists(job["root"], path):
        records.send("has", exists=False)
        return
    with located(job["root"], path) as (directory, name):
        every = (found.status for found in walk(directory, name, path, opens_files=False))
        sizes = Counter(size=0, roomBytes=0)
        for status in (status for status in every if stat.S_ISREG(status.st_mode)):
            sizes.update(size=status.st_size, roomBytes=used_bytes(status))
        journal = shown(_journal_of(directory, name))
        folder = os.readlink(f"/proc/self/fd/{directory}")
        with opened(job["root"], os.O_PATH) as root:
            real = posixpath.relpath(f"{folder}/{name}", os.readlink(f"/proc/self/fd/{root}"))
        records.send("has", exists=True, journal=journal, leadsTo=quoted(real), **sizes)


def _exists(root: str, path: str) -> bool:
    try:
        with located(root, path) as (directory, name):
            return status_of(directory, name) is not None
    except OSError as error:
        if error.errno != errno.ENOENT:
            raise
        return False


def _read(records: Records, job: Record, _request: Record) -> None:
    """Say whether the path is a folder, and then send its tree."""
    path = job["path"]
    with located(job["root"], path) as (directory, name):
        records.send("found", isFolder=name == ".")
        send_tree(
            records,
            directory,
            name,
            path,
            left_out=job["left_out"],
            describe=attributed_files.describe,
        )


def _put(records: Records, job: Record, request: Record) -> None:
    """Check the present files at the path, and unless `onlyChecks`, receive the point's."""
    root = job["root"]
    path = job["path"]
    _check_outside_databases(root, path)
    if _exists(root, posixpath.dirname(path)):
        with located(root, path) as (directory, name):
            _check_replaceable(directory, name, path)
    replaced = Replaced(root)
    mounts = [mount for mount in job["mounts"] if not _is_folder(root, mount["path"])]
    records.send("checked", freeBytes=_free_bytes(root), kept=replaced.name, fileMounts=mounts)
    records.flush()
    if request["onlyChecks"]:
        return
    _make_parents(root, path)
    receiver = _PutBack(records, replaced)
    with closing(replaced), located(root, path) as (directory, name):
        receiver.receive(directory, name, path, "")
    # The command of 2026.12.6 can name only a place in the volume.
    trashed = (
        replaced.move_to_trash(**job["trash"]) if job["trash"] and request.get("mayTrash") else {}
    )
    records.send(
        "put",
        kept=replaced.name if receiver.counts["replaced"] and replaced.name not in trashed else "",
        trashed=trashed.pop(replaced.name, ""),
        trashedEarlier=list(trashed.values()),
        displaced=receiver.displaced,
        lostMetadata=list(receiver.lost)[:DISPLACED_MAX],
        lostCount=len(receiver.lost),
        **receiver.counts,
    )


def _is_folder(root: str, path: str) -> bool:
    with suppress(OSError, Refused), located(root, path) as (_, name):
        return name == "."
    return False


def _free_bytes(root: str) -> int:
    disk = os.statvfs(root)
    return disk.f_bavail * disk.f_frsize


def _check_outside_databases(root: str, path: str) -> None:
    """Raise Refused if the path is in a database's folder, whether or not its server runs."""
    nearest = next(str(p) for p in PurePosixPath(path, "_").parents if _exists(root, str(p)))
    top = os.stat(root)
    with located(root, nearest) as (start, _), closing(Directories(start)) as climbed:
        while not any(status_of(climbed.innermost, marker) for marker in _OF_DATABASES):
            here = os.fstat(climbed.innermost)
            if os.path.samestat(here, top):
                return
            climbed.push(os.open("..", os.O_PATH, dir_fd=climbed.innermost))
            if os.path.samestat(here, os.fstat(climbed.innermost)):
                raise Refused(f"{path} was moved meanwhile; try again")
    raise Refused(f"{path} belongs to a database, whose files must agree; {_INSTEAD}")


def _check_replaceable(directory: int, name: str, path: str) -> None:
    """Raise Refused if older files at the path would damage a database, or replace an open file."""
    signal.signal(signal.SIGIO, signal.SIG_IGN)  # It is sent if a program opens a leased file.
    if journal := _journal_of(directory, name):
        raise Refused(f"{path} is a database with changes in {journal}; {_INSTEAD}")
    if name.endswith(JOURNALS) and status_of(directory, name.rpartition("-")[0] or name):
        raise Refused(f"{path} is the journal of a database, whose files must agree; {_INSTEAD}")

    for found in (
        walk(directory, name, path, opens_files=False) if status_of(directory, name) else ()
    ):
        child, place, status = found.name, shortened(found.path), found.status
        if not stat.S_ISREG(status.st_mode):
            continue
        if has_writer(f"/proc/self/fd/{found.directory}/{child}"):
            raise Refused(f"a running program has {place} open for writing; stop it, {_INSTEAD}")
        if child in _OF_DATABASES or (child.endswith(JOURNALS) and status.st_size):
            raise Refused(f"{place} belongs to a database, whose files must agree; {_INSTEAD}")


def _journal_of(directory: int, name: str) -> str:
    """Return the name of this SQLite database's journal if that is not empty, or ""."""
    for journal in (name + suffix for suffix in JOURNALS):
        with suppress(OSError):  # It is missing, or its name would be too long.
            if os.lstat(journal, dir_fd=directory).st_size:
                return journal
    return ""


def _make_parents(root: str, path: str) -> None:
    """Create the missing directories above the path, each with its parent's owner and mode."""
    for parent in reversed(PurePosixPath(path).parents):
        with located(root, str(parent)) as (directory, name):
            if status_of(directory, name) is None:
                above = os.fstat(directory)
                os.mkdir(name, 0o700, dir_fd=directory)
                with opened(name, os.O_DIRECTORY | os.O_NOFOLLOW, directory) as made:
                    os.chown(made, above.st_uid, above.st_gid)
                    os.chmod(made, stat.S_IMODE(above.st_mode))


class _PutBack(attributed_files.Exact):
    """Writes a tree over a live one, whose other files stay. A file that differs is first
    hard-linked into `replaced`. A file in the place of a folder, or a folder in the place of a
    file, is moved there."""

    def __init__(self, records: Records, replaced: Replaced) -> None:
        super().__init__(records)
        self._replaced = replaced
        self.counts = Counter(added=0, replaced=0, unchanged=0)
        self.displaced = list[str]()  # the first of the paths that were moved

    def _write(self, record: Record, directory: int, name: str, path: str) -> None:
        old = status_of(directory, name)
        if old and name != "." and stat.S_ISDIR(old.st_mode) != (record["op"] == "directory"):
            self._displace(directory, name, path)
            old = None
        if old is None or record["op"] == "directory" or stat.S_ISDIR(old.st_mode):
            super()._write(record, directory, name, path)
            if record["op"] != "directory":
                self.counts["added"] += 1
            return
        draft = f".edgek-{os.urandom(8).hex()}"
        try:
            super()._write(record, directory, draft, path)
            new, live = _path_in(directory, draft), _path_in(directory, name)
            limit = attributes.mode_limit(live)
            has_all = attributes.extended(new).items() <= attributes.extended(live).items()
            if has_all and _are_equal(directory, draft, name, limit):
                self.lost.pop(posixpath.normpath(path), None)
                self.counts["unchanged"] += 1
                return
            with opened(draft, os.O_PATH | os.O_NOFOLLOW, directory) as fd:  # Pods are running.
                if (mode := os.fstat(fd).st_mode) & ~limit and stat.S_ISREG(mode):
                    os.chmod(f"/proc/self/fd/{fd}", stat.S_IMODE(mode & limit))
            if attributes.extended(live).keys() - attributes.extended(new).keys():
                self.lost[posixpath.normpath(path)] = None
            with self._replaced.place_for(path) as (kept, last):
                os.link(name, last, src_dir_fd=directory, dst_dir_fd=kept, follow_symlinks=False)
            os.rename(draft, name, src_dir_fd=directory, dst_dir_fd=directory)
            self.counts["replaced"] += 1
        finally:
            with suppress(FileNotFoundError):
                os.unlink(draft, dir_fd=directory)

    def _displace(self, directory: int, name: str, path: str) -> None:
        """Move a folder, a link or a file to the replaced ones."""
        with self._replaced.place_for(path) as (kept, last):
            os.rename(name, last, src_dir_fd=directory, dst_dir_fd=kept)
        self.counts["replaced"] += 1
        if len(self.displaced) < DISPLACED_MAX:
            self.displaced.append(posixpath.normpath(path))


def _path_in(directory: int, name: str) -> bytes:
    return os.fsencode(f"/proc/self/fd/{directory}/{name}")


def _are_equal(directory: int, one: str, other: str, mode_limit: int) -> bool:
    """Return whether two files or links have the same owner and content, and within the limit the
    same mode."""
    with (
        opened(one, os.O_PATH | os.O_NOFOLLOW, directory) as left,
        opened(other, os.O_PATH | os.O_NOFOLLOW, directory) as right,
    ):
        ours, theirs = os.fstat(left), os.fstat(right)
        has_same_owner = (ours.st_uid, ours.st_gid) == (theirs.st_uid, theirs.st_gid)
        if (ours.st_mode ^ theirs.st_mode) & mode_limit or not has_same_owner:
            return False
        if stat.S_ISLNK(ours.st_mode):
            return os.readlink("", dir_fd=left) == os.readlink("", dir_fd=right)
        filecmp.clear_cache()  # It goes by the paths, which repeat.
        return filecmp.cmp(f"/proc/self/fd/{left}", f"/proc/self/fd/{right}", shallow=False)


def main() -> None:
    serve({"has": _has, "read": _read, "put": _put})
