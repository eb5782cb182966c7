"""The site's gateway runs the registry, the name server and the visitor outside the hosts."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.installed.harness import cache, rig
from tests.installed.harness.host import PATIENCE_S
from tests.support import isolation
from tests.support.polling import until

ADDRESS = f"{rig.SUBNET}.1"
REGISTRY_NAME, REGISTRY_PORT = "registry.test", 5000


class Gateway(rig.Rig):
    """Its programs run in the switch's network namespace, which has no way out.

    It is a rig that is plugged in but never booted. So the switch stays when all hosts are gone,
    and `down` ends the programs."""

    @property
    def hosts(self) -> Path:
        """The file with the addresses at which clients look for the proxy."""
        return self.folder / "hosts"

    def add_host(self, address: str) -> None:
        with (self.folder / "all-hosts").open("a") as addresses:
            addresses.write(f"{address}\n")

    def keep_clients_to(self, address: str) -> None:
        """Let clients use only this address, or with "" that of any host."""
        new = self.folder / "hosts.new"
        if address:
            new.write_text(f"{address}\n")
        else:
            new.symlink_to("all-hosts")
        new.replace(self.hosts)

    def start(self) -> None:
        self.up_without_system(self.name)
        self.cgroup.mkdir()
        self.keep_clients_to("")
        settings = {
            "version": "0.1",
            "http": {"addr": f"{ADDRESS}:{REGISTRY_PORT}"},
            "storage": {"filesystem": {"rootdirectory": str(self.folder / "registry")}},
        }
        (self.folder / "registry.yaml").write_text(json.dumps(settings))
        self.spawn("registry", "docker-registry", "serve", str(self.folder / "registry.yaml"))
        options = (
            "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --log-queries "
            f"--log-facility=- --host-record={REGISTRY_NAME},{ADDRESS}"
        )
        self.spawn("dns", "dnsmasq", *options.split())
        until(lambda: self._listens(REGISTRY_PORT), "the registry", PATIENCE_S)
        until(lambda: self._listens(53), "the name server", PATIENCE_S)

    def _listens(self, port: int) -> bool:
        return bool(cache.sh("ss", "--net", self.switch, "-Hltn", f"sport = {port}"))

    def spawn(self, name: str, *argv: str) -> None:
        self.spawn_in(self.switch, name, *argv)

    @contextmanager
    def network(self) -> Iterator[None]:
        """Let this thread connect from the gateway."""
        with open(isolation.NETWORK, "rb") as own, open(f"/run/netns/{self.switch}", "rb") as lan:
            isolation.set_network(lan.fileno())
            try:
                yield
            finally:
                isolation.set_network(own.fileno())

    def names_asked(self) -> set[str]:
        """Return the names that hosts and containers have asked the name server for."""
        return set(re.findall(r"query\[\w+\] (\S+)", (self.folder / "dns.log").read_text()))
