"""The `server` lines of HAProxy, and the rules that choose among them. Pure.

A Service with a cluster IP is one server, and the dataplane picks the endpoint. For any other, each
request takes an endpoint from a map, which changes through the runtime API. A reload would not do:
the old worker would send the next request of each idle client to a pod that has ended.

Source: HAProxy 2.6 configuration manual, §4.2 (set-dst, use-server) and §5.2 (server options).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from edgek.ingress.text import Put, answer, digest
from edgek.routes.model import Backend, Route

WEIGHT_MAX = 256
NOT_SERVED = "this route is not served: edgek status says why"
SLOTS = 60  # lines of the map for each server; up to six endpoints get equal shares
MAP = "<endpoints>"  # stands for the map's path, which must not enter a section's name


def name_of(backend: Backend) -> str:
    """It is the same whatever the endpoints are."""
    return digest(repr(backend))


def endpoint_map(routes: Iterable[Route]) -> dict[str, str]:
    return {
        f"{slot}.{name}": "{}:{}".format(*server.endpoints[slot % len(server.endpoints)])
        for name, server in {name_of(s): s for route in routes for s in route.servers}.items()
        if server.endpoints
        for slot in range(SLOTS)
    }


def rules(backends: Sequence[Backend], put: Put) -> Iterator[str]:
    if not backends:
        yield answer(500, NOT_SERVED)
    scale = min(1, WEIGHT_MAX / max((backend.weight for backend in backends), default=1))
    shares = [(backend, max(1, round(backend.weight * scale))) for backend in backends]
    left, chosen = sum(weight for _, weight in shares), "{ var(txn.server) -m found }"
    for backend, weight in shares:
        if not backend.address:
            when = f"if !{chosen} {{ rand({left}) lt {weight} }}"
            if not backend.is_direct:
                yield f"{answer(backend.missing, NOT_SERVED)} {when}"
            else:
                yield f"http-request set-var(txn.server) str({name_of(backend)}) {when}"
            left -= weight
    if any(backend.is_direct for backend in backends):
        slot = f"rand({SLOTS}),concat(.,txn.server)"
        yield f"http-request set-var(txn.address) {slot},map_str({MAP}) if {chosen}"
        yield from destination("var(txn.server)", chosen)
        yield f"http-request set-dst-port var(txn.address),field(2,:) if {chosen}"
    for number, (backend, weight) in enumerate(shares):
        name, how = name_of(backend), options(backend, put)
        if backend.address:
            yield f"server {number}.{name} {backend.address}:{backend.port} weight {weight}{how}"
        elif backend.is_direct:
            yield f"use-server {number}.{name} if {{ var(txn.server) -m str {name} }}"
            yield f"server {number}.{name} 0.0.0.0:0 weight 0{how}"


def destination(name: str, when: str = "TRUE") -> Iterator[str]:
    """Send the request to txn.address. Without one, refuse it and log the server's `name`."""
    lacking = f"{when} !{{ var(txn.address) -m found }}"
    yield f"http-request set-var(txn.nowhere) {name} if {lacking}"
    yield f"http-request deny status 503 if {lacking}"
    yield f"http-request set-dst var(txn.address),field(1,:) if {when}"


def options(backend: Backend, put: Put) -> str:
    """Return the words, each after a space, that choose the protocol towards a backend."""
    # An idle HTTP/2 connection would tie later requests to one endpoint.
    words = ["proto h2 pool-max-conn 0"] if backend.http2 else []
    if tls := backend.tls:
        words.append("ssl alpn h2" if backend.http2 else "ssl")
        words += [f"sni str({tls.host}) verifyhost {tls.host}"] if tls.host else []
        if tls.authority:
            roots = "@system-ca" if tls.authority == "system" else put("ca", tls.authority)
        words.append(f"verify required ca-file {roots}" if tls.authority else "verify none")
    return "".join(f" {word}" for word in words)
