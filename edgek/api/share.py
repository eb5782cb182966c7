"""Where a host mounts the NFS exports and SMB shares that were granted, and how to name them.

The options of a share's Grant are `source` ("server:/path" or "//server/share") and `options`,
which are mount options separated by commas.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

from edgek.api.grant import Grant, host_command

if TYPE_CHECKING:
    from edgek.api.volume import Volume

TYPE, DIRECTORY = "share", "/mnt/edgek-shares"
# These would put a password into a public file, undo nosuid or nodev, or mount something else.
_REFUSED = re.compile(
    r"(?i)pass(word)?2?|user(name)?s?|cred.*|suid|dev|bg|r?bind|move|remount|x-.*"
)


def point(name: str) -> str:
    return f"{DIRECTORY}/{name}"


def name_at(path: str) -> str:
    """Return the name of the share that a path of the host is on, or ""."""
    return normal_path(path).removeprefix(f"{DIRECTORY}/").partition("/")[0]


def is_smb(source: str) -> bool:
    return source.startswith("//")


def is_allowed(option: str) -> bool:
    plain = re.fullmatch(r"[\w.:=/@+-]+", option, re.ASCII)
    return bool(plain) and not _REFUSED.fullmatch(option.partition("=")[0])


def nfs_source(server: str, path: str) -> str:
    return f"[{server.strip('[]')}]:{path}" if ":" in server else f"{server}:{path}"


def host_name(server: str) -> str:
    return server.strip("[]").rstrip(".").lower()


def nfs_path(grants: Iterable[Grant], server: str, path: str) -> str:
    """Return where a host with these grants has an export, or "". A parent's grant counts too."""
    wanted, found = PurePosixPath(path), []
    for grant in grants:
        host, _, export = grant.options.get("source", "").partition(":/")
        if host_name(host) == host_name(server) and wanted.is_relative_to(f"/{export}"):
            part = wanted.relative_to(f"/{export}")
            read_only = "ro" in grant.options.get("options", "").split(",")
            found.append((read_only, len(part.parts), str(point(grant.name) / part)))
    return min(found)[2] if found else ""


def path_of(volume: Volume, grants: Iterable[Grant]) -> str:
    """Return where a pod's volume is on one of these shares, or ""."""
    if volume.nfs is not None:
        return nfs_path(grants, volume.nfs.server, volume.nfs.path)
    path = volume.host_path.path if volume.host_path is not None else ""
    return normal_path(path) if any(g.name == name_at(path) for g in grants) else ""


def nfs_command(server: str, path: str, options: Iterable[str] = ()) -> str:
    allowed = ",".join(filter(is_allowed, ",".join(options).split(",")))
    return host_command(TYPE, nfs_source(server, path), *(("-o", allowed) if allowed else ()))


def named_command(name: str) -> str:
    return host_command(TYPE, "SOURCE", "--name", name)


def normal_path(path: str) -> str:
    return posixpath.normpath(f"/{path.lstrip('/')}")
