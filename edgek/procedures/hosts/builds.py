"""Finds the single file of edgek for a host's architecture, and installs it there.

Root runs that file, so the current folder is not searched. A file beside the running or named one
is taken only if no other user and no pod can write it.
"""

from __future__ import annotations

import hashlib
import os
import re
import shlex
import stat
import sys
from pathlib import Path

from edgek import __version__
from edgek.client.failure import Failure
from edgek.host.facts import grant_file
from edgek.host.install import record
from edgek.host.install.system import VENV
from edgek.procedures.hosts.older_members import number
from edgek.procedures.hosts.ssh import Host, step

# One line, because not every login shell can quote a line break.
_INSTALL = (
    "d=$(mktemp -d /var/tmp/edgek.XXXXXX) || exit; trap 'rm -rf $d' EXIT; trap 'exit 1' HUP INT "
    'TERM PIPE; cat > $d/edgek || exit; echo "$0  $d/edgek" | sha256sum -c --status || '
    '{ echo The copy is damaged.; exit 1; }; sh $d/edgek install "$@"'
)


def _header(file: Path) -> tuple[str, str]:
    """Its version and architecture, which are empty for any other file."""
    with file.open("rb") as stream:
        text = stream.read(4096).decode(errors="replace")
    found = dict(re.findall(r"^(version|arch)=(\S+)$", text, re.MULTILINE))
    return found.get("version", ""), found.get("arch", "")


def _trusted_users() -> set[int]:
    return {0, os.geteuid(), int(os.environ.get("SUDO_UID") or 0)}


def _is_strangers(file: Path) -> bool:
    """Return whether another user has left the file in a folder that is open to all, like /tmp."""
    is_public = bool(file.parent.stat().st_mode & stat.S_IWOTH)
    return is_public and file.lstat().st_uid not in _trusted_users()


def _builds_in(folder: Path) -> list[Path]:
    """Return the files in a folder that are named like builds. Raises Failure for a stranger's."""
    files = sorted(file for file in folder.glob("edgek-*-a??64") if file.is_file())
    for file in filter(_is_strangers, files):
        raise Failure(
            f"every user can write to {folder}, and {file.name!r} belongs to another one",
            "name the file that you trust with --file, or copy your builds to a folder of your own",
        )
    return files


def _others_can_write(file: Path) -> bool:
    """Return whether another user or a pod could have put this file there, or can replace it."""
    trusted = _trusted_users()
    for path in (file, *file.parents):
        found = path.lstat()
        is_sticky = stat.S_ISDIR(found.st_mode) and found.st_mode & stat.S_ISVTX
        is_open = found.st_mode & (stat.S_IWGRP | stat.S_IWOTH) and not is_sticky
        if found.st_uid not in trusted or is_open or stat.S_ISLNK(found.st_mode):
            return True
    try:
        grants = [entry.grant for entry in grant_file.read(record.FILE.with_name("grants.json"))]
    except OSError, ValueError:
        return True
    # In a granted folder, pods write as its owner or as root.
    return any(grant.type == "folder" and file.is_relative_to(grant.name) for grant in grants)


class Builds:
    """The files of one version: the running one, that of `given`, or the newest in that folder.

    Root runs them. So a file is part of this program, or the person has named it or its folder, or
    it lies beside a named file where nobody else can write.
    """

    def __init__(self, given: Path | None, *, despite_selinux: bool = False) -> None:
        self._despite_selinux = despite_selinux
        self.version = __version__
        self._folders = [Path(sys.prefix, "share"), VENV / "share"]
        named = given or sys._xoptions.get("edgek_file")  # The running file's header sets that.
        self._beside = [Path(named).parent.resolve()] if named and not Path(named).is_dir() else []
        self._given: dict[tuple[str, str], Path] = {}
        self._searched = [given] if given and given.is_dir() else []
        if given:
            self._folders = []
            files = _builds_in(given) if given.is_dir() else [given]
            self._given = {head: file for file in files if all(head := _header(file))}
            if not self._given:
                raise Failure(f"{given} is no file edgek-VERSION-ARCH, and no folder with one")
            self.version = max((version for version, _ in self._given), key=number)

    def find(self, host: Host) -> Path:
        wanted, name = (self.version, host.arch), f"edgek-{self.version}-{host.arch}"
        for file in (self._given.get(wanted), *(folder / name for folder in self._folders)):
            if file and file.is_file() and _header(file) == wanted:
                return file
        for file in (folder / name for folder in self._beside):
            if file.is_file() and _header(file) == wanted:
                if _others_can_write(file):
                    # Naming the folder would choose its newest build, whoever put that there.
                    raise Failure(
                        f"{host.name} needs {name}, but another user or a pod can write {file}",
                        "copy the builds to a folder that only you can write, and name that; or, "
                        f"if you trust this file, use: --file {shlex.quote(str(file))}",
                    )
                return file
        raise Failure(
            f"{host.name} needs {name}, which is not in "
            + " or ".join(dict.fromkeys(map(str, self._folders + self._searched + self._beside))),
            f"get it where you got edgek, or make it with `scripts/build {host.arch}` in edgek's "
            "source, which puts it into dist; then name it with --file, as in: --file dist",
        )

    def install(self, host: Host, *options: str) -> None:
        data = (file := self.find(host)).read_bytes()
        size = f"{len(data) / 1e6:.0f} MB"
        step(host.console, f"Copying {file} ({size}) to {host.name}, and installing it")
        if self._despite_selinux:
            options += ("--yes",)
        if not host.show(
            "sh", "-c", _INSTALL, hashlib.sha256(data).hexdigest(), *options, data=data
        ):
            message = f"the installation on {host.name} failed"
            raise Failure(message, "correct what it says above, and run the command again")
