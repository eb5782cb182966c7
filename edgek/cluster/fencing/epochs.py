"""The voter list, versioned by epoch. Only a majority of the current list can change it. Pure.

This module holds one voter's current epoch and its acceptor state for the next one. Operators
choose the voters, and `voter.py` grants leases. During a change, a *joint* epoch has two lists:

    n    old list            a lease needs a majority of old
    n+1  old and new list    a lease needs a majority of old and a majority of new
    n+2  new list            a lease needs a majority of new (old again if new never came up)

Quorums of adjacent epochs share a voter, which grants to only one holder. Quorums of n and n+2 may
not, so a voter accepts n+2 only after it has known n+1 for one lease duration plus drift. No lease
of n is then valid when n+2 is decided: the lease and the decision each had a majority of old, so
they share a voter, which stopped granting in n when it learned n+1 and then waited a full lease.

The *old* list decides the successor of n by single-decree Paxos, so a minority cannot decide and
two proposers cannot decide differently. The task saves promises and acceptances (`Voter.record`)
to disk before it responds.

There is one exception. If a person has removed so many voters from the cluster that no majority is
left, a member takes over as the only voter, and grants nothing until the old leases have expired.

Sources: Lamport, "Paxos Made Simple", 2001; Ongaro, "Consensus", 2014, §4.3 (joint consensus).
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from typing import NamedTuple

import attrs

from edgek.cluster.fencing.times import LEASE_S_DEFAULT, LEASE_S_MAX, LEASE_S_MIN, LeaseDurations
from edgek.cluster.majority import is_majority
from edgek.util.classes import field, frozen

VOTERS_MAX = 7  # each renewal contacts all of them; seven tolerate three failures
TAKEOVER_STEP = 100
EPOCH_MAX = 2**31 - 1  # the upper half of a fencing token (claim.py)


class Ballot(NamedTuple):
    """Orders the proposals for one successor. (0, "", 0) is lower than every real ballot.

    Ballots are unique, because `life` changes at every start of the agent.
    """

    number: int = 0
    node: str = ""
    life: int = 0


NOBODY = Ballot()


@frozen
class Epoch:
    """A decided voter list. `number` 0 means that there is none, so nothing is granted."""

    number: int = 0
    voters: tuple[str, ...] = ()  # node ids, sorted
    joining: tuple[str, ...] = ()  # the list that comes next, in a joint epoch
    lease_s: float = LEASE_S_DEFAULT  # of leases granted in this epoch
    # The longest lease that may still be valid. In a joint epoch it may be the old list's.
    longest_s: float = field()

    @longest_s.default
    def _longest(self) -> float:
        return self.lease_s

    @property
    def joint(self) -> bool:
        return bool(self.joining)

    @property
    def everybody(self) -> tuple[str, ...]:
        return tuple(sorted({*self.voters, *self.joining}))

    @property
    def lengths(self) -> LeaseDurations:
        return LeaseDurations(self.lease_s)

    @property
    def quiet_s(self) -> float:
        """The time, on a voter's clock, after which all earlier leases have expired."""
        return LeaseDurations(self.longest_s).grants_s

    def is_quorum(self, granted: Set[str]) -> bool:
        """Whether these voters make a lease."""
        return majority(self.voters, granted) and (
            not self.joining or majority(self.joining, granted)
        )


NONE = Epoch()


def majority(voters: tuple[str, ...], among: Set[str]) -> bool:
    return is_majority(len(among & set(voters)), len(voters))


def first(voters: Iterable[str], lease_s: float = LEASE_S_DEFAULT) -> Epoch:
    """The cluster's first list, made once by the node that founds it. Raises ValueError."""
    return check(Epoch(1, tuple(sorted(set(voters))), lease_s=lease_s))


def joined(epoch: Epoch, voters: Iterable[str], lease_s: float | None = None) -> Epoch:
    """The joint successor that leads to `voters`. Raises ValueError for a list over its limit."""
    new = epoch.lease_s if lease_s is None else lease_s
    return check(
        Epoch(
            epoch.number + 1,
            epoch.voters,
            tuple(sorted(set(voters))),
            new,
            max(new, epoch.longest_s),
        )
    )


def settled(epoch: Epoch, *, forward: bool = True) -> Epoch:
    """The successor of a joint epoch: the new list, or the old one again."""
    number = epoch.number + 1
    if forward:  # accepted only when every older lease is over
        return check(Epoch(number, epoch.joining, lease_s=epoch.lease_s))
    return check(Epoch(number, epoch.voters, (), epoch.lease_s, epoch.longest_s))


def taken_over(epoch: Epoch, voter: str, members: Iterable[str]) -> Epoch:
    """The list of one voter that replaces a list which can never have a majority again.

    No vote decides it. Its number is above any that the removed voters may have decided unheard,
    and differs for each member, so that one list wins if two of them take over."""
    number = epoch.number + TAKEOVER_STEP + sorted({voter, *members}).index(voter)
    return check(Epoch(number, (voter,), (), epoch.lease_s, epoch.longest_s))


def check(epoch: Epoch) -> Epoch:
    """Returns the epoch if it is valid. Otherwise raises ValueError with the reason."""
    if not 0 < epoch.number <= EPOCH_MAX:
        raise ValueError(f"epoch number {epoch.number} is not between 1 and {EPOCH_MAX}")
    if not epoch.voters:
        raise ValueError("the list of voters must not be empty")
    for voters in (epoch.voters, epoch.joining):
        if len(voters) > VOTERS_MAX:
            raise ValueError(f"{len(voters)} voters exceed the limit of {VOTERS_MAX}")
        if list(voters) != sorted(set(voters)):
            raise ValueError("the voters must be sorted and unique")
    if not LEASE_S_MIN <= epoch.lease_s <= epoch.longest_s <= LEASE_S_MAX:
        raise ValueError(f"a lease must be {LEASE_S_MIN} to {LEASE_S_MAX} s, not {epoch.lease_s}")
    if any(round(s * 1000) / 1000 != s for s in (epoch.lease_s, epoch.longest_s)):
        raise ValueError("a lease must be a whole number of milliseconds")  # as it is on the wire
    return epoch


def may_follow(epoch: Epoch, value: Epoch) -> bool:
    """Whether `value` is a possible successor: what every acceptor checks for itself."""
    if value.number != epoch.number + 1:
        return False
    if epoch.joint:
        return value in (settled(epoch), settled(epoch, forward=False))
    return (
        value.joint
        and value.voters == epoch.voters
        and value.longest_s == max(value.lease_s, epoch.longest_s)
    )


@frozen
class EpochChoice:
    """This voter's promise and accepted value for the next epoch. It is stored on disk."""

    promised: Ballot = NOBODY
    ballot: Ballot = NOBODY  # of what it accepted
    accepted: Epoch | None = None


UNDECIDED = EpochChoice()


@frozen
class Refusal:
    """A rejected proposal. If `wait_s` is positive, it may be retried after that time."""

    promised: Ballot = NOBODY
    wait_s: float = 0.0


class AcceptorState:
    """One voter's memory of epochs. `epoch` and `choice` must be durable before any answer."""

    def __init__(self, epoch: Epoch, choice: EpochChoice, now: float) -> None:
        self.epoch = epoch
        self.choice = choice
        self._known_at = now  # when this process learned of the current epoch

    def learn(self, epoch: Epoch, now: float) -> bool:
        """Adopts a decided epoch. Returns True if it is new."""
        if epoch.number <= self.epoch.number:
            return False
        self.epoch, self.choice, self._known_at = epoch, UNDECIDED, now
        return True

    def prepare(self, ballot: Ballot) -> Refusal | None:
        """Promises to accept no lower ballot. The caller then reads `choice`."""
        if ballot < self.choice.promised:
            return Refusal(self.choice.promised)
        self.choice = attrs.evolve(self.choice, promised=ballot)
        return None

    def accept(self, ballot: Ballot, value: Epoch, now: float) -> Refusal | None:
        if ballot < self.choice.promised:
            return Refusal(self.choice.promised)
        wait_s = self.wait_s(value, now)
        if wait_s > 0:
            return Refusal(self.choice.promised, wait_s)
        if not may_follow(self.epoch, value):
            return Refusal(self.choice.promised)
        self.choice = EpochChoice(ballot, ballot, value)
        return None

    def wait_s(self, value: Epoch, now: float) -> float:
        """How long until `value` may be accepted: leaving the old list waits for its leases."""
        if not self.epoch.joint or value == settled(self.epoch, forward=False):
            return 0.0
        return max(0.0, self._known_at + self.epoch.quiet_s - now)
