"""What a client that is no administrator may ask of a ClusterIssuer, which everybody trusts.

It gets server certificates for the host names that its namespace routes, and nothing else.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import cast

from edgek.api.kinds.certificate import (
    CLUSTER_ISSUER,
    ISSUER_KIND,
    SERVER_USAGES,
    Certificate,
    implied_secret,
)
from edgek.api.kinds.gateway import Gateway
from edgek.api.kinds.httproute import HTTPRoute
from edgek.api.kinds.ingress import Ingress
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.api.kinds.issuer import ClusterIssuer, Issuer
from edgek.api.meta import Object
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission.steps.host_names import Named, names_of, sharing


def hosts_by_secret(route: Ingress | Gateway | IngressRoute) -> dict[str, list[str]]:
    """Return the host names to certify, by Secret. An Ingress has those of its `tls` entries. A
    Gateway has the `hostname` of each listener that refers to a Secret of its own namespace."""
    if isinstance(route, IngressRoute):
        return route.hosts_by_secret()
    if isinstance(route, Ingress):
        implied = implied_secret(route)
        pairs = [(t.secret_name or implied, host) for t in route.spec.tls for host in t.hosts]
    else:
        pairs = [
            (ref.name, listener.hostname)
            for listener in route.spec.listeners
            for ref in listener.certificates()
            if listener.hostname and ref.namespace in (None, route.key.namespace)
        ]
    return {name: [host for used, host in pairs if used == name] for name, _ in pairs}


def reserved(obj: Object, view: Snapshot) -> Iterator[tuple[str, str]]:
    """Yields the field and the reason for all that only an administrator may ask for."""
    marks = obj.metadata.annotations
    shared = CLUSTER_ISSUER in marks or marks.get(ISSUER_KIND) == ClusterIssuer.KIND
    if isinstance(obj, Certificate):
        yield from _of_certificate(obj, view)
    elif isinstance(obj, Ingress | Gateway) and shared:
        for name in chain(*hosts_by_secret(obj).values()):
            if name.startswith("*"):
                yield "metadata.annotations", f"{name} is a wildcard"


def _of_certificate(certificate: Certificate, view: Snapshot) -> Iterator[tuple[str, str]]:
    spec, namespace = certificate.spec, certificate.key.namespace
    names = {f"spec.dnsNames[{index}]": name for index, name in enumerate(spec.dns_names)}
    names |= {"spec.commonName": spec.common_name} if spec.common_name else {}
    issuer = view.find(certificate.issuer_key())
    if spec.issuer_ref.kind != ClusterIssuer.KIND:
        like = Ingress(metadata=certificate.metadata)
        own = isinstance(issuer, Issuer) and not issuer.spec.acme
        for path, name in names.items():  # The proxy would answer the challenges for it.
            if not own and any(sharing(like, name.lower(), view)):
                yield path, f"{name} is a host name of another namespace"
        if spec.ip_addresses and not own:
            yield "spec.ipAddresses", "an address belongs to the whole site"
        return
    for path, value in (
        ("isCA", spec.is_ca),
        ("subject", spec.subject),
        ("ipAddresses", spec.ip_addresses),
        ("uris", spec.uris),
        ("emailAddresses", spec.email_addresses),
        ("usages", set(spec.usages).difference(SERVER_USAGES)),
    ):
        if value:
            yield f"spec.{path}", "it asks for more than a server's certificate for host names"
    kinds = (Ingress, Gateway, HTTPRoute, IngressRoute)
    routes = chain(*(view.list(cls, namespace) for cls in kinds))
    routed = {name for route in routes for _, name in names_of(cast("Named", route), view)}
    for path, name in names.items():
        if name.startswith("*"):
            yield path, f"{name} is a wildcard"
        elif name.lower() not in routed:
            yield path, f"no route of this namespace has the name {name}; apply the route first"
