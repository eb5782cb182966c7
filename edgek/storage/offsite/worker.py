"""The program that runs restic as root in Podman's user namespace, with only the standard library.

Its input begins with a job in JSON, whose length is its argument, so no credential is in a command
line. restic reads the job's `text`, or else the rest of the input. A failure is said on stderr.
"""

from __future__ import annotations

import ctypes
import json
import os
import re
import shutil
import stat
import struct
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from edgek.storage.offsite import layout, restic, set_aside, stall, unlink
from edgek.storage.offsite.restic import Failure, Restic
from edgek.storage.offsite.sizes import Tally
from edgek.storage.worker import host, listing
from edgek.storage.worker.wire import Failed

_AT_FDCWD, _AT_SYMLINK_NOFOLLOW = -100, 0x100
_ONLY_ATIME = struct.pack("4l", 0, (1 << 30) - 1, 0, (1 << 30) - 2)  # UTIME_NOW, UTIME_OMIT
_BEFORE = f"{host.SCRATCH}/listing"
_MEMORY = "/dev/shm"  # gets a private tmpfs for a temporary cache
_CACHE_ROOM_BYTES = 128 << 20  # restic 0.18 fails if its cache's disk is full.


class _Backup(NamedTuple):
    snapshot: str  # its id
    lost_files: bool  # whether files vanished while they were read


def main() -> None:
    """Read a job from stdin and do it: run a restic command, restore, or back something up."""
    data = bytearray()
    size = int(sys.argv[1])
    while len(data) < size:
        more = os.read(0, size - len(data))
        if not more:
            break
        data += more
    job = json.loads(data)
    do = job.pop("do")
    access = job.pop("access")
    place = access["repository"]
    os.umask(0o077)
    try:
        Path("/proc/self/oom_score_adj").write_text("1000")  # The kernel is to end this, not a pod.
        if text := job.pop("text", ""):  # It is whole, whereas restic would save half a stream.
            os.dup2(os.memfd_create("text"), 0)
            os.pwrite(0, text.encode(), 0)
        if do == "record":
            host.confine(**{layout.DATA: job.pop("source"), set_aside.NAME: job.pop("aside")})
            os.chdir(host.SCRATCH)
            print(json.dumps({"differs": set_aside.record(**job)}))
            return
        with _ending_if_stalled(place, access["stall_s"]):
            access["cache"] = _cache(place, access["cache"])
            if do in layout.CONFINED:
                _confine(job.pop("source", ""), job.pop("aside"), access)
            elif job["args"][0] == "init" and place.startswith("/") and not os.path.isdir(place):
                raise Failed(f"there is no directory {place}", "mount its disk, or create it")
        with restic.opened(**access) as program:
            if do == "run":
                program.run(*job["args"], stdout=1)
            elif do == "unlink":
                unlink.snapshots(program, place, job["args"])
            else:
                print(json.dumps(_JOBS[do](program, **job)))
    except Failure as error:
        print(error.message, file=sys.stderr)
        codes = {"Missing": layout.NO_REPOSITORY_CODE, **layout.REPOSITORY_CODES}
        sys.exit(codes.get(error.reason, 1))
    except Failed as error:
        sys.exit("; ".join(filter(None, error.args)))
    except OSError as error:
        sys.exit(f"{os.fsdecode(error.filename or 'restic')}: {error.strerror}")


@contextmanager
def _ending_if_stalled(repository: str, stall_s: float) -> Iterator[None]:
    """End this process if the block hangs, as it does on the mount of a dead file server."""

    def give_up() -> None:
        print(restic.stalled(repository, stall_s).message, file=sys.stderr, flush=True)
        os._exit(layout.REPOSITORY_CODES["Unreachable"])

    timer = threading.Timer(stall_s, give_up)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()


def _cache(repository: str, lasting: str) -> str:
    """Return the directory of restic's cache, or "" for a repository on one of this host's disks.

    Without a cache, restic asks a server for each directory, twice. If the `lasting` one has no
    room, it gets one in memory, which ends with this process."""
    with suppress(OSError):
        if repository.startswith("/") and os.major(os.stat(repository).st_dev):
            return ""
    with suppress(OSError):
        os.makedirs(lasting, exist_ok=True)
        if shutil.disk_usage(lasting).free >= _CACHE_ROOM_BYTES and os.access(lasting, os.W_OK):
            return lasting
    if repository.startswith(f"{_MEMORY}/"):
        return ""
    host.run("mount", "-n", "-t", "tmpfs", "-o", "mode=700", "tmpfs", _MEMORY)
    return _MEMORY


def _restore(program: Restic, args: Sequence[str], disk: str, usable_bytes: int) -> dict[str, Any]:
    """Run `restic restore`, and stop it once the `disk` has lost more than the usable bytes."""
    os.makedirs(disk, exist_ok=True)
    least_bytes = shutil.disk_usage(disk).free - usable_bytes

    def watch(counters: stall.Counters) -> None:
        if shutil.disk_usage(disk).free < least_bytes:
            raise Failure("there is no space left for the files")
        _show(counters.written_bytes, 0)

    program.call(*args, watch=watch)
    return {}


def _confine(source: str, aside: str, access: dict[str, Any]) -> None:
    """Mount the volume, the directory `aside`, the cache and a local repository in SCRATCH, and
    point `access` there.

    SCRATCH then holds restic's temporary files in memory, and hides what the host has there.
    """
    trees = {layout.DATA: source} if source else {}
    with suppress(OSError):  # It may exist, be "", or be on a full disk. A pass does without.
        os.mkdir(aside)
    if os.path.isdir(aside):
        trees[set_aside.NAME] = aside
    cache = access["cache"]
    repository = access["repository"]
    if cache:
        trees["cache"] = cache
        access["cache"] = f"{host.SCRATCH}/cache"
    if repository.startswith("/"):
        if not os.path.isfile(f"{repository}/config"):
            hint = "every host must reach it, so use SFTP for a disk that only one host has"
            raise Failed(f"{repository} {restic.MISSING} on this host", hint)
        trees["repository"] = repository
        access["at"] = f"{host.SCRATCH}/repository"
    host.confine(**trees)
    os.chdir(host.SCRATCH)


def _volume(program: Restic, args: Sequence[str], had_files: bool, only: str) -> dict[str, Any]:
    """Make one pass over a volume. Say whether a file has `changed` meanwhile, and whether one was
    `unstable`, which means that it may have changed unnoticed. `changed_bytes` is what another pass
    could save from being set aside.

    restic skips a file whose ctime is that in the parent snapshot. Each file that this snapshot may
    not match therefore gets a new ctime, so that the next pass reads it."""

    walk = partial(listing.walk, only=os.fsencode(only))
    tally = Tally()
    listing.write(tally.counting(walk()), _BEFORE)
    excluded = f"{host.SCRATCH}/{layout.DATA}/{listing.SNAPSHOTS}"
    args = [*args, f"--exclude={excluded}", f"--tag={tally.tag()}"]
    snapshot, gone = _save(program, args, _source(only), tally.has_files, had_files)
    changed = gone
    unstable = False
    changed_bytes = 0
    doubtful = []
    for old, new in listing.pairs(listing.read(_BEFORE), walk()):
        if only and new is not None and new.path == listing.ROOT:
            continue  # The directory of a single file changes with its other files.
        differs = old is None or new is None or not old.is_same_version(new)
        unsure = any(entry is not None and entry.unstable for entry in (old, new))
        changed = changed or differs
        unstable = unstable or unsure
        if new is not None and stat.S_ISREG(new.mode) and (differs or unsure):
            doubtful.append(new.path)
            changed_bytes += 0 if new.unstable else new.used
    _renew_ctimes(doubtful)  # not during the walk, in which a file's other names would seem changed
    with suppress(OSError):  # `set_aside.record` then fails, since the listing is missing or cut.
        Path(set_aside.DRAFTED).unlink(missing_ok=True)
        shutil.copyfile(_BEFORE, set_aside.DRAFTED)
    return {
        "snapshot": snapshot,
        "changed": changed,
        "unstable": unstable,
        "changed_bytes": changed_bytes,
    }


def _view(
    program: Restic, args: Sequence[str], had_files: bool, only: str, draft: str, instant: float
) -> dict[str, Any]:
    """Save the instant that `set_aside.record` has kept. `args` make the draft its parent."""
    os.chdir(set_aside.PLACE)
    changed = set_aside.build()
    tally = Tally(listing.read(set_aside.LISTED))
    args = [*args, "--ignore-inode", "--ignore-ctime", *_of_instant(draft, instant, tally)]
    snapshot, gone = _save(program, args, _source(only), tally.has_files, had_files)
    diff = program.call("diff", "--json", "--quiet=false", "--no-lock", draft, snapshot)
    if gone or re.search(rb"^error", diff.stderr, re.MULTILINE):
        raise Failed("restic could not compare the snapshot with its draft", "")
    set_aside.check(diff.stdout, changed)
    return {"snapshot": snapshot}


def _copy(
    program: Restic, args: Sequence[str], had_files: bool, only: str, draft: str, instant: float
) -> dict[str, Any]:
    """Save a temporary copy of a volume, which was completed at the instant."""
    tally = Tally(listing.walk())
    args = [*args, *_of_instant(draft, instant, tally)]
    return {"snapshot": _save(program, args, _source(only), tally.has_files, had_files).snapshot}


def _of_instant(draft: str, instant: float, tally: Tally) -> list[str]:
    """Return restic's flags for a snapshot of an earlier instant, which is not read from the volume
    and so is no use as a parent."""
    moment = time.strftime("%F %T", time.gmtime(instant))
    return [f"--tag=draft={draft}", f"--tag={tally.tag()}", f"--time={moment}"]


def _source(only: str) -> str:
    """Return the relative path of a volume, or of its single file."""
    return f"{layout.DATA}/{only}" if only else layout.DATA


def _renew_ctimes(paths: Sequence[bytes]) -> None:
    """Give each file that still exists a new ctime, by setting its access time."""
    libc = ctypes.CDLL(None, use_errno=True)  # os.utime would also set the mtime.
    for path in paths:
        if libc.utimensat(_AT_FDCWD, path, _ONLY_ATIME, _AT_SYMLINK_NOFOLLOW):
            error = OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), path)
            if not listing.is_gone(error):
                raise error


def _path(
    program: Restic, args: Sequence[str], had_files: bool, source: str, excluded: Sequence[str]
) -> dict[str, Any]:
    """Back up a path of the host without the `excluded` paths, and return the snapshot's id."""
    has_files = os.path.isfile(source) or any(files for _, _, files in os.walk(source))
    patterns = ["--exclude=" + re.sub(r"[\\*?[]", r"\\\g<0>", path) for path in excluded]
    return {"snapshot": _save(program, [*args, *patterns], source, has_files, had_files).snapshot}


def _save(
    program: Restic, args: Sequence[str], source: str, has_files: bool, had_files: bool
) -> _Backup:
    """Run `restic backup`. Return the snapshot's id, and whether files vanished meanwhile."""
    if had_files and not has_files:
        hint = "mount its disk or restore it; if it is meant to be empty, create any file in it"
        raise Failed("it has no files, but had some in its last backup", hint)
    if not has_files:
        args = [*args, f"--tag={layout.EMPTY}"]
    # restic 0.14 reports a file that it sends again after a repair like one that it cannot read.
    for _ in range(1 if "--force" in args else 2):
        began = time.time()
        done = program.back_up(*args, "--", source, show=_show)
        errors = (e for e in done.errors.splitlines() if e.startswith(b'{"message_type":"error"'))
        paths = filter(None, (json.loads(error).get("item") for error in errors))
        path = next((item for item in paths if not _was_replaced(item, began)), "")
        if not path:
            return _Backup(layout.new_id(done.summary), lost_files=bool(done.code))
    path = path.removeprefix(f"{host.SCRATCH}/{source}/")
    raise Failed(f"{path} cannot be read", "check its disk, and that edgek may read it")


def _show(done_bytes: int, total_bytes: int) -> None:
    """Report restic's progress to the agent."""
    print(json.dumps({"done_bytes": done_bytes, "total_bytes": total_bytes}), flush=True)


def _was_replaced(path: str, since: float) -> bool:
    """Return whether a file is gone, or has changed after `since` and is readable.

    restic also complains of a file that has been removed, and perhaps created again.
    """
    try:
        return os.lstat(path).st_ctime >= since and os.access(path, os.R_OK)
    except OSError as error:
        return listing.is_gone(error) and "\ufffd" not in path  # JSON garbles what is not UTF-8.


_JOBS: dict[str, Callable[..., dict[str, Any]]] = {
    "restore": _restore,
    "volume": _volume,
    "view": _view,
    "copy": _copy,
    "path": _path,
}
