"""HAProxy rules that choose the route of a request. Pure.

The host is tried in levels, the most specific first. At each, the request is looked up in two maps,
whose cost does not grow with the number of routes. A prefix ends in "/" because it matches whole
path elements:

    web.test:443/login    .web.test:80/shop/    *.web.test:80/    :80/
    that name             any one label         any labels        every name

A host with a pattern or a condition is not in the maps. Its routes are tried one by one, after the
requests that the maps decide have left the rules.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from edgek.network.ingress.text import Put, anchored, answer, digest, quoted, undecided
from edgek.network.routes.model import Match, Route
from edgek.util.classes import frozen

NO_ROUTE = "no Ingress has this host and path"
_FOUND = "{ var(txn.to) -m found }"


@frozen
class Level:
    """`converter` makes a key of `hosts` from a host name. It is None for every name."""

    converter: str | None
    hosts: Mapping[str, Sequence[Route]]

    def key(self, variable: str) -> str:
        return "str()" if self.converter is None else f"var({variable}){self.converter}"


def levels(routes: Iterable[Route]) -> list[Level]:
    found: dict[tuple[int, str | None], dict[str, list[Route]]] = {}
    for route in routes:
        host = route.host.lower()
        places: list[tuple[int, str | None, str]] = [(-1000, "", host) if host else (0, None, "")]
        if host.startswith("*."):
            places = [(-999, ",regsub(^[^.]*,)", host[1:])]
            if route.subdomains:
                labels = host.count(".")
                suffix = rf""",'regsub("^.+((?:[.][^.]*){{{labels}}})$","*\\1")'"""
                places.append((-labels, suffix, host))
        for order, converter, key in places:
            found.setdefault((order, converter), {}).setdefault(key, []).append(route)
    return [Level(converter, hosts) for (_, converter), hosts in sorted(found.items())]


def rules(names: Mapping[Route, str], put: Put) -> Iterator[str]:
    """Set txn.to to the name of the route's backend, or answer 404."""
    yield "http-request set-var(txn.port) ssl_fc,iif(443,80)"
    for level in levels(names):
        maps: dict[str, dict[str, str]] = {"Exact": {}, "Prefix": {}}
        one_by_one: list[str] = []
        for host, routes in sorted(level.hosts.items()):
            plain = all(r.match == Match(r.match.kind, r.match.path) for r in routes)
            plain = plain and all(r.match.kind in maps for r in routes)
            for route in sorted(routes, key=_precedence):
                sites = [f"{host}:{port}" for port in route.ports]
                if plain:
                    for site in sites:
                        maps[route.match.kind].setdefault(site + route.match.key, names[route])
                elif sites:
                    one_by_one += _conditional(route.match, sites, names[route])
        yield f"http-request set-var(txn.site) {level.key('txn.host')},concat(:,txn.port)"
        for kind, lookup in (("Exact", "),map_str"), ("Prefix", ",/),map_beg")):
            if maps[kind]:
                file = put(kind.lower(), map_text(maps[kind]))
                yield f"http-request set-var(txn.to) var(txn.site),concat(,txn.path{lookup}({file})"
                yield f"http-request allow if {_FOUND}"
        if one_by_one:
            yield from (*one_by_one, f"http-request allow if {_FOUND}")
    yield answer(404, NO_ROUTE)


def map_text(entries: Mapping[str, str]) -> str:
    return "".join(f"{key} {value}\n" for key, value in sorted(entries.items()))


def _precedence(route: Route) -> tuple[int, ...]:
    match = route.match
    path = (match.kind != "Exact", -len(match.key.removeprefix("(?i)")), match.kind != "Pattern")
    return (*path, not match.method, -len(match.headers), -len(match.query))


def _conditional(match: Match, sites: list[str], backend: str) -> Iterator[str]:
    """Values are compared in hex, since a word such as "}" or "-i" has a meaning in an ACL."""
    samples = [("method", match.method)] if match.method else []
    samples += ((f'req.fhdr("{name}")', value) for name, value in match.headers)
    samples += ((f'url_param("{name}"),url_dec(1)', value) for name, value in match.query)
    when = f"{{ var(txn.site) -m str {' '.join(sites)} }} !{_FOUND}"
    for sample, value in samples:
        test = f"{quoted(sample)},hex,concat(.) -m str {value.encode().hex().upper()}."
        yield f"acl is_{digest(test)} {test}"
        when += f" is_{digest(test)}"
    if match.kind == "Pattern":
        yield from undecided("path", match.path, when)
        path = f"path -m reg {anchored(match.path)}"
    else:
        path = "path -m str" if match.kind == "Exact" else "path,concat(/) -m beg"
        path += f" {quoted(match.key)}"
    yield f"http-request set-var(txn.to) str({backend}) if {when} {{ {path} }}"
