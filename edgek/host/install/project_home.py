"""Root's part of a project's new home on this host: its folder, its files, and what to grant.

`survey` only reads. `write` follows no link and replaces no file, because a pod may be able to
write in the folder. `procedures/homes/home.py` calls both, here or through `edgek host home`.
"""

from __future__ import annotations

import errno
import itertools
import os
import pwd
import stat
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path, PurePosixPath
from typing import NamedTuple, TypedDict

from edgek.api.answers.failovers import Examined
from edgek.api.grant import Grant
from edgek.host.install import record
from edgek.host.install.grants import folder as folder_grant
from edgek.host.install.grants import folder_files, ledger
from edgek.host.install.grants.idmap import opened
from edgek.host.install.grants.refusals import why_not_granted
from edgek.host.install.grants.text import plain
from edgek.host.install.system import USER, InstallError, has_systemd
from edgek.host.mounts.folders import FOLDER, SNAPSHOTS, Folders, is_personal

ASIDE = ".before-edgek"  # ends the name of a file that was in the way
SURVEY_S = 10.0  # for each data folder
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_COPIES = Path(
    ".edgek/copies"
)  # in a directory of volumes: see `storage/worker/transfer/stored.py`
_FOR_DISKS = tuple(map(Path, ("/mnt", "/media", "/run/media")))
_OF_THE_SYSTEM = ("/", "/home", "/var")


class HomeRequest(NamedTuple):
    """What a project wants of this host."""

    path: str
    files: Mapping[str, bytes]  # by their paths in the folder
    data: Sequence[str] = ()  # its data folders, relative to `path` if they are inside
    used: Sequence[str] = ()  # the other host paths that it mounts, likewise
    former_disk: str = ""  # the mount point that held `path` on the project's former host
    is_trusted: bool = True  # An administrator has made the files.
    former_path: str = ""  # the folder that `project_rename.py` renames
    owner: str = ""  # the login that owned the folder and the files at the last apply


class FolderGrant(TypedDict):
    path: str
    close: str  # a folder that must be closed to other users first, or ""
    risk: str  # what the person accepts with the grant, or ""


class Survey(TypedDict):
    path: str  # without links
    firstMissing: str  # the highest folder that `write` creates, or ""
    owner: str
    files: dict[str, str]  # whether each is "new", the "same" or "differs"
    freeBytes: int
    changedAt: dict[str, float | None]  # by data folder, when its newest file was written
    leadsTo: dict[str, str]  # by data folder, its path without links
    absent: list[str]
    givesGrants: bool
    granted: dict[str, dict[str, str]]  # the options of each grant
    folderGrants: list[FolderGrant]  # those that are lacking


class _Owner(NamedTuple):
    uid: int
    gid: int


def gives_grants() -> bool:
    """Return whether edgek is installed on this host with systemd, which folder grants need."""
    return has_systemd() and record.FILE.parent.is_dir()


def survey(request: HomeRequest) -> Survey:
    """Say what `write` would do, and which grants are lacking. Raises InstallError or OSError."""
    path = _checked_path(request)
    nearest = _nearest(path)
    states = {name: _state(path, name, content) for name, content in request.files.items()}
    if not os.access(nearest, os.W_OK) and {*states.values()} - {"same"}:
        raise InstallError(f"{nearest} cannot be written. Name another path, or use sudo.")
    space = os.statvfs(nearest)
    granted = [e.grant for e in ledger.recorded() if not e.pending] if gives_grants() else []
    grants = _folder_grants(path, request, granted) if gives_grants() else []
    return {
        "path": str(path),
        "firstMissing": "" if nearest == path else str(Path(*path.parts[: len(nearest.parts) + 1])),
        "owner": _name_of(_owner_of_files(nearest, request).uid),
        "files": states,
        "freeBytes": space.f_bavail * space.f_frsize,
        "changedAt": {name: _contents(path / name)[0] for name in request.data},
        "leadsTo": {str(path / name): os.path.realpath(path / name) for name in request.data},
        "absent": [name for name in request.used if not os.path.exists(path / name)],
        "givesGrants": gives_grants(),
        "granted": {str(grant): dict(grant.options) for grant in granted},
        "folderGrants": grants,
    }


def write(request: HomeRequest) -> dict[str, str]:
    """Make the folder and its files. Return the new name of each file that was in the way.

    Raises InstallError or OSError. It can be repeated after an interruption."""
    path = _checked_path(request)
    if str(path) != request.path:
        raise InstallError(f"{request.path} now leads to {path}. Run the command again.")
    owner = _owner_of_files(_nearest(path), request)
    usual_mode = 0o755 if gives_grants() else 0o775
    kept = {}
    with (
        parent_of(path, owner.gid) as above,
        _entered(above, [path.name], owner, usual_mode) as top,
    ):
        for name, content in sorted(request.files.items()):
            file = PurePosixPath(name)
            if _state(path, name, content) != "same":
                with _entered(top, file.parts[:-1], owner, usual_mode) as directory:
                    aside = _put(directory, file.name, content, owner, usual_mode & 0o660)
                if aside:
                    kept[name] = str(file.with_name(aside))
        of_folder = _Owner(os.fstat(top).st_uid, os.fstat(top).st_gid) if gives_grants() else owner
        for between in _above_data(path, request.data):
            # What lies behind a link or a closed directory is left to the agent.
            with (
                suppress(NotADirectoryError, PermissionError),
                _entered(top, between.parts, of_folder, usual_mode),
            ):
                pass
    return kept


def _above_data(path: Path, data: Sequence[str]) -> Iterator[Path]:
    """Yield the directories between a folder and its data, relative to it. No copy has their
    owner, and the agent would make them as root."""
    folders = {Path(os.path.normpath(path / name)) for name in data}
    for folder in sorted(folders):
        is_between = path in folder.parent.parents and folders.isdisjoint(folder.parents)
        if is_between and folder_grant.is_mounted(Path(folder_grant.disk_of(folder))):
            yield folder.parent.relative_to(path)


@contextmanager
def parent_of(path: Path, gid: int | None = None) -> Iterator[int]:
    """Yield the directory above a folder. A missing one is made and closed, which keeps edgek from
    the folder's setuid files. The group `gid` can pass through it."""
    owner, mode = _owner(_nearest(path)), 0o750 if gives_grants() else 0o775
    owner = owner if gid is None else owner._replace(gid=gid)
    with opened("/", _DIRECTORY) as root, _entered(root, path.parts[1:-1], owner, mode) as above:
        yield above


def examine(paths: Sequence[str]) -> dict[str, Examined]:
    """Say which of a dead host's data paths have files here, as when its data disk has survived."""
    return {path: _examined(Path(path)) for path in paths}


def _examined(path: Path) -> Examined:
    changed_at, size_bytes = _contents(path)
    return {
        "changedAt": changed_at,
        "foundBytes": size_bytes,
        "isKnownDisk": any(copies.parent.exists() for copies in _copy_directories(path)),
        "snapshots": sorted(copy.name for copy in copies_beside(path)),
    }


def copies_beside(path: Path) -> list[Path]:
    """Return the snapshots and other copies that an installation has kept on a volume's disk."""
    return [copy for copies in _copy_directories(path) for copy in copies.glob("*")]


def _copy_directories(path: Path) -> tuple[Path, Path]:
    """Return that of a folder's disk, and that of an ordinary volume's class."""
    point = Path(folder_grant.disk_of(path))  # It may be a granted folder, mounted on itself.
    return Path(folder_grant.disk_of(point), SNAPSHOTS, _COPIES), path.parent / _COPIES


def set_aside(paths: Sequence[str]) -> dict[str, str]:
    """Rename data folders that are in the way, and return their new paths. Raises OSError."""
    renamed = {}
    for path in (Path(each) for each in sorted(paths) if os.path.lexists(each)):
        if folder_grant.is_mounted(path):
            raise InstallError(f"{path} is a mount point. Move its files away, and try again.")
        with opened("/", _DIRECTORY) as root, _entered(root, path.parts[1:-1]) as directory:
            renamed[str(path)] = str(path.with_name(_rename_aside(directory, path.name)))
            os.fsync(directory)
    return renamed


def _checked_path(request: HomeRequest) -> Path:
    """Return the folder's path without links. Raises InstallError if it cannot be a home."""
    if not os.path.isabs(request.path):
        raise InstallError(f"{request.path} is not an absolute path.")
    path = Path(plain(os.path.realpath(request.path)))
    reason = why_not_granted(path) if gives_grants() else ""
    if reason:
        raise InstallError(f"{path} {reason}. Name a folder that holds only your own data.")
    if not _nearest(path).is_dir():
        raise InstallError(f"{_nearest(path)} is not a folder. Name another path.")
    if not request.is_trusted:
        folder_grant.refuse_home(path)
    for name in request.files:
        if {"", ".", ".."} & {*name.split("/")}:
            raise InstallError(f"{name!r} is not inside the project's folder.")
    refuse_missing_disk(path, request.former_disk)
    if not request.is_trusted:
        _refuse_other_files(path, request)
    return path


def _refuse_other_files(path: Path, request: HomeRequest) -> None:
    """Refuse to write an editor's files into a folder that has any but them and the project's data.

    Even a new file, such as compose.override.yaml, changes what the files beside it mean."""
    states = {name: _state(path, plain(name), content) for name, content in request.files.items()}
    if {*states.values()} <= {"same"}:
        return
    own = [path / name for name in request.data]
    own += (path / name for name, state in states.items() if state == "same")
    own += ((path / name).with_name(_draft_of(Path(name).name)) for name in states)
    for directory, _, names in os.walk(path):
        for file in (Path(directory, name) for name in names):
            if not any(map(file.is_relative_to, own)):
                raise InstallError(
                    f"{path} holds other files, and the project's were not applied by an "
                    f"administrator. Name a new folder."
                )
    if "differs" in states.values():
        raise InstallError(f"A link or a folder is in the way in {path}. Name a new folder.")


def refuse_missing_disk(path: Path, former_disk: str) -> None:
    """Refuse a path that is meant to be on a disk which is not mounted.

    A fresh system has no line in /etc/fstab for its data disk. So the former host's mount point,
    and a missing or empty directory where disks are usually mounted, count too."""
    disk = Path(folder_grant.disk_of(path))
    if not folder_grant.is_mounted(disk):
        raise InstallError(f"{path} is on {disk}, which is not mounted. Mount it.")
    if path.exists() and path not in (Path(former_disk), *(top / path.name for top in _FOR_DISKS)):
        return
    suspects = [d for d in (path, *path.parents) if d.parent in _FOR_DISKS]
    if former_disk not in ("", *_OF_THE_SYSTEM) and path.is_relative_to(former_disk):
        suspects.insert(0, Path(former_disk))
    for point in suspects:
        is_unused = not point.exists() or not any(point.iterdir())
        if disk in point.parents and str(disk) in _OF_THE_SYSTEM and is_unused:
            raise InstallError(
                f"No disk is mounted at {point}, so {path} would be on the system's disk. Mount "
                f"the disk and add it to /etc/fstab. To use the system's disk, create the "
                f"folder first."
            )


def _nearest(path: Path) -> Path:
    return next(each for each in (path, *path.parents) if each.exists())


def _owner(nearest: Path) -> _Owner:
    """Return who gets new files: the login that owns their place, or else the one that ran sudo.

    Without grants, pods can use only a folder of the user edgek."""
    if os.geteuid() != 0:
        return _Owner(os.geteuid(), os.getegid())
    if not gives_grants():
        with suppress(KeyError):
            agent = pwd.getpwnam(USER)
            return _Owner(agent.pw_uid, agent.pw_gid)
    elif folder_grant.is_persons(nearest):
        return _Owner(nearest.stat().st_uid, nearest.stat().st_gid)
    return _Owner(int(os.environ.get("SUDO_UID") or 0), int(os.environ.get("SUDO_GID") or 0))


def _owner_of_files(nearest: Path, request: HomeRequest) -> _Owner:
    """Return who gets the folder and its files. In root's place, that is their former owner, if an
    administrator has recorded one and this host has a person's login of that name."""
    usual = _owner(nearest)
    if usual.uid == 0 and request.is_trusted:
        with suppress(KeyError):
            login = pwd.getpwnam(request.owner)
            if folder_grant.is_person(login.pw_uid):
                return _Owner(login.pw_uid, login.pw_gid)
    return usual


def _name_of(uid: int) -> str:
    with suppress(KeyError):
        return pwd.getpwuid(uid).pw_name
    return f"uid {uid}"


def _state(folder: Path, name: str, content: bytes) -> str:
    """Return whether a file is "new", the "same" or "differs". Raises InstallError."""
    file = folder / name
    try:
        with opened("/", _DIRECTORY) as root, _entered(root, file.parts[1:-1]) as directory:
            if not stat.S_ISREG(os.lstat(file.name, dir_fd=directory).st_mode):
                return "differs"
            flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
            with open(os.open(file.name, flags, dir_fd=directory), "rb") as stream:
                return "same" if stream.read(len(content) + 1) == content else "differs"
    except FileNotFoundError:
        return "new"
    except OSError as error:
        if error.errno not in (errno.ELOOP, errno.ENOTDIR):
            raise
        raise InstallError(f"A link or a file is in the way of {file}. Move it away.") from None


@contextmanager
def _entered(
    start: int, names: Sequence[str], owner: _Owner | None = None, mode: int = 0
) -> Iterator[int]:
    """Yield a directory below another. With an `owner`, missing ones are made."""
    with ExitStack() as stack:
        directory = start
        for name in names:
            if owner and not os.access(name, os.F_OK, dir_fd=directory, follow_symlinks=False):
                _make_directory(directory, name, owner, mode)
            directory = stack.enter_context(opened(name, _DIRECTORY, directory))
        yield directory


def _make_directory(parent: int, name: str, owner: _Owner, mode: int) -> None:
    """Make a directory that has its owner and mode as soon as it has its name."""
    draft = _draft_of(name)
    with suppress(FileNotFoundError):
        os.rmdir(draft, dir_fd=parent)
    os.mkdir(draft, 0o700, dir_fd=parent)
    with opened(draft, _DIRECTORY, parent) as made:
        if os.listdir(made):
            raise InstallError(f"Another program has replaced {draft}. Run the command again.")
        os.fchown(made, *owner)
        os.fchmod(made, mode)
    os.rename(draft, name, src_dir_fd=parent, dst_dir_fd=parent)
    os.fsync(parent)


def _put(directory: int, name: str, content: bytes, owner: _Owner, mode: int) -> str:
    """Write a file durably. Return the new name of what had its name, or ""."""
    draft = _draft_of(name)
    with suppress(FileNotFoundError):
        os.unlink(draft, dir_fd=directory)
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    with open(os.open(draft, flags, 0o600, dir_fd=directory), "wb") as stream:
        stream.write(content)
        stream.flush()
        os.fchown(stream.fileno(), *owner)
        os.fchmod(stream.fileno(), mode)
        os.fsync(stream.fileno())
    aside = _rename_aside(directory, name) if name in os.listdir(directory) else ""
    os.rename(draft, name, src_dir_fd=directory, dst_dir_fd=directory)
    os.fsync(directory)
    return aside


def _rename_aside(directory: int, name: str) -> str:
    """Give an entry of a directory a name that nothing has, and return that."""
    present = os.listdir(directory)
    numbered = (f"{name}{ASIDE}-{number}" for number in itertools.count(2))
    aside = next(n for n in itertools.chain([name + ASIDE], numbered) if n not in present)
    os.rename(name, aside, src_dir_fd=directory, dst_dir_fd=directory)
    return aside


def _draft_of(name: str) -> str:
    return f".{name[:50]}.edgek-new"


def _contents(path: Path) -> tuple[float | None, int | None]:
    """Return when the newest file at or below a path was written, if there is one, and their size.

    In a very large folder, the true time may be later, and the size is None."""
    newest, size_bytes = None, 0
    try:
        for _, found in folder_files.survey(path, time.monotonic() + SURVEY_S):
            size_bytes += found.st_blocks * 512
            if not stat.S_ISDIR(found.st_mode):
                newest = max(newest or 0.0, found.st_mtime)
    except FileNotFoundError, NotADirectoryError, PermissionError, TimeoutError:
        return newest, None
    except OSError as error:
        if error.errno != errno.ENAMETOOLONG:
            raise
        return newest, None
    return newest, size_bytes


def _folder_grants(path: Path, request: HomeRequest, granted: list[Grant]) -> list[FolderGrant]:
    """Return the folders to grant. One grant serves the whole project, unless that is a home."""
    data = [path / name for name in request.data]
    used = [path / name for name in request.used]
    inside = [each for each in (*data, *used) if each.is_relative_to(path)]
    own = (folder_grant.disk_of(path), str(path))  # A grant's mount follows a renamed parent.
    is_one = is_personal(path) and all(folder_grant.disk_of(each) in own for each in inside)
    wanted = {path} if inside and is_one else set()
    wanted.update(each for each in data if not (is_one and each in inside))
    held = [Path(grant.name) for grant in granted if grant.type == FOLDER]
    for each in used:  # Others may use such a folder, so no grant of theirs is replaced.
        is_free = not any(each.is_relative_to(it) or it.is_relative_to(each) for it in held)
        if each.is_dir() and is_personal(each) and is_free and not why_not_granted(each.resolve()):
            wanted.add(each)
    tops = sorted(each for each in wanted if wanted.isdisjoint(each.parents))
    lacking = (top for top in tops if not Folders(granted).keeps_owners(top.resolve()))
    return [_folder_grant(top.parent if top.is_file() else top, path, granted) for top in lacking]


def _folder_grant(top: Path, home: Path, granted: list[Grant]) -> FolderGrant:
    """Check one grant, and say what its setuid files call for. Raises InstallError."""
    folder = folder_grant.describe_keeping(top, granted)
    if Folders(granted).holding(folder.path):
        raise InstallError(
            f"{top} is in {folder.path}, whose containers act as a login. Name another path, or "
            f"keep the owners there: {folder.command()}"
        )
    refuse_missing_disk(folder.path, "")
    found: FolderGrant = {"path": str(folder.path), "close": "", "risk": ""}
    try:
        folder_grant.TYPE.check(folder.grant(), granted)
    except folder_grant.Exposed as exposed:
        will_be_closed = folder.path.is_relative_to(home) and not home.parent.exists()
        if exposed.closable and not will_be_closed:
            found["close"] = str(exposed.closable)
        elif not will_be_closed:
            found["risk"] = str(exposed)
    return found
