"""The messages about leases and epochs, as pure values. `wire.py` encodes them.

Every request has exactly one response. Any message may be lost, delayed or duplicated. Duplicates
are harmless, and a response counts only for the request that it names.
"""

from __future__ import annotations

from enum import IntEnum

from edgek.cluster.fencing.epochs import Ballot, Epoch
from edgek.util.classes import frozen

ITEMS_MAX = 64  # identities in one message; a node with more asks in several
IDENTITY_BYTES_MAX = 512  # "StatefulSet/namespace/name-0": 253 + 253 and their separators


class Ruling(IntEnum):
    GRANTED = 0
    HELD = 1  # another node has it
    SILENT = 2  # this voter has just started and does not know what it granted before
    FULL = 3  # no room for another identity
    STALE = 4  # sent by an earlier agent run of that node


# --- requests ------------------------------------------------------------------------------


@frozen
class Item:
    identity: str
    token: int = 0  # 0 if not chosen yet; voters must record it before it is used


@frozen
class Ask:
    """Requests a grant or renewal. `life` and `round` identify the agent run and the request."""

    holder: str
    life: int
    round: int
    epoch: int
    items: tuple[Item, ...]


@frozen
class Release:
    """Cancels the grants of that agent run, up to that round."""

    holder: str
    life: int
    round: int
    identities: tuple[str, ...]


@frozen
class EpochQuery:
    """Asks which epoch the receiver knows to be in effect."""


@frozen
class Learn:
    """That epoch was decided."""

    epoch: Epoch


@frozen
class Prepare:
    epoch: int  # whose successor is being chosen
    ballot: Ballot


@frozen
class Accept:
    epoch: int
    ballot: Ballot
    value: Epoch


# --- answers -------------------------------------------------------------------------------


@frozen
class Reply:
    """The result for one item. `wait_s` is the retry delay, and `high` the highest token seen."""

    verdict: Ruling
    wait_s: float = 0.0
    high: int = 0


@frozen
class Answer:
    """To an Ask, item by item."""

    life: int
    round: int
    epoch: int
    replies: tuple[Reply, ...]


@frozen
class Known:
    """The response to EpochQuery, Learn, Release and any request for a different epoch."""

    epoch: Epoch


@frozen
class Promise:
    """To Prepare. `accepted`: what this voter has accepted already, under `under`."""

    epoch: int
    ballot: Ballot
    under: Ballot
    accepted: Epoch | None


@frozen
class Accepted:
    epoch: int
    ballot: Ballot


@frozen
class BallotRefused:
    """To Prepare and Accept: a higher ballot was promised, or it is too early by `wait_s`."""

    epoch: int
    ballot: Ballot
    promised: Ballot
    wait_s: float = 0.0


Request = Ask | Release | EpochQuery | Learn | Prepare | Accept
Response = Answer | Known | Promise | Accepted | BallotRefused
Message = Request | Response
