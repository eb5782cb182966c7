"""What edgek does with each of the `mountOptions` of a PersistentVolume or a StorageClass.

The host mounts the disk or the share, and a container gets a bind mount of a directory on it. So
only the options of a bind mount can be applied.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

READ_ONLY = "ro"
RESTRICTIONS = ("nodev", "noexec", "nosuid")
# These are the defaults, ask for fewer guarantees, or only tune speed and the protocol.
_HARMLESS = re.compile(
    r"defaults|rw|exec|suid|dev|async|_netdev|nofail|(no|rel|strict)?(dir)?atime|lazytime"
    r"|(no)?discard|hard|soft|(no)?(intr|lock|resvport)|tcp|udp|bg|fg|sec=sys"
    r"|debug|nocto|(no)?(auto|fsc|rdirplus|sharecache)|x-systemd\..+"
    r"|(actimeo|ac(reg|dir)(min|max))=[1-9][0-9]*"
    r"|((nfs|mount)?vers|minorversion|(mount)?(proto|port)|[rw]size|timeo|retrans|retry|nconnect)=.+"
)


def each(stated: Iterable[str]) -> list[str]:
    """Return the single options. As for mount(8), one entry may have several."""
    return [option.strip() for entry in stated for option in entry.split(",") if option.strip()]


def applied(stated: Iterable[str]) -> tuple[str, ...]:
    options = each(stated)
    return tuple(option for option in (READ_ONLY, *RESTRICTIONS) if option in options)


def refused(stated: Iterable[str]) -> list[str]:
    """Return the options that edgek cannot apply, and without which data may be lost or exposed."""
    others = (option for option in each(stated) if not applied([option]))
    return [option for option in others if not _HARMLESS.fullmatch(option)]
