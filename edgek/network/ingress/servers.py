"""The `server` lines of HAProxy, and the rules that choose among them. Pure.

A request takes an endpoint from a map (`endpoints`), and reuses a connection to that endpoint. A
request that must not reuse one gets a new connection to the cluster IP, and so do a second attempt
and the requests of an old worker, whose map is no longer updated. Without a cluster IP, these also
go to the endpoint from the map.

Source: HAProxy 2.6 configuration manual, §4.2 (http-reuse, retry-on, set-dst, use-server) and §5.2.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from edgek.network.ingress.text import Put, answer, digest
from edgek.network.routes.model import Backend

WEIGHT_MAX = 256
NOT_SERVED = "this route is not served: edgek status says why"
MAP = "<endpoints>"  # stands for the map's path, which must not enter a section's name
SOURCE = "<source>"  # stands for the host's address among its pods, which calls a cluster IP
# Half of the spare connections are closed this often. Plain ones are cheap, and are gone before a
# backend's own idle timeout (gunicorn: 2 s). That pace would make HTTPS backends 3 times slower.
PURGE_MS, PURGE_TLS_MS = 100, 5000
SPARE = 64  # connections beyond the busy ones; without them, a random endpoint seldom has one
SILENT_S = 2  # If an endpoint's host acknowledges nothing for so long, a GET goes to another.
SILENT_HTTP2_S = 5  # Its calls fail then. It is longer, because that also ends their streams.
_PLAIN_GET = "METH_GET { req.body_size eq 0 } "  # An unread body would become the next request.
_UPGRADE = "{ req.fhdr(upgrade) -m found }"
_BINDING = "{ req.fhdr(authorization) -m beg -i ntlm negotiate }"  # These log a connection in.


def name_of(backend: Backend) -> str:
    """It is the same whatever the endpoints are."""
    return digest(repr(backend))


def map_lines(name: str, endpoints: Sequence[tuple[str, int]], *, keep: bool) -> Iterator[str]:
    """Yield a server's endpoints and their count, which is there twice if connections are kept."""
    for number, (address, port) in enumerate(endpoints):
        yield f"{number}.{name} {address}:{port}"
    if endpoints:
        yield f"address.{name} {len(endpoints)}"
        if keep:
            yield f"kept.{name} {len(endpoints)}"


def rules(backends: Sequence[Backend], put: Put, *, keep: bool = False) -> Iterator[str]:
    """Only a single backend can `keep` connections: a second attempt could go to the wrong one."""
    keep = keep and len(backends) == 1 and bool(backends[0].address or backends[0].is_direct)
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
        yield from _pick("address", "concat(.,txn.server)", chosen)
        first = f"str(0),concat(.,txn.server),map_str({MAP})"  # The map may have just shrunk.
        yield f"http-request set-var(txn.address,ifnotset) {first} if {chosen}"
        yield from destination("var(txn.server)", chosen)
        yield f"http-request set-dst-port var(txn.address),field(2,:) if {chosen}"
    yield from _kept(backends[0], put) if keep else ["option http-server-close"]
    for number, (backend, weight) in enumerate(shares):
        name, how = name_of(backend), f" pool-max-conn 0{options(backend, put)}"
        if backend.address:
            yield f"server {number}.{name} {backend.address}:{backend.port} weight {weight}{how}"
        elif backend.is_direct:
            yield f"use-server {number}.{name} if {{ var(txn.server) -m str {name} }}"
            yield f"server {number}.{name} 0.0.0.0:0 weight {int(keep)}{how}"


def _kept(backend: Backend, put: Put) -> Iterator[str]:
    """A backend can close a connection just as a request is sent. A GET is then repeated. Any other
    request must not be, so it shares a connection only in HTTP/2, which announces the end."""
    name, kept = name_of(backend), "{ var(txn.kept) -m found }"
    when = f"{'' if backend.http2 else _PLAIN_GET}!{{ stopping }} !{_UPGRADE} !{_BINDING}"
    yield from _pick("kept", f"concat(.{name})", when)
    yield "http-request set-dst var(txn.kept),field(1,:)"
    yield "http-request set-dst-port var(txn.kept),field(2,:)"
    yield f"http-request disable-l7-retry unless {kept} METH_GET"
    yield f"http-request set-header Connection close if !{kept} !{_UPGRADE}"
    yield from ("retry-on conn-failure empty-response", "option redispatch 1")
    yield f"use-server 1.{name} if {kept}"
    how = f"pool-low-conn {SPARE} pool-purge-delay {PURGE_TLS_MS if backend.tls else PURGE_MS}ms"
    how += f" tcp-ut {SILENT_HTTP2_S if backend.http2 else SILENT_S}s"
    how += f" source {SOURCE}" if backend.address else ""
    yield f"server 1.{name} 0.0.0.0:0 weight 0 {how}{options(backend, put)}"


def _pick(key: str, of_server: str, when: str) -> Iterator[str]:
    """Set the variable `key` to a random endpoint, if the map has a count under that key."""
    lookup = f"{of_server},map_str({MAP})"
    yield f"http-request set-var(txn.{key}_count) str({key}),{lookup} if {when}"
    yield f"http-request set-var(txn.{key}) rand,mod(txn.{key}_count),{lookup}"


def destination(name: str, when: str = "TRUE") -> Iterator[str]:
    """Send the request to txn.address. Without one, refuse it and log the server's `name`."""
    lacking = f"{when} !{{ var(txn.address) -m found }}"
    yield f"http-request set-var(txn.nowhere) {name} if {lacking}"
    yield f"http-request deny status 503 if {lacking}"
    yield f"http-request set-dst var(txn.address),field(1,:) if {when}"


def options(backend: Backend, put: Put) -> str:
    """Return the words, each after a space, that choose the protocol towards a backend."""
    words = ["proto h2"] if backend.http2 else []
    if tls := backend.tls:
        words.append("ssl alpn h2" if backend.http2 else "ssl")
        words += [f"sni str({tls.host}) verifyhost {tls.host}"] if tls.host else []
        if tls.authority:
            roots = "@system-ca" if tls.authority == "system" else put("ca", tls.authority)
        words.append(f"verify required ca-file {roots}" if tls.authority else "verify none")
    return "".join(f" {word}" for word in words)
