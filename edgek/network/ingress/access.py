"""HAProxy rules that enforce the address lists of restricted routes. Pure.

A restricted route has a backend of its own, which refuses other clients. That alone is not enough:
`//admin`, `/%61dmin` and `/x/../admin` match an open route `/`, and most applications read them as
`/admin`. So each request is looked up twice among the restricted routes, once as it is spelled and
once normalised, and is refused if the results differ. The path that is passed on never changes.
A host name with a restricted path also refuses `.` and `..` segments, `%00` and broken escapes.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network, IPv6Network
from urllib.parse import unquote_to_bytes

from edgek.api.kinds.ingress_annotations import ClientRanges, Networks
from edgek.network.ingress.matching import Level, levels
from edgek.network.ingress.text import Put, anchored, answer, quoted, undecided
from edgek.network.routes.model import Route

FORBIDDEN = "this address may not use this host and path"
AMBIGUOUS = "this spelling of the host or path is not accepted"

# Applied in order to the decoded path, here and by HAProxy: backslashes, path parameters, white
# space at the end of a segment, repeated slashes.
_NORMALISE = ((r"\x5c", "/"), (r";[^/]*", ""), (r"\s+", " "), (r"\s/", "/"), (r"/+", "/"))
_REFUSE = answer(400, AMBIGUOUS)
_GUARDED = "{ var(txn.guarded) -m found }"
# A parameter's name with a %-escape of a letter, a digit, "-", "." or "_".
_ESCAPED_NAME = "(^|&)[^=&]*%(2[DE]|3[0-9]|[46][1-9A-F]|[57][0-9A]|5F)"
_MAPPED = IPv6Network("::ffff:0:0/96")


def address_rules(access: ClientRanges, put: Put) -> Iterator[str]:
    for networks in access.allow:
        yield f"{answer(403, FORBIDDEN)} unless {{ src -f {put('acl', ranges(networks))} }}"
    if access.deny:
        yield f"{answer(403, FORBIDDEN)} if {{ src -f {put('acl', ranges(access.deny))} }}"


def spelling_rules(routes: Iterable[Route], put: Put) -> Iterator[str]:
    """For the frontend, after txn.host and txn.path are set."""
    restricted = levels(route for route in routes if route.restricted)
    if not restricted:
        return
    # Without one plain host name and a path, nobody can tell what the application will read.
    yield f"{_REFUSE} if {{ req.fhdr(host) -m reg -i '[^][a-z0-9._:-]' }}"
    yield f"{_REFUSE} if !{{ req.fhdr(host) -m found }} !{{ url -m beg / }}"
    yield f"{_REFUSE} unless {{ path -m beg / }}"
    yield """http-request set-var(txn.normal_host) var(txn.host),'regsub("[.]+$","")'"""
    for level in restricted:  # Requests for other hosts skip the rest.
        listed = put("acl", "".join(f"{host}\n" for host in sorted(level.hosts)))
        known = f"{{ {level.key('txn.normal_host')} -m str -f {listed} }}"
        when = "TRUE" if "" in level.hosts else known
        yield f"http-request set-var(txn.guarded) bool(1) if {when}"
    steps = "".join(f""",'regsub("{old}","{new}",g)'""" for old, new in _NORMALISE)
    yield f"http-request set-var(txn.normal_path) path,url_dec,concat(/){steps},lower if {_GUARDED}"
    yield f"{_REFUSE} if {_GUARDED} !{{ var(txn.normal_path) -m found }}"  # a broken %-escape
    yield f"{_REFUSE} if {_GUARDED} {{ path -m sub %00 }}"
    yield f"{_REFUSE} if {_GUARDED} {{ var(txn.normal_path) -m sub /./ /../ }}"
    matches = [r.match for level in restricted for some in level.hosts.values() for r in some]
    # A lower-case method or a needlessly escaped parameter name could slip past a restricted match.
    if any(match.method for match in matches):
        yield f"{_REFUSE} if {_GUARDED} {{ method,concat(.) -m reg [a-z] }}"
    if any(match.query for match in matches):
        yield f"{_REFUSE} if {_GUARDED} {{ query -m reg -i {quoted(_ESCAPED_NAME)} }}"
    for level in restricted:
        yield from _compare_paths(level, put)
        yield from _compare_patterns(level)


def _compare_paths(level: Level, put: Put) -> Iterator[str]:
    """Map keys are in hex, since a decoded path may hold any byte."""
    matches = [(host, route.match) for host, routes in level.hosts.items() for route in routes]
    for result, var, normal in (("spelled", "txn.", False), ("meant", "txn.normal_", True)):
        start = f"http-request set-var(txn.{result})"
        yield f"{start} str(open) if {_GUARDED}"
        for kind, end, lookup in (("Prefix", ",/", "map_beg"), ("Exact", "", "map_str")):
            if keys := [host + match.key for host, match in matches if match.kind == kind]:
                file = put(kind.lower(), _map(keys, kind == "Exact", normal))
                key = f"{level.key(f'{var}host')},concat(,{var}path{end})"
                yield f"{start} {key},hex,{lookup}({file}) if {_GUARDED}"
    yield f"{_REFUSE} if {_GUARDED} !{{ var(txn.spelled),strcmp(txn.meant) eq 0 }}"


def _compare_patterns(level: Level) -> Iterator[str]:
    """Refuse a request that matches a restricted pattern only after it is normalised."""
    for host, routes in level.hosts.items():
        here, spelled = (
            f"{{ {level.key(var)},concat(:) -m str {host}: }}"
            for var in ("txn.normal_host", "txn.host")
        )
        for pattern in sorted({r.match.path for r in routes if r.match.kind == "Pattern"}):
            yield f"{_REFUSE} if {here} !{spelled}"
            yield from undecided("path", pattern, here)
            missed = f"{here} !{{ path -m reg {anchored(pattern)} }}"
            meant = "(?i)" + re.sub(r"\\.|%([0-9A-Fa-f]{2})", _decoded, pattern)
            for path in ("var(txn.normal_path)", "var(txn.normal_path),rtrim(/)"):
                yield from undecided(path, meant, missed)
                yield f"{_REFUSE} if {missed} {{ {path} -m reg {anchored(meant)} }}"


def _decoded(found: re.Match[str]) -> str:
    """Decode a %-escape of a pattern, except in a character class."""
    in_class = "[" in found.string[: found.start()].rpartition("]")[2] or "\\]" in found.string
    return rf"\x{found[1]}" if found[1] and not in_class else found[0]


def _map(keys: list[str], exact: bool, normal: bool) -> str:
    """From each key, as spelled or normalised, to the normalised one."""
    pairs = ((key.encode(), _normalised(f"{key}/" if exact else key)) for key in keys)
    lines = {f"{(meant if normal else key).hex().upper()} {meant.hex()}\n" for key, meant in pairs}
    return "".join(sorted(lines))


def _normalised(key: str) -> bytes:
    text = unquote_to_bytes(key)
    for old, new in _NORMALISE:
        text = re.sub(old.encode(), new.encode(), text)
    return text.lower()


def ranges(networks: Networks) -> str:
    """HAProxy lets an IPv4 range match the 6to4 addresses made from it, and `::/0` match IPv4
    clients. Writing IPv4 as mapped IPv6, and leaving that block out of IPv6 ranges, avoids both."""
    found: list[IPv6Network] = []
    for network in dict.fromkeys(networks):
        if isinstance(network, IPv4Network):
            start = int(_MAPPED.network_address) + int(network.network_address)
            found.append(IPv6Network((start, _MAPPED.prefixlen + network.prefixlen)))
        elif network != _MAPPED and network.supernet_of(_MAPPED):
            found.extend(network.address_exclude(_MAPPED))
        else:
            found.append(network)
    return "".join(f"{network}\n" for network in found)
