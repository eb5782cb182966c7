"""A path in a container, which `edgek cp` and `edgek compose cp` copy to or from."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from edgek.cli.volumes.places import session
from edgek.client.routes.volumes import FilesAddress
from edgek.procedures.hosts import local_files
from edgek.storage.files.owners import Owner
from edgek.storage.files.receiving import Receiver
from edgek.storage.files.records import Record, Records
from edgek.storage.files.sending import send_tree
from edgek.storage.trees.by_descriptor import opened
from edgek.storage.trees.errors import Refused


class ContainerPath:
    """The path of a pod's place. With `follow`, a symbolic link at its end is followed.

    Every method raises Failure."""

    def __init__(self, place: FilesAddress) -> None:
        self._place = place
        with session("stat", place) as records:
            self.is_folder: bool = records.receive()["isDirectory"]

    @contextmanager
    def upload(self, name: str, *, follow: bool, keeps: Sequence[str]) -> Iterator[Records]:
        """Yield where to send one tree. In a folder it gets `name`, or is merged if that is empty.
        `keeps` names what the files keep: "mode", and perhaps "specialBits" or "owner"."""
        with session("upload", self._place, name=name, follow=follow, keeps=keeps) as records:
            yield records
            records.flush()
            records.receive()

    def download(self, *, follow: bool, may_skip: bool = False) -> AbstractContextManager[Records]:
        """Yield the records of the tree. Without `may_skip`, a path that is a special file is
        refused."""
        return session("download", self._place, follow=follow, maySkip=may_skip)


def send(records: Records, source: Path, *, as_tar: bool = False) -> None:
    """Send a local file, link or folder. With `as_tar`, hard links and the setuid, setgid and
    sticky bits are sent too, and a `source` that is a special file is skipped."""
    name = source.name or "."
    linked: dict[tuple[int, int], str] | None = {} if as_tar else None
    with opened(str(source.parent), os.O_PATH) as directory:
        send_tree(records, directory, name, str(source), may_skip=as_tar, linked=linked)


def receive(records: Records, target: Path) -> None:
    """Write a tree as the local path `target`, which may be a link or a device.

    Raises Failure, Refused or OSError."""
    is_link_to_file = target.is_symlink() and not target.is_dir()
    if os.geteuid() == 0 and is_link_to_file and not str(target).startswith(("/dev/", "/proc/")):
        raise local_files.refusal(target, target.readlink())  # An older copy may have left it.
    if target.is_char_device() or target.is_fifo() or target == Path("/dev/stdout"):
        if records.receive()["op"] != "file":
            raise Refused(f"only a file can be written to {target}")
        with local_files.overwrite(target) as file:
            file.writelines(records.receive_data())
        return
    umask = os.umask(0o077)
    os.umask(umask)
    with local_files.located(target) as (directory, name):
        receiver = _WithModes(records, in_volume=False, umask=umask)
        receiver.receive(directory, name, str(target), "")


class _WithModes(Receiver):
    """Gives each file the mode that it has in the container, and keeps folders writable."""

    def _attributes(
        self, record: Record, parent: os.stat_result, old: os.stat_result | None
    ) -> tuple[Owner, int]:
        owner, mode = super()._attributes(record, parent, old)
        return owner, mode | 0o700 if record["op"] == "directory" else record["mode"] & 0o777
