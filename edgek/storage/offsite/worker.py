"""The program that runs restic as root in Podman's user namespace.

It uses only the standard library and inotify_simple.

Its input begins with a job in JSON, whose length is its argument, so no credential is in a command
line. restic reads the job's `text`, or else the rest of the input. A failure is said on stderr.
"""

from __future__ import annotations

import itertools
import json
import os
import shutil
import stat
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from edgek import syscalls
from edgek.api.saved_path import check_tags
from edgek.storage.offsite import layout, remarks, restic, sample, saving, set_aside, unlink
from edgek.storage.offsite.capture import Capture
from edgek.storage.offsite.restic import Failure, Restic
from edgek.storage.offsite.unpacking import Unpacking
from edgek.storage.trees.by_descriptor import survey
from edgek.storage.trees.errors import shortened
from edgek.storage.worker import host
from edgek.storage.worker.wire import Failed

_COMMON_FIELDS = ("do", "access", "source", "aside", "only")  # of the jobs for a volume
_TARGET = "restored"  # the name in SCRATCH of the directory that a restore fills
_MEMORY = "/dev/shm"  # gets a private tmpfs for a temporary cache
_CACHE_ROOM_BYTES = 128 << 20  # restic 0.18 fails if its cache's disk is full.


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
            os.dup2(syscalls.memfd_create("text"), 0)
            os.pwrite(0, text.encode(), 0)
        with _ending_if_stalled(place, access["stall_s"]):
            access["cache"] = _cache(place, access["cache"])
            if do in layout.CONFINED:
                _confine(_trees_of_volume(job["source"], job["aside"]), access)
            elif do == "restore" and not _is_missing(place):
                job |= _confine_target(job["disk"], job["args"], access)
            elif job["args"][0] == "init" and place.startswith("/") and not os.path.isdir(place):
                raise Failed(f"there is no directory {place}", "mount its disk, or create it")
        with restic.opened(**access) as program:
            if do == "run":
                program.run(*job["args"], stdout=1)
            elif do == "unlink":
                unlink.snapshots(program, place, job["args"])
            elif do in layout.CONFINED:
                _serve(Capture(program, job["only"]), {**job, "do": do})
            else:
                print(json.dumps(_JOBS[do](program, **job)))
    except Failure as error:
        print(error.message, file=sys.stderr)
        codes = {"Missing": layout.NO_REPOSITORY_CODE, **layout.REPOSITORY_CODES}
        sys.exit(codes.get(error.reason, 1))
    except Failed as error:
        sys.exit("; ".join(filter(None, error.args)))
    except OSError as error:
        sys.exit(f"{shortened(os.fsdecode(error.filename or 'restic'))}: {error.strerror}")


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


def _restore(
    program: Restic,
    args: Sequence[str],
    disk: str,
    usable_bytes: int,
    patterns: Sequence[str] = (),
    sample_bytes: int | None = None,
    first: Sequence[str] = (),
) -> dict[str, Any]:
    """Restore a snapshot, or with `sample_bytes` rehearse that. A failure is in the answer."""
    unpacking = Unpacking(program, args, disk, usable_bytes)
    try:
        if sample_bytes is not None:
            return sample.rehearse(program, unpacking, args[-1], disk, sample_bytes, first)
        return {"skipped": remarks.lacking(unpacking.restore(patterns))}
    except Failure as failure:
        return {"error": failure.message, "reason": failure.reason}


def _trees_of_volume(source: str, aside: str) -> dict[str, str]:
    """Return the volume and the directory `aside`, under their names in SCRATCH."""
    trees = {layout.DATA: source}
    with suppress(OSError):  # It may exist, be "", or be on a full disk. A pass does without.
        os.mkdir(aside)
    if os.path.isdir(aside):
        trees[set_aside.NAME] = aside
    return trees


def _confine_target(disk: str, args: Sequence[str], access: dict[str, Any]) -> dict[str, Any]:
    """Mount a restore's target where the longest path fits below it. Return the job's changes."""
    os.makedirs(disk, exist_ok=True)
    _confine({_TARGET: disk}, access)
    short = f"{host.SCRATCH}/{_TARGET}"
    args = [f"--target={short}" if arg == f"--target={disk}" else arg for arg in args]
    return {"disk": short, "args": args}


def _is_missing(repository: str) -> bool:
    """Return whether a repository on a disk is not there."""
    return repository.startswith("/") and not os.path.isfile(f"{repository}/config")


def _confine(trees: dict[str, str], access: dict[str, Any]) -> None:
    """Mount the trees, the cache and a local repository in SCRATCH, and point `access` there.

    SCRATCH then holds restic's temporary files in memory, and hides what the host has there.
    """
    cache = access["cache"]
    repository = access["repository"]
    if cache:
        trees["cache"] = cache
        access["cache"] = f"{host.SCRATCH}/cache"
    if repository.startswith("/"):
        if _is_missing(repository):
            hint = "every host must reach it, so use SFTP for a disk that only one host has"
            raise Failed(f"{repository} {restic.MISSING} on this host", hint)
        trees["repository"] = repository
        access["at"] = f"{host.SCRATCH}/repository"
    host.confine(**trees)
    os.chdir(host.SCRATCH)


def _serve(capture: Capture, job: dict[str, Any]) -> None:
    """Do a job for a volume, and then each further one in the input, which has a line for each."""
    steps: dict[str, Callable[..., dict[str, Any]]] = {
        "volume": capture.volume,
        "record": capture.record,
        "view": capture.view,
        "copy": capture.copy,
    }
    for each in itertools.chain([job], map(json.loads, sys.stdin.buffer)):
        arguments = {name: value for name, value in each.items() if name not in _COMMON_FIELDS}
        print(json.dumps(steps[each["do"]](**arguments)), flush=True)


def _path(
    program: Restic,
    args: Sequence[str],
    had_files: bool,
    source: str,
    excluded: Sequence[str],
    places: Mapping[str, str],
) -> dict[str, Any]:
    """Back up a path of the host without the `excluded` paths, and return the snapshot's id.
    `places` has the way from `source` to each place with data, by its path on the host."""
    found = survey(source) if os.path.isdir(source) else ()
    has_files = os.path.isfile(source) or any(not stat.S_ISDIR(it.status.st_mode) for it in found)
    patterns = [f"--exclude={layout.escaped(path)}" for path in excluded]
    tags = f"--tag={','.join(_check_places(source, excluded, places))}"
    backup = saving.save(program, [*args, tags, *patterns], source, has_files, had_files)
    return {"snapshot": backup.snapshot}


def _check_places(source: str, excluded: Sequence[str], places: Mapping[str, str]) -> list[str]:
    """Return the tags that say which places restic will find. It follows no symbolic link."""
    has, lacks = [], []
    for place, way in places.items():
        real = Path(os.path.realpath(os.path.join(source, way)))
        if not real.is_relative_to(source) or any(map(real.is_relative_to, excluded)):
            lacks.append(place)
        elif os.path.exists(real):
            has.append(place)
    return check_tags(has, lacks)


_JOBS: dict[str, Callable[..., dict[str, Any]]] = {"restore": _restore, "path": _path}
