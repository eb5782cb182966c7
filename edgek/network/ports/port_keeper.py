"""Runs `port_arbiter` on this host: reads its listeners, keeps the record and reserves the ports.

A port that edgek has is bound without listening, so that a later program fails to bind it, as under
Docker, and is not hidden. The agent cannot do that below port 1024.
"""

from __future__ import annotations

import logging
import os
import socket
import time
from collections.abc import Iterable, Mapping, Set
from contextlib import suppress
from functools import cache
from ipaddress import ip_address, ip_network

from edgek.api.kinds.hostports import ANY, HostPort
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.config import Config
from edgek.errors import EdgekError
from edgek.network.ports.listeners import Listener, sockets
from edgek.network.ports.port_arbiter import PROXY, Arbiter, Listens, Slot, Wanted, overlaps
from edgek.network.ports.socket_owner import DOCKER, owner
from edgek.util import files

log = logging.getLogger(__name__)

FILE, FORMAT = "ports.json", 1
RESERVED_MAX = 512  # A project can publish a range of thousands.
Ports = Mapping[ObjectKey, Iterable[HostPort]]


class PortKeeper:
    def __init__(self, config: Config, inherited: Ports) -> None:
        """`inherited` are in use already. They stay if the previous agent kept no record."""
        self._config, self._path = config, config.state_dir / FILE
        self._saved: dict[str, str] | None = None
        try:
            if (data := files.read_private(self._path)) is not None:
                self._saved = dict(files.load(data, FORMAT, str(self._path))["holders"])
        except (EdgekError, LookupError, TypeError, ValueError) as error:
            log.warning("network.ports_not_read error=%r", str(error))
            self._saved = {}
        earlier = dict.fromkeys(map(str, _slots(inherited)), "")
        self._arbiter = Arbiter(earlier if self._saved is None else self._saved, time.monotonic())
        self._reserved: dict[Slot, socket.socket | None] = {}
        self._names: dict[Listener, str] = {}
        self.waits = False  # It must look again soon.

    def look(self, ports: Ports, forced: Ports) -> dict[ObjectKey, dict[tuple[int, str], str]]:
        """Return why an owner may not have a port, by its number and protocol."""
        wanted, now, arbiter = _slots(ports), time.monotonic(), self._arbiter
        self._release(self._reserved.keys() - wanted.keys())
        everywhere = {slot for slot, addresses in _slots(forced).items() if ANY in addresses}
        arbiter.look(wanted, everywhere, self._listens(), now)
        undecided = arbiter.undecided(now)
        self._release(self._reserved.keys() & undecided)
        for slot in wanted.keys() - undecided - self._reserved.keys():
            if len(self._reserved) < RESERVED_MAX:
                self._reserved[slot] = _reserve(slot, min(wanted[slot]))
        self.waits = bool(undecided)
        self._save(arbiter.record())
        found: dict[ObjectKey, dict[tuple[int, str], str]] = {}
        for slot, holder in arbiter.refused().items():
            found.setdefault(slot.owner, {})[slot.port, slot.protocol] = self._why(slot, holder)
        return found

    def foresee(self, ports: Ports) -> str:
        """Return why a new pod would wait, or ""."""
        listens = self._listens()
        for slot, addresses in _slots(ports).items():
            rival = self._arbiter.rival(slot, addresses, time.monotonic())
            if holder := rival or listens(slot, addresses):
                return self._why(slot, holder)
        return ""

    def inodes(self) -> set[int]:
        return {os.fstat(sock.fileno()).st_ino for sock in self._reserved.values() if sock}

    def close(self) -> None:
        self._release({*self._reserved})

    def _release(self, slots: Set[Slot]) -> None:
        for sock in filter(None, map(self._reserved.pop, slots)):
            sock.close()

    def _listens(self) -> Listens:
        """It reads the host's sockets at most once. Those at the gateway are edgek's own."""
        own = [ip_network(n) for n in (self._config.pod_cidr, self._config.ipv6_prefix) if n]
        read, names, self._names = cache(lambda: list(sockets(self.inodes()))), self._names, {}

        def listens(slot: Slot, addresses: Set[str]) -> str:
            for it in (it for it in read() if (it.port, it.protocol) == slot[1:]):
                meets = it.address in (ANY, "::") or overlaps(it.address, addresses)
                if meets and not any(ip_address(it.address) in network for network in own):
                    return self._names.setdefault(it, names.get(it) or owner(it))
            return ""

        return listens

    def _why(self, slot: Slot, holder: str) -> str:
        config = self._config
        remedy = f"stop the program that `sudo ss -lnptu sport = {slot.port}` shows"
        if holder == DOCKER:
            find = f"sudo docker ps --filter publish={slot.port}/{slot.protocol.lower()}"
            remedy = f"stop the container that `{find}` shows"
        elif holder == "edgek.service":
            remedy = "change that port of the agent in agent.toml"
        elif holder.startswith("pod "):
            remedy = "publish another port for that pod"
        setting = "ingress_https_port" if slot.port == config.ingress_https_port else ""
        move = f"set {setting or 'ingress_http_port'} in agent.toml and restart the agent"
        if holder == PROXY:
            remedy = f"give the service a route with x-edgek.host instead, or {move}"
        other = "publish another port" if slot.owner.kind == Pod.KIND else move
        where = f"port {slot.port}/{slot.protocol} of {config.node_name}"
        return f"{where} is in use by {holder} (hint: {other}, or {remedy})"

    def _save(self, record: dict[str, str]) -> None:
        if record != (self._saved or {}):
            self._saved = record
            try:
                files.write_private(self._path, files.dump({"holders": record}, FORMAT))
            except EdgekError as error:
                log.warning("network.ports_not_saved error=%r", str(error))


def _slots(ports: Ports) -> Wanted:
    found: dict[Slot, set[str]] = {}
    for key, its in ports.items():
        for port in its:
            found.setdefault(Slot(key, port.port, port.protocol), set()).add(port.address)
    return found


def _reserve(slot: Slot, address: str) -> socket.socket | None:
    kind = socket.SOCK_STREAM if slot.protocol == "TCP" else socket.SOCK_DGRAM
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with suppress(OSError), socket.socket(family, kind) as sock:
        # The option lets it pass the closed connections of the previous holder.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, slot.protocol == "TCP")
        sock.bind((address, slot.port))
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, False)
        return sock.dup()
    return None
