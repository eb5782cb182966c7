"""The list of paths that the installation made. Removal touches only these.

A path is recorded before it is made, so the list is complete whenever an installation is
interrupted. The file belongs to root and lies outside the agent's state directory, because
whoever can write it decides what root deletes.
"""

from __future__ import annotations

import contextlib
import json
import os
from pathlib import Path

from edgek.host.install.system import InstallError, run
from edgek.util import atomic, mountinfo

FILE = Path("/var/lib/edgek-install/record.json")


class InstallRecord:
    """Paths are as the running host sees them; `root` is where that host's `/` is now."""

    def __init__(self, root: Path = Path("/")) -> None:
        self.root = root
        file = self.at(FILE)
        try:
            stored = json.loads(file.read_bytes())
        except FileNotFoundError:
            stored = {}
        except ValueError as error:
            raise InstallError(
                f"{file} is damaged ({error}). Delete it and run `edgek install` to write it again."
            ) from error
        # Files, links and whole trees.
        self.owned = [Path(path) for path in stored.get("owned", ())]
        # Directories that others may put files into. They are removed only when they are empty.
        self.directories = [Path(path) for path in stored.get("directories", ())]
        # True from the first change of the program until the services have been restarted.
        self.restart_needed: bool = stored.get("restartNeeded", False)

    def at(self, path: Path) -> Path:
        return self.root / path.relative_to("/")

    def save(self) -> None:
        stored = {
            "owned": [str(path) for path in self.owned],
            "directories": [str(path) for path in self.directories],
            "restartNeeded": self.restart_needed,
        }
        self.at(FILE).parent.mkdir(parents=True, exist_ok=True)
        atomic.write(self.at(FILE), json.dumps(stored, indent=1).encode(), mode=0o666)

    def own(self, path: Path) -> None:
        """Record a path as the installation's own, and make the directory that it goes into."""
        self.make_directory(path.parent)
        if path not in self.owned:
            self.owned.append(path)
            self.save()

    def disown(self, path: Path) -> None:
        """Leave a path to another owner."""
        if path in self.owned:
            self.owned.remove(path)
            self.save()

    def make_directory(self, path: Path) -> None:
        if self.at(path).is_dir():
            return
        self.make_directory(path.parent)
        if path not in self.directories:
            self.directories.append(path)
            self.save()
        self.at(path).mkdir()

    def link(self, path: Path, target: Path) -> bool:
        """Make a symbolic link, unless something else has that name. Return whether it is ours."""
        here = self.at(path)
        if os.path.lexists(here) and not (here.is_symlink() and here.readlink() == target):
            return False
        self.own(path)
        with contextlib.suppress(FileExistsError):
            here.symlink_to(target)
        return True

    def need_restart(self, needed: bool = True) -> None:
        if needed != self.restart_needed:
            self.restart_needed = needed
            self.save()

    def remove_all(self) -> None:
        """Remove what was recorded, and then the record."""
        for path in reversed(self.owned):
            remove(self.at(path))
            _sync_removal(self.at(path))
        remove(self.at(FILE))
        for path in (*sorted(self.directories, reverse=True), FILE.parent):
            with contextlib.suppress(OSError):
                self.at(path).rmdir()
        _sync_removal(self.at(FILE))


def _sync_removal(path: Path) -> None:
    """Keep a power cut from bringing a removed path back."""
    atomic.sync_directory(next(parent for parent in path.parents if parent.is_dir()))


def remove(path: Path) -> None:
    """Remove a file, a link or a tree. Never follow a link or enter another mount."""
    if path.is_symlink() or not path.is_dir():
        path.unlink(missing_ok=True)
        return
    refuse_mounts_below(path)
    if path.resolve() in _mount_points():  # A disk of its own: it is emptied and stays mounted.
        for entry in path.iterdir():
            remove(entry)
    else:
        run("rm", "-rf", "--", path)  # `shutil.rmtree` fails at the depth that a volume may have.


def refuse_mounts_below(path: Path) -> None:
    real = path.resolve()
    for mount in _mount_points():
        if real in mount.parents:
            raise InstallError(
                f"{mount} is mounted below {path}, and its files are not edgek's to delete. "
                f"Unmount it and run this command again."
            )


def _mount_points() -> list[Path]:
    return [entry.point for entry in mountinfo.entries()]
