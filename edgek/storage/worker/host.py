"""The programs that a worker runs: mount and a few of coreutils."""

from __future__ import annotations

import fcntl
import os
import re
import subprocess
from contextlib import suppress
from pathlib import Path

from edgek.host.mounts import table
from edgek.storage.worker.wire import CHUNK_BYTES, Failed
from edgek.util import mountinfo

SCRATCH = "/tmp"  # `confine` mounts a private tmpfs here.
PLACE = f"{SCRATCH}/copy"  # where the receiver has the directory of its copy
_VOLUMES = ("data", "old")  # the names of the trees that get the mounts below them too
_ST_NOSYMFOLLOW = 0x2000
_KEPT_FLAGS = {
    os.ST_RDONLY: "ro",
    os.ST_NOSUID: "nosuid",
    os.ST_NODEV: "nodev",
    os.ST_NOEXEC: "noexec",
    os.ST_NOATIME: "noatime",
    os.ST_NODIRATIME: "nodiratime",
    os.ST_RELATIME: "relatime",
}


class ProgramFailed(Failed):
    """Another program has failed. The message is its error output."""


def run(*argv: str, fds: tuple[int, ...] = (), benign: re.Pattern[bytes] | None = None) -> None:
    """Run a program that inherits `fds`. Raises Failed with its errors if it fails, unless it has
    run to its end and all of those are `benign`."""
    done = subprocess.run(
        argv, stdin=subprocess.DEVNULL, capture_output=True, pass_fds=fds, check=False
    )
    errors = benign.sub(b"", done.stderr) if benign else done.stderr
    if done.returncode and not (done.returncode == 1 and done.stderr and not errors):
        raise ProgramFailed(summary(errors) or f"{argv[0]} ended with code {done.returncode}", "")


def summary(errors: bytes) -> str:
    """Return the first lines of a program's stderr as one short line."""
    return "; ".join(errors.decode(errors="replace").strip().splitlines()[:3])[:600]


def remove(*paths: str) -> None:
    """Remove the files and trees that exist at the paths, without entering other file systems."""
    existing = [path for path in paths if os.path.lexists(path)]
    if existing:
        run("rm", "-rf", "--one-file-system", "--", *existing)


def sync_file_system(path: str) -> None:
    run("sync", "--file-system", "--", path)


def widen(fd: int) -> None:
    """Enlarge a pipe to hold a whole chunk, which saves most context switches."""
    with suppress(OSError):
        fcntl.fcntl(fd, fcntl.F_SETPIPE_SZ, 4 * CHUNK_BYTES)


def confine(**trees: str) -> None:
    """Mount each tree under its name in SCRATCH, such that the kernel follows no symlink in it.

    A container can replace a directory with a symlink at any moment, and this process must not
    reach the host's files through it. The worker has a mount namespace of its own."""
    fds = {name: os.open(path, os.O_PATH | os.O_DIRECTORY) for name, path in trees.items()}
    run("mount", "-n", "-t", "tmpfs", "-o", "mode=700", "tmpfs", SCRATCH)
    for name, fd in fds.items():
        place = f"{SCRATCH}/{name}"
        os.mkdir(place)
        how = ("--rbind", "--make-rprivate") if name in _VOLUMES else ("--bind",)
        run("mount", "-n", "--no-canonicalize", *how, f"/proc/self/fd/{fd}", place, fds=(fd,))
        os.close(fd)
        _forbid_links(place)
        for point in mounts_below(place) if name in _VOLUMES else ():
            _forbid_links(point)


def mounts_below(path: str) -> list[str]:
    """Return the mount points below a directory, parents first. Unlike device numbers, this also
    shows the bind mounts of its own file system."""
    below = table.Table(mountinfo.entries()).below(Path(os.path.realpath(path)))
    return [str(mount.point) for mount in below]


def _forbid_links(point: str) -> None:
    flags = os.statvfs(point).f_flag  # A user namespace may not drop any of them.
    kept = (word for flag, word in _KEPT_FLAGS.items() if flags & flag)
    run("mount", "-n", "-o", ",".join(("remount,bind,nosymfollow", *kept)), "none", point)
    if not os.statvfs(point).f_flag & _ST_NOSYMFOLLOW:
        hint = "copying volumes needs Linux 5.10 and util-linux 2.38, or newer"
        raise Failed("the mount option nosymfollow is not supported", hint)
