"""Writes the registry and proxy settings where the Podman of the agent's user reads them.

Only files named edgek* are written or removed, and only when they differ from the settings.
Source: containers-registries.conf.d(5), containers-certs.d(5), podman-system-service(1).
"""

from __future__ import annotations

import json
import logging
import os
import signal
import socket
import struct
from collections.abc import Mapping
from pathlib import Path

from edgek.config import Config
from edgek.host.runtime import registries
from edgek.util import atomic
from edgek.util.safe_text import decoded

log = logging.getLogger(__name__)

PING_TIMEOUT_S = 5.0
_HEAD = "# Written by the edgek agent when it starts. Change agent.toml, not this file.\n"
_CREDENTIALS = struct.Struct("iII")  # struct ucred: pid, uid, gid


def apply(config: Config) -> None:
    """Write the settings and restart Podman's service. This blocks. A failure is only logged,
    because pods with local images must still run."""
    if not config.http_proxy:
        set_proxy(config, {}, restart=True)
    try:
        if write(config, Path.home() / ".config" / "containers") and not config.podman_spawn:
            end_service(config.podman_socket)
    except (OSError, RuntimeError) as error:  # RuntimeError: the user has no home
        log.warning("podman.registry_settings_not_applied error=%s", error)


def set_proxy(config: Config, variables: Mapping[str, str], restart: bool) -> None:
    """Give Podman these variables, and keep them from its containers. This blocks.

    A service reads them only once. With `restart` it is ended."""
    entries = json.dumps([f"{name}={value}" for name, value in variables.items()])
    text = f"{_HEAD}[containers]\nhttp_proxy = false\n[engine]\nenv = {entries}\n"
    wanted = text.encode() if variables else b""
    try:
        path = Path.home() / ".config/containers/containers.conf.d/edgek-proxy.conf"
        if wanted == (path.read_bytes() if path.exists() else b""):
            return
        if wanted:
            path.parent.mkdir(parents=True, exist_ok=True)
            atomic.write(path, wanted, mode=0o600)
        else:
            path.unlink()
        if restart and not config.podman_spawn:
            end_service(config.podman_socket)
    except (OSError, RuntimeError) as error:
        log.warning("podman.proxy_setting_not_applied error=%s", error)


def write(config: Config, folder: Path) -> bool:
    """Returns whether anything changed."""
    conf = folder / "registries.conf.d" / "edgek.conf"
    wanted: dict[Path, bytes] = {}
    if text := registries.podman_conf(config.registry_mirrors, config.registries_insecure):
        wanted[conf] = (_HEAD + text).encode()
    for host, file in map(registries.authority, config.registry_cas):
        path = folder / "certs.d" / host / "edgek.crt"
        pem = decoded(file.read_bytes(), "replace").encode()
        wanted[path] = wanted.get(path, b"") + pem + b"\n"
    old = [*folder.glob("registries.conf.d/edgek.conf"), *folder.glob("certs.d/*/edgek.crt")]
    found = {path: path.read_bytes() for path in old}
    for path in found.keys() - wanted.keys():
        path.unlink()
        if not any(path.parent.iterdir()):
            path.parent.rmdir()  # an empty one would hide the host's folder in /etc/containers
    for path, content in wanted.items():
        if found.get(path) != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            atomic.write(path, content, mode=0o666)
    return found != wanted


def end_service(path: Path) -> int:
    """End a running service, since Podman 6 cannot reload its settings. Its socket starts the next.

    Return its pid, or 0. systemd created the socket, so only the credentials attached to a response
    identify the process."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as asking:
        asking.settimeout(PING_TIMEOUT_S)
        asking.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        try:
            asking.connect(str(path))
        except FileNotFoundError, ConnectionRefusedError:
            return 0  # it reads them when it starts
        asking.sendall(b"GET /_ping HTTP/1.0\r\n\r\n")
        _, extra, _, _ = asking.recvmsg(4096, socket.CMSG_SPACE(_CREDENTIALS.size))
    for _, _, data in extra:
        pid = _CREDENTIALS.unpack(data)[0]
        if pid > 0 and b"\0system\0service\0" in Path(f"/proc/{pid}/cmdline").read_bytes():
            os.kill(pid, signal.SIGTERM)
            return int(pid)
    return 0
