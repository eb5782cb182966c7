"""Mounts the folders that root has granted, so that a container's user acts as their owner.

For each uid of a grant, root keeps a view of the folder: an id-mapped mount in which the owner's
files belong to that uid of containers (see `install/grants/folder.py`). A host path in the folder
is mounted from the view for the container's user. In the view for uid 0 the agent is the owner, so
paths are checked and created there. A grant that keeps owners has only that view, in which every
id on the disk is the same id in containers. The agent is root there, but without its privileges.
Each mount below the folder has a counterpart in the view, which root adds when the agent asks.

`Folders.reach` and `Folders.share` do file I/O, so call them in a worker thread.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from edgek.api import share
from edgek.api.grant import KEEPS, Grant, host_command
from edgek.api.kinds.persistentvolume import GRANT_AT, PersistentVolume
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE, COMPOSE_UNGRANTED
from edgek.api.remedies.steps import Step, sudo_edgek
from edgek.host.mounts.model import Mount, PathRefused
from edgek.host.mounts.table import Table
from edgek.util.classes import evolve, frozen
from edgek.util.mountinfo import entries

FOLDER = "folder"
VIEWS = Path("/var/lib/edgek-folders")
SNAPSHOTS = Path(".edgek-snapshots/volumes")  # below the mount point of a granted folder's disk
REPLICAS = SNAPSHOTS.with_name("replicas")  # at the top of a granted folder that `has_replicas`
REPLICAS_LEVEL = 8  # An agent of a lower feature level would not find the replicas there.
REFRESH = "refresh-folders"  # With this file in its run directory, the agent asks for new views.
HIDDEN_IDS = 1 << 31  # A view adds this to the ids on disk that containers must not give files to.
DOCKER_MODE = 0o755  # of a missing bind source that Docker creates
APPLY_AGAIN = "then apply the project again"  # It follows the grant that `of_project` names.
_DATA = ("/var/www", "/run/media")
_SYSTEM = "bin boot dev etc lib lib64 proc run sbin sys usr var"


@frozen
class Folder:
    path: Path
    owner: int  # the login's uid
    groups: tuple[int, ...]  # the login's group, and then the folder's if that is another
    uids: tuple[int, ...]  # of containers; the first is for those that do not say who they will be
    disk: str  # the mount point of its file system
    trusts_edgek: bool = False  # Root accepts that the user edgek could act as the owner.
    # Containers see the owners that the disk has. Root is then the owner, and 0 the only uid.
    keeps_owners: bool = False
    snapshots: str = ""  # the directory for its snapshots, if the grant has made one on its disk
    trusts_logins: bool = False  # Root accepts that risk from every user, so there is no nosuid.
    has_replicas: bool = False  # Root has made the directory REPLICAS in it. It keeps owners.

    @classmethod
    def of(cls, grant: Grant) -> Folder:
        path, disk, trusts = Path(grant.name), grant.options["disk"], "trusts" in grant.options
        snapshots = grant.options.get("snapshots", "")
        if KEEPS in grant.options:
            kept = cls(path, 0, (0,), (0,), disk, trusts, keeps_owners=True, snapshots=snapshots)
            trusts_logins = grant.options.get("trusts") == "all"
            has_replicas = "replicas" in grant.options
            return evolve(kept, trusts_logins=trusts_logins, has_replicas=has_replicas)
        owner, groups, uids = (
            tuple(map(int, grant.options[key].split(","))) for key in ("owner", "groups", "uids")
        )
        return cls(path, owner[0], groups, uids, disk, trusts, snapshots=snapshots)

    def grant(self) -> Grant:
        ids = {"owner": (self.owner,), "groups": self.groups, "uids": self.uids}
        options = {key: ",".join(map(str, value)) for key, value in ids.items()}
        options = {KEEPS: "owners"} if self.keeps_owners else options
        if self.trusts_edgek:
            options["trusts"] = "all" if self.trusts_logins else "edgek"
        options |= {"snapshots": self.snapshots} if self.snapshots else {}
        options |= {"replicas": "inside"} if self.has_replicas else {}
        return Grant(type=FOLDER, name=str(self.path), options={**options, "disk": self.disk})

    def view(self, uid: int) -> Path:
        name = hashlib.sha256(bytes(self.path)).hexdigest()[:16]
        return VIEWS / f"{name}-{'owners' if self.keeps_owners else uid}"

    def replicas(self) -> str:
        """Return the path by which the agent reaches its directory for replicas, or ""."""
        return str(self.view(0) / REPLICAS) if self.has_replicas else ""

    def is_mounted(self, uid: int) -> bool:
        """The empty mount point of a view has the mode 0. The table is asked first, because a file
        server behind the view may not respond."""
        view = self.view(uid)
        if any(entry.point == view for entry in entries()):
            return True
        with suppress(OSError):
            return stat.S_IMODE(view.stat().st_mode) != 0
        return False

    def is_hidden(self, table: Table) -> bool:
        """Return whether another disk has been mounted above the folder since its grant."""
        disk = table.disk(self.path)
        return disk.point != self.path and disk.point > Path(self.disk)

    def is_stale(self, table: Table, path: Path | None = None) -> bool:
        """Return whether a view is missing, or has other mounts than the folder has now. With a
        `path`, only the mounts at, above and below it count."""
        inner = (path or self.path).relative_to(self.path)
        wanted = table.labels(self.path).items()
        differing = (wanted ^ table.labels(self.view(uid)).items() for uid in self.uids)
        parts = (part for each in differing for part, _ in each)
        return any(part.is_relative_to(inner) or inner.is_relative_to(part) for part in parts)

    def command(self) -> str:
        return command(self.path, keep_owners=self.keeps_owners)

    def renewal(self) -> str:
        revoke = host_command("revoke", FOLDER, str(self.path))
        return f"Run `{revoke}`, and then `{self.command()}`"

    def snapshots_remedy(self) -> str:
        """Say how the folder's snapshots get a directory on its own disk."""
        if self.path != Path(self.disk):
            return f"run `{self.command()}`"
        revoke = host_command("revoke", FOLDER, str(self.path))
        return f"stop what uses it, run `{revoke}`, and grant the folders in it instead"

    def in_view(self, path: Path, uid: int) -> Path:
        if not self.is_mounted(uid):
            raise PathRefused(
                f"hostPath {path} is in the granted folder {self.path}, which is not mounted for "
                f"containers. Mount its disk, and run `{self.command()}`"
            ).with_facts(cause="HostPath")
        return self.view(uid) / path.relative_to(self.path)


class Folders:
    """A node's granted folders. None of them is inside another."""

    def __init__(self, grants: Iterable[Grant]) -> None:
        self._all = [Folder.of(grant) for grant in grants if grant.type == FOLDER]

    def __iter__(self) -> Iterator[Folder]:
        return iter(self._all)

    def holding(self, path: Path) -> Folder | None:
        return next((each for each in self._all if path.is_relative_to(each.path)), None)

    def keeps_owners(self, path: Path) -> bool:
        return (folder := self.holding(path)) is not None and folder.keeps_owners

    def snapshot_directories(self) -> list[str]:
        return sorted({folder.snapshots for folder in self._all if folder.snapshots})

    def replica_directories(self) -> list[str]:
        return [folder.replicas() for folder in self._all if folder.has_replicas]

    def disk(self, point: str) -> str:
        """Return the mount point that `point` would be if nothing were granted."""
        for folder in self._all:
            if Path(point) in (folder.path, folder.view(0)):
                return folder.disk
            if Path(point).is_relative_to(folder.view(0)):
                return str(folder.path / Path(point).relative_to(folder.view(0)))
        return point

    def reach(self, path: Path) -> Path:
        """Return where the agent finds a host path. Raises PathRefused."""
        real = Path(os.path.realpath(path))
        folder = self.holding(real)
        if folder is None:
            return path
        inside = folder.in_view(real, 0)
        if Path(os.path.realpath(inside)) != inside:  # The agent could not see it outside the view.
            raise PathRefused(
                f"hostPath {path} has a symbolic link in it. Name where that leads"
            ).with_facts(cause="HostPath")
        return inside

    def sharing(self, user: int | None, env: Mapping[str, str]) -> Callable[[Mount, str], Mount]:
        return lambda mount, part: self.share(mount, part, uid_of(user, env))

    def share(self, mount: Mount, part: str, uid: int | None) -> Mount:
        """Return a guarded mount as a container gets it. `part` is its subPath, and `uid` is from
        `uid_of`. Raises PathRefused."""
        folder = self.holding(mount.source / part)
        if folder is None or not mount.host_path or mount.own or mount.remote:
            return mount
        source, inner = mount.source, mount.part
        if inner is not None and not source.is_relative_to(folder.path):
            rest = str((source / part).relative_to(folder.path))
            source, inner = folder.path, evolve(inner, path=rest, expands=False)
        as_owner = folder.in_view(source, 0)
        if folder.keeps_owners:
            inner = inner and evolve(inner, mode=DOCKER_MODE)
            return evolve(mount, source=as_owner, part=inner, maker=as_owner)
        with suppress(OSError):
            found = (folder.view(0) / (mount.source / part).relative_to(folder.path)).lstat()
            if found.st_uid >= HIDDEN_IDS and found.st_uid != HIDDEN_IDS + os.geteuid():
                return mount  # It belongs to a user of containers, who would lose it in a view.
        uid = folder.uids[0] if uid is None else uid
        if uid in folder.uids:
            return evolve(mount, source=folder.in_view(source, uid), part=inner, maker=as_owner)
        if not os.path.exists(mount.source):
            remedy = command(folder.path, uid)
            raise PathRefused(
                f"hostPath {mount.source} is not shared with uid {uid}: `{remedy}`"
            ).with_facts(cause="HostPath")
        return mount


def is_replica_directory(path: str) -> bool:
    return path.endswith(f"/{REPLICAS}")


def uid_of(user: int | None, env: Mapping[str, str]) -> int | None:
    """Return the uid as which a container will use its files, or None if that is not known. One
    that starts as root often becomes another user, whom many images take from PUID."""
    named = env.get("PUID", "")
    return user or (int(named) if named.isdecimal() and len(named) < 10 else None)


def is_personal(path: Path) -> bool:
    """Return whether it makes sense to suggest a grant for this absolute path."""
    top, *rest = path.parts[1:] or ("etc",)
    if top in ("home", "root"):
        first = next(iter(rest[top == "home" :]), ".")
        return first != "bin" and not first.startswith(".")
    if path.is_relative_to(share.DIRECTORY) or path.is_relative_to("/opt/edgek"):
        return False
    if top in _SYSTEM.split():
        return any(map(path.is_relative_to, _DATA))
    return bool(rest) or top not in ("tmp", "opt")


def grant_step(volume: PersistentVolume, workloads: Iterable[Object | None] = ()) -> Step | None:
    """Return the grant that opens a static volume to which its node is denied access, if any.

    If one of its `workloads` is of a Compose project, that project's one grant is named."""
    source = volume.spec.host_path or volume.spec.local
    if source is None or volume.is_provisioned():
        return None
    is_file = volume.spec.host_path and (volume.spec.host_path.type or "").startswith("File")
    path = to_grant(volume, Path(source.path).parent if is_file else Path(source.path))
    path = next(filter(None, (of_project(path, workload) for workload in workloads)), path)
    return keeping_owners(path, volume.node()) if is_personal(path) else None


def keeping_owners(path: Path, node: str) -> Step:
    return Step("run", sudo_edgek("host", "folder", str(path), "--keep-owners"), host=node)


def to_grant(volume: PersistentVolume | None, path: Path) -> Path:
    """Return the folder to grant for a volume's path. A restore names one for all below it."""
    top = Path(volume.metadata.annotations.get(GRANT_AT, path) if volume else path)
    return top if path.is_relative_to(top) and is_personal(top) else path


def of_project(path: Path, workload: Object | None) -> Path | None:
    """Return the folder above a host path that the workload's Compose project asked a grant for."""
    listed = workload.metadata.annotations.get(COMPOSE_UNGRANTED, "") if workload else ""
    tops = map(Path, listed.splitlines())
    return next((top for top in tops if path.is_relative_to(top) and is_personal(top)), None)


def suggestion(path: Path, uid: int | None, pod: Pod) -> str:
    """Return the command for a container that lacks a grant. A uid that the manifest names acts as
    the login, unless the pod is from a Compose file, which expects what Docker does."""
    return command(path, uid, keep_owners=not uid or COMPOSE_SERVICE in pod.metadata.labels)


def command(path: Path, uid: int | None = None, *, keep_owners: bool = False) -> str:
    flags = ("--keep-owners",) if keep_owners else ("--uid", str(uid)) if uid else ()
    return host_command(FOLDER, str(path), *flags)
