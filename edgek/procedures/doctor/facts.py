"""Reads the facts that `edgek doctor` judges. Changes nothing, and notes what it could not read."""

from __future__ import annotations

import glob
import json
import os
import pwd
import re
import socket
import stat
import time
import tomllib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

from attrs import evolve

from edgek.agent.configload import FILE_DEFAULT, load
from edgek.agent.host_checks import rootless, start
from edgek.agent.host_checks.rootless import text
from edgek.api.grant import KEEPS
from edgek.api.kinds.hostports import ANY, is_loopback
from edgek.cluster.security.identity import is_new
from edgek.cluster.security.joining import Seed, read_seed
from edgek.config import Config
from edgek.errors import BadRequest, Invalid, NetworkUnavailable
from edgek.host.facts import grant_file
from edgek.host.facts.ipv6 import ipv6_missing
from edgek.host.install import network_managers, packages
from edgek.host.install.grants import ledger
from edgek.host.install.grants.folder_files import survey
from edgek.host.install.system import USER, InstallError, has_systemd
from edgek.host.mounts.folders import FOLDER
from edgek.network import lan
from edgek.network.firewalls import firewall
from edgek.network.firewalls.foreign import filter_chains
from edgek.network.links.host import Links
from edgek.network.links.wireguard import WG_DEVICE
from edgek.network.nftables.nfnl import Netfilter
from edgek.network.ports.listeners import sockets
from edgek.procedures.doctor import disks, fencer, image_store, platform
from edgek.procedures.doctor.checks import Directory, Facts, Listener, PeerPort
from edgek.procedures.doctor.programs import podman_version, read_python, run
from edgek.util.files import is_read_only
from edgek.util.safe_text import decoded

CONNECT_TIMEOUT_S = 2.0
SURVEY_S = 5.0  # for the search of all granted folders
_CONNECTIONS_MAX = 32
_NEEDS_ROOT = "Run `sudo edgek doctor` to check it."


def gather(file: Path | None) -> Facts:
    """Read this host. `file` is the agent's settings file, or None for the default one."""
    unchecked: list[tuple[str, str]] = []
    config, mistakes = _settings(file, unchecked)
    lans = _lans(config, unchecked)
    if is_new(config.state_dir):  # Judge the ranges that the first start will choose.
        chosen: dict[str, Any] = lan.choose(config, lans)
        config = evolve(config, **chosen)
    unit = _unit()
    user, uid = _user(config, unit)
    peers = _peers(config, unchecked)
    # Only an agent that `install/supervised.py` starts has this log.
    supervised = not unit and os.path.exists(config.state_dir / "agent.log")
    found = rootless.read(user, uid)._replace(own_mount=supervised)
    if found.ids is None:
        unchecked.append(("ids", "The subordinate ids are not in files that this user can read."))
    patterns = (
        f"{glob.escape(str(config.manifests_dir))}/{at}[kK]ustomization*" for at in ("", "*/")
    )
    builds = any(map(glob.glob, patterns))
    absent = packages.missing([packages.AGE, packages.KUSTOMIZE] if builds else [packages.AGE])
    others = tuple(p for p in absent if p.apt not in rootless.RUN_PODS)
    python, broken = read_python()
    own = f"/sys/fs/cgroup/user.slice/user-{uid}.slice/user@{uid}.service/cgroup.controllers"
    delegated = text(Path(own))
    return Facts(
        config=config,
        settings_file=file or FILE_DEFAULT,
        mistakes=mistakes,
        shows_proxy_password=_shows_proxy_password(file or FILE_DEFAULT),
        rootless=found,
        systemd=has_systemd(),
        unit=unit,
        fencer_state=fencer.read() if unit and not config.witness else None,
        python=python,
        python_error=broken,
        lingers=os.path.exists(f"/var/lib/systemd/linger/{user}"),
        host_has_net_admin=start.has_net_admin("1", "CapBnd") is not False,
        directories=tuple(_directories(config)),
        full_disks=disks.read(config),
        delegated=None if delegated is None else frozenset(delegated.split()),
        packages=others,
        packages_command=packages.install_command(others),
        podman=_podman_version(found, unchecked),
        host=platform.read(user, uid),
        unlabelled=tuple(platform.check_labels(_granted_folders(config))),
        managers=tuple(network_managers.check()),
        store=_image_store(config, unchecked),
        kernel=os.uname().release,
        kernel_modules=_kernel_modules(unchecked),
        listeners=tuple(_listeners()),
        has_routes=os.path.exists(config.run_dir / "ingress"),
        devices=frozenset(name for _, name in socket.if_nameindex()),
        lans=lans,
        blocks=_blocks(config, peers, unchecked),
        now=time.time(),
        synchronized=_synchronized(unchecked),
        peer_ports=_peer_ports(peers),
        armed=tuple(_armed(config, unchecked)),
        lacks_docker_grant=bool(unit) and _lacks_docker_grant(),
        unchecked=tuple(unchecked),
    )


def _lacks_docker_grant() -> bool:
    try:
        return ledger.lacks_docker()
    except InstallError, OSError:  # `_armed` reports that.
        return False


def _granted_folders(config: Config) -> list[str]:
    try:
        grants = [entry.grant for entry in grant_file.read(config.grants_file)]
    except OSError, ValueError:  # `_armed` reports that.
        return []
    return [grant.name for grant in grants if grant.type == FOLDER]


def _armed(
    config: Config, unchecked: list[tuple[str, str]]
) -> Iterator[tuple[Path, tuple[str, ...]]]:
    try:
        grants = [entry.grant for entry in grant_file.read(config.grants_file)]
    except (OSError, ValueError) as error:
        unchecked.append(("folders", str(error)))
        return
    folders = [Path(grant.name) for grant in grants if KEEPS in grant.options]
    for folder in folders:
        files = []
        try:
            for file, found in survey(folder, time.monotonic() + SURVEY_S / len(folders)):
                if stat.S_ISREG(found.st_mode) and found.st_mode & 0o6000:
                    files.append(os.path.relpath(file, folder))
        except OSError as error:
            why = _NEEDS_ROOT if isinstance(error, PermissionError) else f"{error.strerror}."
            unchecked.append(("folders", f"Not all of {folder} was searched. {why}"))
        if files:
            yield folder, tuple(sorted(files))


def _settings(
    file: Path | None, unchecked: list[tuple[str, str]]
) -> tuple[Config, tuple[str, ...]]:
    """Return the settings, or the defaults and the mistakes that prevent reading them."""
    defaults, path = Config(node_name="unknown"), file or FILE_DEFAULT
    try:
        path.open("rb").close()
    except PermissionError:
        unchecked.append(("settings", f"{path} is not readable, so defaults apply. {_NEEDS_ROOT}"))
        return defaults, ()
    except OSError:
        pass  # `load` knows whether the file must exist.
    try:
        return load({}, os.environ, file), ()
    except Invalid as invalid:
        return defaults, tuple(map(str, invalid.errors)) or (invalid.message,)


def _shows_proxy_password(file: Path) -> bool:
    try:
        proxy = tomllib.loads(decoded(file.read_bytes())).get("http_proxy", "")
        return "@" in str(proxy) and bool(file.stat().st_mode & stat.S_IROTH)
    except OSError, ValueError:  # `_settings` reports that.
        return False


def _unit() -> dict[str, str]:
    """Return some properties of edgek.service; none if it is not installed."""
    if not has_systemd():
        return {}
    names = "LoadState,ActiveState,SubState,User,AmbientCapabilities,CapabilityBoundingSet"
    ok, output = run("systemctl", "show", "edgek.service", f"--property={names}")
    found = dict(line.partition("=")[::2] for line in output.splitlines()) if ok else {}
    return found if found.get("LoadState") == "loaded" else {}


def _user(config: Config, unit: dict[str, str]) -> tuple[str, int | None]:
    """Return the agent's user: the service's, or the state directory's owner if it runs by hand."""
    name = unit.get("User")
    if not name and os.path.isdir(config.state_dir):
        uid = config.state_dir.stat().st_uid
        return start.user_name(uid), uid
    try:
        return name or USER, pwd.getpwnam(name or USER).pw_uid
    except KeyError:
        return name or USER, None


def _directories(config: Config) -> Iterator[Directory]:
    for path in (config.state_dir, config.run_dir):
        try:
            status, read_only = path.stat(), is_read_only(path)
        except OSError:
            continue  # The agent or its service creates it.
        yield Directory(path, status.st_uid, status.st_mode, read_only)


def _image_store(config: Config, unchecked: list[tuple[str, str]]) -> image_store.ImageStore | None:
    try:
        return image_store.read(config.state_dir)
    except OSError:
        unchecked.append(("podman", f"This user cannot read Podman's store. {_NEEDS_ROOT}"))
        return None


def _podman_version(found: rootless.Rootless, unchecked: list[tuple[str, str]]) -> str:
    if any(package.apt == "podman" for package in found.missing):
        return ""
    ok, output = podman_version()
    if not ok:
        unchecked.append(("podman", f"Its version is unknown: {output}"))
    return output if ok else ""


def _kernel_modules(unchecked: list[tuple[str, str]]) -> frozenset[str] | None:
    """Return the names of the kernel's modules, built in or loadable."""
    modules = Path("/lib/modules") / os.uname().release
    built_in, loadable = text(modules / "modules.builtin"), text(modules / "modules.dep")
    if built_in is None or loadable is None:
        unchecked.append(("kernel", f"{modules} has no list of this kernel's modules."))
        return None
    names = re.findall(r"^(?:\S*/)?([\w-]+)\.ko", f"{built_in}\n{loadable}", re.MULTILINE)
    return frozenset(name.replace("-", "_") for name in names)


def _listeners() -> Iterator[Listener]:
    for protocol, address, port, uid, _ in sockets():
        yield Listener(protocol.lower(), port, uid, address in (ANY, "::"), is_loopback(address))


def _lans(config: Config, unchecked: list[tuple[str, str]]) -> tuple[lan.Lan, ...]:
    if os.path.isdir(config.state_dir) and not os.access(config.state_dir, os.X_OK):
        unchecked.append(("lan", f"The cluster's ranges are not readable. {_NEEDS_ROOT}"))
        return ()
    try:
        with closing(Links()) as links:
            return links.lans()
    except (OSError, NetworkUnavailable) as error:
        unchecked.append(("lan", f"The kernel did not list this host's addresses: {error}"))
        return ()


def _blocks(
    config: Config, peers: list[Seed], unchecked: list[tuple[str, str]]
) -> tuple[firewall.Block, ...]:
    if not start.has_net_admin():
        unchecked.append(("firewall", f"Reading the rules needs CAP_NET_ADMIN. {_NEEDS_ROOT}"))
        return ()
    if "filter" in (text(Path("/proc/thread-self/net/ip_tables_names")) or "").split():
        reason = "This host has iptables-legacy rules, which edgek cannot read."
        unchecked.append(("firewall", f"{reason} See `sudo iptables-legacy -S`."))
    addresses = [peer.address for peer in peers]
    routes = firewall.read_routes(addresses)
    ipv6 = bool(config.ipv6_prefix) and not ipv6_missing()
    wireguard = any(name == WG_DEVICE for _, name in socket.if_nameindex())
    flows = firewall.flows(config, routes, ipv6=ipv6, peers=addresses, wireguard=wireguard)
    try:
        with closing(Netfilter()) as netfilter:
            blocks = firewall.read_blocks(netfilter, filter_chains(netfilter), flows)
            return (*blocks, *firewall.legacy_blocks(netfilter, config, flows))
    except (OSError, NetworkUnavailable) as error:
        unchecked.append(("firewall", f"The kernel did not list its nftables rules: {error}"))
        return ()


def _synchronized(unchecked: list[tuple[str, str]]) -> bool | None:
    ok, output = run("timedatectl", "show", "--property=NTPSynchronized", "--value")
    if not ok:
        unchecked.append(("clock", "timedatectl could not say whether the clock is synchronized."))
    return output == "yes" if ok else None


def _peers(config: Config, unchecked: list[tuple[str, str]]) -> list[Seed]:
    """Return the other members, from the file that the agent keeps for its own restart."""
    path = config.state_dir / "cluster" / "peers.json"
    try:
        return [read_seed(peer) for peer in json.loads(path.read_bytes())["peers"]]
    except FileNotFoundError, NotADirectoryError:
        pass
    except PermissionError:
        unchecked.append(("peers", f"The list of members is not readable. {_NEEDS_ROOT}"))
    except OSError, ValueError, KeyError, TypeError, BadRequest:
        unchecked.append(("peers", f"{path} is damaged. The agent writes it again."))
    return []


def _peer_ports(peers: list[Seed]) -> tuple[PeerPort, ...]:
    ports = [(p, port) for p in peers if p.address for port in (p.peer_port, p.gossip_port)]
    with ThreadPoolExecutor(_CONNECTIONS_MAX) as pool:
        return tuple(pool.map(lambda pair: _connect(*pair), ports))


def _connect(peer: Seed, port: int) -> PeerPort:
    try:
        socket.create_connection((peer.address, port), CONNECT_TIMEOUT_S).close()
    except OSError as error:
        return PeerPort(peer.name, peer.address, port, error.strerror or "No answer")
    return PeerPort(peer.name, peer.address, port, "")
