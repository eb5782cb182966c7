"""The HTTP proxy through which this process reaches other networks, and the hosts that bypass it.

The proxy's address may hold a password. It goes to other programs only in their environment or
input, and no message quotes it.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import ip_address, ip_network
from urllib.parse import quote, unquote_to_bytes

from edgek.util.classes import evolve, field, frozen

VARIABLES = ("http_proxy", "https_proxy", "no_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
# At the proxy, these would mean the proxy's own machine or link.
_LOCAL = ("localhost", "0.0.0.0", "127.0.0.0/8", "169.254.0.0/16", "::1", "fe80::/10")
# A name stands for its subdomains too, so a member called "dev" would exempt pkg.dev.
_PUBLIC_DOMAINS = {"ai", "app", "aws", "cloud", "com", "dev", "io", "net", "org", "sh"}
_NAME = r"[a-z0-9_-]+(?:\.[a-z0-9_-]+)*"
_URL = rf"(?ai)http://(?:(.+)@)?({_NAME}|\[[0-9a-f:]+\])(?::([0-9]{{1,5}}))?/?"


@frozen
class Proxy:
    host: str  # An IPv6 address is in brackets.
    port: int
    login: str = field(default="", repr=False)  # USER:PASSWORD with percent-encoding, or ""
    direct: tuple[str, ...] = _LOCAL  # domains, addresses and ranges

    @property
    def url(self) -> str:
        login = f"{self.login}@" if self.login else ""
        return f"http://{login}{self.host}:{self.port}"

    def headers(self) -> dict[str, str]:
        basic = base64.b64encode(unquote_to_bytes(self.login)).decode()
        return {"Proxy-Authorization": f"Basic {basic}"} if basic else {}

    def environment(self) -> dict[str, str]:
        """Return the variables that curl, Go and Python read."""
        direct = ",".join(self.direct)
        return {name: direct if name.lower() == "no_proxy" else self.url for name in VARIABLES}

    def serves(self, host: str) -> bool:
        """Return whether a URL's host is reached through the proxy. No name is resolved."""
        host = host.lower().removesuffix(".")
        try:
            address = ip_address(host)
        except ValueError:
            return not any(f".{host}".endswith(f".{entry}") for entry in self.direct)
        address = getattr(address, "ipv4_mapped", None) or address
        for entry in self.direct:
            with suppress(ValueError):
                if address in ip_network(entry):
                    return False
        return True

    def bypassed_by(self, hosts: Iterable[str]) -> Proxy:
        """Return a proxy that does not serve these names and addresses of the cluster."""
        entries = set()
        for host in set(hosts) - _PUBLIC_DOMAINS:
            with suppress(ValueError):
                entries.add(direct_entry(host))
        return evolve(self, direct=(*self.direct, *sorted(entries.difference(self.direct))))


def parse(url: str, no_proxy: Iterable[str] = ()) -> Proxy:
    """Read the two settings. Raises ValueError."""
    found = re.fullmatch(_URL, url.strip())
    port = int(found[3] or 80) if found else 0
    if not found or not 0 < port < 65536:
        raise ValueError('expected "http://HOST:PORT" or "http://USER:PASSWORD@HOST:PORT"')
    parts = found[1].partition(":")[::2] if found[1] else ()
    login = ":".join(quote(unquote_to_bytes(part), safe="") for part in parts)
    return Proxy(found[2], port, login, (*_LOCAL, *map(direct_entry, no_proxy)))


def direct_entry(text: str) -> str:
    """Return an entry of `no_proxy` in a form that all programs read alike. Raises ValueError."""
    entry = text.strip().lower()
    with suppress(ValueError):
        network = ip_network(entry.replace("%", "?"), strict=False)  # A zone is refused.
        return str(network if network.num_addresses > 1 else network.network_address)
    if name := re.fullmatch(rf"(?:\*?\.)?({_NAME})\.?", entry):
        return name[1]
    shown = text.rpartition("@")[2]
    raise ValueError(f"expected a domain, an address or a range, without a port, got {shown!r}")


_current: Proxy | None = None


def use(proxy: Proxy | None) -> None:
    """Set the proxy of this process."""
    global _current
    _current = proxy


def current() -> Proxy | None:
    return _current


def proxy_for(host: str) -> Proxy | None:
    return _current if _current and _current.serves(host) else None


def environment() -> dict[str, str]:
    return _current.environment() if _current else {}
