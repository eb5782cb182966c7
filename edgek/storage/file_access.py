"""The program behind `edgek volume ls`, `cat`, `du`, `cp`, `rm` and `chown`.

The agent runs it in Podman's user and mount namespaces, so it may use only the standard library.
Its argument is JSON, and names the verb and the volume's directory. The CLI sends its request on
stdin and reads the answer from stdout, as `files/records.py` describes.
"""

from __future__ import annotations

import errno
import os
import stat
from pathlib import PurePosixPath

from edgek.storage.files import masking
from edgek.storage.files.lookup import located, parts_of, requested
from edgek.storage.files.owners import check_changeable, chown_tree, host_ids, located_on_host
from edgek.storage.files.receiving import Receiver
from edgek.storage.files.records import TYPES, Record, Records, serve
from edgek.storage.files.sending import send_tree, size_of
from edgek.storage.trees.by_descriptor import children, opened, remove_tree, walk
from edgek.storage.trees.errors import FileError, Refused, naming


def _ls(records: Records, job: Record, request: Record) -> None:
    """Send an entry for each file of the requested directory, or for the requested file."""
    path = request["path"]
    with requested(job, request) as (directory, name), naming(path):
        for child in children(directory) if name == "." else [name]:
            try:
                file_stat = os.stat(child, dir_fd=directory, follow_symlinks=False)
                is_link = stat.S_ISLNK(file_stat.st_mode)
                link = {"target": os.readlink(child, dir_fd=directory)} if is_link else {}
            except FileNotFoundError:
                if name == ".":
                    continue
                raise
            records.send(
                "entry",
                name=child,
                type=TYPES[stat.S_IFMT(file_stat.st_mode)],
                mode=stat.filemode(file_stat.st_mode),
                uid=file_stat.st_uid,
                gid=file_stat.st_gid,
                sizeBytes=file_stat.st_size,
                modified=int(file_stat.st_mtime),
                **link,
            )


def _du(records: Records, job: Record, request: Record) -> None:
    """Send the disk usage of each child of the path, and then of the path itself."""
    path = request["path"].strip("/") or "."
    linked: set[int] = set()
    entries: list[Record] = []
    total = {"path": path, "usedBytes": 0, "files": 0}
    with requested(job, request) as (directory, name):
        for found in walk(directory, name, path, opens_files=False):
            file_stat = found.status
            if found.depth == 1:
                entries.append({"path": found.path, "usedBytes": 0, "files": 0})
            is_file = not stat.S_ISDIR(file_stat.st_mode)
            for entry in (total, *entries[-1:]):
                if file_stat.st_ino not in linked:
                    entry["usedBytes"] += file_stat.st_blocks * 512
                if is_file:
                    entry["files"] += 1
            if is_file and file_stat.st_nlink > 1:
                linked.add(file_stat.st_ino)
    for entry in (*entries, total):
        records.send("entry", **entry)


def _download(records: Records, job: Record, request: Record) -> None:
    """Send the requested tree to the client, after its total size if that is asked for."""
    path = request["path"]
    with requested(job, request) as (directory, name):
        if request.get("measure"):
            records.send("total", size=size_of(directory, name, path))
        send_tree(records, directory, name, path, may_skip=request.get("maySkip", False))


def _upload(records: Records, job: Record, request: Record) -> None:
    """Receive a tree from the client, and write it at the requested path."""
    path = request["path"]
    owner = request.get("owner")
    if owner:
        host_ids(owner)
    with located(job["root"], path) as (directory, name):
        receiver = Receiver(records, in_volume=True, owner=owner)
        receiver.receive(directory, name, path, request["name"])


def _rm(records: Records, job: Record, request: Record) -> None:
    """Remove the requested file or directory.

    It needs no free space. Like rm, it removes a link itself and refuses "." and "..".
    """
    path = request["path"]
    parent, _, name = path.rstrip("/").rpartition("/")
    if not parts_of(path):
        raise Refused("the top directory of a volume is never removed; name what is in it")
    if name in (".", ".."):
        raise Refused(f"{path} ends in {name!r}; name the directory itself")
    with located(job["root"], parent) as (directory, last), naming(path):
        if last != ".":
            raise Refused(f"{path}: no such directory as {parent}")
        is_directory = stat.S_ISDIR(os.lstat(name, dir_fd=directory).st_mode)
        if is_directory and not request.get("recursive"):
            raise Refused(f"{path} is a directory; pass -r to remove it with its contents")
        if path.endswith("/") and not is_directory:
            raise Refused(f"{path}: {name} is not a directory")
        remove_tree(directory, name, path)
        with opened(".", os.O_RDONLY | os.O_DIRECTORY, directory) as fd:
            os.fsync(fd)


def _chown(records: Records, job: Record, request: Record) -> None:
    """Change the owner of the requested tree in a volume or a hostPath.

    If the host's root is needed, say what it must do. Nothing is changed in that case.
    """
    path = request["path"]
    owner = request["owner"]
    host_owner = host_ids(owner)
    if job.get("provisioned"):
        with located(job["root"], path, follow=False) as (directory, name):
            records.send("changed", files=chown_tree(directory, name, path, owner))
        return
    if "root" in job:
        path = os.path.join(job["root"], *parts_of(path))
    else:
        roots = [root for given in job["hostPaths"] for root in (given, os.path.realpath(given))]
        if not any(PurePosixPath(path).is_relative_to(root) for root in roots):
            known = ", ".join(job["hostPaths"]) or "none"
            raise Refused(f"{path} is not in a hostPath of this pod, which has {known}")
    try:
        with located_on_host(path) as (directory, name):
            check_changeable(directory, name, path)
            records.send("changed", files=chown_tree(directory, name, path, owner))
    except FileError as error:
        if error.errno not in (errno.EPERM, errno.EACCES):
            raise
        records.send(
            "needsRoot",
            path=path,
            file=error.filename,
            owner=host_owner,
            node=job["node"],
            local=job["local"],
        )


VERBS = {"ls": _ls, "du": _du, "download": _download, "upload": _upload, "rm": _rm, "chown": _chown}


def _hide_copies(job: Record) -> None:
    masking.hide_copies([job["root"]] if "root" in job else job["hostPaths"])


def main() -> None:
    serve(VERBS, _hide_copies)
