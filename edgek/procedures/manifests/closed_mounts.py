"""Finds the mounts that a service could use under Docker, and cannot use without a grant.

Under Docker, a container's ids are the host's. Here they are not, so each of its users gets only
what a file's mode allows to others.
"""

from __future__ import annotations

import os
import pwd
import stat
import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.api.podspec.options import ON_EVERY_HOST
from edgek.host.install.system import USER
from edgek.host.mounts.folders import Folders, is_personal
from edgek.projects.compose import needs

ENTRIES_MAX = 200  # of one folder, which may be a media library on a file server
ID_MAX = 65535
_ACL_USER, _ACL_GROUP = 2, 8  # the tags of the entries that have an id


class User(NamedTuple):
    """A service's user. Root stands for one that only the image knows."""

    uid: int = 0
    groups: tuple[int, ...] = ()


ROOT = User()


class Closed(NamedTuple):
    """A mount of which a service cannot use all."""

    path: Path
    folder: Path | None  # the one whose grant would open it
    problem: str
    is_useless: bool  # The service cannot even read the mounted path.

    def without_grant(self) -> str:
        """Describe a mount that no grant opens, with the way that works."""
        return (
            f"{self.problem}, and no grant can open that place. If it needs to, keep those files "
            "in the project's folder, and mount them from there."
        )


def find(docs: Sequence[Doc], granted: Folders) -> Iterator[Closed]:
    """Yield the closed mounts among the host paths of workloads that run on this host."""
    for pod in map(needs.pod_of, docs):
        volumes = (volume for volume in pod.get("volumes", ()) if "hostPath" in volume)
        sources = {volume["name"]: volume["hostPath"]["path"] for volume in volumes}
        for container in pod.get("containers", ()):
            for mount in (m for m in container.get("volumeMounts", ()) if m["name"] in sources):
                named = os.path.join(sources[mount["name"]], mount.get("subPath", ""))
                if "\0" in named or granted.holding(path := Path(os.path.realpath(named))):
                    continue
                user = _user_of(container, pod)
                if closed := check(path, container["name"], user, writes=not mount.get("readOnly")):
                    yield closed


def _user_of(container: Doc, pod: Doc) -> User:
    context = container.get("securityContext", {})
    added = pod.get("securityContext", {}).get("supplementalGroups", ())
    if "runAsGroup" not in context:  # The image has the user's groups.
        return ROOT
    return User(context.get("runAsUser", 0), (context["runAsGroup"], *added))


def check(path: Path, service: str, user: User = ROOT, *, writes: bool) -> Closed | None:
    """Return what a service cannot do with a mounted path that has no links and no grant."""
    is_file = os.path.isfile(path)
    is_special = os.path.exists(path) and not is_file and not os.path.isdir(path)
    if is_special or path == Path("/") or ON_EVERY_HOST.match(str(path)):
        return None
    top = path.parent if is_file else path
    folder = top if is_personal(top) else None
    is_hidden = any(_is_lost(above, ROOT, os.X_OK) for above in path.parents)
    if is_hidden or _is_lost(path, user, os.R_OK):
        return Closed(path, folder, f"{service} cannot read {path}", is_useless=True)
    # The system's files, and folders of sockets, are often mounted without `:ro`.
    if not folder and (is_file or path.is_relative_to("/run")):
        return None
    if writes and _is_lost(path, user, os.W_OK):
        return Closed(path, folder, f"{service} cannot write to {path}", is_useless=False)
    for entry in islice(_entries(path), ENTRIES_MAX):
        if _is_lost(entry, user, os.R_OK):
            return Closed(path, folder, f"{service} cannot read {entry}", is_useless=False)
    return None


def _entries(top: Path) -> Iterator[Path]:
    """Yield what a folder holds, from the top down, without what is private on every disk."""
    directories = [top]
    for directory in directories:
        with suppress(OSError), os.scandir(directory) as entries:
            for entry in entries:
                if entry.name.startswith(".") or entry.name == "lost+found":
                    continue
                yield Path(entry)
                if entry.is_dir(follow_symlinks=False) and not os.path.ismount(entry):
                    directories.append(Path(entry))


def _is_lost(path: Path, user: User, access: int) -> bool:
    """Return whether the user has an access to a path under Docker, and lacks it here."""
    try:
        found = path.lstat()
    except OSError:
        return False
    if stat.S_ISDIR(found.st_mode):
        access |= os.X_OK
    if found.st_mode & access == access or _is_prepared(path, found):
        return False
    if user.uid == found.st_uid != 0:
        return found.st_mode >> 6 & access == access
    return user.uid == 0 or (found.st_gid in user.groups and found.st_mode >> 3 & access == access)


def _is_prepared(path: Path, found: os.stat_result) -> bool:
    """Return whether a path's owner, group or ACL names an id that containers have on the host."""
    uids, gids = {found.st_uid}, {found.st_gid}
    with suppress(OSError):
        acl = os.getxattr(path, "system.posix_acl_access")[4:]
        for tag, _, id in struct.iter_unpack("<HHI", acl):
            if tag == _ACL_USER:
                uids.add(id)
            elif tag == _ACL_GROUP:
                gids.add(id)
    with suppress(KeyError):
        agent = pwd.getpwnam(USER)
        if agent.pw_uid in uids or agent.pw_gid in gids:
            return True
    return max(uids | gids) > ID_MAX
