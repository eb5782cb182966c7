"""Merges what all kinds of objects ask the proxy to serve. Pure."""

from __future__ import annotations

from edgek.api.kinds.certificate import Certificate as CertificateKind
from edgek.api.kinds.gateway import Gateway
from edgek.api.kinds.httproute import HTTPRoute
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes import ingress
from edgek.network.routes.model import Certificate, Routes


def routes(snapshot: Snapshot) -> Routes:
    """Where two translations claim one match or one host's certificate, the first wins."""
    parts = [ingress.translate(snapshot)]
    if any(snapshot.list(cls) for cls in (Gateway, HTTPRoute)):
        from edgek.network.routes import gateway_rules  # Most agents never need it.

        parts.append(gateway_rules.translate(snapshot))
    if snapshot.list(IngressRoute):
        from edgek.network.routes import ingressroutes

        parts.append(ingressroutes.translate(snapshot))
    if snapshot.list(CertificateKind):
        from edgek.network.routes import issued

        parts.append(issued.translate(snapshot))
    pems: dict[str, str] = {}  # by host; "" for the default certificate
    for certificate in (c for part in parts for c in part.certificates):
        for host in certificate.hosts or ("",):
            pems.setdefault(host, certificate.pem)
    default = [Certificate(pems.pop(""))] if "" in pems else []
    tls_hosts = {host for part in parts for host in part.tls_hosts} | pems.keys()
    hosts_of: dict[str, list[str]] = {}
    for host, pem in pems.items():
        hosts_of.setdefault(pem, []).append(host)
    return Routes(
        tuple(route for part in parts for route in part.routes),
        (*default, *(Certificate(pem, tuple(hosts)) for pem, hosts in hosts_of.items())),
        tuple(challenge for part in parts for challenge in part.challenges),
        tuple(sorted(tls_hosts)),
    )
