"""Names what Traefik does and edgek's proxy will not. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.procedures.adopt.traefik.access import Ports
from edgek.procedures.adopt.traefik.configuration import below, is_set, items, sections
from edgek.procedures.adopt.traefik.routing import Routing, RoutingOrigin, qualified

_OWN_PARTS = {
    "api": "dashboard (`edgek dashboard` shows the routes)",
    "metrics": "metrics",
    "accesslog": "access log",
    "tracing": "tracing",
}


def notes(routing: Routing) -> Iterator[str]:
    """Yield the losses that take no route away."""
    static = routing.traefik.static
    if parts := [text for key, text in _OWN_PARTS.items() if is_set(static, key)]:
        yield f"These parts of Traefik end: {', '.join(parts)}."
    yield (
        "edgek's proxy sets X-Real-IP and X-Forwarded-For, -Host, -Port and -Proto, but not "
        "-Server. Unlike Traefik, it passes on a client's other X-Forwarded headers."
    )
    for name, entry_point in routing.traefik.entry_points().items():
        settings = entry_point.settings
        if below(settings, "http.redirections"):
            yield f"The entry point {name} redirects everything. edgek redirects routers with TLS."
        if names := qualified(settings.get("http.middlewares", ""), "docker"):
            yield (
                f"The entry point {name} applies {', '.join(names)} to every router. "
                "edgek applies only what a router's labels name, also in a new project."
            )
        if trusted := items(settings.get("forwardedheaders.trustedips", "")):
            yield (
                f"The entry point {name} trusts the proxies {', '.join(trusted)}. "
                "For that, set ingress_trusted_proxies in /etc/edgek/agent.toml."
            )
        if is_set(settings, "http3"):
            yield f"The entry point {name} has HTTP/3, which edgek's proxy lacks."
    if options := sections(routing.traefik.dynamic, "tls.options"):
        yield f"Traefik's TLS options {', '.join(options)} are not carried over."
    for router in routing.routers:
        if not router.origin.moves and (router.is_internal or routing.only_redirects(router)):
            yield f"The router {router.name} for {router.rule} ends with Traefik."


def doubts(routing: Routing, origins: list[RoutingOrigin], ports: Ports) -> Iterator[str]:
    """Yield the losses and risks that a person has to accept."""
    static = routing.traefik.static
    lost = [
        f"{router.rule} ({router.name}, in {_place(router.origin)})"
        for router in routing.routers
        if not router.origin.moves and not router.is_internal and not routing.only_redirects(router)
    ]
    for origin in (origin for origin in origins if not origin.moves):
        for protocol in ("tcp", "udp"):
            names = sections(origin.settings, f"{protocol}.routers")
            lost += (f"{protocol.upper()} ({name}, in {_place(origin)})" for name in names)
    if lost:
        lines = "".join(f"\n  {line}" for line in lost)
        yield f"These routes stop answering:{lines}\nFor HTTP, see `edgek help ingress`."
    if "providers.docker.defaultrule" in static:
        yield "Containers that only Traefik's defaultRule publishes stop answering."
    if "providers.docker.constraints" in static:
        yield "edgek serves all routers in labels, also those that Traefik's constraints exclude."
    known = {"docker", "file", "providersthrottleduration"}
    if others := sections(static, "providers").keys() - known:
        yield f"The routes and logins of these providers are lost: {', '.join(sorted(others))}."
    for name, entry_point in routing.traefik.entry_points().items():
        addresses = {address for address, port in entry_point.places if port in ports.values()}
        if addresses and "" not in addresses:
            yield (
                f"The entry point {name} is only at {', '.join(sorted(addresses))}. "
                "edgek's proxy answers at every address of every host."
            )
        if is_set(entry_point.settings, "proxyprotocol"):
            yield f"The entry point {name} takes the PROXY protocol, which edgek's proxy does not."


def _place(origin: RoutingOrigin) -> str:
    return f"the labels of {origin.container.name}" if origin.container else "Traefik's files"
