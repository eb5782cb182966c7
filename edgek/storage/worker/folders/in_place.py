"""The worker that puts a volume's data into a host folder. It can be repeated after a crash.

`parts` are paths in the folder, and "" is all of it. Nothing outside them is touched, and neither
are the `spared` names at the top of the folder. Those are only added if the folder lacks them.
"""

from __future__ import annotations

import filecmp
import glob
import math
import os
import stat
import zlib
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice

from edgek.storage.trees import by_path
from edgek.storage.worker import attributes, cp, host, listing
from edgek.storage.worker.folders.late_edits import DRAFT, Guard, is_partial_copy
from edgek.storage.worker.listing import SNAPSHOTS, lstat, tree
from edgek.storage.worker.wire import Denied, Failed

_LOST = "lost+found"  # At the top of a part, it may belong to the file system.
_NAMES_MAX = 2000  # in one command


@by_path.with_short_paths
def check(
    folder: str,
    parts: Sequence[str],
    source: str,
    replaces: bool,
    spared: Sequence[str] = (),
    unsaved: Sequence[str] = (),
    draft: str = "",
) -> None:
    """Raise Failed unless `put` can do all its work. The room that a `draft` takes counts as free.

    Without `replaces`, the folder may hold only files that the source has too. The same goes for
    the `unsaved` names at its top, except that an earlier `put` may have left them incomplete.
    """
    nearest = folder
    while not os.path.lexists(nearest):
        nearest = os.path.dirname(nearest)
    if not os.path.isdir(nearest):
        raise Failed("a file is in its place", "move that away")
    disk = os.statvfs(nearest)
    device = os.stat(nearest).st_dev
    room = disk.f_bavail * disk.f_frsize
    tops = [f"{folder}/{part}" for part in parts if _is_directory(f"{folder}/{part}")]
    if not all(os.access(top, os.W_OK | os.X_OK) for top in tops or [nearest]):
        raise Denied("edgek may not write there", "")
    real = os.path.realpath(folder)
    points = {os.path.relpath(point, real) for point in host.mounts_below(real)}
    for name, status in walk(folder, parts, spared):
        is_other = status.st_dev != device and _is_other_file_system(f"{folder}/{name}")
        if is_other or name in points:
            hint = (
                "unmount it, remove its line in /etc/fstab, and give its mount point to "
                "`sudo edgek host forget-disk`"
            )
            raise Failed(f"{name!r} is on another file system", hint)
        if not may_replace(f"{folder}/{name}", status):
            raise Denied(f"edgek may not replace {name!r}", "")
        old, new = f"{folder}/{name}", f"{source}/{name}"
        if name.partition("/")[0] in unsaved:
            may_go = is_same(old, new) or is_partial_copy(old, new)
        else:
            may_go = replaces or is_same(old, new)
        if not may_go:
            raise Failed(f"it holds other files, such as {name!r}", "move that one away")
        room += status.st_blocks * 512
    if draft:
        room += sum(status.st_blocks * 512 for _, status in walk(draft, [""]))
    if disk.f_blocks and room < sum(f.st_blocks * 512 for _, f in walk(source, parts, spared)):
        raise Failed("its disk lacks the room", "free some space there")


def put(
    folder: str,
    parts: Sequence[str],
    source: str,
    spared: Sequence[str] = (),
    own: Sequence[str] = (),
    entries: Sequence[str] = (),
    since: float = math.inf,
) -> None:
    """Replace the parts. The project's `own` files at the top are replaced atomically, because a
    project that is applied automatically must never be read without them.

    Raises Failed at a file that was changed after `since`, unless the source has it, or one of the
    `entries`. Those are the paths at which the trash may have the folder, perhaps with a number.
    """
    os.umask(0o022)
    os.makedirs(folder, exist_ok=True)
    saved = saved_trees(entries)
    host.confine(new=source, old=folder, **saved)
    guard = Guard(
        folder=f"{host.SCRATCH}/old",
        source=f"{host.SCRATCH}/new",
        saved=[f"{host.SCRATCH}/{side}" for side in saved],
        since=since,
    )
    for name, _ in walk(guard.folder, parts, spared):
        guard.check(f"{guard.folder}/{name}")
    for part in parts:
        new, old = (os.path.normpath(f"{host.SCRATCH}/{side}/{part}") for side in ("new", "old"))
        if part in spared:
            _add(new, old, guard)
        elif part in own and _are_files(new, old):
            _copy_atomically(new, old, guard)
        elif _is_directory(old) and (_is_directory(new) or not lstat(new)):
            names = {*names_in(new), *names_in(old)}
            kept = {_LOST} if part else {_LOST, SNAPSHOTS, *spared}
            atomic = set() if part else {n for n in own if _are_files(f"{new}/{n}", f"{old}/{n}")}
            _replace(new, old, names - kept - atomic, guard)
            for name in atomic - kept:
                _copy_atomically(f"{new}/{name}", f"{old}/{name}", guard)
            for name in kept:
                _add(f"{new}/{name}", f"{old}/{name}", guard)
            _copy_attributes(new, old)
        else:
            os.makedirs(os.path.dirname(old), exist_ok=True)
            _replace(os.path.dirname(new), os.path.dirname(old), {os.path.basename(old)}, guard)
    host.sync_file_system(f"{host.SCRATCH}/old")


def saved_trees(entries: Sequence[str]) -> dict[str, str]:
    """Return the folder's copies in the trash, each under a name for `host.confine`."""
    copies = [path for entry in entries for path in glob.glob(f"{glob.escape(entry)}*/")]
    return {f"saved{number}": path for number, path in enumerate(copies)}


def _copy_attributes(new: str, old: str) -> None:
    """Give the directory `old` the owner, mode and times of `new`, if that exists."""
    if status := lstat(new):
        with suppress(PermissionError):  # The folder itself may be another user's.
            os.chown(old, status.st_uid, status.st_gid)
            os.chmod(old, stat.S_IMODE(status.st_mode))
            os.utime(old, ns=(status.st_atime_ns, status.st_mtime_ns))


def _replace(new: str, old: str, names: set[str], guard: Guard) -> None:
    """Remove the names and copy them again. A file that is saved in between is not overwritten.

    What has metadata that a new file could not get is restored where it is."""
    kept = _replace_others(new, old, names, guard)
    for source, live, status in kept:  # The list grows meanwhile.
        if stat.S_ISDIR(status.st_mode):
            kept += _replace_others(source, live, {*names_in(source), *names_in(live)}, guard)
    for source, live, status in reversed(kept):
        _restore_attributes(source, live, status)


def _replace_others(
    new: str, old: str, names: set[str], guard: Guard
) -> list[tuple[str, str, os.stat_result]]:
    """Replace those names that need not stay. Return both paths and the live status of the rest."""
    kept = []
    ordered = list[str]()
    limits = dict[bytes, int]()
    for name in sorted(names):
        marked = [file[0] for file in tree(f"{old}/{name}") if attributes.irreplaceable(*file)]
        source, live = f"{new}/{name}", f"{old}/{name}"
        if marked and _may_stay(source, live):
            kept.append((source, live, os.lstat(live)))
        elif marked and _is_limited(source, live):
            _copy_atomically(source, live, guard)
        else:
            ordered.append(name)
            limits |= {path: attributes.mode_limit(path) for path in marked}
    for name in ordered:
        remove(f"{old}/{name}", guard)
    for at in range(0, len(ordered), _NAMES_MAX):
        batch = (name for name in ordered[at : at + _NAMES_MAX] if lstat(f"{new}/{name}"))
        if copies := {f"{new}/{name}": f"{old}/{name}" for name in batch}:
            cp.archive(copies, "--no-clobber", "-t", old, "--", *copies)
    for path, limit in limits.items():
        attributes.narrow(path, limit)
    return kept


def _may_stay(new: str, old: str) -> bool:
    """Return whether a directory, a device or an unchanged file can be restored where it is."""
    status = os.lstat(old)
    if lstat(new) is None and not stat.S_ISDIR(status.st_mode):
        return attributes.is_device(status)
    return not has_links(new, old) and (lstat(new) is None or is_same(new, old))


def _is_limited(new: str, old: str) -> bool:
    """Return whether a file's ACL limits the mode of its successor. It is then never absent."""
    if not _are_files(new, old) or has_links(new, old):
        return False
    return bool(os.lstat(new).st_mode & ~attributes.mode_limit(os.fsencode(old)))


def _restore_attributes(new: str, old: str, status: os.stat_result) -> None:
    """Give a file that has stayed, and had this status, the attributes of its copy. A directory
    without a copy is removed, unless something has stayed in it."""
    if wanted := lstat(new):
        path = os.fsencode(old)
        entry = listing.entry(path, wanted)
        extended = attributes.restorable(os.fsencode(new), path)
        acl = extended.get(attributes.ACL)
        if acl and entry.mode == attributes.without_acl(status.st_mode, acl):
            entry = entry._replace(mode=status.st_mode)  # The copy's is narrower for lack of it.
        attributes.apply(path, entry, extended)
    elif stat.S_ISDIR(status.st_mode) and not names_in(old):
        os.rmdir(old)


def has_links(new: str, old: str) -> bool:
    """Return whether `put` copies this tree anew as a whole, because hard links only survive if one
    cp makes all of them."""
    return any(listing.entry(*file).linked for file in chain(islice(tree(old), 1), tree(new)))


def remove(top: str, guard: Guard) -> None:
    """Remove a file or a tree, and check each file with `guard` just before its removal."""
    directories = list[bytes]()
    for path, status in tree(top):
        if stat.S_ISDIR(status.st_mode):
            directories.append(path)
        else:
            guard.check(os.fsdecode(path))
            os.unlink(path)
    for path in reversed(directories):
        os.rmdir(path)


def _add(new: str, old: str, guard: Guard) -> None:
    """Copy `new` to the path `old` if nothing is there yet."""
    if lstat(new) and not lstat(old):
        _copy_atomically(new, old, guard)


def _copy_atomically(new: str, old: str, guard: Guard) -> None:
    """Copy through a uniquely named temporary file, as several claims may share the directory."""
    directory, name = os.path.split(old)
    draft = f"{directory}/{DRAFT}-{zlib.crc32(os.fsencode(name)):08x}"
    host.remove(draft)
    cp.archive({new: draft}, "-T", "--", new, draft)
    attributes.narrow(os.fsencode(draft), attributes.mode_limit(os.fsencode(old)))
    host.sync_file_system(directory)
    guard.check(old)
    os.rename(draft, old)


def walk(
    top: str, parts: Sequence[str], spared: Collection[str] = ()
) -> Iterator[tuple[str, os.stat_result]]:
    """Yield what `put` replaces, with paths relative to `top`."""
    waiting = list[str]()
    for part in parts:
        if part not in spared and _is_directory(f"{top}/{part}"):
            waiting += (os.path.join(part, n) for n in names_in(f"{top}/{part}") if n != _LOST)
        else:
            waiting.append(part)
    prefix = os.fsencode(f"{top}/")
    for name in sorted(set(waiting) - {*spared, SNAPSHOTS}):
        for path, status in tree(prefix + os.fsencode(name)):
            yield os.fsdecode(path.removeprefix(prefix)), status


def _is_directory(path: str) -> bool:
    status = lstat(path)
    return status is not None and stat.S_ISDIR(status.st_mode)


def _is_other_file_system(path: str) -> bool:
    """Return whether a path with another device number really is on another file system. On
    overlayfs, every file may have its layer's number."""
    return _is_directory(path) or _mount_id(path) != _mount_id(f"{os.path.dirname(path)}/")


def _mount_id(path: str) -> str:
    """Return a text that identifies the mount which a path is on."""
    fd = os.open(path, os.O_PATH | os.O_NOFOLLOW)
    try:
        with open(f"/proc/self/fdinfo/{fd}") as lines:
            return next(line for line in lines if line.startswith("mnt_id:"))
    finally:
        os.close(fd)


def _are_files(*paths: str) -> bool:
    """Return whether all the paths exist and none is a directory."""
    return all(lstat(path) and not _is_directory(path) for path in paths)


def names_in(path: str) -> list[str]:
    """Return the names in a directory, or none if the path is no directory."""
    return os.listdir(path) if _is_directory(path) else []


def may_replace(path: str, status: os.stat_result) -> bool:
    """Return whether this process can replace a file and keep its owner.

    A file of a user whom containers do not have would come back with another owner.
    """
    if attributes.has_unmapped_owner(path, status):
        return False
    return not stat.S_ISDIR(status.st_mode) or os.access(path, os.R_OK | os.W_OK | os.X_OK)


def is_same(one: str, other: str) -> bool:
    """Return whether two paths are equal files, equal symlinks, or both directories."""
    first, second = lstat(one), lstat(other)
    if first is None or second is None:
        return False
    kinds = {stat.S_IFMT(first.st_mode), stat.S_IFMT(second.st_mode)}
    if kinds == {stat.S_IFLNK}:
        return os.readlink(one) == os.readlink(other)
    if kinds == {stat.S_IFREG}:
        return filecmp.cmp(one, other, shallow=False)
    return kinds == {stat.S_IFDIR}
