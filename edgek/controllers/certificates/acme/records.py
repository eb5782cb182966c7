"""Publishes the TXT record of a DNS-01 challenge, looks for it, and removes it.

A record that stays behind is harmless.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from ipaddress import ip_address
from urllib.parse import urlsplit

import dns.exception
import dns.resolver
from dns.nameserver import Do53Nameserver

from edgek.controllers.certificates.acme import providers
from edgek.controllers.certificates.acme.failures import step
from edgek.controllers.certificates.acme.model import AcmeFailed, Dns01

_CNAMES_MAX = 10


@contextmanager
def published(
    solver: Dns01, name: str, value: str, warnings: list[str]
) -> Iterator[Callable[[], bool]]:
    """Yields a check that the zone's name servers have the record."""
    options = {key: text.strip() for key, text in (solver.options | solver.secrets).items()}
    hint = "check the solver's settings, and that its credentials may change this zone"
    what = f"the TXT record {name} with {solver.provider}"
    with step(f"add {what}", hint):
        own = [_server(options["nameserver"])] if solver.provider == "rfc2136" else []
        resolver = dns.resolver.Resolver(configure=False)
        if not solver.nameservers:
            with suppress(dns.resolver.NoResolverConfiguration):
                resolver.read_resolv_conf("/etc/resolv.conf")
        resolver.nameservers = [*own, *map(_server, solver.nameservers), *resolver.nameservers]
        if solver.follow_cname:
            name = _target(resolver, name)
        zone = ""
        with suppress(dns.exception.DNSException):  # Most providers can do without it.
            zone = dns.resolver.zone_for_name(f"{name}.", resolver=resolver, lifetime=15).to_text(
                True
            )
        if own:
            add, remove = providers.rfc2136(own[0], options, zone, name, value)
        elif solver.provider == "cloudflare":
            add, remove = providers.cloudflare(options, name, value)
        else:
            add, remove = providers.lexicon(solver.provider, options, zone, name, value)
    added = False
    try:
        with step(f"add {what}", hint):
            add()
        added = True
        yield partial(_is_visible, resolver, zone, name, value)
    finally:
        try:
            with step(f"remove {what}"):
                remove()  # also after a failure, since only the answer may have been lost
        except AcmeFailed as error:
            warnings += [error.message] if added else []


def _server(text: str) -> Do53Nameserver:
    with suppress(ValueError):
        return Do53Nameserver(str(ip_address(text)))
    parts = urlsplit(f"//{text}")
    address = socket.getaddrinfo(parts.hostname or "", None, type=socket.SOCK_DGRAM)[0][4][0]
    return Do53Nameserver(str(address), parts.port or 53)


def _lookup(resolver: dns.resolver.Resolver, name: str, kind: str) -> list[str]:
    try:
        return [each.to_text().strip('".') for each in resolver.resolve(f"{name}.", kind)]
    except dns.resolver.NXDOMAIN, dns.resolver.NoAnswer:
        return []


def _target(resolver: dns.resolver.Resolver, name: str) -> str:
    for _ in range(_CNAMES_MAX):
        if not (targets := _lookup(resolver, name, "CNAME")):
            return name
        name = targets[0].lower()
    raise AcmeFailed(f"its CNAMEs go on for more than {_CNAMES_MAX} steps", "remove the loop")


def _is_visible(resolver: dns.resolver.Resolver, zone: str, name: str, value: str) -> bool:
    """Asks the zone's own servers, because a resolver would remember that there was no record."""
    direct = dns.resolver.Resolver(configure=False)
    with suppress(dns.exception.DNSException):
        servers = _lookup(resolver, zone, "NS") if zone else []
        for server in servers:
            direct.nameservers = _lookup(resolver, server, "A") + _lookup(resolver, server, "AAAA")
            if value not in _lookup(direct, name, "TXT"):
                return False
        return bool(servers)
    return False
