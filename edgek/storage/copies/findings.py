"""Remembers what one request has found out about this node's trees, so that its steps walk once.

Findings are kept under the request's id, which no other request has, and only in memory. They never
expire, because a slow host would outlast any limit. A step that has none, as after a restart of the
agent, walks the tree itself. They may be out of date, so whatever writes files still checks the
room, and compares each file with its entry just before it uses that.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from edgek.util.classes import field, frozen

if TYPE_CHECKING:
    from edgek.storage.copies.interface import Estimate
    from edgek.storage.worker.folders.survey import Survey

REQUESTS_MAX = 64  # Nothing tells of a request that was given up, so the least recent one goes.


class Checked(NamedTuple):
    """A comparison of a copy with its listing. See `DamageGate.check`."""

    data: Path
    within: str = "."
    replaces: bool = True


class Compared(NamedTuple):
    """A comparison of a claim's live files with one of its snapshots."""

    claim_uid: str
    generation: str  # the directory of that snapshot's files, or "" if there is none
    left_out: frozenset[str]


@frozen
class Findings:
    """The results of one request."""

    # For each copy that may be used: the damaged paths, with which a person has agreed to go on.
    damaged: dict[Checked, list[str]] = field(factory=dict)
    estimates: dict[Compared, Estimate] = field(factory=dict)  # of new snapshots, by their bases
    surveys: dict[Compared, Survey] = field(factory=dict)  # of rewinds, by their targets
    # The note on a project's own files that differ, by the target's directory and those files.
    spared_notes: dict[tuple[str, ...], str] = field(factory=dict)
    # The snapshots that it has taken of the present. It keeps their pods stopped from then on.
    saved: set[str] = field(factory=set)


class FindingsByRequest:
    def __init__(self) -> None:
        self._kept = dict[str, Findings]()  # the least recently used first

    def of(self, request: str) -> Findings:
        """Return the findings of a request, to read and to add to. Those of "" are not kept."""
        findings = self._kept.pop(request, None) or Findings()
        if request:
            self._kept[request] = findings
        if len(self._kept) > REQUESTS_MAX:
            del self._kept[next(iter(self._kept))]
        return findings

    def hand_over(self, request: str, successor: str) -> None:
        """Let the work that a request has begun use its findings, under that work's own id."""
        if request in self._kept:
            self._kept[successor] = self.of(request)

    def forget(self, request: str) -> None:
        self._kept.pop(request, None)
