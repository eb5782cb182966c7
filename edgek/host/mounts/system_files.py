"""Handles the system files that containers mount by habit, and that some hosts do not have.

Docker and Kubernetes would make an empty directory there, which only root may do.
"""

from __future__ import annotations

import os
from contextlib import suppress

from edgek.api.volume import HostPathVolumeSource

TIMEZONE = "/etc/timezone"
LOCALTIME = "/etc/localtime"
_OPTIONAL = (
    LOCALTIME,
    "/etc/TZ",
    "/etc/machine-id",
    "/lib/modules",
    "/run/dbus",
    "/run/udev",
    "/usr/share/zoneinfo",
    "/usr/src",
    "/var/run/dbus",
)


def is_left_out(source: HostPathVolumeSource) -> bool:
    """Return whether this host lacks the path, and a container can do with its image's own."""
    return not source.type and source.path in _OPTIONAL and not os.path.exists(source.path)


def generated_timezone(source: HostPathVolumeSource) -> bytes | None:
    """Return the content for a mount of /etc/timezone, if this host has no such file."""
    if source.type or source.path != TIMEZONE or os.path.isfile(TIMEZONE):
        return None
    zone = ""
    with suppress(OSError):
        zone = os.readlink(LOCALTIME).partition("zoneinfo/")[2]
    return os.fsencode(f"{zone or 'Etc/UTC'}\n")
