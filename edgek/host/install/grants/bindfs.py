"""Maps ids with bindfs where the kernel cannot, as on mergerfs, NFS and SMB.

bindfs is a FUSE file system that runs as root, and ends when its last mount is gone. It is given a
source in which the kernel follows no link, so that nothing leads it out of the folder.

Source: bindfs(1).
"""

from __future__ import annotations

import contextlib
import grp
import os
import pwd
import tempfile
from collections.abc import Iterator
from pathlib import Path

from edgek.host.install import packages
from edgek.host.install.grants import idmap
from edgek.host.install.grants.idmap import Extent, opened
from edgek.host.install.system import InstallError, run
from edgek.host.mounts.folders import VIEWS

PACKAGE = packages.Package("bindfs", "bindfs", ("bindfs",))
START_S = 30
# bindfs knows no ranges, and takes seconds to read a list of all 65536 ids.
_USUAL_IDS = (*range(10100), *range(65500, 65536))


def is_installed() -> bool:
    return packages.locate(PACKAGE) is not None


def check(directory: Path) -> None:
    """Raise InstallError if root cannot make files there for the directory's owner."""
    try:
        owner = directory.stat().st_uid
        with tempfile.NamedTemporaryFile(dir=directory, prefix=".edgek-") as trial:
            if owner not in (0, os.fstat(trial.fileno()).st_uid):
                os.fchown(trial.fileno(), owner, -1)
    except PermissionError as error:
        raise InstallError(
            f"The file system of {directory} cannot map ids, and does not let root write in the "
            f"name of its users ({error.strerror}). On an NFS server, export it with "
            f"no_root_squash, or with all_squash and the owner's anonuid and anongid. Give a FUSE "
            f"mount the option allow_other."
        ) from error
    except OSError:
        pass  # It is read-only or full, which it is for Docker too.


@contextlib.contextmanager
def clone(directory: int, label: str, uids: list[Extent], gids: list[Extent]) -> Iterator[int]:
    """Yield a mount of the directory with mapped ids that is not yet attached. `label` becomes the
    last part of its source. Raises InstallError or OSError."""
    program = packages.locate(PACKAGE)
    if program is None:
        raise InstallError(f"bindfs is missing. Run: {packages.install_command([PACKAGE])}")
    with _stage() as stage:
        source, target = stage / label, stage / "mapped"
        source.mkdir()
        target.mkdir()
        _write_map(stage / "uids", uids, {user.pw_uid for user in pwd.getpwall()})
        _write_map(stage / "gids", gids, {group.gr_gid for group in grp.getgrall()})
        with idmap.private_clone(directory, follows_links=False) as tree, opened(source) as place:
            idmap.attach(tree, place)
        maps = (f"--map-passwd={stage}/uids", f"--map-group={stage}/gids")
        # Whoever can set an extended attribute of mergerfs can add any directory to its pool.
        options = ["--multithreaded", "--xattr-none"]
        if "version 2." in run(program, "--fuse-version", check=False).stdout:
            options += ["-o", "big_writes"]  # Otherwise it writes 4 KiB at a time.
        run("timeout", "--signal=KILL", str(START_S), program, *maps, *options, source, target)
        with opened(target) as mapped, idmap.private_clone(mapped) as tree:
            yield tree


@contextlib.contextmanager
def _stage() -> Iterator[Path]:
    """Yield a private directory for mounts. Nothing in those mounts is removed with it."""
    stage = Path(tempfile.mkdtemp(dir=VIEWS))
    try:
        yield stage
    finally:
        for name in os.listdir(stage):
            run("umount", "--no-canonicalize", "--lazy", stage / name, check=False)
            with contextlib.suppress(NotADirectoryError):
                (stage / name).rmdir()
            (stage / name).unlink(missing_ok=True)
        stage.rmdir()


def _write_map(file: Path, extents: list[Extent], of_host: set[int]) -> None:
    """Write lines as in /etc/passwd, whose names are the ids that the mount shows."""
    lines = (
        f"{shown + id - first}:x:{id}:\n"
        for id in sorted({*_USUAL_IDS, *of_host})
        for first, shown, count in extents
        if first <= id < first + count
    )
    file.write_text("".join(lines))
