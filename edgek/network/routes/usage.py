"""Which Services and Secrets the proxy uses, for any kind of route. Pure.

The code for Gateway API is imported only if one of its objects names them.
"""

from __future__ import annotations

from edgek.api.core import Secret, Service, ServicePort
from edgek.api.kinds.gateway import Gateway
from edgek.api.kinds.httproute import HTTPRoute
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes import ingress
from edgek.network.routes.grants import is_granted


def routed_ports(service: Service, snapshot: Snapshot) -> list[ServicePort]:
    """Return the Service's ports that some route sends requests to."""
    ports, key = ingress.routed_ports(service, snapshot), service.key
    for route in snapshot.indexed(HTTPRoute, key.kind, f"{key.namespace}/{key.name}"):
        from edgek.network.routes.gateway_backends import used

        ports += (port for each, port in used(route, snapshot) if each.key == key)
    for other in snapshot.indexed(IngressRoute, key.kind, f"{key.namespace}/{key.name}"):
        from edgek.network.routes import ingressroutes

        ports += (port for each, port in ingressroutes.used(other, snapshot) if each.key == key)
    return list(dict.fromkeys(ports))


def is_served(secret: Secret, snapshot: Snapshot) -> bool:
    key = secret.key
    for gateway in snapshot.indexed(Gateway, key.kind, f"{key.namespace}/{key.name}"):
        from edgek.network.routes.gateways import is_ours

        if is_ours(gateway, snapshot) and is_granted(gateway.key, key, snapshot):
            return True
    if any(key.name in r.hosts_by_secret() for r in snapshot.list(IngressRoute, key.namespace)):
        return True
    return bool(ingress.routes_using(secret, snapshot))
