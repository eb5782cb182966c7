"""Follows this host's grants: those in root's file, and those that settings amount to."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import trio
from attrs import evolve

from edgek.api.grant import HOST_NETWORK, LOWEST_PORT, PRIVILEGED, Grant, host_command
from edgek.config import Config
from edgek.errors import ConfigError
from edgek.host.facts import grant_file
from edgek.util.inotify import IN_CLOSE_WRITE, IN_DELETE, IN_MOVED_TO, Inotify

log = logging.getLogger(__name__)

_LOWEST_PORT = Path("/proc/sys/net/ipv4/ip_unprivileged_port_start")


class Grants:
    def __init__(self, config: Config) -> None:
        self._config = config
        self._listeners: list[Callable[[], None]] = []
        self._changed = trio.Event()
        self.all: tuple[Grant, ...] = ()
        self._look()

    def of(self, type: str) -> tuple[Grant, ...]:
        return tuple(grant for grant in self.all if grant.type == type)

    def get(self, type: str, name: str = "") -> Grant | None:
        return next((grant for grant in self.of(type) if grant.name == name), None)

    def require(self, type: str, what: str) -> None:
        """Raises ConfigError unless the host has the grant for `what`."""
        if self.get(type) is None:
            raise ConfigError(f"this node does not allow {what}; run `{host_command(type)}` on it")

    def listen(self, changed: Callable[[], None]) -> None:
        self._listeners.append(changed)

    async def wait_for(self, type: str) -> None:
        while not self.of(type):
            await self._changed.wait()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Follow the file until cancelled. Where edgek is not installed, it has no folder."""
        folder = self._config.grants_file.parent
        with Inotify() as inotify:
            try:
                inotify.add(folder, IN_MOVED_TO | IN_CLOSE_WRITE | IN_DELETE)
            except OSError as error:
                if not isinstance(error, FileNotFoundError):
                    log.warning("grants.not_followed error=%s", error)
            self._look()
            task_status.started()
            while True:
                await inotify.events()
                self._look()

    def _look(self) -> None:
        try:
            given = [e.grant for e in grant_file.read(self._config.grants_file) if not e.pending]
        except (OSError, ValueError) as error:
            log.warning("grants.unreadable error=%s", error)
            given = []
        found = {(grant.type, grant.name): grant for grant in (*of_settings(self._config), *given)}
        if network := found.get((HOST_NETWORK, "")):
            with suppress(OSError):  # The kernel's value counts, whoever has set it.
                options = {LOWEST_PORT: _LOWEST_PORT.read_text().strip()}
                found[HOST_NETWORK, ""] = evolve(network, options=options)
        if self.all != (now := tuple(found.values())):
            self.all = now
            log.info("grants.changed grants=%s", [str(grant) for grant in now])
            self._changed.set()
            self._changed = trio.Event()
            for listener in self._listeners:
                listener()


def of_settings(config: Config) -> Iterator[Grant]:
    if config.host_network_pods:
        yield Grant(type=HOST_NETWORK)
    if config.privileged_pods:
        yield Grant(type=PRIVILEGED)
