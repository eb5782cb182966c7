"""The program that lists and copies a container's files, with the records of `files/records.py`.

It starts as root in Podman's namespaces, and runs nothing of the image. It opens the container's
root, and then takes the ids and capabilities that an exec would have, so that the kernel decides
what it may read and write. If the container does not run, only its emptyDirs can be read, as its
`runAsUser`, or else as root where that is allowed.

An absolute link starts at the container's root. /proc, devices and FIFOs are refused, and a file
that is mounted by itself cannot be replaced. A copied directory is merged into a linked one if the
link belongs to root or the acting user. A copy fails if the container stops, or if a restore or a
move takes over one of its claims.

Sources: setns(2), capset(2), mount_namespaces(7).
"""

from __future__ import annotations

import ctypes
import encodings.ascii  # noqa: F401  The container's user may be unable to read Python's library.
import heapq
import os
import posixpath
import select
import stat
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, suppress
from functools import partial
from pathlib import PurePosixPath

from edgek import syscalls
from edgek.storage import file_access, written_files
from edgek.storage.files.lookup import located, requested
from edgek.storage.files.owners import Owner, host_ids
from edgek.storage.files.receiving import Receiver
from edgek.storage.files.records import Record, Records, serve
from edgek.storage.trees.by_descriptor import opened
from edgek.storage.trees.errors import FileError, Refused

Verb = Callable[[Records, Record, Record], None]

# The capabilities that concern files, in the order of their numbers. All others are given up.
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID")
_CAPABILITY_VERSION = 0x20080522
_WRITTEN_MAX = 100
_CLONE_NEWNS = 0x20000
_PR_SET_DUMPABLE = 4
_PR_SET_KEEPCAPS = 8


def _call(function: str, *arguments: object) -> None:
    """Call a function of the C library that Python lacks. Raises OSError."""
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) != 0:
        number = ctypes.get_errno()
        raise FileError(number, os.strerror(number), function)


def _enter(job: Record) -> bool:
    """Use the container's root directory for the job. Return False if the container does not run.

    Outside its mount namespace, a rename would detach a mounted file instead of failing. The root
    of this process is put back, so that nothing is ever loaded from the image."""
    if not job["pid"]:
        return False
    try:
        job["pidfd"] = syscalls.pidfd_open(job["pid"])
        namespace = os.open(f"/proc/{job['pid']}/ns/mnt", os.O_RDONLY)
    except ProcessLookupError, FileNotFoundError:
        return False
    with opened("/", os.O_PATH) as host:
        _call("setns", namespace, _CLONE_NEWNS)
        root = os.open("/", os.O_PATH)
        os.fchdir(host)
        os.chroot(".")
    job.update(root=f"/proc/self/fd/{root}", isContainer=True)
    return True


def _enter_empty_dir(job: Record, path: str) -> str:
    """Make the emptyDir that has `path` the job's root, and return the path in it."""
    normal = PurePosixPath(posixpath.normpath(path))
    above = [mount for mount in job["mounts"] if normal.is_relative_to(mount["path"])]
    mount = max(above, key=lambda it: len(PurePosixPath(it["path"]).parts), default=None)
    if job["verb"] == "upload":
        raise Refused(f"{job['where']} is not running, so nothing can be copied into it")
    if mount is None or not mount["emptyDir"]:
        paths = ", ".join(it["path"] for it in job["mounts"] if it["emptyDir"]) or "it has none"
        raise Refused(
            f"{job['where']} is not running, so only its emptyDirs can be read ({paths}). "
            "For a claim, write CLAIM:PATH with `edgek volume`"
        )
    if not os.path.isdir(mount["emptyDir"]):
        raise Refused(f"{mount['path']} is gone: an emptyDir exists only until its pod has ended")
    with located(mount["emptyDir"], mount["subPath"], follow=False) as (directory, name):
        root = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_DIRECTORY, dir_fd=directory)
    job["root"] = f"/proc/self/fd/{root}"
    return str(normal.relative_to(mount["path"]))


def _drop_privileges(job: Record) -> None:
    """Switch to the job's ids and capabilities irreversibly."""
    uid = job["uid"]
    gid = job["gid"]
    held = sum(1 << n for n, name in enumerate(_CAPABILITIES) if f"CAP_{name}" in job["holds"])
    _call("prctl", _PR_SET_KEEPCAPS, ctypes.c_ulong(1))
    os.setgroups(job["groups"])
    os.setresgid(gid, gid, gid)
    os.setresuid(uid, uid, uid)
    _call("prctl", _PR_SET_DUMPABLE, ctypes.c_ulong(0))  # A pod with hostPID sees this process.
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION, 0)
    _call("capset", header, (ctypes.c_uint32 * 6)(held, held))


def _stat(records: Records, job: Record, request: Record) -> None:
    """Say whether the path leads to a directory."""
    is_directory = False
    with suppress(OSError), requested(job, request) as (_, name):
        is_directory = name == "."
    records.send("entry", isDirectory=is_directory)


def _is_trusted_link(directory: int, name: str) -> bool:
    with suppress(OSError):
        found = os.lstat(name, dir_fd=directory)
        return stat.S_ISLNK(found.st_mode) and found.st_uid in (0, os.getuid())
    return False


class _IntoContainer(Receiver):
    """Writes files as the container's user would. A user other than root has the umask 022."""

    def __init__(self, records: Records, root: str, request: Record) -> None:
        umask = 0o022 if os.getuid() else 0  # As in tar.
        super().__init__(records, in_volume=True, owner=request.get("owner"), umask=umask)
        self._keeps = request.get("keeps", ())  # of the source's "mode", "specialBits" and "owner"
        self._root = root
        self._top_path = ""

    def _write(self, record: Record, directory: int, name: str, path: str) -> None:
        """Merge a directory into the one that a link leads to, such as /lib. The link must be
        root's or the writer's own, so that a program cannot redirect what root copies."""
        if not self._begun:
            self._top_path = path
        with ExitStack() as stack:
            if record["op"] == "directory" and _is_trusted_link(directory, name):
                with suppress(OSError, Refused):
                    place = stack.enter_context(located(self._root, path, is_container=True))
                    if place[1] == ".":
                        directory, name = place
            super()._write(record, directory, name, path)

    def _written(self, target: str) -> AbstractContextManager[tuple[int, str]]:
        """Locate an earlier file, which may be in a directory that was merged through a link."""
        request = {"path": posixpath.join(self._top_path, target), "follow": False}
        return requested({"root": self._root, "isContainer": True}, request)

    def _attributes(
        self, record: Record, parent: os.stat_result, old: os.stat_result | None
    ) -> tuple[Owner, int]:
        """Return the owner and the mode that a received file is to get."""
        owner = (record["uid"], record["gid"]) if "owner" in self._keeps else (-1, -1)
        mode = record["mode"] & (0o7777 if "specialBits" in self._keeps else 0o777) & ~self._umask
        if old is not None and stat.S_ISREG(old.st_mode) and "mode" not in self._keeps:
            owner = (old.st_uid, old.st_gid)
            mode = old.st_mode & 0o777
        if record["op"] == "directory":
            mode |= parent.st_mode & stat.S_ISGID
        return self._owner or owner, mode


def _upload(records: Records, job: Record, request: Record) -> None:
    """Receive a tree from the client. It fails if the container stops meanwhile."""

    def check_running(_size: int = 0) -> None:
        if select.select([job["pidfd"]], [], [], 0)[0]:
            raise Refused(f"{job['where']} has stopped during the copy")

    records.on_data = check_running
    if request.get("owner"):
        host_ids(request["owner"])
    with requested(job, request) as (directory, name):
        receiver = _IntoContainer(records, job["root"], request)
        receiver.receive(directory, name, request["path"], request["name"])
    check_running()


def _in_container(verb: Verb, records: Records, job: Record, request: Record) -> None:
    """Carry out a verb on the container's files. A relative path starts where an exec does."""
    path = posixpath.join(job["cwd"], request["path"])
    if not _enter(job):
        path = _enter_empty_dir(job, path)
    _drop_privileges(job)
    verb(records, job, request | {"path": path})


def _written(records: Records, job: Record, _request: Record) -> None:
    """Send the newest files that the container wrote outside its mounts.

    They are those of its writable layer. The driver vfs has none, so there their times tell."""
    if not job["pid"]:
        return
    mounts = written_files.mount_points(job["pid"])
    since = 0.0 if job["layer"] else written_files.start_of(job["pid"])
    with opened(job["layer"] or f"/proc/{job['pid']}/root", os.O_PATH) as top:
        _drop_privileges(job)
        for _, path in heapq.nlargest(_WRITTEN_MAX, written_files.changed(top, mounts, since)):
            records.send("entry", path=path)


VERBS: dict[str, Verb] = {
    "ls": file_access.VERBS["ls"],
    "du": file_access.VERBS["du"],
    "download": file_access.VERBS["download"],
    "stat": _stat,
    "upload": _upload,
}


def main() -> None:
    inside = {name: partial(_in_container, verb) for name, verb in VERBS.items()}
    serve({**inside, "written": _written})
