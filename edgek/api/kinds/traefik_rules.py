"""Reads the rules of Traefik's routers, which IngressRoutes and Compose labels have."""

from __future__ import annotations

import ast
import re
from itertools import product
from typing import NamedTuple

MATCHES_MAX = 256  # of one project, since all pairs are compared
RULE_CHARS_MAX = 8192
_TOKEN = r'`([^`]*)`|"([^"\\]*)"|(&&)|(\|\|)|([A-Za-z]+\b|[(),])|\s+'
_MATCHERS = {"host": r"\w[\w.-]*", "path": r"/[\w.~@%:=,/-]*", "pathprefix": r"/[\w.~@%:=,/-]*"}


class Match(NamedTuple):
    host: str = ""  # "" is every host.
    path: str = "/"
    exact: bool = False

    def covers(self, other: Match) -> bool:
        return other.path == self.path if self.exact else other.path.startswith(self.path)

    def overlap(self, other: Match) -> Match | None:
        """Return the match of the requests that fit both."""
        if self.host and other.host and self.host != other.host:
            return None
        wider, narrower = sorted((self, other), key=lambda match: match.rank()[1:])
        return narrower._replace(host=self.host or other.host) if wider.covers(narrower) else None

    def rank(self) -> tuple[bool, bool, int]:
        """Of the matches that fit a request, the proxy takes the highest."""
        return bool(self.host), self.exact, len(self.path)


def parse(rule: str) -> list[Match]:
    """Return the alternatives of a Traefik rule. Raises ValueError."""
    if len(rule) > RULE_CHARS_MAX or re.sub(_TOKEN, "", rule):
        raise ValueError("edgek cannot read this rule")

    def python(token: re.Match[str]) -> str:  # Its `and` and `or` bind as && and || do.
        text = token[1] if token[2] is None else token[2]
        word = " and " if token[3] else " or " if token[4] else (token[5] or " ").lower()
        return word if text is None else repr(text)

    try:
        found = _alternatives(ast.parse(re.sub(_TOKEN, python, rule).strip(), mode="eval").body)
    except SyntaxError, MemoryError, RecursionError:
        raise ValueError("edgek cannot read this rule") from None
    return list(dict.fromkeys(found))


def _alternatives(term: ast.expr) -> list[Match]:
    match term:
        case ast.BoolOp(ast.Or(), terms):
            return [found for each in terms for found in _alternatives(each)]
        case ast.BoolOp(ast.And(), terms):
            found = [Match()]
            for each in terms:
                found = [_both(a, b) for a, b in product(found, _alternatives(each))]
                if len(found) > MATCHES_MAX:
                    raise ValueError(f"it has more than {MATCHES_MAX} alternatives")
            return found
        case ast.Call(ast.Name(name), [*given]) if name in _MATCHERS and given:
            texts = [str(each.value) if isinstance(each, ast.Constant) else "" for each in given]
            if not all(re.fullmatch(_MATCHERS[name], text, re.ASCII) for text in texts):
                raise ValueError("it has a host name or path that is empty or not plain")
            if name == "host":
                return [Match(text.lower().removesuffix(".")) for text in texts]
            return [Match("", text, name == "path") for text in texts]
    raise ValueError("edgek cannot match requests in this way")


def _both(a: Match, b: Match) -> Match:
    if (a.host and b.host) or Match()[1:] not in (a[1:], b[1:]):
        raise ValueError("it joins two host names or two paths with &&")
    return Match(a.host or b.host, max(a.path, b.path), a.exact or b.exact)
