"""The grants `host-pid`, `host-mounts` and `logs`."""

from __future__ import annotations

import os
from pathlib import Path

from edgek.api import grant as types
from edgek.api.grant import LOG_LINKS, Grant
from edgek.host.install.grants.base import Files, GrantType
from edgek.host.install.grants.refusals import settings
from edgek.host.install.grants.text import unit_value
from edgek.host.install.system import STATE, InstallError

_LINKS = (Path("/var/log/pods"), Path("/var/log/containers"))
_AT_BOOT = Path("/etc/tmpfiles.d/edgek-logs.conf")  # Many boards keep /var/log on a tmpfs.


def _is_ours(link: Path) -> bool:
    return link.is_symlink() and link.readlink().match(f"{LOG_LINKS}/{link.name}")


def _check(*_: object) -> None:
    for link in _LINKS:
        if os.path.lexists(link) and not _is_ours(link):
            raise InstallError(f"{link} exists, and edgek did not make it. Move it away first.")


def _link(grant: Grant, files: Files) -> None:
    _check()
    top = Path(os.path.realpath(settings().get("state_dir", STATE)), LOG_LINKS)
    lines = (f"L {link} - - - - {unit_value(str(top / link.name))}\n" for link in _LINKS)
    files.write(_AT_BOOT, "".join(lines))
    for link in _LINKS:
        if not link.is_symlink() or link.readlink() != top / link.name:
            link.unlink(missing_ok=True)
            link.symlink_to(top / link.name)


def _unlink(grant: Grant) -> None:
    for link in filter(_is_ours, _LINKS):
        link.unlink()


HOST_PID = GrantType(
    name=types.HOST_PID,
    warning="A hostPID pod sees the command lines of all processes, also of other pods. As root, "
    "it can kill other pods and the agent.",
)
HOST_MOUNTS = GrantType(
    name=types.HOST_MOUNTS,
    warning="A HostToContainer mount shows what the host mounts later, without masks and at first "
    "writable. That can expose the volumes of other pods.",
)
LOGS = GrantType(
    name=types.LOGS,
    check=_check,
    apply=_link,
    revoke=_unlink,
    warning="A pod that mounts /var/log can read the logs of all other pods of this host.",
)
