"""Asks whether to go on with a damaged copy.

--accept-damage names one refusal of the copy's node, which ends once the copy has been used or its
damage has changed. So a flag that is left in a script accepts no other damage.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from urllib.parse import urlencode

from edgek.client import caller
from edgek.client.console import Choice, Console, Question, decide
from edgek.client.failure import Failure
from edgek.client.http import Client

FLAG = "--accept-damage"
_ID_CHARS = 8  # of the refusal's token, which itself is not printed
_ROUTE = "/apis/edgek.dev/v1/volumes/accept-damage"
_EFFECT = "No damaged file replaces a live one. Where there is none, it may be wrong or missing."


def asking[T](
    client: Client,
    console: Console,
    request: Callable[[], T],
    *,
    point: Sequence[str] = (),
    dry_run: bool = False,
) -> T:
    """Make a request, and repeat it after each damage that is accepted. Raises Failure.

    `point` has the names of the project and the point that --at has chosen. The printed command
    states them instead, since --at passes over the point once its damage is known."""
    while True:
        try:
            return request()
        except Failure as failure:
            if "damage" not in failure.facts:
                raise
            accept(client, console, failure.message, failure.facts, point=point, dry_run=dry_run)


def accept(
    client: Client,
    console: Console,
    problem: str,
    facts: Mapping[str, str],
    effect: str = _EFFECT,
    others: Sequence[Choice] = (),
    *,
    stating: Sequence[str] = (),
    point: Sequence[str] = (),
    dry_run: bool,
) -> bool:
    """Decide about the damage that a refusal names, and tell its node if it is accepted. Return
    False if one of the `others` is chosen. `stating` has the further words that name the copy.
    Raises Undecided.

    A dry run must not tell the node, which could then promote the copy by itself."""
    name = facts["damage"][:_ID_CHARS]
    accepted = caller.current.accepted_damage()
    if dry_run or name not in accepted:
        added = () if name in accepted else (FLAG, name)
        replaced = (caller.ARGUMENTS, "--at", "--namespace") if point else ()
        command = caller.current.again(*point, *stating, *added, without=["--dry-run", *replaced])
        go_on = Choice("1", "go on with this damaged copy", command)
        question = Question([f"{problem}.", effect], [go_on, *others])
        if decide(console, question, yes=caller.current.has_yes(), dry_run=dry_run) is not go_on:
            return False
    client.request("POST", f"{_ROUTE}?{urlencode(facts)}", b"")
    return True
