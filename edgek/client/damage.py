"""Asks a person whether to go on with a damaged copy. No flag gives that answer."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TypeVar
from urllib.parse import urlencode

from edgek.client.console import Console
from edgek.client.failure import Failure, one_line
from edgek.client.http import Client

T = TypeVar("T")
_ROUTE = "/apis/edgek.dev/v1/volumes/accept-damage"
_EFFECT = "No damaged file replaces a live one. Where there is none, it may be wrong or missing."


def asking(client: Client, console: Console, request: Callable[[], T]) -> T:
    """Make a request, and repeat it after each damage that the person accepts. Raises Failure."""
    while True:
        try:
            return request()
        except Failure as failure:
            if "damage" not in failure.facts or not console.can_ask:
                raise
            if not accept(client, console, failure.message, failure.facts):
                raise Failure("nothing was changed") from None


def accept(
    client: Client, console: Console, problem: str, facts: Mapping[str, str], effect: str = _EFFECT
) -> bool:
    """Ask about the damage that a refusal names, and tell its node if the person goes on."""
    console.note(f"Warning: {one_line(problem)}.")
    console.note(effect)
    is_accepted = console.confirm("Go on with this damaged copy?")
    if is_accepted:
        client.request("POST", f"{_ROUTE}?{urlencode(facts)}", b"")
    return is_accepted
