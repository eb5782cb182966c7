"""Real routers between test hosts, and the faults of networks that pods' packets meet.

A host is a light host or a rig. Each has one cable, from its eth0 to a port of a switch, and that
cable is what is moved here. An agent reads its address when it starts, so restart it after a move.
"""

from __future__ import annotations

import ipaddress
import itertools
import json
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import Protocol

from tests.support.network.netns import Namespace, sh

HOME_RULES = """table ip home {
  chain out { type nat hook postrouting priority 100; oifname wan masquerade; }
  chain ports { type nat hook prerouting priority -100; }
  chain own { type filter hook input priority 0; iifname wan ct state new drop; }
  chain through {
    type filter hook forward priority 0; iifname wan ct state new ct status & dnat == 0 drop
  }
}
"""
TCP_HEADERS_BYTES = 40
_numbers = itertools.count()


class Plugged(Protocol):
    @property
    def netns(self) -> str: ...

    @property
    def address(self) -> str: ...


def ip(netns: str, *commands: str) -> str:
    return sh(f"ip -n {netns} -j -batch -", "".join(f"{command}\n" for command in commands))


def nft(netns: str, script: str) -> str:
    return sh(f"nsenter --net=/run/netns/{netns} nft -f -", f"{script}\n")


def switch_port(host: Plugged) -> tuple[str, str, str]:
    """Return the namespace of the host's switch, the bridge in it, and the host's port."""
    if host.netns.startswith("edgek-rig."):
        return host.switch, "lan", f"port{host.address.rpartition('.')[2]}"
    cluster, _, number = host.netns.rpartition("-")
    return f"{cluster}-sw", "br0", f"port{number}"


def gateway_of(address: str) -> str:
    return str(ipaddress.ip_interface(f"{address}/24").network[1])


@contextmanager
def dropping(netns: str, family: str, *matches: str) -> Iterator[None]:
    """Drop what passes through a router (family "ip") or a switch ("bridge") and matches."""
    table = f"table {family} fault{next(_numbers)}"
    rules = "".join(f"{match} drop; " for match in matches)
    nft(netns, f"{table} {{ chain drops {{ type filter hook forward priority -5; {rules}}}; }}")
    try:
        yield
    finally:
        nft(netns, f"delete {table}")


def filtering_switch(*hosts: Plugged) -> AbstractContextManager[None]:
    """The switch drops what these hosts send from another address than their own, as in a cloud."""
    matches = (f"iifname {switch_port(it)[2]} ip saddr != {it.address}" for it in hosts)
    return dropping(switch_port(hosts[0])[0], "bridge", *matches)


def lossy_cable(host: Plugged, percent: int) -> AbstractContextManager[None]:
    """The switch drops that share of the host's frames in each direction."""
    switch, _, port = switch_port(host)
    share = f"numgen random mod 100 < {percent}" if percent < 100 else ""
    return dropping(switch, "bridge", f"iifname {port} {share}", f"oifname {port} {share}")


class Router(Namespace):
    """A router with a /24 on each port, in which it has the first address.

    At the end of its `with`, each host is back on its switch with its address and its gateway.
    """

    def __init__(self, name: str = "router") -> None:
        super().__init__(name)
        self._undo = ExitStack()

    def __enter__(self) -> Router:
        super().__enter__()
        self.sh("sysctl -qw net.ipv4.ip_forward=1")
        return self

    def __exit__(self, *exc: object) -> None:
        try:
            self._undo.close()
        finally:
            super().__exit__(*exc)

    def take(self, host: Plugged, address: str) -> None:
        """Move a host from its switch to a subnet of its own, where it has this address."""
        switch, bridge, port = switch_port(host)
        gateway = _present_gateway(host)
        ip(switch, f"link set {port} netns {self.name}")
        self._undo.callback(_readdress, host, host.address, gateway)
        self._undo.callback(ip, switch, f"link set {port} master {bridge} up")
        self._undo.callback(ip, self.name, f"link set {port} netns {switch}")
        ip(self.name, f"address add {gateway_of(address)}/24 dev {port}", f"link set {port} up")
        _readdress(host, address, gateway_of(address))

    def serve_switch(self, *hosts: Plugged) -> None:
        """Become the gateway of hosts that stay on their switch, at the subnet's address 254."""
        switch, bridge, _ = switch_port(hosts[0])
        own, port = f"{hosts[0].address.rpartition('.')[0]}.254", f"router{next(_numbers)}"
        ip(self.name, f"link add lan up type veth peer name {port} netns {switch}")
        self._undo.callback(ip, self.name, "link delete lan")
        ip(self.name, f"address add {own}/24 dev lan")
        ip(switch, f"link set {port} master {bridge} up")
        for host in hosts:
            gateway = _present_gateway(host)
            back = f"route replace default via {gateway}" if gateway else "route delete default"
            ip(host.netns, f"route replace default via {own}")
            self._undo.callback(ip, host.netns, back)

    def add_home(self, host: Plugged, address: str, public: str) -> Router:
        """Move a host behind a new home router, which masquerades as `public` and lets nothing in.

        This router is then its internet. Return the home router.
        """
        home, port = self._undo.enter_context(Router("home")), f"home{next(_numbers)}"
        provider = gateway_of(public)
        ip(home.name, f"link add wan up type veth peer name {port} netns {self.name}")
        ip(self.name, f"address add {provider}/24 dev {port}", f"link set {port} up")
        ip(home.name, f"address add {public}/24 dev wan", f"route add default via {provider}")
        nft(home.name, HOME_RULES)
        home.take(host, address)
        return home

    def forward_port(self, protocol: str, port: int, address: str) -> None:
        """Let a home router pass a port on to a host behind it."""
        rule = f"iifname wan {protocol} dport {port} dnat to {address}"
        nft(self.name, f"add rule ip home ports {rule}")

    def closed_port(self, protocol: str, port: int) -> AbstractContextManager[None]:
        return dropping(self.name, "ip", f"{protocol} dport {port}")

    @contextmanager
    def black_hole(self, *hosts: Plugged, largest: int = 1400) -> Iterator[None]:
        """Drop larger packets without the ICMP error that would tell the sender.

        As a DSL router does, it lowers the segment size of the TCP connections that it can see. A
        veth passes many segments as one packet, so the hosts must send them one by one.
        """
        clamp = f"tcp flags syn tcp option maxseg size set {largest - TCP_HEADERS_BYTES}"
        hook = "type filter hook forward priority -10;"
        with ExitStack() as undo:
            nft(self.name, f"table ip clamp {{ chain segments {{ {hook} {clamp}; }}; }}")
            undo.callback(nft, self.name, "delete table ip clamp")
            for host in hosts:
                ip(host.netns, "link set eth0 gso_max_segs 1")
                undo.callback(ip, host.netns, "link set eth0 gso_max_segs 65535")
            with dropping(self.name, "ip", f"meta length > {largest}"):
                yield


def _present_gateway(host: Plugged) -> str:
    routes = json.loads(ip(host.netns, "route show default"))
    return routes[0]["gateway"] if routes else ""


def _readdress(host: Plugged, address: str, gateway: str) -> None:
    sh(f"ip -n {host.netns} -4 address flush dev eth0")
    route = [f"route replace default via {gateway}"] if gateway else []
    ip(host.netns, f"address add {address}/24 dev eth0", *route)
