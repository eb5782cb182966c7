"""A program that does all the file operations on the directories of persistent volumes.

It is run like `as_root.py`, so it may use only the standard library, and it sees the same mounts as
containers do. Because it is a separate process, it can be killed when a file server stops
responding. Every operation can be repeated after a crash. Those that walk a tree import
`storage/trees` themselves, so that the others start faster.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import json
import os
import stat
import sys
from collections.abc import Callable, Iterator, Mapping
from typing import Any

MARKER = ".edgek"
TRASH, REMOVING = f"{MARKER}/trash", f"{MARKER}/removing"
COPIES, COPY_RECORD = f"{MARKER}/copies", "record.json"  # see `storage/worker/transfer/stored.py`
STAGED_RECORD = "staged.json"  # takes the place of the record; see `storage/copies/staged.py`
TO_TRASH = "trash.json"  # in a generation of a copy that is to be kept: its record in the trash
REPLACED = "replaced-"  # starts the name of an entry of `storage/replaced_files.py` in the trash
INCOMING = ".edgek-incoming"  # in a volume: the unfinished results of pods, by their uids
SPARE_BYTES = 16 << 20  # are left free by a copy, because the agent's database may be on its disk
FREE_SPACE = (
    "free some space there: `edgek volume purge ENTRY` removes an entry that `edgek volume trash` "
    "lists, `edgek volume delete-snapshot` a snapshot, and `edgek project delete-point` a point"
)
# The records in a generation: see `generation.py`. All but the first two may be absent.
_LISTS = ("listing", "unsure", "skipped", "digests", "digests.log", "digests.inherited", "rotten")
VOLUME_MODE = 0o777  # any user of a container may write
FICLONE = 0x40049409  # ioctl_ficlone(2)
_UNSUPPORTED = ("EINVAL", "ENOLCK", "ENOSYS", "ENOTSUP", "ENOTTY", "EOPNOTSUPP", "EPERM", "EXDEV")


def inspect(path: str, holds_volumes: bool, records: bool = False) -> dict[str, Any]:
    """Describe a path, and the file system that it is on or would be created on."""
    above = [path]
    while above[-1] != "/":
        above.append(os.path.dirname(above[-1]))
    nearest = next(ancestor for ancestor in above if _mode(ancestor) is not None)
    disk = os.statvfs(nearest)
    real = os.path.realpath(path)
    device, options = _mount("self", real)
    facts: dict[str, Any] = {
        # The parent process is in the host's mount namespace. The agent has one of its own.
        "propagated": device == _mount(str(os.getppid()), real)[0],
        "resolved": {ancestor: os.path.realpath(ancestor) for ancestor in above},
        "mode": _mode(path),
        "writable": os.access(nearest, os.W_OK | os.X_OK),
        # Since Linux 6.15, an ext4 that has stopped writing says so only in its options.
        "read_only": bool(disk.f_flag & os.ST_RDONLY) or b"emergency_ro" in options,
        "size": disk.f_blocks * disk.f_frsize,
        "free": disk.f_bavail * disk.f_frsize,
    }
    if holds_volumes and _mode(f"{path}/{MARKER}") is not None:
        facts |= {"marked": True, "names": _directories(path)}
        if records:
            trashed = _records(f"{path}/{TRASH}")
            facts |= {
                "records": _records(f"{path}/{MARKER}"),
                "trash": {name: trashed.get(name) for name in _directories(f"{path}/{TRASH}")},
                "removing": os.path.lexists(f"{path}/{REMOVING}"),
            }
    for volume in [f"{path}/{name}" for name in facts.get("names", ())] or [path]:
        with contextlib.suppress(OSError):
            if stat.S_ISDIR(os.lstat(f"{volume}/{INCOMING}").st_mode):
                facts.setdefault("incoming", {})[volume] = _directories(f"{volume}/{INCOMING}")
    return facts


def branches(path: str) -> list[str]:
    """Return the directories that the mergerfs pool at `path` joins, or none if it does not tell.

    Source: mergerfs(1), "Runtime config". The value is like `/mnt/a=RW:/mnt/b=NC,10G`."""
    listed = _pool_setting(path, "branches")
    return [branch.rsplit("=", 1)[0] for branch in listed.split(":") if branch]


def pool_settings(path: str) -> dict[str, str]:
    """Return the settings of the mergerfs pool at `path` that decide where hard links work."""
    return {name: _pool_setting(path, name) for name in ("func.create", "ignorepponrename")}


def _pool_setting(path: str, name: str) -> str:
    try:
        return os.fsdecode(os.getxattr(f"{path}/.mergerfs", f"user.mergerfs.{name}"))
    except OSError as error:
        if error.errno in (errno.EACCES, errno.ENODATA, errno.ENOENT, errno.ENOTSUP):
            return ""
        raise


def create(path: str, name: str, record: Mapping[str, Any], mark: bool) -> None:
    """Create a volume in the directory `path`. Only with `mark` may the directory and its marker be
    created."""
    if mark:
        prepare(path)
    write_record(path, name, record)
    make_directories(f"{path}/{name}", VOLUME_MODE)


def prepare(path: str) -> None:
    """Create a class directory and its marker."""
    make_directories(path, 0o700)
    make_directories(f"{path}/{MARKER}", _shared_mode(path))


def copies(path: str) -> dict[str, Any]:
    """Return the metadata of each replica or snapshot in a class directory, None if incomplete."""
    records = {}
    for name in _directories(f"{path}/{COPIES}"):
        place = f"{path}/{COPIES}/{name}"
        if to_trash(place):  # A crash has interrupted its worker.
            with contextlib.suppress(OSError):
                fd = os.open(place, os.O_RDONLY | os.O_DIRECTORY)
                try:
                    fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    trash_replaced(path, name)
                finally:
                    os.close(fd)
        records[name] = read_copy(place)
    return records


def copies_and_staged(path: str) -> dict[str, Any]:
    """Return the result of `copies`, and the restore point of each replica's staged version."""
    staged = {}
    for name in _directories(f"{path}/{COPIES}"):
        record = read_copy(f"{path}/{COPIES}/{name}", STAGED_RECORD)
        if record is not None:
            staged[name] = record["point"]
    return {"staged": staged, "complete": copies(path)}


def as_confirmed(record: Mapping[str, Any], confirmed: Mapping[str, float]) -> dict[str, Any]:
    """Return a copy's record with the later time that `confirmed` may have for its point."""
    later = confirmed.get(record.get("point", ""), 0)
    return {**record, "taken_at": max(record["taken_at"], later)}


def stage_unchanged(path: str, point: str, unchanged: Mapping[str, Mapping[str, float]]) -> None:
    """Stage the current version of each named replica for a new restore point, if it still belongs
    to the point for which a time is given."""
    for name, confirmed in unchanged.items():
        place = f"{path}/{COPIES}/{name}"
        record = read_copy(place)
        if record is not None and record.get("point") in confirmed:
            renewed = {**as_confirmed(record, confirmed), "point": point, "written_bytes": 0}
            write(f"{place}/{STAGED_RECORD}", renewed)


def switch_copies(path: str, points: Mapping[str, str]) -> None:
    """Make each named replica's staged version the current one, if it belongs to that restore
    point. This only renames, so it works on a full disk."""
    for name, point in points.items():
        place = f"{path}/{COPIES}/{name}"
        record = read_copy(place, STAGED_RECORD)
        if record is not None and record["point"] == point:
            os.rename(f"{place}/{STAGED_RECORD}", f"{place}/{COPY_RECORD}")
        sync(place)
    copies(path)  # It moves the replaced generations that are to be kept into the trash.


def to_trash(place: str) -> list[str]:
    """Return the numbered versions of a replica that go to the trash once they are replaced."""
    marked = (g for g in _directories(place) if os.path.exists(f"{place}/{g}/{TO_TRASH}"))
    return [name for name in marked if os.path.lexists(f"{place}/{name}/data")]


def trash_replaced(path: str, name: str) -> None:
    """Move a replica's replaced versions into the trash, if they are flagged for it. The caller has
    the replica's lock."""
    place = f"{path}/{COPIES}/{name}"
    current = read_copy(place)
    for generation in to_trash(place):
        if current is None or generation != str(current["generation"]):
            with open(f"{place}/{generation}/{TO_TRASH}", "rb") as file:
                trash_copy(path, json.load(file))


def trash_copy(path: str, record: Mapping[str, Any]) -> None:
    """Move the version of a replica or snapshot that `record["copy"]` names into the trash."""
    name, number, time = (record["copy"][key] for key in ("name", "generation", "taken_at"))
    generation = f"{path}/{COPIES}/{name}/{number}"
    wanted = record.get("entry") or f"pvc-{name[:200]}-{int(time)}"
    entry = move_to_trash(path, f"{generation}/data", wanted, record)
    if name.startswith(("replica-", "snapshot-")) and os.path.exists(f"{generation}/listing"):
        _succeeds(_keep_listing, generation, f"{path}/{TRASH}", entry, record["copy"])


def _keep_listing(generation: str, trash: str, entry: str, copy: Mapping[str, Any]) -> None:
    """Keep a copy's listing beside its trash entry, in a hidden directory that is laid out as a
    copy is. Without that, the entry is used without a comparison."""
    place = f"{trash}/.{entry}"
    os.mkdir(place, 0o700)
    os.symlink(f"../{entry}", f"{place}/data")
    for name in _LISTS:
        if name in _LISTS[:2] or os.path.exists(f"{generation}/{name}"):
            os.rename(f"{generation}/{name}", f"{place}/{name}")
    sync(place)
    write(f"{place}/{COPY_RECORD}", {"generation": ".", "claim_uid": copy.get("claim_uid")})


def _remove_listing(path: str, entry: str) -> None:
    """Remove what `_keep_listing` has made for a trash entry, if anything."""
    for name in (COPY_RECORD, "data", *_LISTS):
        _succeeds(os.unlink, f"{path}/{TRASH}/.{entry}/{name}")
    _succeeds(os.rmdir, f"{path}/{TRASH}/.{entry}")


def read_copy(place: str, record_name: str = COPY_RECORD) -> dict[str, Any] | None:
    """Return the metadata of the replica or snapshot at `place`, or None if it is incomplete."""
    missing = contextlib.suppress(FileNotFoundError, ValueError, KeyError)
    with missing, open(f"{place}/{record_name}", "rb") as file:
        record = dict(json.load(file))
        os.lstat(f"{place}/{record['generation']}/data")  # It may have become a volume.
        return record
    return None


def create_host_path(path: str, file: bool, mode: int = VOLUME_MODE) -> None:
    """Create an empty file, or a directory with its parents, unless the path exists."""
    if file:
        os.close(os.open(path, os.O_CREAT | os.O_WRONLY, 0o644))
        sync(os.path.dirname(path))
    else:
        make_directories(os.path.dirname(path), 0o755)
        make_directories(path, mode)


def write_record(path: str, name: str, record: Mapping[str, Any]) -> None:
    """Write the JSON metadata of the volume `name` in the class directory `path`."""
    write(f"{path}/{MARKER}/{name}.json", record)


def write_entry(path: str, entry: str, record: Mapping[str, Any]) -> None:
    """Write the JSON metadata of an entry in the trash of the class directory `path`."""
    write(f"{path}/{TRASH}/{entry}.json", record)


def probe(path: str) -> dict[str, bool]:
    """Test locks, hard links and reflinks in a directory of edgek's own. The result lacks those
    that fail for another reason, such as a full or read-only disk."""
    one, two, link = (f"{path}/.edgek-probe-{os.urandom(6).hex()}" for _ in range(3))
    try:
        # FICLONE needs a source that is open for reading.
        with open(one, "x+b", buffering=0) as first, open(two, "xb", buffering=0) as second:
            first.write(b"1")
            found = {
                "locks": _is_supported(fcntl.lockf, first, fcntl.LOCK_EX | fcntl.LOCK_NB),
                "hard_links": _is_supported(os.link, one, link),
                "reflinks": _is_supported(fcntl.ioctl, second, FICLONE, first.fileno()),
            }
    except OSError:
        return {}
    finally:
        for probe_file in (one, two, link):
            _succeeds(os.unlink, probe_file)
    return {name: has for name, has in found.items() if has is not None}


def _is_supported(call: Callable[..., object], *arguments: object) -> bool | None:
    """Call a function, and return whether the file system can do that, or None if it is unclear."""
    try:
        call(*arguments)
    except OSError as error:
        return False if errno.errorcode.get(error.errno or 0) in _UNSUPPORTED else None
    return True


def trash(path: str, name: str, record: Mapping[str, Any]) -> bool:
    """Move a volume into the trash. Return False if it must wait because it is still mounted."""
    if _is_mounted(name):
        return False
    move_to_trash(path, f"{path}/{name}", name, record)
    _succeeds(os.unlink, f"{path}/{MARKER}/{name}.json")
    return True


def make_trash(path: str) -> str:
    """Create the trash of a class directory unless it exists, and return its path."""
    make_directories(f"{path}/{TRASH}", _shared_mode(path))
    return f"{path}/{TRASH}"


def move_to_trash(path: str, source: str, name: str, record: Mapping[str, Any]) -> str:
    """Move a directory into the trash with its record. Return its name, which may get a number."""
    make_trash(path)
    entry = name
    count = 1
    while os.path.lexists(f"{path}/{TRASH}/{entry}"):
        count += 1
        entry = f"{name}-{count}"
    _remove_listing(path, entry)
    write_entry(path, entry, record)
    move(source, f"{path}/{TRASH}/{entry}")
    return entry


def restore(path: str, entry: str, trashed: bool, name: str, record: Mapping[str, Any]) -> None:
    """Make a trashed or orphaned directory the volume `name`. This never replaces any file."""
    source = f"{path}/{TRASH}/{entry}" if trashed else f"{path}/{entry}"
    target = f"{path}/{name}"
    if source != target and os.path.lexists(target) and os.listdir(target):
        raise OSError(errno.ENOTEMPTY, os.strerror(errno.ENOTEMPTY), target)
    write_record(path, name, record)
    if source != target:
        move(source, target)
        _succeeds(os.unlink, f"{path}/{TRASH if trashed else MARKER}/{entry}.json")
    if trashed:
        _remove_listing(path, entry)


def expire(path: str, entry: str, trashed: bool = True) -> bool:
    """Move a trash entry or an orphan to the removal directory in one step, so that nobody restores
    half of it. Return False if it is an orphan that is still mounted."""
    if not trashed and _is_mounted(entry):
        return False
    target = f"{path}/{REMOVING}"
    if _succeeds(make_directories, target, _shared_mode(path)):  # That fails on a full disk.
        target += f"/{os.urandom(8).hex()}"
    move(f"{path}/{TRASH}/{entry}" if trashed else f"{path}/{entry}", target)
    _succeeds(os.unlink, f"{path}/{TRASH if trashed else MARKER}/{entry}.json")
    if trashed:
        _remove_listing(path, entry)
    return True


def is_empty(path: str) -> bool:
    with os.scandir(path) as entries:
        return next(entries, None) is None


def has_files(path: str) -> bool:
    """Return whether a path is or holds anything but directories and the files that keep an empty
    directory in git. What cannot be read counts as having files."""
    from edgek.storage.trees.by_descriptor import Found, survey

    def counts(found: Found) -> bool:
        return found.name not in ("lost+found", ".gitkeep", ".gitignore")

    try:
        every = filter(counts, survey(path, enters=counts, skips_denied=False))
        return any(not stat.S_ISDIR(found.status.st_mode) for found in every)
    except OSError as error:
        return error.errno != errno.ENOENT


def written_at(path: str) -> float:
    """Return the newest modification time in a tree, or that of a single file."""
    from edgek.storage.trees.by_descriptor import survey

    if not os.path.isdir(path):
        return os.stat(path).st_mtime
    return max(found.status.st_mtime for found in survey(path))


def shares_files(path: str) -> bool:
    """Return whether a file in a tree has a hard link outside of that tree."""
    from edgek.storage.trees.by_descriptor import survey

    unseen = dict[int, int]()  # the number of a file's names that the walk has not met, by inode
    for status in (found.status for found in survey(path, skips_denied=False)):
        if status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode):
            unseen[status.st_ino] = unseen.get(status.st_ino, status.st_nlink) - 1
    return any(unseen.values())


def give(path: str, uid: int) -> None:
    """Make `uid` the owner of a directory that still has its initial mode, unless another user has
    begun to fill it."""
    status = os.stat(path)
    if not stat.S_ISDIR(status.st_mode) or status.st_mode & 0o777 != VOLUME_MODE:
        return
    with os.scandir(path) as entries:
        if status.st_uid != uid and (status.st_uid == 0 or next(entries, None) is None):
            _succeeds(os.chown, path, uid, -1)  # FAT and some others have no owners.


def apply_group(path: str, gid: int, always: bool) -> None:
    """Give a pod's fsGroup access to a whole tree. The root is changed last, so that an interrupted
    walk is repeated."""
    from edgek.storage.trees.by_descriptor import opened, walk

    root = os.stat(path)
    if not always and (root.st_gid, stat.S_IMODE(root.st_mode)) == (gid, _group_mode(root)):
        return
    with opened(path, os.O_PATH) as top:
        if stat.S_ISDIR(root.st_mode):
            for found in walk(top, ".", ".", crosses_mounts=True, skips_denied=True):
                if found.depth:
                    _set_group(found.fd, found.status, gid)
        _set_group(top, os.fstat(top), gid)


def _set_group(fd: int, status: os.stat_result, gid: int) -> None:
    """Give a file to the group `gid`, with access for that group. This works by descriptor, because
    a container can replace the file with a symlink at any time."""
    if stat.S_ISLNK(status.st_mode):
        return
    # It may belong to another user of the host, as lost+found does, or a pod may have removed it.
    with contextlib.suppress(PermissionError, FileNotFoundError):
        if status.st_gid != gid:
            os.chown(f"/proc/self/fd/{fd}", -1, gid)
        if status.st_gid != gid or stat.S_IMODE(status.st_mode) != _group_mode(status):
            os.chmod(f"/proc/self/fd/{fd}", _group_mode(status))


def _group_mode(status: os.stat_result) -> int:
    """Return a file's permissions with those added that fsGroup requires."""
    return stat.S_IMODE(status.st_mode) | (0o2770 if stat.S_ISDIR(status.st_mode) else 0o660)


def _is_mounted(name: str) -> bool:
    """Return whether any process has a directory of this name, or a part of it, bind-mounted."""
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/mountinfo", "rb") as file:
            text = file.read()
            if any(f"/{name}{end}".encode() in text for end in " /"):
                return True
    return False


def _mount(pid: str, path: str) -> tuple[bytes, list[bytes]]:
    """Return the device and options of a real path's file system, as a process sees it."""
    escaped = os.fsencode(path).replace(b"\\", b"\\134").replace(b" ", b"\\040") + b"/"
    with open(f"/proc/{pid}/mountinfo", "rb") as file:
        rows = [line.split(b" ") for line in file]
    above = [row for row in reversed(rows) if escaped.startswith(row[4].rstrip(b"/") + b"/")]
    row = max(above, key=lambda row: len(row[4]), default=None)
    return (row[2], row[-1].strip().split(b",")) if row else (b"", [])


def _mode(path: str) -> int | None:
    """Return a path's type and permissions, or None if the path does not exist."""
    try:
        return os.stat(path).st_mode
    except FileNotFoundError, NotADirectoryError:
        return None


def _shared_mode(path: str) -> int:
    """Return the permissions for edgek's own directories in a class directory.

    Whoever may write to the class's directory may write to ours: other nodes have other uids.
    """
    return os.stat(path).st_mode & 0o777


def _entries(path: str) -> Iterator[os.DirEntry[str]]:
    """Yield the entries of a directory that are not hidden, or none if it is missing."""
    with contextlib.suppress(FileNotFoundError), os.scandir(path) as entries:
        yield from (entry for entry in entries if not entry.name.startswith("."))


def _directories(path: str) -> list[str]:
    """Return the sorted names of the subdirectories that are not hidden."""
    return sorted(entry.name for entry in _entries(path) if entry.is_dir())


def _records(path: str) -> dict[str, Any]:
    """Return the content of each readable JSON file in a directory, by name without suffix."""
    records = {}
    for entry in _entries(path):
        name = entry.name.removesuffix(".json")
        if name != entry.name:
            with contextlib.suppress(OSError, ValueError), open(entry.path, "rb") as file:
                records[name] = json.load(file)
    return records


def make_directories(path: str, mode: int) -> None:
    """Create a directory and its missing parents with `mode`, and sync each new name."""
    if not os.path.isdir(path):
        make_directories(os.path.dirname(path), mode)
        with contextlib.suppress(FileExistsError):
            os.mkdir(path, mode)
        sync(os.path.dirname(path))


def write(path: str, record: Mapping[str, Any]) -> None:
    """Replace a JSON file atomically, and sync it."""
    draft = f"{os.path.dirname(path)}/.{os.urandom(8).hex()}"
    try:
        with open(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644), "w") as file:
            json.dump(record, file)
            file.flush()
            os.fsync(file.fileno())
        os.rename(draft, path)
    except OSError:
        _succeeds(os.unlink, draft)
        raise
    sync(os.path.dirname(path))


def move(source: str, target: str) -> None:
    """Rename a path, and sync both directories."""
    os.rename(source, target)
    sync(os.path.dirname(target))
    sync(os.path.dirname(source))


def sync(directory: str) -> None:
    """Flush a directory's entries to the disk."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def _succeeds(call: Callable[..., object], *arguments: object) -> bool:
    """Call a function, and return whether it ended without an OSError."""
    try:
        call(*arguments)
    except OSError:
        return False
    return True


VERBS: Mapping[str, Callable[..., Any]] = {
    verb.__name__: verb
    for verb in (
        inspect,
        branches,
        pool_settings,
        create,
        create_host_path,
        write_record,
        probe,
        trash,
        restore,
        expire,
        give,
        apply_group,
        prepare,
        copies,
        copies_and_staged,
        stage_unchanged,
        switch_copies,
        is_empty,
        has_files,
        write_entry,
        written_at,
        shares_files,
    )
}


def answer(request: Mapping[str, Any]) -> dict[str, Any]:
    """Do the operation that a request names, and return its result or its error."""
    arguments = dict(request)
    try:
        return {"ok": VERBS[arguments.pop("do")](**arguments)}
    except OSError as error:
        return {"errno": error.errno, "error": f"{request['path']}: {error.strerror}"}


if __name__ == "__main__":
    sys.path.append(__file__.rsplit("/", 4)[0])
    os.umask(0)
    json.dump([answer(request) for request in json.load(sys.stdin)], sys.stdout)
