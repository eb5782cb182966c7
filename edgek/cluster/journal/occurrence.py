"""What the journal answers: the occurrences of Events, and the gaps between them. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple, Protocol

from edgek.cluster.replication.hlc import Stamp
from edgek.util.classes import field, frozen


class Subject(NamedTuple):
    kind: str
    namespace: str  # "" for a host, and for any other object outside namespaces
    name: str
    uid: str = ""


@frozen(kw_only=True)
class Occurrence:
    """One Event that edgek recorded, or a run of `count` equal ones. Users' Events are not kept.

    Only stamps give an order. `at` and `last_at` are what the host's wall clock showed."""

    host: str  # that recorded it
    stamp: Stamp
    last_stamp: Stamp  # of the last of a run, and otherwise `stamp`
    at: float
    last_at: float
    about: Subject
    owner: Subject  # the top owner of `about`, or `about` itself
    type: str  # Normal or Warning
    reason: str
    message: str
    facts: Mapping[str, str] = field(factory=dict)  # the Event's annotations; a run has its first's
    component: str = ""
    count: int = 1


class GapCause(Enum):
    AWAY = "Away"  # The host is unreachable, and no host that answered has a copy.
    COPY_ONLY = "CopyOnly"  # The host gave no answer. Its copy has what it sent until `since`.
    NO_ANSWER = "NoAnswer"  # The host was asked in vain, and no other has a copy.
    OLDER_RELEASE = "OlderRelease"  # The host keeps no journal.
    TRIMMED = "Trimmed"  # Some events of that span exceeded a bound.
    EXPIRED = "Expired"  # The question reaches back further than events last.
    POWER_CUT = "PowerCut"  # The agent ended without writing, so it may have lost events.
    DAMAGED = "Damaged"  # The host cannot read all of its journal.


@frozen(kw_only=True)
class Gap:
    """A part of the story that is missing. Show it only to those who may read its namespace."""

    host: str  # whose events are missing; "" for all hosts
    cause: GapCause
    since: float | None = None  # None: from the start of the question
    until: float | None = None  # None: until now
    namespace: str = ""  # "" if it is not about one namespace
    owner: Subject | None = None  # None if it is not about one top owner


@frozen
class Past:
    occurrences: tuple[Occurrence, ...] = ()  # ordered by stamp, without duplicates
    gaps: tuple[Gap, ...] = ()


class Gather(Protocol):
    async def __call__(self, namespace: str, since: float) -> Past:
        """Return what all reachable hosts know of one namespace, or of all for "".

        Events about hosts and other objects outside namespaces are always included. `since` is in
        seconds since the epoch, by this host's clock. The caller checks the reader's rights."""
        ...
