"""Detects a second live process with this node's id and decides which one must stop. Pure.

This module only collects evidence, and `Roster` acts on it. A restarted node also hears of its
previous process, but a dead process cannot respond. A process that repeatedly and narrowly exceeds
the incarnation number of our refutation is alive, which means that a state directory was copied.
The process whose directory was last used at another address (`moved`) stops. If that does not
decide it, the older process stays.
"""

from __future__ import annotations

from attrs import define

from edgek.cluster.gossip.extension import moved
from edgek.cluster.gossip.messages import Alive

CLONE_PROOFS = 3  # comebacks; a restart within a partition can look like one, hardly like two
# A live process exceeds our refutation by one, or by two if it also had to refute another member.
# A stale announcement can exceed it by any amount.
NEXT_MAX = 2
SAME_AGE_S = 5  # two processes started so close together are told apart by their instance


@define
class Rival:
    """Another process with our id."""

    instance: int
    comebacks: int = 0
    answered: int = 0  # the incarnation with which we contradicted it last
    announcement: Alive | None = None  # its newest
    older_by_s: float = 0.0  # how much older than it we are
    reported: bool = False  # the clone has been announced


class CloneWatch:
    def __init__(self, instance: int, started_s: float, *, moved: bool = False) -> None:
        """`moved` means that our state directory was last used at another address."""
        self._instance = instance
        self._moved = moved
        self._started_s = started_s
        self._rival = Rival(instance)  # one at a time: a third clone waits its turn

    def stay(self) -> None:
        """Clears `moved` after this node has been a member at this address for long enough."""
        self._moved = False

    def hear(self, alive: Alive, now: float, *, fresh: bool = False) -> None:
        """Records the other process's announcement if it is `fresh` or newer than our refutation.

        An older copy that other members remember would understate its uptime.
        """
        rival = self._of(alive.instance)
        if not fresh and not 0 < rival.answered < alive.incarnation:
            return
        rival.announcement = alive
        rival.older_by_s = now - self._started_s - alive.uptime_s

    def overtaken(self, instance: int, incarnation: int) -> None:
        """Records that the other process's incarnation has exceeded ours."""
        rival = self._of(instance)
        if rival.answered and 0 < incarnation - rival.answered <= NEXT_MAX:
            rival.comebacks += 1

    def answered(self, instance: int, incarnation: int) -> None:
        self._of(instance).answered = incarnation

    def proven(self, *, now_sure: bool = False) -> Alive | None:
        """Returns the other process's announcement, once, when it is known to be alive.

        `now_sure` means that it has just answered us directly.
        """
        rival = self._rival
        if rival.announcement is None or rival.reported:
            return None
        if rival.comebacks < CLONE_PROOFS and not now_sure:
            return None
        rival.reported = True
        return rival.announcement

    def yields(self) -> bool:
        """Whether this process is the one that must stop."""
        theirs = self._rival.announcement is not None and moved(self._rival.announcement)
        if theirs is not self._moved:
            return self._moved
        if abs(self._rival.older_by_s) <= SAME_AGE_S:
            return self._instance > self._rival.instance
        return self._rival.older_by_s < 0

    def _of(self, instance: int) -> Rival:
        if self._rival.instance != instance:
            self._rival = Rival(instance)
        return self._rival
