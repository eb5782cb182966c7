"""What keeps edgek from working on a kind of host: LXC, SELinux, AppArmor and old distributions.

`edgek install` asks before it changes anything, so nothing here needs edgek's user or Podman.
The checks for containers are tested in user namespaces. A container of Incus has /dev/fuse, and has
enough ids unless it is isolated.

Sources: user_namespaces(7), mount_setattr(2), Proxmox's pct.conf(5), Incus's instance options.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from edgek.agent.host_checks import rootless
from edgek.agent.host_checks.rootless import IDS_WANTED, text
from edgek.host.facts.findings import ERROR, WARNING, Finding
from edgek.procedures.doctor.programs import run

PODMAN_MIN = (4, 3)
_OLDEST = {"debian": (12,), "raspbian": (12,), "ubuntu": (23, 4)}  # The first with that Podman.
_TESTED = {"debian 12 x86_64", "debian 13 x86_64"}  # as in docs/install.md
_ALL_IDS = 4294967295
_RESTRICTION = "kernel.apparmor_restrict_unprivileged_userns"
# What every pod does. Without nesting, LXC forbids it or hides parts of /proc.
_NESTING = ("unshare", "--map-root-user", "--mount", "--pid", "--fork", "--mount-proc", "true")


class Extent(NamedTuple):
    """A line of a user namespace's map."""

    first: int
    outside: int
    size: int


class Platform(NamedTuple):
    """The defaults are those of a host without limits."""

    is_unprivileged: bool = False  # It is a container with a user namespace.
    unmapped: range = range(0)  # edgek's subordinate ids, if that namespace lacks some of them
    outside: int = 100000  # the id that the container's root has on the machine
    nesting_error: str = ""
    lacks: tuple[str, ...] = ()  # the devices that a container does not have
    is_enforcing: bool = False  # SELinux
    unprofiled: str = ""  # the Podman to which AppArmor gives no user namespace
    old_system: str = ""  # a distribution whose Podman is too old


def read(user: str, uid: int | None, root: Path = Path("/")) -> Platform:
    maps = {kind: _extents(root / f"proc/self/{kind}_map") for kind in ("uid", "gid")}
    is_unprivileged = any(extent.size != _ALL_IDS for extent in maps["uid"])
    is_container = is_unprivileged or text(root / "run/systemd/container") == "lxc"
    unmapped = [
        ids
        for kind, extents in maps.items()
        for ids in _subordinate(root / f"etc/sub{kind}", (user, str(uid)))
        # The kernel wants a range within one line of the map.
        if extents and not any(e.first <= ids[0] and ids[-1] < e.first + e.size for e in extents)
    ]
    devices = ("/dev/fuse", "/dev/net/tun") if is_container else ()
    return Platform(
        is_unprivileged=is_unprivileged,
        unmapped=max(unmapped, key=lambda ids: ids.stop, default=range(0)),
        outside=min(maps["uid"]).outside if is_unprivileged else 0,
        nesting_error=_nesting_error() if is_container else "",
        lacks=tuple(device for device in devices if not os.path.exists(root / device[1:])),
        is_enforcing=is_enforcing(root),
        unprofiled="" if is_container else _unprofiled_podman(root),
        old_system=_old_system(root),
    )


def _extents(file: Path) -> list[Extent]:
    return [Extent(*map(int, line.split())) for line in (text(file) or "").splitlines()]


def _subordinate(file: Path, owners: tuple[str, str]) -> list[range]:
    """Return the user's ranges in a file of subordinate ids, or else the one that it will get."""
    entries = re.findall(r"^\s*([^:\n]+):(\d+):([1-9]\d*)\s*$", text(file) or "", re.MULTILINE)
    ranges = [(owner, range(int(first), int(first) + int(size))) for owner, first, size in entries]
    free = max([rootless.FIRST_ID, *(ids.stop for _, ids in ranges)])
    return [ids for owner, ids in ranges if owner in owners] or [range(free, free + IDS_WANTED)]


def _nesting_error() -> str:
    """Return why no container can start in this one, or "". Only root's attempt tells."""
    if os.geteuid() != 0 or shutil.which(_NESTING[0]) is None:
        return ""
    works, output = run(*_NESTING)
    return "" if works else output


def is_enforcing(root: Path = Path("/")) -> bool:
    return text(root / "sys/fs/selinux/enforce") == "1"


def _unprofiled_podman(root: Path) -> str:
    """Return Podman's path if AppArmor restricts user namespaces, and no profile exempts it.

    Ubuntu has such a profile only for its own Podman."""
    if text(root / "proc/sys" / _RESTRICTION.replace(".", "/")) != "1":
        return ""
    podman = os.path.realpath(shutil.which("podman") or "/usr/bin/podman")
    profiles = (text(file) or "" for file in (root / "etc/apparmor.d").glob("*podman*"))
    return "" if any("userns" in each and podman in each for each in profiles) else podman


def _release(root: Path) -> dict[str, str]:
    return dict(re.findall(r'(?m)^(\w+)="?([^"\n]*)', text(root / "etc/os-release") or ""))


def how_tested(machine: str, root: Path = Path("/")) -> str:
    """Say whether edgek is tested on this distribution and processor."""
    release = _release(root)
    name = f"{release.get('PRETTY_NAME', 'this distribution')} on {machine}"
    if f"{release.get('ID')} {release.get('VERSION_ID')} {machine}" in _TESTED:
        return f"edgek is tested with {name}."
    return f"edgek is untested on a real host with {name}. `edgek help install` says what is."


def _old_system(root: Path) -> str:
    """Return the name of the distribution if its Podman is too old, or else ""."""
    release = _release(root)
    is_old = () < version(release.get("VERSION_ID", "")) < _OLDEST.get(release.get("ID", ""), ())
    return f"{release.get('NAME', 'Linux')} {release['VERSION_ID']}" if is_old else ""


def version(words: str) -> tuple[int, ...]:
    """Return the first two numbers of a version."""
    return tuple(int(number) for number in re.findall(r"\d+", words)[:2])


def check(host: Platform, podman: str) -> Iterator[Finding]:
    """Judge a host whose Podman has this version, which is "" if it has none. Pure."""
    if host.unmapped:
        yield _unmapped(host)
    if host.nesting_error:
        message = (
            f"This host is a container in which no other can start ({host.nesting_error}). "
            "Allow nesting from outside, and restart it."
        )
        fix = (
            "pct set ID --features nesting=1,keyctl=1  # on Proxmox; add the features that it has",
            "incus config set NAME security.nesting=true  # with Incus or LXD",
        )
        yield Finding("kernel", ERROR, message, fix)
    if host.unprofiled:
        message = (
            f"AppArmor restricts user namespaces, and no profile exempts {host.unprofiled}, so "
            "pods may not start. Use the distribution's Podman, or lift the restriction for all:"
        )
        fix = (
            f"echo {_RESTRICTION}=0 | sudo tee -a /etc/sysctl.d/99-edgek.conf",
            f"sudo sysctl -w {_RESTRICTION}=0",
        )
        yield Finding("kernel", WARNING, message, fix)
    if () < version(podman) < PODMAN_MIN or (host.old_system and not podman):
        what = f"Podman {podman}" if podman else f"The Podman of {host.old_system}"
        message = (
            f"{what} is too old: edgek needs 4.3 or newer. Upgrade the "
            "distribution, for example to Debian 12 or Ubuntu 24.04. On Ubuntu:"
        )
        yield Finding("podman", ERROR, message, ("sudo do-release-upgrade",))


def _unmapped(host: Platform) -> Finding:
    ids = host.unmapped
    size = -(-ids.stop // IDS_WANTED) * IDS_WANTED
    message = (
        f"This host is an unprivileged container without the ids {ids[0]} to {ids[-1]}, which "
        "Podman needs for pods. Stop it, give it more ids from outside, and start it again. If it "
        "has `lxc.idmap` lines, extend those instead. A virtual machine needs none of this."
    )
    lines = "".join(f"lxc.idmap: {kind} 0 {host.outside} {size}\\n" for kind in "ug")
    last = host.outside + size - 1
    span = f"{host.outside}-{last}"
    fix = (
        f"usermod --add-subuids {span} --add-subgids {span} root  # on Proxmox, and then:",
        f"sed -i '1i {lines[:-2]}' /etc/pve/lxc/ID.conf",  # Its end may be a snapshot's section.
        f"incus config set NAME security.idmap.size={size}  # with Incus or LXD",
    )
    return Finding("ids", ERROR, message, fix)


def notes(host: Platform) -> Iterator[str]:
    """Yield the limits of a host on which pods run. Pure."""
    if host.is_unprivileged:
        yield (
            "An unprivileged container cannot make id-mapped mounts. So `edgek host folder` does "
            "not work here, and `edgek adopt` cannot keep the owners of a project's folders. Use "
            "named volumes, or a virtual machine."
        )
    if "/dev/fuse" in host.lacks:
        yield (
            "This container has no /dev/fuse. Where the kernel's overlay does not work, as on ZFS, "
            "each layer of an image then takes the room of the whole. On Proxmox, add the feature "
            "fuse=1 before you install edgek."
        )
    if "/dev/net/tun" in host.lacks:
        yield (
            "This container has no /dev/net/tun, which only a VPN in a pod needs. On Proxmox, add "
            "it with `pct set ID --dev0 /dev/net/tun,mode=0666`."
        )
    if host.is_enforcing:
        yield (
            "SELinux is enforcing, so pods cannot use a folder of yours until it has the type "
            "container_file_t, even if Docker could. `edgek help containers` has the commands."
        )


def check_labels(folders: Iterable[str]) -> Iterator[Finding]:
    """Report each folder that an enforcing SELinux keeps containers from using."""
    for folder in folders if is_enforcing() else ():
        with suppress(OSError):  # It is missing, or its file system has no labels.
            label = os.getxattr(folder, "security.selinux").decode(errors="replace")
            # Shares have one type for all their files, which a boolean opens to containers.
            if not re.search(r":(container_file|nfs|cifs|fusefs)_t:s0\0?$", label):
                pattern = re.sub(r"([][.^$*+?(){}|\\])", r"\\\1", folder) + "(/.*)?"
                fix = (
                    f"sudo semanage fcontext -a -t container_file_t {shlex.quote(pattern)}",
                    f"sudo restorecon -RF {shlex.quote(folder)}",
                )
                yield Finding("folders", WARNING, f"SELinux keeps pods from using {folder}.", fix)
