"""Finds this host's device nodes, their other names and their makers. Root uses this too.

For each name of a granted device, root keeps a twin below NODES: a second node that everybody may
open. Only the agent's group can enter NODES, so a twin opens only where it is mounted.
"""

from __future__ import annotations

import glob
import os
import re
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

DEV = "/dev"
NODES = "/dev/edgek"
SYS = Path("/sys")
USB = re.compile("usb:([0-9a-f]{4}):([0-9a-f]{4})")  # vendor and product, as lsusb prints them
DEVICES_MAX = 256  # of one pattern; a pattern such as /dev/* is a slip
_LISTED = ("ttyUSB*", "ttyACM*", "serial/by-id", "video*", "dri", "nvidia[0-9]*", "accel", "apex_*")
_PCI_VENDORS = {"0x1002": "AMD", "0x10de": "NVIDIA", "0x8086": "Intel"}


def twin(path: str) -> str:
    return NODES + path.removeprefix(DEV)


def number(path: str) -> str:
    """Return a name such as "char/188:0", or "" if the path is no device."""
    with suppress(OSError):
        status = os.stat(path)
        if kind := {stat.S_IFCHR: "char", stat.S_IFBLK: "block"}.get(stat.S_IFMT(status.st_mode)):
            return f"{kind}/{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}"
    return ""


def matches(pattern: str) -> list[str]:
    """Return the devices that a path, a glob, a folder or a USB id stands for."""
    if usb := USB.fullmatch(pattern):
        every = ((path, _usb(path)) for path in matches(f"{DEV}/bus/usb"))
        return [
            p for p, at in every if (_read(at, "idVendor"), _read(at, "idProduct")) == usb.groups()
        ]
    found = glob.glob(pattern)
    for folder in list(filter(os.path.isdir, found)):
        found += (f"{at}/{name}" for at, _, names in os.walk(folder) for name in names)
    return [p for p in sorted(found) if number(p) and not p.startswith(f"{NODES}/")][:DEVICES_MAX]


def with_names(paths: Iterable[str]) -> dict[str, list[str]]:
    """Map the real path of each device to its links: those among `paths`, and udev's."""
    found: dict[str, list[str]] = {os.path.realpath(path): [] for path in paths}
    links = (*glob.glob(f"{DEV}/*"), *glob.glob(f"{DEV}/*/by-*/*")) if found else ()
    for path in sorted({*paths, *links} - {*found, *glob.glob(f"{DEV}/std*")}):
        if not path.startswith((f"{NODES}/", f"{DEV}/shm/")) or path in paths:
            found.get(os.path.realpath(path), []).append(path)
    return found


def worth_listing() -> dict[str, list[str]]:
    """Return serial sticks, cameras, GPUs and other USB devices, as `with_names` does."""
    found = [path for pattern in _LISTED for path in matches(f"{DEV}/{pattern}")]
    known = set(map(_usb, found))
    others = (path for path in matches(f"{DEV}/bus/usb") if _usb(path) not in known)
    found += [path for path in others if _read(_usb(path), "bDeviceClass") != "09"]  # 09 is a hub.
    consoles = _read(SYS / "class/tty/console", "active").split()
    return {p: links for p, links in with_names(found).items() if Path(p).name not in consoles}


def in_sysfs(path: str) -> Path:
    return (SYS / "dev" / number(path)).resolve()


def identity(path: str) -> dict[str, str]:
    """Return the vendor, product and serial number, as far as the device tells them."""
    if (at := _usb(path)) is None:
        at = in_sysfs(path) / "device"
        product = _read(at, "model") or _read(at, "device")
        vendor = _PCI_VENDORS.get(_read(at, "vendor")) or _read(at, "vendor")
        return {"vendor": vendor, "product": product, "serial": _read(at, "serial")}
    return {
        "vendor": _read(at, "manufacturer"),
        "product": _read(at, "product"),
        "serial": _read(at, "serial"),
        "usb": f"{_read(at, 'idVendor')}:{_read(at, 'idProduct')}",
    }


def _usb(path: str) -> Path | None:
    own = in_sysfs(path)
    return next((at for at in (own, *own.parents) if (at / "idVendor").exists()), None)


def _read(folder: Path | None, name: str) -> str:
    """A device chooses these texts itself."""
    try:
        text = (folder / name).read_text(errors="replace") if folder else ""
    except OSError:
        return ""
    return "".join(filter(str.isprintable, text)).strip()[:128]
