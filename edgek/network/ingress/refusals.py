"""Finds the routes and certificates that HAProxy refuses, so that all others can be served.

HAProxy takes a configuration whole or not at all. The parts at fault are found by bisection, and
remembered for as long as they are wanted. A refused route is closed, so that its requests do not
fall through to another. A refused certificate or challenge is left out.
A closed route answers 503, or 403 if it restricts access.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable, Sequence

from attrs import evolve

from edgek.network.ingress.haproxy import Files
from edgek.network.ingress.proxy import ConfigRefused, Proxy
from edgek.network.routes.model import CLOSED, Certificate, Challenge, Match, Refuse, Route, Routes

Part = Route | Certificate | Challenge
Check = Callable[[Routes], Awaitable[str]]  # HAProxy's objection; "" if it has none
NAMED_MAX = 100  # objects in the message


class Refusals:
    def __init__(self) -> None:
        self._found: dict[Part, tuple[str, Route | None]] = {}  # the objection, and a substitute
        self.facts: dict[str, str] = {}  # of the last message: each object that it names

    async def serve(self, wanted: Routes, render: Callable[[Routes], Files], proxy: Proxy) -> str:
        """Apply all that HAProxy takes, and return a message about the rest, or "". Raises what
        `Proxy.apply` raises, if no single part is at fault."""

        async def check(routes: Routes) -> str:
            try:
                await proxy.check(render(routes))
            except ConfigRefused as error:
                return error.message
            return ""

        parts = _parts(wanted)
        self._found = {p: self._found[p] for p in parts if p in self._found}
        try:
            await proxy.apply(render(self._substituted(wanted)))
        except ConfigRefused:
            if await check(Routes()):
                raise
            await self._bisect([part for part in parts if part not in self._found], check)
            await proxy.apply(render(self._substituted(wanted)))
        return self._message(wanted) if self._found else ""

    def _substituted(self, wanted: Routes) -> Routes:
        parts = (self._found[p][1] if p in self._found else p for p in _parts(wanted))
        return evolve(_whole(parts), tls_hosts=wanted.tls_hosts)

    def _message(self, wanted: Routes) -> str:
        """Name the objects of which a part is refused, and give HAProxy's first objection."""
        hosts = {h for p in self._found if isinstance(p, Certificate) for h in p.hosts or ("",)}
        sources = {r.source for r in wanted.routes if r in self._found or r.host in hosts}
        keys = [str(source) for source in sorted(sources)[:NAMED_MAX]]
        self.facts = {"cause": "Refused", **dict.fromkeys(keys, "refused")}
        named = ", ".join(keys) or "the certificates"
        return f"HAProxy refuses a part of {named}: {next(iter(self._found.values()))[0]}"

    async def _bisect(self, parts: Sequence[Part], check: Check) -> None:
        objection = await check(_whole(parts)) if parts else ""
        if objection and len(parts) > 1:
            await self._bisect(parts[: len(parts) // 2], check)
            await self._bisect(parts[len(parts) // 2 :], check)
        elif objection:
            self._found[parts[0]] = objection, await _substitute(parts[0], check)


async def _substitute(part: Part, check: Check) -> Route | None:
    """If the match itself is at fault, the plain folders at the start of its path are closed."""
    if isinstance(part, Route):
        folders = re.match(r"(/[\w-]+(?=/(?![?*{])))*", part.match.path, re.ASCII)
        wider = folders[0] if folders and "|" not in part.match.path else ""
        refuse = CLOSED if part.restricted else Refuse(503)
        for match in (part.match, Match("Prefix", wider or "/")):
            closed = evolve(part, match=match, filters=(refuse,), backends=(), timeout_s=None)
            if not await check(Routes((closed,))):
                return closed
    return None


def _parts(routes: Routes) -> list[Part]:
    return [*routes.routes, *routes.certificates, *routes.challenges]


def _whole(parts: Iterable[Part | None]) -> Routes:
    parts = list(parts)
    return Routes(
        tuple(part for part in parts if isinstance(part, Route)),
        tuple(part for part in parts if isinstance(part, Certificate)),
        tuple(part for part in parts if isinstance(part, Challenge)),
    )
