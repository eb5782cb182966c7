"""What rootless Podman needs from the host: subordinate ids, user namespaces, cgroups, programs.

Podman's service answers even when these are missing, and only the pods fail. So the agent runs
these checks whenever it is asked for its status. They read a few small files and run no program.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from edgek.agent.host_checks.start import user_name
from edgek.host.facts.findings import ERROR, WARNING, Finding
from edgek.host.install import packages
from edgek.host.install.packages import Package
from edgek.host.install.system import has_systemd
from edgek.host.runtime import oci_runtimes

IDS_WANTED = 65536
FIRST_ID = 100000
RUN_PODS = ("podman", "crun", "uidmap", "catatonit")  # No pod starts without these packages.
_NAMESPACE_SWITCHES = {"user.max_user_namespaces": 15000, "kernel.unprivileged_userns_clone": 1}


class Cgroups(NamedTuple):
    """`mode` is v2, hybrid or v1. `controllers` are those of the v2 hierarchy. `cmdline` is the
    file with a Raspberry Pi's kernel command line, and "" on other hosts."""

    mode: str
    controllers: frozenset[str]
    cmdline: str = ""
    grubby: bool = False


class Rootless(NamedTuple):
    user: str
    uid: int | None  # None: there is no such user.
    ids: int | None  # How many subordinate uids and gids it has. None: not known from files.
    free_id: int  # The first id after all ranges that are given out.
    stale_namespace: bool  # Podman still uses a user namespace from before it had these ids.
    switched_off: tuple[str, ...]  # The sysctls that forbid user namespaces.
    cgroups: Cgroups
    crun: bool
    missing: tuple[Package, ...]
    install_command: str
    systemd: bool = True
    own_mount: bool = False  # The agent mounts cgroup2 for itself, so crun sees no v1 there.
    lost_runtimes: tuple[str, ...] = ()  # Running containers have them, and the host no longer.
    docker: bool = False  # Its daemon is installed.


def own_errors() -> list[Finding]:
    """Return what keeps the pods of this process's user from working."""
    uid = os.getuid()
    return [f for f in check(read(user_name(uid), uid)) if f.severity == ERROR]


def read(user: str, uid: int | None, root: Path = Path("/")) -> Rootless:
    ids, free_id = _subordinate_ids(root, user, uid)
    sysctls = root / "proc/sys"
    missing = tuple(p for p in packages.missing() if p.apt in RUN_PODS and not _elsewhere(p))
    return Rootless(
        user=user,
        uid=uid,
        ids=ids,
        free_id=free_id,
        stale_namespace=_has_stale_namespace(root, uid),
        switched_off=tuple(
            name for name in _NAMESPACE_SWITCHES if text(sysctls / name.replace(".", "/")) == "0"
        ),
        cgroups=_cgroups(root),
        crun=shutil.which("crun") is not None,
        missing=missing,
        install_command=packages.install_command(missing) if missing else "",
        systemd=has_systemd(),
        lost_runtimes=_lost_runtimes(root, uid),
        docker=(root / "usr/bin/dockerd").exists() or (root / "usr/sbin/dockerd").exists(),
    )


def text(path: Path) -> str | None:
    """Return the file's content without surrounding space, or None if it cannot be read."""
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return None


def _elsewhere(package: Package) -> bool:
    """Return whether the program is on PATH or beside a Podman that no distribution installed."""
    prefix = Path(shutil.which("podman") or "/usr/bin/podman").parent.parent
    places = [*os.get_exec_path(), f"{prefix}/libexec/podman", f"{prefix}/lib/podman"]
    return any(shutil.which(name, path=os.pathsep.join(places)) for name in package.provides)


def _lost_runtimes(root: Path, uid: int | None) -> tuple[str, ...]:
    in_use = oci_runtimes.in_use(uid, root / "proc") if uid is not None else ()
    lost = (path for path in in_use if oci_runtimes.locate(path) is None)
    return tuple(sorted(set(map(os.path.basename, lost))))


def _subordinate_ids(root: Path, user: str, uid: int | None) -> tuple[int | None, int]:
    sources = (line.split() for line in (text(root / "etc/nsswitch.conf") or "").splitlines())
    if any(words[:1] == ["subid:"] and words[1:2] != ["files"] for words in sources):
        return None, FIRST_ID
    counts, free_id = [], FIRST_ID
    for path in (root / "etc/subuid", root / "etc/subgid"):
        content = text(path)
        if content is None and os.path.exists(path):
            return None, FIRST_ID
        count = 0
        for line in (content or "").splitlines():
            owner, *numbers = line.strip().split(":")
            if len(numbers) == 2 and all(number.isdecimal() for number in numbers):
                free_id = max(free_id, int(numbers[0]) + int(numbers[1]))
                count += int(numbers[1]) if owner in (user, str(uid)) else 0
        counts.append(count)
    return min(counts), free_id


def _has_stale_namespace(root: Path, uid: int | None) -> bool:
    own = os.environ.get("XDG_RUNTIME_DIR") if uid == os.getuid() else None
    pause = text(root / (own or f"/run/user/{uid}").lstrip("/") / "libpod/tmp/pause.pid") or ""
    mapping = text(root / "proc" / pause / "uid_map") if pause.isdecimal() else None
    return (mapping or "").split() == ["0", str(uid), "1"]


def _cgroups(root: Path) -> Cgroups:
    unified = text(root / "sys/fs/cgroup/cgroup.controllers")
    beside = text(root / "sys/fs/cgroup/unified/cgroup.controllers")
    mode = "v2" if unified is not None else "hybrid" if beside is not None else "v1"
    places = ("boot/firmware/cmdline.txt", "boot/cmdline.txt")
    return Cgroups(
        mode,
        frozenset((unified or beside or "").split()),
        next((f"/{place}" for place in places if os.path.exists(root / place)), ""),
        os.path.exists(root / "usr/sbin/grubby"),
    )


def check(facts: Rootless) -> list[Finding]:
    """Pure."""
    return [*_check_ids(facts), *_check_namespaces(facts), *_check_mode(facts), *_programs(facts)]


def _check_ids(facts: Rootless) -> Iterator[Finding]:
    if not facts.uid or facts.ids is None:
        return
    # Podman keeps its user namespace until all its processes have ended.
    restart = f"sudo systemctl restart user@{facts.uid}" if facts.systemd else "sudo reboot"
    span = f"{facts.free_id}-{facts.free_id + IDS_WANTED - 1}"
    add = f"sudo usermod --add-subuids {span} --add-subgids {span} {facts.user}"
    if facts.ids == 0:
        message = (
            f"User {facts.user} has no subordinate ids in /etc/subuid and /etc/subgid, so Podman "
            "cannot unpack or run most images. The fix restarts this host's containers."
        )
        yield Finding("ids", ERROR, message, (add, restart))
    elif facts.stale_namespace:
        message = (
            f"Podman started before user {facts.user} got subordinate ids, and ignores them. "
            "The fix restarts this host's containers."
        )
        yield Finding("ids", ERROR, message, (restart,))
    elif facts.ids < IDS_WANTED - 1:
        message = (
            f"User {facts.user} has only {facts.ids} subordinate ids, so images with higher ids "
            "(such as nobody, 65534) fail. The fix restarts this host's containers."
        )
        yield Finding("ids", WARNING, message, (add, restart))


def _check_namespaces(facts: Rootless) -> Iterator[Finding]:
    for name in facts.switched_off if facts.uid != 0 else ():
        setting = f"{name}={_NAMESPACE_SWITCHES[name]}"
        fix = (
            f"echo {setting} | sudo tee -a /etc/sysctl.d/99-edgek.conf",
            f"sudo sysctl -w {setting}",
        )
        message = f"Rootless containers need user namespaces, and {name} is 0."
        yield Finding("kernel", ERROR, message, fix)


def _check_mode(facts: Rootless) -> Iterator[Finding]:
    cgroups = facts.cgroups
    fix = add_kernel_arguments(cgroups, "systemd.unified_cgroup_hierarchy=1")
    if cgroups.mode == "hybrid" and cgroups.controllers and facts.crun and not facts.own_mount:
        message = (
            "This host mixes cgroup v1 and v2 controllers, and crun starts no container there."
        )
        yield Finding("cgroups", ERROR, message, fix)
    elif cgroups.mode != "v2":
        message = "This host does not use cgroup v2, so CPU and memory limits are not enforced."
        yield Finding("cgroups", WARNING, message, fix)


def _programs(facts: Rootless) -> Iterator[Finding]:
    if facts.missing:
        names = ", ".join(
            "an OCI runtime (crun or runc)" if p.apt == "crun" else p.provides[0]
            for p in facts.missing
        )
        message = f"Pods cannot start, because this host lacks {names}."
        yield Finding("podman", ERROR, message, (facts.install_command,))
    elif facts.docker and not facts.crun:
        fix = packages.install_command([packages.CRUN])
        yield Finding("podman", WARNING, packages.CRUN_REASON, (fix,))
    for name in facts.lost_runtimes:
        message = (
            f"Running containers were started with {name}, which has been removed. Their health "
            "checks and `exec` fail until it is back or they have been recreated."
        )
        fix = packages.install_command([Package(name, name, (name,))])
        yield Finding("podman", ERROR, message, (fix,))


def add_kernel_arguments(cgroups: Cgroups, arguments: str) -> tuple[str, ...]:
    """Return the commands that boot this host with more kernel arguments."""
    if cgroups.cmdline:
        return f"sudo sed -i '1 s/$/ {arguments}/' {cgroups.cmdline}", "sudo reboot"
    if cgroups.grubby:
        return f"sudo grubby --update-kernel=ALL --args='{arguments}'", "sudo reboot"
    line = f'GRUB_CMDLINE_LINUX="$GRUB_CMDLINE_LINUX {arguments}"'
    return f"echo '{line}' | sudo tee -a /etc/default/grub", "sudo update-grub", "sudo reboot"
