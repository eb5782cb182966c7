"""The grant of devices. It keeps a twin for each name of a granted device (see `device_nodes`).

udev runs this module when such a device comes or goes, and a unit runs it at boot. Each run checks
the refusals again, because a name such as /dev/sdb can lead to another disk by then.
"""

from __future__ import annotations

import fcntl
import grp
import os
import re
import stat
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from edgek.api.grant import DEVICE as NAME
from edgek.api.grant import Grant, device_patterns
from edgek.host.facts import device_nodes as nodes
from edgek.host.facts import grant_file
from edgek.host.install import record
from edgek.host.install.grants.base import Files, GrantType, file_name
from edgek.host.install.grants.refusals import system_disks
from edgek.host.install.system import USER, VENV, InstallError, has_systemd, run

RULES = Path("/etc/udev/rules.d")
UNITS = Path("/etc/systemd/system")
GRANTS = record.FILE.with_name("grants.json")
_PROGRAM = f"{VENV}/bin/python -I -m edgek.host.install.grants.device"
_UNIT = "edgek-devices.service"
# The unit's default dependencies let it run once the disks are mounted, as the refusals need.
_SERVICE = f"""[Unit]
Description=Devices granted to edgek
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart={_PROGRAM}
"""
_FIRST = f"[Unit]\nWants={_UNIT}\nAfter={_UNIT}\n"
# Memory, ports, the kernel's log, consoles, terminals, processor registers, NVRAM, hibernation,
# and the controls of btrfs, the device mapper and loop devices.
_SYSTEM = re.compile(
    r"char/(1:(1|2|4|11|12)|4:([1-5]?\d|6[0-3])|(5|7|13[6-9]|14[0-3]|202):\d+|10:(144|23[1467]))"
)


def _check(grant: Grant, _: Sequence[Grant]) -> None:
    for pattern in device_patterns(grant):
        if not pattern.startswith(f"{nodes.DEV}/") and not nodes.USB.fullmatch(pattern):
            raise InstallError(f"{pattern} is neither a path below /dev nor like usb:1a6e:089a.")
        for path, reason in refusals(nodes.matches(pattern)).items():
            raise InstallError(f"{path} {reason}, so pods cannot have it. Name other devices.")


def refusals(paths: Iterable[str]) -> dict[str, str]:
    """Return why a grant would be refused, for those of the devices where it would."""
    disks = system_disks()
    return {path: reason for path in paths if (reason := _refusal(path, disks))}


def _refusal(path: str, disks: set[str]) -> str:
    if not _is_roots(path) or not _is_roots(os.path.realpath(path)):
        return "is not in a folder of /dev that only root can change"
    number, own = nodes.number(path), nodes.in_sysfs(path)
    if _SYSTEM.fullmatch(number) or (own / "subsystem").resolve().name.startswith(("nvme", "mtd")):
        return "gives control of the host"
    # A disk can also be reached through its SCSI or USB device, which is above it in sysfs.
    above = (own / "device").resolve() if (own / "device").exists() else own
    places = ((nodes.SYS / "dev/block" / disk).resolve() for disk in disks)
    reaches = number.startswith("char") and any(at.is_relative_to(above) for at in places)
    if reaches or number.removeprefix("block/") in disks:
        return "holds the system or files of edgek"
    return ""


def _is_roots(path: str) -> bool:
    try:  # A link has mode 777.
        found = [at.lstat() for at in Path(path).parents if at.is_relative_to(nodes.DEV)]
    except OSError:
        return False
    return bool(found) and all(each.st_uid == 0 and not each.st_mode & 0o022 for each in found)


def _rule(grant: Grant) -> Path:
    return RULES / f"99-{file_name(grant)}.rules"


def _lock() -> str:
    return f"{nodes.NODES}.lock"


def _apply(grant: Grant, files: Files) -> None:
    # A rule has only the plain beginning of a pattern. It may run the program needlessly.
    paths = ("/dev/bus/usb" if nodes.USB.fullmatch(p) else p for p in device_patterns(grant))
    starts = sorted({re.split("[^-/.:_A-Za-z0-9]", path)[0] for path in paths})
    tests = (f'ENV{{{key}}}=="*{start}*"' for start in starts for key in ("DEVNAME", "DEVLINKS"))
    files.write(UNITS / _UNIT, _SERVICE)
    files.write(UNITS / "edgek.service.d/20-devices.conf", _FIRST)
    files.write(_rule(grant), "".join(f'{test}, RUN+="{_PROGRAM}"\n' for test in tests))
    sync()


def _revoke(grant: Grant) -> None:
    _rule(grant).unlink(missing_ok=True)
    if not sync() and has_systemd():
        run("systemctl", "stop", _UNIT, check=False)  # A failed grant has not written it.


def sync(pulled: str | None = None) -> bool:
    """Make the twins of what is granted and attached, close all others, and return whether there
    is a grant. `pulled` is the number of a device that has gone: another may have it by now."""
    with open(os.open(_lock(), os.O_CREAT, 0o600)) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        every = (entry.grant for entry in grant_file.read(GRANTS))
        grants = [grant for grant in every if grant.type == NAME and _rule(grant).exists()]
        disks = system_disks()
        found = (path for g in grants for p in device_patterns(g) for path in nodes.matches(p))
        named = nodes.with_names([path for path in found if not _refusal(path, disks)])
        # The agent counts a device by its real path, so that comes last.
        names = (name for real, links in named.items() for name in (*links, real))
        wanted = {nodes.twin(name): name for name in filter(_is_roots, names)}
        for folder, _, twins in os.walk(nodes.NODES, topdown=False):
            for twin in (f"{folder}/{name}" for name in twins):
                number = nodes.number(twin)
                if number == pulled or number != nodes.number(wanted.get(twin, "")):
                    os.chmod(twin, 0)  # Containers still have it mounted.
                    os.unlink(twin)
            if not grants:  # Until then, containers may have a folder mounted.
                os.rmdir(folder)
        if grants:
            _make(wanted)
        else:
            os.unlink(_lock())
        return bool(grants)


def _make(wanted: dict[str, str]) -> None:
    umask = os.umask(0)
    try:
        Path(nodes.NODES).mkdir(0o750, exist_ok=True)
        os.chown(nodes.NODES, 0, grp.getgrnam(USER).gr_gid)
        for twin, name in wanted.items():
            for folder in reversed(Path(twin).relative_to(nodes.NODES).parents):
                Path(nodes.NODES, folder).mkdir(0o755, exist_ok=True)
            with suppress(FileExistsError, FileNotFoundError):  # The device may have gone again.
                status = os.stat(name)
                os.mknod(twin, stat.S_IFMT(status.st_mode) | 0o666, status.st_rdev)
    finally:
        os.umask(umask)


DEVICE = GrantType(name=NAME, check=_check, apply=_apply, revoke=_revoke)

if __name__ == "__main__":
    event = os.environ.get
    kind = "block" if event("SUBSYSTEM") == "block" else "char"
    if not event("ACTION") or os.path.exists(_lock()):  # At boot, the unit runs first.
        sync(f"{kind}/{event('MAJOR')}:{event('MINOR')}" if event("ACTION") == "remove" else None)
