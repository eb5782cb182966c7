"""Closes routes that HAProxy would refuse or misread, so that they cannot stop the others. Pure.

The translations report such mistakes to the user. This is the second line of defence.
"""

from __future__ import annotations

import re
import string
from collections.abc import Iterable, Iterator
from urllib.parse import quote

from attrs import evolve

from edgek.network.routes.certificates import is_authority
from edgek.network.routes.model import (
    CLOSED,
    Backend,
    Filter,
    Headers,
    Match,
    Redirect,
    Refuse,
    Rewrite,
    Route,
)
from edgek.network.routes.patterns import refusal

PATH_BYTES_MAX = 4096  # HAProxy splits a line of a map that is longer than its buffer.
CONDITIONS_MAX = 32  # A line of the configuration has at most 64 words.
is_host = re.compile(r"(\*\.)?[A-Za-z0-9_][A-Za-z0-9_.-]{0,252}").fullmatch
_is_token = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]{1,256}").fullmatch
_is_value = re.compile(r"[^\x00-\x08\x0a-\x1f\x7f\ud800-\udfff]{0,4096}").fullmatch
_FRAMING = ("content-length", "transfer-encoding")  # A wrong one splits a message in two.


def screened(routes: Iterable[Route]) -> Iterator[Route]:
    """Yield routes that can be rendered, with their paths as a client sends them."""
    for route in routes:
        match, closed = route.match, (CLOSED if route.restricted else Refuse(500),)
        if route.host and not is_host(route.host):
            continue
        if match.kind != "Pattern":
            match = evolve(match, path=encoded(match.path))
        if not _is_match(match):
            if route.restricted:  # It keeps every path that it may have meant.
                start = re.split(r"[^A-Za-z0-9/_-]", match.path[:200])[0]
                start = start if start.startswith("/") else "/"
                yield evolve(route, match=Match("Pattern", start), filters=closed, backends=())
        elif not (all(map(_is_filter, route.filters)) and all(map(_is_backend, route.backends))):
            yield evolve(route, match=match, filters=closed, backends=())
        else:
            yield route if match == route.match else evolve(route, match=match)


def encoded(path: str) -> str:
    return quote(path, safe=string.punctuation, errors="replace")


def _is_match(match: Match) -> bool:
    pairs = (*match.headers, *match.query)
    plain = match.path.startswith("/") and len(match.path) <= PATH_BYTES_MAX
    return (
        (not refusal(match.path) if match.kind == "Pattern" else plain)
        and bool(_is_token(match.method or "GET"))
        and len(pairs) <= CONDITIONS_MAX
        and all(_is_token(name) and _is_value(value) for name, value in pairs)
    )


def _is_filter(step: Filter) -> bool:
    if isinstance(step, Headers):
        pairs = (*step.set, *step.add, *((name, "") for name in step.remove))
        return all(_is_token(n) and n.lower() not in _FRAMING and _is_value(v) for n, v in pairs)
    if not isinstance(step, Redirect | Rewrite):
        return True
    if isinstance(step, Redirect) and (
        step.scheme not in ("", "http", "https") or step.status not in (301, 302, 303, 307, 308)
    ):
        return False
    if (path := step.path) and (
        len(encoded(path.old + path.new)) > PATH_BYTES_MAX
        or (path.kind == "Pattern" and refusal(path.old))
    ):
        return False
    return not step.host or bool(is_host(re.sub(r":[0-9]{1,5}\Z", "", step.host)))


def _is_backend(backend: Backend) -> bool:
    tls = backend.tls
    return tls is None or (
        bool(not tls.host or is_host(tls.host))
        and (tls.authority in ("", "system") or is_authority(tls.authority))
    )
