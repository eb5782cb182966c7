"""Writes volumes out as plain folders, whose files have the owners that containers saw."""

from __future__ import annotations

import os
import pwd
import shutil
import stat
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from edgek.host.install.grants.folder import subordinate_ids
from edgek.host.install.grants.views import opened_exactly
from edgek.host.install.system import RUN, STATE, USER, VENV, InstallError, run
from edgek.host.runtime.ids import IdMap
from edgek.util import atomic
from edgek.util.humanize import binary_size


class Export(NamedTuple):
    target: Path  # a new folder, without links in its path
    volumes: Mapping[str, Path]  # by the name of each copy


def check(export: Export) -> None:
    """Raise InstallError if the copies cannot be made. Call it before anything stops."""
    target = export.target
    problem = ""
    if os.path.lexists(target):
        problem = f"{target} exists already"
    elif not target.parent.is_dir():
        problem = f"There is no folder {target.parent}"
    for own in (STATE, RUN, VENV.parent, *export.volumes.values()):
        if target.is_relative_to(own.resolve()):
            problem = f"{target} is inside edgek's own {own}"
    if problem:
        raise InstallError(f"{problem}. Nothing was removed. Name another folder for the volumes.")
    for name, source in export.volumes.items():
        if not source.is_dir():
            raise InstallError(
                f"{source} of {name} is missing. Nothing was removed. Mount its disk."
            )
    sizes = run("du", "-scB1", "--", *export.volumes.values(), check=False).stdout
    needed = int(sizes.splitlines()[-1].split()[0])
    if needed > shutil.disk_usage(target.parent).free:
        raise InstallError(
            f"{target.parent} has no room for the {binary_size(needed)} of the volumes. "
            "Nothing was removed. Name a folder on another disk."
        )


def write(export: Export, report: Callable[[str], None]) -> None:
    """Copy the volumes of stopped pods. The target appears only when all are safely on its disk.

    Only root can enter it, since a container's ids may be those of any login. Raises InstallError.
    """
    target = export.target
    try:
        with (
            opened_exactly(target.parent),  # A pod may have made a link before it stopped.
            tempfile.TemporaryDirectory(".unfinished", f"{target.name}.", target.parent) as draft,
        ):
            for name, source in export.volumes.items():
                report(f"Writing {target / name}")
                run("cp", "-aT", "--reflink=auto", "--", source.resolve(), Path(draft, name))
                _give_owners(Path(draft, name))
            run("sync", "-f", draft)
            os.rename(draft, target)
        atomic.sync_directory(target.parent)
    except (InstallError, OSError) as error:
        raise InstallError(
            f"The volumes were not written to {target}: {error}\n"
            "edgek is stopped, and nothing was removed. To start it again, run: sudo edgek install"
        ) from error


def _give_owners(top: Path) -> None:
    """Change each file's ids to those inside containers. The kernel then clears its setuid bit."""
    agent = pwd.getpwnam(USER)
    users = _id_map("uid", agent.pw_uid)
    groups = _id_map("gid", agent.pw_gid)
    linked = set()
    for path in _tree(top):
        status = path.lstat()
        if status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode):
            if status.st_ino in linked:  # Its new id may be edgek's own, which would become root.
                continue
            linked.add(status.st_ino)
        uid = users.inside(status.st_uid)
        gid = groups.inside(status.st_gid)
        os.lchown(path, -1 if uid is None else uid, -1 if gid is None else gid)


def _tree(top: Path) -> Iterator[Path]:
    left = [top]
    while left:
        path = left.pop()
        yield path
        if stat.S_ISDIR(path.lstat().st_mode):
            left += path.iterdir()


def _id_map(kind: str, own: int) -> IdMap:
    ranges = []
    inside = 0
    for first, count in ((own, 1), *subordinate_ids(kind)):
        ranges.append((inside, first, count))
        inside += count
    return IdMap(tuple(ranges))
