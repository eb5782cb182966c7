"""Refuses a project whose routes would admit more under edgek's proxy than under Traefik. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import product

from edgek.api.kinds.ingress_annotations import public_ports
from edgek.client.failure import Failure
from edgek.procedures.adopt.traefik.configuration import below, items
from edgek.procedures.adopt.traefik.routing import Router, Routing, qualified

Ports = Mapping[int, int]  # for 80 and 443, the host's port that edgek's proxy has in its place
SETTINGS = {80: "ingress_http_port", 443: "ingress_https_port"}


def check(routing: Routing, own: Sequence[Router], ports: Ports) -> None:
    """Raise Failure unless a project's routers keep all that protects them."""
    if below(routing.traefik.dynamic, "tls.options.default.clientauth"):
        hint = "edgek's proxy cannot check them, so keep these projects in Docker"
        raise Failure("Traefik asks every client for a certificate", hint)
    for router in own:
        _check_enabled(routing, router)
        _check_entry_points(routing, router, ports)
        for other in routing.routers:
            if other not in own:
                _check_overlap(routing, router, other)
        if loses_redirect(routing, router):
            _check_plain(routing, router)


def served_ports(router: Router) -> set[int]:
    """Return on which of 80 and 443 edgek's proxy will pass a router's requests on."""
    ports = set(public_ports(router.settings.get("entrypoints", "web,websecure")))
    return ports - {80} if router.has_tls else ports


def loses_redirect(routing: Routing, router: Router) -> bool:
    """Return whether a router will answer plain HTTP, all of which Traefik redirects to HTTPS."""
    entry_points = routing.traefik.entry_points().values()
    by_entry_point = any(below(each.settings, "http.redirections") for each in entry_points)
    by_router = any(routing.redirects(each) and not each.origin.moves for each in routing.routers)
    is_plain = 80 in served_ports(router) and not routing.redirects(router)
    return is_plain and (by_entry_point or by_router)


def _check_enabled(routing: Routing, router: Router) -> None:
    """Refuse a router that Traefik ignores, because edgek would publish it."""
    if not routing.traefik.is_enabled(router.origin.settings):
        hint = "give its service the label traefik.enable=false, or =true to publish it"
        raise Failure(f"Traefik ignores the router {router.name}, which edgek would serve", hint)


def _check_entry_points(routing: Routing, router: Router, ports: Ports) -> None:
    """Refuse a router that would move to another port, or lose a guard of its entry point."""
    every = routing.traefik.entry_points()
    named = items(router.settings.get("entrypoints", ""))
    used = {name: every[name] for name in routing.entry_points(router) if name in every}
    had = {port for entry_point in used.values() for port in entry_point.ports}
    gets = {ports[port] for port in served_ports(router)}
    # Without `entrypoints` it is on all of Traefik's, which may have only one of the two ports.
    moved = gets - had if named or had.isdisjoint(gets) else set()
    if moved:
        setting = next(SETTINGS[port] for port in ports if ports[port] == min(moved))
        before = f"port {min(had)}" if had else "no port"
        raise Failure(
            f"Traefik has the router {router.name} on {before} of this host, "
            f"and edgek would serve it on port {min(moved)}",
            f"to use another port for all routes, set {setting} in /etc/edgek/agent.toml and "
            "restart edgek; to keep the router private, give it an ipallowlist and a public "
            "entry point",
        )
    for name, entry_point in used.items():
        of_entry_point = qualified(entry_point.settings.get("http.middlewares", ""), "docker")
        lacking = routing.guards(of_entry_point) - routing.guards(router.middlewares)
        if lacking and entry_point.ports:
            given = items(router.settings.get("middlewares", ""))
            label = f"traefik.http.routers.{router.name}.middlewares"
            raise Failure(
                f"the entry point {name} protects the router {router.name} with "
                f"{', '.join(sorted(lacking))}, and edgek goes by labels",
                f"give its service the label {label}={','.join([*of_entry_point, *given])}",
            )
        options = entry_point.settings.get("http.tls.options", "").lower().partition("@")[0]
        if below(routing.traefik.dynamic, f"tls.options.{options}.clientauth"):
            hint = "edgek's proxy cannot check them, so keep these projects in Docker"
            raise Failure(f"the entry point {name} asks clients for a certificate", hint)


def _check_overlap(routing: Routing, router: Router, other: Router) -> None:
    """Refuse a router that would get requests which a guard of another's router checks now."""
    is_apart = set(routing.entry_points(router)).isdisjoint(routing.entry_points(other))
    lacking = routing.guards(other.middlewares) - routing.guards(router.middlewares)
    if "tls.options" in other.settings:
        options = other.settings["tls.options"].lower().partition("@")[0]
        if below(routing.traefik.dynamic, f"tls.options.{options}.clientauth"):
            lacking.add("a client's certificate")
    if is_apart or not lacking or other.is_internal or other.priority < router.priority:
        return
    for own, theirs in product(router.matches(), other.matches()):
        if own.overlap(theirs) and not (other.origin.moves and theirs.rank() > own.rank()):
            raise Failure(
                f"the router {router.name} would get the requests for {other.rule}, which "
                f"{other.name}@{other.origin.provider} protects with {min(lacking)}",
                "write that router as labels of this project",
            )


def _check_plain(routing: Routing, router: Router) -> None:
    """Refuse a router for plain HTTP that only Traefik's redirect keeps from bypassing a guard."""
    for other in routing.routers:
        lacking = routing.guards(other.middlewares) - routing.guards(router.middlewares)
        overlaps = any(a.overlap(b) for a, b in product(router.matches(), other.matches()))
        if lacking and overlaps and not other.is_internal and 80 not in served_ports(other):
            raise Failure(
                f"without Traefik's redirect to HTTPS, the router {router.name} would answer "
                f"on port 80 without {min(lacking)}",
                "remove that router, since edgek redirects port 80 to one with TLS",
            )
