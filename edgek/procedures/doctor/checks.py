"""Turns the facts about a host into findings. Pure."""

from __future__ import annotations

import shlex
import stat
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from edgek.agent.host_checks import rootless, start
from edgek.api.grant import DOCKER, host_command
from edgek.config import Config
from edgek.host.facts.disk import DiskShortage
from edgek.host.facts.findings import CHECKS, ERROR, WARNING, Finding
from edgek.host.install.packages import Package
from edgek.network import lan
from edgek.network.firewalls import firewall
from edgek.procedures.doctor import disks, fencer, image_store, platform
from edgek.procedures.doctor.programs import broken_python
from edgek.util.classes import frozen
from edgek.util.safe_text import shown

KERNEL_MIN = (5, 8)  # setns(2) takes a pidfd since then.
CLOCK_MIN = datetime(2026, 1, 1, tzinfo=UTC).timestamp()  # No edgek is older.
_FILES_MAX = 10
_INSTALL = ("sudo edgek install",)
_LIMITS = ("cpu", "memory", "pids")
_NETWORK_MODULES = (
    "veth",
    "bridge",
    "nf_tables",
    "nf_conntrack_netlink",
    "nft_chain_nat",
    "nft_ct",
    "nft_fib_ipv4",
    "nft_masq",
    "nft_nat",
    "nft_numgen",
    "nft_reject_ipv4",
)
_NOT_FOR_PODS = ("passwd", "iproute2", "util-linux", "age", "kustomize")


class Directory(NamedTuple):
    path: Path
    uid: int
    mode: int
    read_only: bool


class Listener(NamedTuple):
    protocol: str
    port: int
    uid: int
    on_every_address: bool
    on_loopback: bool = False


class PeerPort(NamedTuple):
    name: str
    address: str
    port: int
    error: str  # "": it accepted a connection.


@frozen(kw_only=True)
class Facts:
    """A fact that could not be read is None or empty, and `unchecked` says why."""

    config: Config
    settings_file: Path
    mistakes: tuple[str, ...]
    rootless: rootless.Rootless
    systemd: bool
    unit: Mapping[str, str]  # Properties of edgek.service; empty if it is not installed.
    python: str
    python_error: str  # Why the installed Python cannot import edgek.
    lingers: bool
    host_has_net_admin: bool
    directories: tuple[Directory, ...]
    delegated: frozenset[str] | None  # The controllers that the user's systemd manager has.
    packages: tuple[Package, ...]  # Missing ones, other than those in `rootless`.
    packages_command: str
    podman: str
    kernel: str
    kernel_modules: frozenset[str] | None
    listeners: tuple[Listener, ...]
    devices: frozenset[str]
    lans: tuple[lan.Lan, ...]
    blocks: tuple[firewall.Block, ...]
    now: float
    synchronized: bool | None
    peer_ports: tuple[PeerPort, ...]
    # For each granted folder that keeps owners, its files that are setuid or setgid.
    armed: tuple[tuple[Path, tuple[str, ...]], ...] = ()
    fencer_state: fencer.Fencer | None = None
    store: image_store.ImageStore | None = None
    full_disks: tuple[DiskShortage, ...] = ()
    host: platform.Platform = platform.Platform()
    unlabelled: tuple[Finding, ...] = ()  # about granted folders that SELinux closes
    managers: tuple[Finding, ...] = ()  # about network managers that would take pods' devices
    has_routes: bool = False
    lacks_docker_grant: bool = False
    shows_proxy_password: bool = False  # The settings file has one, and anybody may read it.
    unchecked: tuple[tuple[str, str], ...]  # A check's name, and why it was not done.


def findings(facts: Facts) -> list[Finding]:
    """Return all findings, errors first."""
    found = [
        *_settings(facts),
        *_installation(facts),
        *_directories(facts),
        *disks.check(facts.full_disks),
        *_ports(facts),
        *firewall.check(facts.config, facts.blocks),
        *_folders(facts),
        *_clock(facts),
        *_peers(facts),
    ]
    if not facts.config.witness:  # A witness runs no pods.
        for_pods = (_capability, _controllers, _programs, _kernel, _lans, _docker)
        found += [*platform.check(facts.host, facts.podman), *facts.unlabelled, *facts.managers]
        found += rootless.check(facts.rootless)
        found += image_store.check(facts.store, facts.systemd) if facts.store else []
        found += fencer.check(facts.fencer_state)
        found += [finding for check in for_pods for finding in check(facts)]
    return sorted(found, key=lambda f: (f.severity != ERROR, CHECKS.index(f.check)))


def _edit_settings(facts: Facts) -> str:
    return f"sudoedit {shlex.quote(str(facts.settings_file))}"


def _settings(facts: Facts) -> Iterator[Finding]:
    if facts.mistakes:
        message = (
            f"The agent does not start with these settings: {'; '.join(facts.mistakes)}. "
            "The other checks used the defaults."
        )
        yield Finding("settings", ERROR, message, (_edit_settings(facts),))
    if facts.shows_proxy_password:
        file = shlex.quote(str(facts.settings_file))
        message = f"Every user of this host can read the proxy's password in {file}."
        group = f'"$(id -g {shlex.quote(facts.rootless.user)})"'  # The agent must still read it.
        fix = f"sudo chgrp {group} {file} && sudo chmod 640 {file}"
        yield Finding("settings", WARNING, message, (fix,))


def _installation(facts: Facts) -> Iterator[Finding]:
    user = facts.rootless.user
    if facts.python_error:
        yield broken_python(facts.python, facts.python_error)
    elif facts.unit.get("ActiveState") == "failed" or facts.unit.get("SubState") == "auto-restart":
        message = "edgek.service has failed. Its log says why; fix that, and start it again."
        fix = ("sudo journalctl -u edgek -n 20 --no-pager", "sudo systemctl restart edgek")
        yield Finding("installation", ERROR, message, fix)
    elif facts.systemd and not facts.unit and facts.rootless.uid is not None:
        message = "edgek.service is not installed, so no agent starts at boot."
        yield Finding("installation", WARNING, message, _INSTALL)
    if facts.rootless.uid is None:
        message = f"There is no user {user}: edgek is not installed on this host."
        yield Finding("user", ERROR, message, _INSTALL)
    elif facts.unit and not facts.lingers:
        message = f"Lingering is off for user {user}, so its Podman does not start at boot."
        yield Finding("user", ERROR, message, (f"sudo loginctl enable-linger {user}",))


def _capability(facts: Facts) -> Iterator[Finding]:
    if not facts.config.network:
        return
    sets = ("AmbientCapabilities", "CapabilityBoundingSet")
    if not facts.host_has_net_admin:
        message = (
            "This host is a container without CAP_NET_ADMIN, which the pod network needs. "
            "Create the container again with it, from outside."
        )
        yield Finding("capability", ERROR, message, ("podman run --cap-add=NET_ADMIN ...",))
    elif facts.unit and not all("cap_net_admin" in facts.unit.get(s, "").split() for s in sets):
        message = "edgek.service does not grant CAP_NET_ADMIN, which the pod network needs."
        lines = "".join(f"{name}=CAP_NET_ADMIN\\n" for name in sets)
        folder = "/etc/systemd/system/edgek.service.d"
        fix = (
            f"sudo mkdir -p {folder}",
            f"printf '[Service]\\n{lines}' | sudo tee {folder}/zz-net-admin.conf",
            "sudo systemctl daemon-reload",
            "sudo systemctl restart edgek",
        )
        yield Finding("capability", ERROR, message, fix)


def _directories(facts: Facts) -> Iterator[Finding]:
    user, uid = facts.rootless.user, facts.rootless.uid
    for path, owner, mode, read_only in facts.directories:
        quoted = shlex.quote(str(path))
        if not stat.S_ISDIR(mode):
            message = f"{path} is not a directory."
            yield Finding("directories", ERROR, message, (f"sudo mv -n {quoted} {quoted}.moved",))
        elif read_only:
            message = (
                f"{path} is on a read-only file system, so its disk may be failing. Before you "
                "reboot or remount it, copy each volume's files to another disk."
            )
            save = ("edgek volume status -A", "edgek volume cp CLAIM:/ FOLDER", "sudo dmesg")
            yield Finding("directories", ERROR, message, save)
        elif uid is not None and owner != uid and (path == facts.config.state_dir or facts.unit):
            yield start.wrong_directory(path, user, f"it belongs to uid {owner}")
        elif owner == uid and mode & stat.S_IRWXU != stat.S_IRWXU:
            yield start.wrong_directory(path, user, f"its mode is {stat.S_IMODE(mode):04o}")


def _folders(facts: Facts) -> Iterator[Finding]:
    for folder, files in facts.armed:
        more = f" and {len(files) - _FILES_MAX} more" if len(files) > _FILES_MAX else ""
        message = (
            f"The granted folder {folder} has files that are setuid or setgid: "
            f"{', '.join(map(shown, files[:_FILES_MAX]))}{more}. A pod may have made them, and a "
            f"copy outside the folder would run with their owner's privileges."
        )
        find = f"sudo find {shlex.quote(str(folder))} -xdev -type f"
        yield Finding("folders", WARNING, message, (f"{find} -perm /6000 -exec chmod ug-s {{}} +",))


def _controllers(facts: Facts) -> Iterator[Finding]:
    cgroups = facts.rootless.cgroups
    if cgroups.mode != "v2":
        return
    if off := [name for name in _LIMITS if name not in cgroups.controllers]:
        yield _controllers_off(cgroups, off)
    if facts.delegated is not None and (kept := {*_LIMITS} - {*off} - facts.delegated):
        message = (
            f"systemd does not delegate these cgroup controllers to user {facts.rootless.user}, "
            f"so their limits are not enforced: {', '.join(sorted(kept))}."
        )
        folder = f"/etc/systemd/system/user@{facts.rootless.uid}.service.d"
        setting = f"Delegate={' '.join(_LIMITS)}"
        write = f"printf '[Service]\\n{setting}\\n' | sudo tee {folder}/delegate.conf"
        yield Finding(
            "cgroups", WARNING, message, (f"sudo mkdir -p {folder}", write, "sudo reboot")
        )


def _controllers_off(cgroups: rootless.Cgroups, off: list[str]) -> Finding:
    message = (
        f"These cgroup controllers are off, so their limits are not enforced: {', '.join(off)}."
    )
    if cgroups.cmdline:
        arguments = " ".join(f"cgroup_enable={name}" for name in off)
        if "memory" in off:
            arguments += " cgroup_memory=1"
        message += f" Add `{arguments}` to the end of the one line in {cgroups.cmdline}."
        fix = rootless.add_kernel_arguments(cgroups, arguments)
        return Finding("cgroups", WARNING, message, fix)
    message += (
        " Remove any `cgroup_disable=` from the kernel's command line. If this host is a "
        "container, give it the controllers from outside."
    )
    fix = ("sudoedit /etc/default/grub", "sudo update-grub", "sudo reboot")
    if cgroups.grubby:
        fix = ("sudo grubby --update-kernel=ALL --remove-args=cgroup_disable", "sudo reboot")
    return Finding("cgroups", WARNING, message, fix)


def _programs(facts: Facts) -> Iterator[Finding]:
    if facts.packages:
        names = [package.apt for package in facts.packages]
        severity = WARNING if all(name in _NOT_FOR_PODS for name in names) else ERROR
        message = f"These system packages are missing: {', '.join(names)}."
        yield Finding("packages", severity, message, (facts.packages_command,))


def _kernel(facts: Facts) -> Iterator[Finding]:
    upgrade = ("sudo apt-get update", "sudo apt-get full-upgrade", "sudo reboot")
    extra = 'sudo apt-get install "linux-modules-extra-$(uname -r)"'
    if facts.rootless.cgroups.grubby:
        upgrade = ("sudo dnf upgrade --refresh", "sudo dnf install kernel", "sudo reboot")
        extra = 'sudo dnf install "kernel-modules-extra-$(uname -r)"'
    if platform.version(facts.kernel) < KERNEL_MIN:
        message = f"Linux {facts.kernel} is too old: edgek needs 5.8 or newer."
        yield Finding("kernel", ERROR, message, upgrade)
    if facts.kernel_modules is None or not facts.config.network:
        return
    needed = [*_NETWORK_MODULES]
    if facts.peer_ports:
        needed.append("vxlan")
    if facts.config.encryption.is_always_on:
        needed.append("wireguard")
    if lacks := [name for name in needed if name not in facts.kernel_modules]:
        message = (
            f"The kernel lacks modules that the pod network needs: {', '.join(lacks)}. Install "
            "its extra modules, or boot your distribution's standard kernel."
        )
        yield Finding("kernel", ERROR, message, (extra,))


def _ports(facts: Facts) -> Iterator[Finding]:
    """Report other programs on the ports that the agent needs now, or would need for an Ingress or
    a second host."""
    config = facts.config
    in_cluster = bool(facts.peer_ports)
    # The setting, its port, the protocols, and whether pods depend on the port.
    wanted = [
        ("gossip_port", config.gossip_port, "tcp udp", in_cluster),
        ("peer_port", config.peer_port, "tcp", in_cluster),
    ]
    if not config.witness:
        wanted.append(("api_port", config.api_port, "tcp", False))
    if config.discovery:
        wanted.append(("gossip_port", config.gossip_port + 1, "udp", True))
    if config.network and not config.witness:
        wanted += [
            ("dns_port", config.dns_port, "tcp udp", True),
            ("http_port", config.http_port, "tcp", False),
            ("https_port", config.https_port, "tcp", False),
        ]
        if config.encryption.is_always_on and "edgek-wg" not in facts.devices:
            wanted.append(("wireguard_port", config.wireguard_port, "udp", in_cluster))
    for setting, port, protocols, needed in wanted:
        on_one_address = setting in ("dns_port", "http_port", "https_port")
        taken = [
            listener
            for listener in facts.listeners
            if listener.port == port
            and listener.protocol in protocols
            and listener.uid != facts.rootless.uid
            and (listener.on_every_address or not on_one_address)
        ]
        if taken:
            message = (
                f"Another program (uid {taken[0].uid}) listens on {taken[0].protocol.upper()} "
                f"port {port}; `sudo ss -lnptu sport = {port}` names it. Stop that program, or "
                f"set {setting} to a free port."
            )
            fix = (_edit_settings(facts), "sudo systemctl restart edgek")
            yield Finding("ports", ERROR if needed else WARNING, message, fix, setting)
    outside = {it.port for it in facts.listeners if it.protocol == "tcp" and not it.on_loopback}
    for setting in ("ingress_http_port", "ingress_https_port") if facts.has_routes else ():
        if (port := getattr(config, setting)) in outside:
            message = (
                f"Another program listens on TCP port {port}, which the routes need too; `sudo ss "
                f"-lnptu sport = {port}` names it. Stop it, or set {setting} to a free port."
            )
            fix = (_edit_settings(facts), "sudo systemctl restart edgek")
            yield Finding("ports", WARNING, message, fix, setting)


def _docker(facts: Facts) -> Iterator[Finding]:
    """Docker sets its policy only if it is the first to turn forwarding on."""
    if facts.lacks_docker_grant and not any(map(firewall.is_dockers, facts.blocks)):
        message = "Docker is on this host, and can block the pods' traffic after the next boot."
        yield Finding("firewall", WARNING, message, (host_command(DOCKER),))


def _lans(facts: Facts) -> Iterator[Finding]:
    for overlap in lan.overlaps(facts.config, facts.lans) if facts.config.network else ():
        severity = ERROR if overlap.wins else WARNING
        yield Finding("lan", severity, f"{overlap} This has the steps:", ("edgek help network",))


def _clock(facts: Facts) -> Iterator[Finding]:
    fix = ("sudo timedatectl set-ntp true",)
    install = " The fix needs systemd-timesyncd or chrony to be installed."
    if facts.now < CLOCK_MIN:
        message = (
            f"The clock says {datetime.fromtimestamp(facts.now, UTC):%Y-%m-%d}, which is in the "
            f"past, so the certificates of registries and of new members are refused.{install}"
        )
        yield Finding("clock", ERROR, message, fix)
    elif facts.synchronized is False:
        message = (
            "The clock is not synchronized. If it drifts, join tokens and certificates may be "
            f"refused.{install}"
        )
        yield Finding("clock", WARNING, message, fix)


def _peers(facts: Facts) -> Iterator[Finding]:
    closed: dict[tuple[str, str], list[str]] = {}
    for name, address, port, error in facts.peer_ports:
        if error:
            closed.setdefault((name, address), []).append(f"{port} ({error})")
    for (name, address), ports in closed.items():
        message = (
            f"Member {name} at {address} cannot be reached on TCP port {' or '.join(ports)}. "
            "It is off, its agent is stopped, or a firewall or NAT is in the way. If it is gone "
            f"for good, run `edgek node remove {name}` instead."
        )
        fix = f"ssh -t {shlex.quote(address)} 'sudo systemctl start edgek; sudo edgek doctor'"
        yield Finding("peers", WARNING, message, (fix,))
