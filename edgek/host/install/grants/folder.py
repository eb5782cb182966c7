"""The grant that shares a folder with pods, either as a login's or with the owners that it has.

One unit for each folder mounts its views (see `mounts/folders.py`), in a directory that only edgek
can enter. The agent asks for a reload of that unit when the host's mounts no longer match a view.

Through a view, a pod can make a setuid file of the login's, or of root's if the view keeps owners.
So the folder itself is mounted again with nosuid, and such bits are removed with the grant. That
mount does not hold against the user edgek on the host, so `_refuse_setuid` asks for more. It also
stops hard links, so it is left out if root accepts the risks that Docker has.
"""

from __future__ import annotations

import contextlib
import os
import pwd
import shlex
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from attrs import evolve

from edgek.api import share
from edgek.api.grant import Grant
from edgek.host.facts import grant_file
from edgek.host.install import record
from edgek.host.install.grants import (
    bindfs,
    folder_files,
    idmap,
    replica_directory,
    snapshot_directory,
    views,
)
from edgek.host.install.grants.base import Files, GrantType, file_name
from edgek.host.install.grants.idmap import Extent, opened
from edgek.host.install.grants.refusals import safe_folder, settings, why_not_granted
from edgek.host.install.grants.text import unit_name, unit_value, unit_word
from edgek.host.install.system import RUN, STATE, USER, VENV, InstallError, has_systemd, run
from edgek.host.mounts.folders import (
    FOLDER,
    HIDDEN_IDS,
    REFRESH,
    REPLICAS,
    SNAPSHOTS,
    VIEWS,
    Folder,
    Folders,
    command,
)
from edgek.host.mounts.table import Table
from edgek.util.mountinfo import MountEntry, entries, unescaped
from edgek.util.safe_text import shown

UID_MAX, USUAL_UID = 65535, 1000
SURVEY_S = 5.0
FSTAB = Path("/etc/fstab")
_UNIT = """\
# Made by `edgek host folder`.
[Unit]
Description=edgek: a folder that is shared with pods
# A missing disk must not delay the boot. The folder's pods wait for it.
DefaultDependencies=no
After=local-fs.target
RequiresMountsFor={disk}
{order}

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart={program} mount {path}
ExecReload={program} mount {path}
ExecStopPost={program} unmount {path}
# Running containers need bindfs until they end. It then ends by itself.
KillMode=process
OOMScoreAdjust=-900

[Install]
WantedBy=multi-user.target {wanted}
"""
_UNITS, _REFRESHER = Path("/etc/systemd/system"), "edgek-folders"
_REFRESHER_PATH = """\
# Made by `edgek host folder`.
[Unit]
Description=edgek: the agent's request to follow the mounts in granted folders

[Path]
PathExists={request}

[Install]
WantedBy=paths.target
"""
_REFRESHER_SERVICE = """\
# Made by `edgek host folder`.
[Unit]
Description=edgek: follow the mounts in granted folders
StartLimitIntervalSec=0

[Service]
Type=oneshot
# The request is in a directory of edgek's, so root neither reads nor removes it.
User={user}
ExecStart=/bin/rm -f {request}
ExecStart=+{program} refresh
"""


class Exposed(InstallError):
    """The user edgek could run the folder's setuid files, unless `closable` is closed."""

    def __init__(self, message: str, closable: Path | None) -> None:
        super().__init__(message)
        self.closable = closable


def describe_keeping(path: Path, recorded: Sequence[Grant]) -> Folder:
    """Return the grant that keeps owners. If one already holds the path, it is for that folder."""
    path = safe_folder(path)
    folder = Folders(recorded).holding(path)
    if folder is not None and folder.keeps_owners:
        return folder
    path = folder.path if folder else path
    return Folder(path, 0, (0,), (0,), disk_of(path), keeps_owners=True)


def describe(path: Path, user: str, uids: Sequence[int], recorded: Sequence[Grant]) -> Folder:
    """Return the grant that a command asks for. It adds to one that already holds the path."""
    path = safe_folder(path)
    folder = Folders(recorded).holding(path)
    if folder is not None and folder.keeps_owners:
        return folder
    if folder is None:
        nearest = next(each for each in (path, *path.parents) if each.exists())
        found, agent = nearest.stat(), _agent()
        owner = _login(user or (str(found.st_uid) if _is_login(found.st_uid) else ""), path, uids)
        group = next((each.pw_gid for each in pwd.getpwall() if each.pw_uid == owner), owner)
        groups = (g for g in (group, found.st_gid) if 0 < g <= UID_MAX and g != agent.pw_gid)
        first = owner if owner <= UID_MAX else USUAL_UID
        unique = tuple(dict.fromkeys(groups)) or (first,)
        folder = Folder(path, owner, unique, (first, 0), disk_of(path))
    elif user and _login(user, path) != folder.owner:
        raise InstallError(f"{folder.path} is shared for uid {folder.owner}. Revoke that first.")
    return evolve(folder, uids=tuple(dict.fromkeys((*folder.uids, *uids))))


def disk_of(path: Path) -> str:
    """Return the mount point that holds the path. One of /etc/fstab counts even while it is not
    mounted, or the folder would be made on the disk below it."""
    table = Table(entries())
    points = [m.point for m in table.entries if not _is_guard(m, path, table)]
    text = os.fsdecode(FSTAB.read_bytes()) if FSTAB.exists() else ""
    rows = (line.split() for line in text.splitlines() if not line.lstrip().startswith("#"))
    points += [Path(unescaped(row[1])) for row in rows if len(row) > 1]
    return str(max(filter(path.is_relative_to, points)))


def _login(user: str, path: Path, uids: Sequence[int] = ()) -> int:
    """If root runs the command itself, the files belong to the containers' uid on the host too."""
    name = user or os.environ.get("SUDO_UID", "0")
    name = str(uids[0]) if name == "0" and not user and uids else name
    with contextlib.suppress(KeyError):
        if _is_login(uid := int(name) if name.isdecimal() else pwd.getpwnam(name).pw_uid):
            return uid
    raise InstallError(
        f"Name the login that shares {path} with --user. It cannot be root or edgek. "
        f"Or let containers see the owners that it has: {command(path, keep_owners=True)}"
    )


def _is_login(uid: int) -> bool:
    theirs = any(first <= uid < first + count for first, count in subordinate_ids("uid"))
    return 0 < uid < HIDDEN_IDS and uid != _agent().pw_uid and not theirs


def _check(grant: Grant, recorded: Sequence[Grant]) -> None:
    folder = Folder.of(grant)
    path = folder.path
    if not has_systemd():
        raise InstallError("A folder grant needs systemd. Use setfacl: see `edgek help folders`.")
    refuse_home(path)
    for other in map(Folder.of, _replaced(grant, recorded)):
        if other.has_replicas and replica_directory.held(other):
            raise InstallError(
                f"{path} holds the granted folder {other.path}, which has replicas that pods would "
                f"then see. Revoke that first, and remove {other.path / REPLICAS}."
            )
        # The new grant must disarm what the pods of the old one still make.
        if other.disk != folder.disk and Path(other.disk) not in _disks_below(folder):
            raise InstallError(
                f"{path} holds the granted folder {other.path} of another disk, which its grant "
                f"would not cover. Name a folder that does not hold it."
            )
        if not folder.keeps_owners and other.owner != folder.owner:
            raise InstallError(
                f"{path} holds the granted folder {other.path}, which has another owner. Revoke "
                f"that first, or run: {command(path, keep_owners=True)}"
            )
    shares = Path(share.DIRECTORY)
    if path.is_relative_to(shares) or (shares.is_relative_to(path) and shares.exists()):
        raise InstallError(f"{shares} is for `edgek host share`. Name a folder outside it.")
    _refuse_missing_disk(folder)
    if (disk := disk_of(path)) != folder.disk:
        raise InstallError(f"{path} is on {disk} now. {folder.renewal()}")
    nearest = next(each for each in (path, *path.parents) if each.exists())
    if not nearest.is_dir():
        raise InstallError(f"{nearest} is not a folder. Name the folder that holds it.")
    _refuse_unmappable(folder, nearest)
    if folder.keeps_owners and not Folders(recorded).keeps_owners(path):
        _refuse_subordinate_owners(path)
    if not folder.trusts_edgek:
        for point in (Path(folder.disk), *_disks_below(folder)):
            _refuse_setuid(folder, point)


def _refuse_unmappable(folder: Folder, directory: Path) -> None:
    if _can_map(folder, directory):
        return
    if not folder.keeps_owners:
        raise InstallError(
            f"The file system of {folder.path} cannot map ids for a login. Let containers see the "
            f"owners that it has: {command(folder.path, keep_owners=True)}"
        )
    bindfs.check(directory)


def needing_bindfs(folder: Folder) -> list[Path]:
    """Return the folder and the mounts below it, as far as only bindfs can map their ids."""
    if not folder.keeps_owners:
        return []
    places = (folder.path, *_disks_below(folder))
    return [place for place in places if not _can_map(folder, place)]


def _can_map(folder: Folder, path: Path) -> bool:
    nearest = next(each for each in (path, *path.parents) if os.path.exists(each))
    try:
        return views.can_map(nearest, maps(folder, folder.uids[-1]))
    except OSError as error:
        raise InstallError(
            f"This host cannot map the ids of {path} ({error.strerror}). `edgek help folders` says "
            f"what that needs."
        ) from error


def _disks_below(folder: Folder) -> list[Path]:
    """Return the mount points below a folder that its grant can cover."""
    table = Table(entries())
    below = table.below(folder.path) if folder.keeps_owners else []
    return [mount.point for mount in below if _holds_data(mount, table)]


def _holds_data(mount: MountEntry, table: Table) -> bool:
    """Return whether a mount could be granted by each of its paths, unlike a bind mount of /etc."""
    same = (m for m in table.entries if m.device == mount.device and VIEWS not in m.point.parents)
    ways = [m.point / mount.root.relative_to(m.root) for m in same if _is_above(m, mount)]
    try:
        for way in ways:
            refuse_home(way)
    except InstallError:
        return False
    return not mount.is_virtual and not any(map(why_not_granted, ways))


def _is_above(mount: MountEntry, other: MountEntry) -> bool:
    return other.root.is_relative_to(mount.root)


def _covered(folder: Folder) -> list[Path]:
    """Return the folder and the mount points below it whose ids the grant maps now."""
    table = Table(entries())
    disk = table.disk(folder.path)
    covered, later = [], _disks_below(folder)
    if disk.point <= Path(folder.disk):
        covered.append(folder.path)
    elif _holds_data(disk, table):  # It was mounted on the folder after the grant.
        later.append(folder.path)
    for point in later:
        with contextlib.suppress(Exposed):
            if not folder.trusts_edgek:
                _refuse_setuid(folder, point)
            covered.append(point)
    return covered


def _replaced(grant: Grant, recorded: Sequence[Grant]) -> list[Grant]:
    """Return the grants inside the folder, and the one of the other kind for the folder itself."""
    new = Folder.of(grant)
    return [
        each
        for each in recorded
        if each.type == FOLDER
        and (old := Folder.of(each)).path.is_relative_to(new.path)
        and (old.path, old.keeps_owners) != (new.path, new.keeps_owners)
    ]


def _refuse_subordinate_owners(path: Path) -> None:
    """Pods that had no grant leave files with their ids on the host, which a view cannot map."""
    kinds, changes, example = {"": _whole("uid")[1:], ":": _whole("gid")[1:]}, set(), ""
    with contextlib.suppress(OSError):  # It is missing, or too large to look at all of it.
        for file, found in folder_files.survey(path, time.monotonic() + SURVEY_S):
            for mark, id in (("", found.st_uid), (":", found.st_gid)):
                for inside, first, count in kinds[mark]:
                    if first <= id < first + count:
                        changes.add(f"--from={mark}{id} {mark}{inside + id - first}")
                        example = example or file
    if changes:
        find = f"sudo find {shlex.quote(str(path))} -xdev {folder_files.SKIP_VOLUMES} -exec"
        commands = "".join(f"\n  {find} chown -h {each} {{}} +" for each in sorted(changes))
        raise InstallError(
            f"Pods have left files with ids that they could not use under this grant, such as "
            f"{shown(example)}. Stop those pods, give the files the owners that Docker would, and "
            f"try again:{commands}"
        )


def _refuse_setuid(folder: Folder, point: Path) -> None:
    """Refuse a folder whose setuid files edgek could run. The nosuid mount on the folder is absent
    while its unit is stopped, and from other mounts of the disk. edgek can also unmount it in an
    older namespace, and link a file out. So the whole disk must be nosuid, or each way to the
    folder must pass a directory that is closed to edgek. A view can open the folder itself.

    `point` is the mount point of the folder's disk, or of one below the folder."""
    table = entries()
    disk = next(mount for mount in reversed(table) if mount.point == point)
    gain = "become root, as under Docker" if folder.keeps_owners else "act as the login"
    if disk.type.startswith("fuse."):  # A pool's files are also on its disks, which are not known.
        raise Exposed(
            f"The files of {point} may also be on disks that allow setuid files, so a program that "
            f"escapes from a container could {gain}.",
            None,
        )
    mounts = [m for m in table if m.device == disk.device and VIEWS not in m.point.parents]
    if all("nosuid" in mount.options for mount in mounts):
        return
    agent = _agent()
    uids = [(agent.pw_uid, 1), *subordinate_ids("uid")]
    gids = [*((gid, 1) for gid in os.getgrouplist(USER, agent.pw_gid)), *subordinate_ids("gid")]
    on_disk = disk.root / max(folder.path, point).relative_to(point)
    ways = [m.point / on_disk.relative_to(m.root) for m in mounts if m.root in on_disk.parents]
    ways += [m.point for m in mounts if m.root.is_relative_to(on_disk)]

    def is_open(way: Path, closed: Path | None = None) -> bool:
        above = (d for d in way.parents if not d.is_relative_to(folder.path) and d.exists())
        return all(folder_files.may_enter(str(d), uids, gids, d != closed) for d in above)

    if way := next(filter(is_open, ways), None):
        # Closing a directory of root's, or a whole disk, would shut out logins and services.
        theirs = (d for d in folder.path.parents if d != disk.point and is_persons(d))
        raise Exposed(
            f"The user edgek can reach {way} on a disk that allows setuid files, so a program that "
            f"escapes from a container could {gain}.",
            next((d for d in theirs if not any(is_open(each, d) for each in ways)), None),
        )


def is_persons(directory: Path) -> bool:
    """Return whether a directory exists and belongs to a login."""
    return directory.exists() and is_person(directory.stat().st_uid)


def is_person(uid: int) -> bool:
    return uid >= USUAL_UID and _is_login(uid)


def close(folder: Folder, above: Path) -> None:
    with _open(evolve(folder, path=above)) as fd:
        os.fchmod(fd, os.fstat(fd).st_mode & 0o7770)


def refuse_home(path: Path) -> None:
    """Whoever writes to a home, its dot folders or its programs can act as its user."""
    logins = (
        each for each in pwd.getpwall() if each.pw_shell.endswith("sh") and each.pw_dir != "/"
    )
    homes = (*(Path(login.pw_dir) for login in logins), Path("/root"), *Path("/home").glob("*"))
    for home in (Path(os.path.realpath(each)) for each in homes):
        first = path.relative_to(home).parts[0] if home in path.parents else ""
        if home.is_relative_to(path) or first.startswith(".") or first == "bin":
            raise InstallError(
                f"With {path}, pods could act as the user of {home}. Name a folder that holds "
                f"only data, such as {home / 'shared'}, and move the files there."
            )


def prepare_snapshots(folder: Folder) -> str:
    """Make the directory for snapshots on the folder's disk, and return it. Return "" if edgek's
    state is on that disk anyway. Raises InstallError with the reason why there can be none.

    A disk that is read-only, has no owners or needs bindfs gets none, so the folder must move to
    another disk to have its snapshots beside it."""
    disk = Path(folder.disk)
    state = Path(settings().get("state_dir", STATE))
    if _device(disk) == _device(state.resolve()):
        return ""
    if disk == Path("/"):
        raise InstallError("it is on the system's disk. To change that, move it to another")
    if not _can_map(folder, folder.path):
        raise InstallError("its file system cannot map ids")
    if disk == folder.path:
        remedy = folder.snapshots_remedy()
        raise InstallError(f"the grant covers all of that disk. To change that, {remedy}")
    if any(disk.glob("*compose.y*ml")):
        raise InstallError(f"all of {disk} is a project. To change that, move it into a folder")
    agent = _agent()
    groups = [(gid, 1) for gid in os.getgrouplist(USER, agent.pw_gid)]
    for above in (disk, *disk.parents):
        if not folder_files.may_enter(str(above), [(agent.pw_uid, 1)], groups):
            raise InstallError(
                f"the user edgek cannot enter {above}. To change that, mount the disk below /mnt "
                f"with the mode 755, and grant the folder there"
            )
    uids = snapshot_directory.Ids(agent.pw_uid, *subordinate_ids("uid")[0])
    gids = snapshot_directory.Ids(agent.pw_gid, *subordinate_ids("gid")[0])
    try:
        snapshot_directory.prepare(disk, uids, gids)
    except OSError as error:
        raise InstallError(
            f"{disk / SNAPSHOTS.parent} cannot be made ({error.strerror}). When it can, "
            f"{folder.snapshots_remedy()}"
        ) from error
    return str(disk / SNAPSHOTS)


def _device(path: Path) -> str:
    """Return the number of the file system that holds a path without links."""
    above = [mount for mount in reversed(entries()) if path.is_relative_to(mount.point)]
    return max(above, key=lambda mount: mount.point).device


def uncovered(folder: Folder) -> list[Path]:
    """Return the mount points below a granted folder whose ids are not mapped."""
    table, view = Table(entries()), folder.view(0)
    unmapped = (mount for mount in table.below(view) if not mount.maps_ids)
    return [folder.path / mount.point.relative_to(view) for mount in unmapped]


def is_mounted(point: Path) -> bool:
    return any(mount.point == point for mount in entries())


def _refuse_missing_disk(folder: Folder) -> None:
    if not is_mounted(Path(folder.disk)):
        raise InstallError(f"{folder.path} is on {folder.disk}, which is not mounted. Mount it.")


def _apply(grant: Grant, files: Files) -> None:
    """The units come first. An upgrade must renew them even if a failed disk breaks the rest."""
    folder, agent, unit = Folder.of(grant), _agent(), f"{file_name(grant)}.service"
    program = f"{VENV}/bin/python -I -m edgek.host.install.grants.folder"
    is_new = not (file := _UNITS / unit).exists()
    disk = "" if folder.disk in ("/", "/home") else unit_name(Path(folder.disk), "mount")
    text = _UNIT.format(
        # Podman cannot unmount what was mounted before it made its namespace.
        order=f"PartOf={disk}" if disk else f"Before=user@{agent.pw_uid}.service",
        wanted=disk,
        disk=unit_word(folder.disk).replace("$$", "$"),
        program=program,
        path=unit_word(grant.name),
    )
    files.write(file, text)
    _install_refresher(files, program)
    files.directory(VIEWS, 0o750)
    os.chown(VIEWS, 0, agent.pw_gid)
    for uid in folder.uids:
        files.directory(folder.view(uid), 0)
    run("systemctl", "enable", unit)
    _refuse_missing_disk(folder)
    if is_new:
        share_files(folder, create=True)
    if folder.has_replicas:
        make_replica_directory(folder)
    if run("systemctl", "reload-or-restart", unit, check=False).returncode:
        log = run("journalctl", "-u", unit, "-n", "5", "-o", "cat", check=False).stdout
        raise InstallError(f"{unit} failed:\n{log.rstrip()}")


def make_replica_directory(folder: Folder) -> None:
    _refuse_missing_disk(folder)
    with _open(folder) as fd:
        replica_directory.create(folder, fd)


def _install_refresher(files: Files, program: str) -> None:
    """Write the units that all folders share. A path unit runs `refresh` when the agent asks."""
    request = str(Path(settings().get("run_dir", RUN), REFRESH))
    service = _REFRESHER_SERVICE.format(user=USER, request=unit_word(request), program=program)
    files.write(_UNITS / f"{_REFRESHER}.service", service)
    files.write(_UNITS / f"{_REFRESHER}.path", _REFRESHER_PATH.format(request=unit_value(request)))
    run("systemctl", "enable", "--now", "--no-reload", f"{_REFRESHER}.path")


def share_files(folder: Folder, *, create: bool = False) -> None:
    """This takes long in a large folder, so the command repeats it and `edgek install` does not."""
    with _open(folder, create=create) as fd, idmap.clone(fd, recursive=False) as top:
        if not folder.keeps_owners:
            folder_files.share(top, folder, _agent().pw_uid)


def _refuse_use(grant: Grant) -> None:
    """A container keeps its view, and could make a setuid file when nothing disarms it any more."""
    folder = Folder.of(grant)
    for pid, mount in _uses(folder):
        raise InstallError(
            f"A container, or a copy that edgek is making (process {pid}), has "
            f"{folder.path} at {mount.point!s:.200}. Stop what uses it, wait with "
            "`edgek wait --settled`, and try again."
        )


def is_mounted_whole(folder: Folder) -> bool:
    """Return whether a container or a worker has all of a granted folder."""
    view = Table(entries()).holding(folder.view(0))
    return any((m.device, m.root) == (view.device, view.root) for _, m in _uses(folder))


def _uses(folder: Folder) -> Iterator[tuple[str, MountEntry]]:
    """Yield each process that has a part of the folder's view mounted, with that mount."""
    parts = [mount for mount in entries() if mount.point.is_relative_to(folder.view(0))]
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        with contextlib.suppress(OSError):  # It has ended.
            for mount in entries(pid):
                is_edgeks = VIEWS.name in mount.point.parts or "sub-path" in mount.point.parts
                same = (view for view in parts if view.device == mount.device)
                if mount.maps_ids and not is_edgeks and any(_is_above(v, mount) for v in same):
                    yield pid, mount


def _revoke(grant: Grant) -> None:
    folder, unit = Folder.of(grant), f"{file_name(grant)}.service"
    if (_UNITS / unit).exists():
        for place in (folder.path, *_disks_below(folder)):
            _clean_up(evolve(folder, path=place))
        run("systemctl", "disable", "--now", unit)
        run("systemctl", "reset-failed", unit, check=False)
        unmount(folder)
    if [each.path for each in _recorded()] == [folder.path]:
        run("systemctl", "disable", "--now", f"{_REFRESHER}.path", check=False)


def _clean_up(folder: Folder) -> None:
    # The folder may be gone, or its disk.
    missing = contextlib.suppress(FileNotFoundError, NotADirectoryError)
    with missing, _open(folder) as fd, idmap.clone(fd, recursive=False) as top:
        if folder.has_replicas and replica_directory.held(folder):
            print(replica_directory.leftover_note(folder), file=sys.stderr)
        elif folder.has_replicas:
            replica_directory.remove_if_empty(fd)
        if folder.keeps_owners:
            removed = f"Removed setuid, setgid and capabilities in {folder.path}:"
            folder_files.disarm(top, lambda file: print(removed, file, file=sys.stderr))
        else:
            folder_files.unshare(top, folder, _agent().pw_uid)


def mount(folder: Folder) -> None:
    """Make the folder's views, or update them after the host's mounts have changed."""
    if not is_mounted(Path(folder.disk)):
        unmount(folder)  # The views would keep the disk busy.
    _refuse_missing_disk(folder)
    if folder.is_hidden(Table(entries())):
        raise InstallError(f"{folder.path} is on another disk now. {folder.renewal()}")
    if folder.trusts_logins:
        _remove_guard(folder)
    else:
        with _open(folder) as fd:
            if not os.statvfs(fd).f_flag & os.ST_NOSUID:
                with idmap.clone(fd) as tree:
                    idmap.attach(tree, fd)
    covered = _covered(folder)
    for uid in folder.uids:
        views.update(folder, uid, maps(folder, uid), covered)


def unmount(folder: Folder) -> None:
    for uid in folder.uids:
        views.remove(folder.view(uid))
    _remove_guard(folder)


def refresh() -> None:
    """Reload the units whose views are out of date. One that was stopped stays so."""
    table = Table(entries())
    for folder in _recorded():
        if folder.is_stale(table) or views.is_broken(folder.view(0), table):
            unit = f"{file_name(folder.grant())}.service"
            run("systemctl", "try-reload-or-restart", unit, check=False)


def _remove_guard(folder: Folder) -> None:
    """Remove the nosuid mount of the folder on itself, unless a disk has been mounted over it."""
    table = Table(entries())
    if _is_guard(table.holding(folder.path), folder.path, table):
        # The mounts below are copies. Unless they are private, their originals go with them.
        run("mount", "--no-canonicalize", "--make-rprivate", folder.path)
        run("umount", "--no-canonicalize", "--lazy", folder.path)


def _is_guard(mount: MountEntry, path: Path, table: Table) -> bool:
    return mount.point == path and "nosuid" in mount.options and table.is_on_itself(mount)


def _recorded() -> list[Folder]:
    grants = (entry.grant for entry in grant_file.read(record.FILE.with_name("grants.json")))
    return [Folder.of(grant) for grant in grants if grant.type == FOLDER]


def maps(folder: Folder, uid: int) -> tuple[list[Extent], list[Extent]]:
    """Return the uids and gids of the view in which the owner is `uid` of containers. Containers'
    other uids are not in it, so an image's chown cannot give them the owner's files."""
    if folder.keeps_owners:
        return _whole("uid"), _whole("gid")
    agent = _agent()
    hidden = [*subordinate_ids("uid"), *([(agent.pw_uid, 1)] if uid == 0 else [])]
    uids = [(first, HIDDEN_IDS + first, count) for first, count in hidden]
    uids.append((folder.owner, _on_host("uid", uid, agent.pw_uid), 1))
    inside = {group: group for group in folder.groups}
    if uid != folder.owner:
        inside = {group: group for group in inside if group != uid} | {folder.groups[0]: uid}
    pairs = [(group, _on_host("gid", id, agent.pw_gid)) for group, id in inside.items()]
    gids = [(a, b, 1) for pair in pairs for a, b in (pair, pair[::-1])]
    return idmap.complete(uids, HIDDEN_IDS), idmap.complete(gids, HIDDEN_IDS)


def _whole(kind: str) -> list[Extent]:
    """Map each id of the disk to the id on the host that it has in containers."""
    extents, inside, agent = [], 0, _agent()
    for first, count in (
        (agent.pw_uid if kind == "uid" else agent.pw_gid, 1),
        *subordinate_ids(kind),
    ):
        extents.append((inside, first, min(count, UID_MAX + 1 - inside)))
        inside += count
    return [extent for extent in extents if extent[2] > 0]


def _on_host(kind: str, id: int, own: int) -> int:
    left = id
    for first, count in ((own, 1), *subordinate_ids(kind)):
        if left < count:
            return first + left
        left -= count
    raise InstallError(f"Containers have no {kind} {id} here: see edgek's line in /etc/sub{kind}.")


def subordinate_ids(kind: str) -> list[tuple[int, int]]:
    rows = (line.split(":") for line in Path(f"/etc/sub{kind}").read_text().splitlines())
    names = (USER, str(_agent().pw_uid))
    return sorted({(int(row[1]), int(row[2])) for row in rows if row[0] in names})


def _agent() -> pwd.struct_passwd:
    try:
        return pwd.getpwnam(USER)
    except KeyError:
        raise InstallError("edgek is not installed on this host. Run: sudo edgek install") from None


@contextlib.contextmanager
def _open(folder: Folder, *, create: bool = False) -> Iterator[int]:
    """Follow no link: whoever owns a parent may have put one there since the check.

    `create` makes a missing folder. If the grant keeps owners, the folder belongs to the login that
    owns the directory above it, or else to root."""
    flags = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
    with contextlib.ExitStack() as stack:
        fd = stack.enter_context(opened("/", flags))
        for name in folder.path.parts[1:]:
            if makes := create and not os.access(name, os.F_OK, dir_fd=fd):
                os.mkdir(name, 0o755, dir_fd=fd)
            above, fd = os.fstat(fd), stack.enter_context(opened(name, flags, fd))
            if makes and not os.listdir(fd):  # A project's folder in a home must be the login's.
                inherits = folder.keeps_owners and _is_login(above.st_uid)
                own = folder.owner, folder.groups[0]
                os.fchown(fd, *((above.st_uid, above.st_gid) if inherits else own))
        yield fd


TYPE = GrantType(
    name=FOLDER,
    check=_check,
    apply=_apply,
    check_revoke=_refuse_use,
    revoke=_revoke,
    grows=True,
    replaces=_replaced,
    warning="Containers that mount the folder can change and delete its files.",
)

if __name__ == "__main__":
    try:
        if sys.argv[1] == "refresh":
            refresh()
        for granted in (each for each in _recorded() if [str(each.path)] == sys.argv[2:]):
            {"mount": mount, "unmount": unmount}[sys.argv[1]](granted)
    except (InstallError, OSError) as error:
        sys.exit(f"{' '.join(sys.argv[1:])}: {error}")
