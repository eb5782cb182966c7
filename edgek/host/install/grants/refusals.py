"""What no grant may expose: edgek's own files, system folders, and the disks that hold them."""

from __future__ import annotations

import os
import stat
import tomllib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from edgek.host.install import record
from edgek.host.install.grants.text import plain
from edgek.host.install.system import MANIFESTS, PREFIX, RUN, STATE, InstallError
from edgek.util import mountinfo
from edgek.util.safe_text import decoded

_SYSTEM = (
    "/bin /boot /dev /efi /etc /lib /lib32 /lib64 /libx32 /proc /run /sbin /sys /usr "
    "/var/backups /var/cache /var/lib /var/log /var/mail /var/spool"
)
_SHARED = "/home /root /tmp /var/tmp /run/media"  # Only a folder below them can be granted.
_SYS = Path("/sys")
_PROC = Path("/proc")


def safe_folder(path: Path) -> Path:
    """Return the path without symbolic links. It need not exist. Raises InstallError."""
    real = Path(plain(os.path.realpath(path)))
    if reason := why_not_granted(real):
        leads = "" if real == path else f" leads to {real}, which"
        raise InstallError(f"{path}{leads} {reason}. Name a folder that holds only your own data.")
    return real


def why_not_granted(real: Path) -> str:
    """Return why this path, which has no links, cannot be granted, or nothing if it can."""
    if any(real.is_relative_to(own) or own.is_relative_to(real) for own in _own()):
        return "holds files of edgek"
    below_shared = any(place in real.parents for place in _real(_SHARED))
    is_system = not below_shared and any(real.is_relative_to(place) for place in _real(_SYSTEM))
    if is_system or any(place.is_relative_to(real) for place in _real(f"{_SYSTEM} {_SHARED}")):
        return "is a system folder"
    return ""


def _real(paths: str) -> list[Path]:
    return [Path(os.path.realpath(path)) for path in paths.split()]


def settings() -> dict[str, Any]:
    file = MANIFESTS / "agent.toml"
    try:
        with suppress(FileNotFoundError):
            return tomllib.loads(decoded(file.read_bytes()))
    except ValueError as error:
        raise InstallError(f"{file} cannot be read ({error}). Correct it first.") from error
    return {}


def _own() -> list[Path]:
    given = settings()
    moved = (str(given[k]) for k in ("state_dir", "run_dir", "manifests_dir") if k in given)
    places: tuple[Path | str, ...] = (STATE, RUN, MANIFESTS, PREFIX, record.FILE.parent, *moved)
    return [Path(os.path.realpath(place)) for place in places]


def system_disks() -> set[str]:
    """Return the numbers, such as "8:0", of the devices that hold the system or edgek.

    Swap counts too, and so do each such device's whole disk and the devices beneath it."""
    found: set[str] = set()
    swaps = (line.split()[0] for line in _lines(_PROC / "swaps")[1:])
    todo = [*filter(None, map(_number, swaps)), *_mounted()]
    while todo:
        if (number := todo.pop()) in found:
            continue
        found.add(number)
        device = (_SYS / "dev/block" / number).resolve()
        pools = _SYS.glob(f"fs/btrfs/*/devices/{device.name}")
        related = [*device.glob("slaves/*"), *(d for pool in pools for d in pool.parent.iterdir())]
        related += [device.parent] if (device / "partition").exists() else []
        todo += [(each / "dev").read_text().strip() for each in related]
    return found


def _mounted() -> Iterator[str]:
    """Yield the devices of the file systems that are mounted at, above or in a refused folder."""
    for mount in mountinfo.entries():
        if why_not_granted(mount.point):
            # btrfs has a number that is no device's.
            yield from filter(None, (mount.device, _number(mount.source)))


def _lines(file: Path) -> list[str]:
    return os.fsdecode(file.read_bytes()).split("\n")[:-1] if file.exists() else []


def _number(path: str) -> str:
    with suppress(OSError):
        if path.startswith("/") and stat.S_ISBLK((status := os.stat(path)).st_mode):
            return f"{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}"
    return ""
