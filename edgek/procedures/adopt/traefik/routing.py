"""The routers and middlewares that Traefik has, from its files and from labels. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from edgek.api.kinds.traefik_rules import Match, parse
from edgek.procedures.adopt.traefik.configuration import (
    Settings,
    Traefik,
    is_set,
    is_true,
    items,
    sections,
)
from edgek.procedures.docker.docker import Container
from edgek.util.classes import frozen

# Any other type may keep somebody out, as a plugin often does.
_HARMLESS = re.compile(
    r"addprefix|buffering|circuitbreaker|compress|contenttype|errors|grpcweb|headers|inflightreq"
    r"|ratelimit|redirect\w+|replacepath\w*|retry|stripprefix\w*"
)


class RoutingOrigin(NamedTuple):
    """A container's labels, or Traefik's files."""

    settings: Settings
    container: Container | None = None
    moves: bool = False  # edgek translates these labels, with the container's project.

    @property
    def provider(self) -> str:
        return "docker" if self.container else "file"


class Router(NamedTuple):
    name: str
    settings: Settings
    origin: RoutingOrigin

    @property
    def rule(self) -> str:
        return self.settings.get("rule", "")

    @property
    def priority(self) -> int:
        given = self.settings.get("priority", "")
        return (int(given) if re.fullmatch(r"-?[0-9]{1,19}", given) else 0) or len(self.rule)

    @property
    def has_tls(self) -> bool:
        return is_set(self.settings, "tls")

    @property
    def is_internal(self) -> bool:
        """Whether it leads to a service of Traefik's own, such as the dashboard."""
        return self.settings.get("service", "").endswith("@internal")

    @property
    def middlewares(self) -> list[str]:
        return qualified(self.settings.get("middlewares", ""), self.origin.provider)

    def matches(self) -> list[Match]:
        """Return what its rule matches. For a rule that edgek cannot read, that is too much."""
        try:
            return parse(self.rule)
        except ValueError:
            lists = re.findall(r"(?<!!)\bHost\(([^)]*)\)", self.rule)
            hosts = re.findall(r"[\w.-]+", " ".join(lists).lower())
            is_bound = hosts and "HostRegexp" not in self.rule and "||" not in self.rule
            return [Match(host) for host in hosts] if is_bound else [Match()]


class Middleware(NamedTuple):
    settings: Settings
    origin: RoutingOrigin

    @property
    def types(self) -> set[str]:
        return {key.partition(".")[0] for key in self.settings}

    @property
    def links(self) -> list[str]:
        return qualified(self.settings.get("chain.middlewares", ""), self.origin.provider)


@frozen(eq=False)
class Routing:
    traefik: Traefik
    routers: list[Router]
    middlewares: dict[str, Middleware]  # by NAME@PROVIDER

    def expanded(self, names: Iterable[str]) -> list[str]:
        """Return these middlewares, and all that their chains have."""
        found = list(dict.fromkeys(names))
        for name in found:
            links = self.middlewares[name].links if name in self.middlewares else ()
            found += [link for link in dict.fromkeys(links) if link not in found]
        return found

    def guards(self, names: Iterable[str]) -> set[str]:
        """Return those of the middlewares and their links that may be a login or an allow-list."""
        return {
            name
            for name in self.expanded(names)
            if name not in self.middlewares
            or not all(map(_HARMLESS.fullmatch, self.middlewares[name].types - {"chain"}))
        }

    def redirects(self, router: Router) -> bool:
        """Return whether a router takes plain HTTP, and has a middleware that redirects that."""
        known = (self.middlewares.get(name) for name in self.expanded(router.middlewares))
        return not router.has_tls and any(each and "redirectscheme" in each.types for each in known)

    def only_redirects(self, router: Router) -> bool:
        """Return whether a router passes no request on. It does so with those that come by TLS."""
        every = self.traefik.entry_points()
        used = (every[name] for name in self.entry_points(router) if name in every)
        return self.redirects(router) and not any(is_set(it.settings, "http.tls") for it in used)

    def entry_points(self, router: Router) -> Collection[str]:
        """Return the names of the entry points on which Traefik has a router."""
        every = self.traefik.entry_points()
        default = [name for name in every if is_true(every[name].settings.get("asdefault", ""))]
        named = items(router.settings.get("entrypoints", ""))
        return named or default or [name for name in every if name != "traefik"]


def qualified(text: str, provider: str) -> list[str]:
    """Return the middlewares in a list as NAME@PROVIDER, with the dashes that dots become."""
    names = (name.replace(".", "-") for name in items(text))
    return [name if "@" in name else f"{name}@{provider}" for name in names]


def collect(traefik: Traefik, origins: Sequence[RoutingOrigin]) -> Routing:
    """Return what the origins define. Of two middlewares with one name, the later counts."""
    routers = [
        Router(name, settings, origin)
        for origin in origins
        for name, settings in sections(origin.settings, "http.routers").items()
    ]
    middlewares = {
        f"{name}@{origin.provider}": Middleware(settings, origin)
        for origin in origins
        for name, settings in sections(origin.settings, "http.middlewares").items()
    }
    return Routing(traefik, routers, middlewares)
