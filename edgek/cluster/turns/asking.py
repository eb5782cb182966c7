"""Whom a host asks for a turn, and how long it waits. This module is pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Mapping

from edgek.api.meta import ObjectKey
from edgek.cluster.cache.hosts import HostState
from edgek.cluster.membership import View
from edgek.cluster.ownership import weight
from edgek.cluster.store.edits.edit_stamps import EditStamps
from edgek.cluster.turns.wire import LEVEL, Question
from edgek.util.backoff import backoff_s

SILENCE_S = 1.0  # After this long, no answer counts as a yes.
PATIENCE_S = 2.0  # for all the questions and pauses of one request
PAUSE_FIRST_S = 0.002
PAUSE_MAX_S = 0.1
_ASKED = (HostState.ALIVE, HostState.UNKNOWN)  # Only this agent has yet to hear an unknown one.


def arbiters(view: View, state_of: Callable[[str], HostState], silent: Container[str]) -> list[str]:
    """Return the members that may be asked. This host is always one of them."""
    others = [
        peer.name
        for peer in view.others()
        if peer.name in view.answering and peer.name not in silent
        if state_of(peer.name) in _ASKED and peer.level >= LEVEL
    ]
    return [view.me, *others]


def arbiter_of(key: ObjectKey, members: Collection[str]) -> str:
    """The name decides and not the uid, so that a creation takes turns too."""
    name = "/".join(key)
    return max(members, key=lambda member: (weight(name, member), member))


def questions(
    ticket: int, objects: Mapping[ObjectKey, EditStamps], members: Collection[str]
) -> dict[str, Question]:
    """Return one question for each member that is the arbiter of any of the objects."""
    shares: dict[str, dict[ObjectKey, EditStamps]] = {}
    for key, stamps in objects.items():
        shares.setdefault(arbiter_of(key, members), {})[key] = stamps
    return {member: Question(ticket, share) for member, share in shares.items()}


def pause_s(refusals: int, chance: float) -> float:
    """Return how long to wait for a newer version before asking again. `chance` is from 0 to 1."""
    return backoff_s(refusals, PAUSE_FIRST_S, PAUSE_MAX_S) * (1 + chance) / 2
