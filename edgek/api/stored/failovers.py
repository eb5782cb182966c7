"""The records of `edgek node failover`. They are annotations of Members.

A person's word that a host is switched off is on that host's Member, with the id of its key. So it
says nothing about a later host of that name. Each project's order is on the Member of the node that
has its copies. `controllers/partition/switched_off.py` removes both when the host has returned.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress

import orjson

from edgek.api.cluster import Member
from edgek.util.classes import asdict, frozen

SWITCHED_OFF = "edgek.dev/switched-off"  # the host's node id
ORDER_PREFIX = "edgek.dev/failover-"
# With a node's name, the ConfigMap in kube-system that exists until that node has been replaced.
REPLACEMENT_PREFIX = "edgek-replace-"
WITHOUT_COPY = "withoutCopy"  # its key for the volumes that have no copy, separated by spaces


@frozen(kw_only=True)
class Order:
    """Tells a node to make its copies the volumes of a project's claims."""

    lost: str  # the name of the node that has the present volumes
    project: str
    volumes: dict[str, str]  # the names of those volumes, by claim
    at: float  # when the person asked
    taken_at: float  # the time of the copies' data
    is_final: bool = False  # The copies have all writes.
    has_home: bool = False  # The project's folders are prepared there, and get the data at once.
    request: str = ""  # the id under which the plan has checked the copies
    is_done: bool = False  # The claims have been switched.
    has_followed: bool = False  # The workloads are no longer tied to the lost node.
    problem: str = ""  # why the last try has failed

    @property
    def key(self) -> str:
        """The name of its annotation."""
        return f"{ORDER_PREFIX}{zlib.crc32(f'{self.lost} {self.project}'.encode()):08x}"

    def annotations(self) -> dict[str, str | None]:
        return {self.key: orjson.dumps(asdict(self)).decode()}


def is_off(member: Member) -> bool:
    """Return whether a person has said that this host is switched off."""
    return member.metadata.annotations.get(SWITCHED_OFF) == member.spec.node_id


def off_among(members: Iterable[Member]) -> frozenset[str]:
    """Return the names of the members that a person has said to be switched off."""
    return frozenset(member.key.name for member in members if is_off(member))


def orders_of(member: Member) -> Iterator[Order]:
    """Yield the orders for this member. It ignores the fields of newer versions."""
    for key, text in sorted(member.metadata.annotations.items()):
        if key.startswith(ORDER_PREFIX):
            with suppress(KeyError, TypeError, ValueError):
                doc = orjson.loads(text)
                yield Order(
                    lost=str(doc["lost"]),
                    project=str(doc["project"]),
                    volumes={claim: str(name) for claim, name in dict(doc["volumes"]).items()},
                    at=float(doc["at"]),
                    taken_at=float(doc["taken_at"]),
                    is_final=bool(doc["is_final"]),
                    has_home=bool(doc.get("has_home")),
                    request=str(doc.get("request", "")),
                    is_done=bool(doc["is_done"]),
                    has_followed=bool(doc["has_followed"]),
                    problem=str(doc["problem"]),
                )
