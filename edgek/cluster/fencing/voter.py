"""A voter grants each identity to one node at a time. Pure.

The voter keeps its grants in memory, along with its acceptor state for epochs. It sends no
requests. `now` is this node's CLOCK_BOOTTIME, read *after* the request arrived.

    answer(request, now) -> response     then save `record` if it changed, then send the response

A grant lasts `lease * (1 + DRIFT)` and belongs to a node, so it survives a restart of that node's
agent. A voter grants nothing for `quiet_s` after it starts, because it has forgotten its earlier
grants (see `record.py`). A late or duplicate request can only extend a grant. A `Release` cancels
only grants from the same agent run and no later round, so it cannot undo a newer renewal.
"""

from __future__ import annotations

from collections.abc import Iterable

import attrs
from attrs import define

from edgek.cluster.fencing import messages as m
from edgek.cluster.fencing.epochs import AcceptorState, Ballot, Epoch, Refusal, taken_over
from edgek.cluster.fencing.messages import Ruling
from edgek.cluster.fencing.record import TOKENS_RESERVED, VoterRecord

GRANTS_MAX = 4096  # identities remembered; about 300 bytes each


@define
class Grant:
    """A grant. It is kept after expiry, for its token, until the space is needed."""

    holder: str
    life: int
    round: int
    until: float  # on this voter's clock
    token: int  # highest heard of for this identity
    sealed_by: str  # the node that owns the token, or "" if unknown


class Voter:
    """The voting half of a node. A node that is not in the epoch's lists grants nothing."""

    def __init__(self, me: str, record: VoterRecord, now: float) -> None:
        self.me = me
        self._acceptor = AcceptorState(record.epoch, record.choice, now)
        self._life = record.life
        self._ceiling = record.ceiling
        self._floor = record.ceiling  # of tokens of identities that are not in `_grants`
        self._grants: dict[str, Grant] = {}
        # The epoch is saved before any grant, so a node without one has never granted.
        self._silent_until = now + record.epoch.quiet_s if record.epoch.number else now

    @property
    def record(self) -> VoterRecord:
        """Must be on disk before what `answer` returned is sent."""
        return VoterRecord(self._life, self._acceptor.epoch, self._acceptor.choice, self._ceiling)

    @property
    def epoch(self) -> Epoch:
        return self._acceptor.epoch

    @property
    def accepted_successor(self) -> Epoch | None:
        """A successor that was accepted here and is not known to be decided: `proposer.tend`."""
        return self._acceptor.choice.accepted

    def silent_s(self, now: float) -> float:
        """The remaining time after startup in which this voter grants nothing."""
        return max(0.0, self._silent_until - now)

    def holders(self, now: float) -> dict[str, str]:
        """identity -> node id, of live grants."""
        return {i: g.holder for i, g in self._grants.items() if g.until > now}

    def refuses_s(self, identity: str, node: str, now: float) -> float:
        """The remaining time of the identity's grant to another node than `node`."""
        grant = self._grants.get(identity)
        return max(0.0, grant.until - now) if grant is not None and grant.holder != node else 0.0

    def answer(self, request: m.Request, now: float) -> m.Response:
        match request:
            case m.Ask():
                return self._ask(request, now)
            case m.Release():
                self._release(request)
            case m.Learn(epoch):
                self.learn(epoch, now)
            case m.Prepare(epoch, ballot) if epoch == self.epoch.number > 0:
                refusal = self._acceptor.prepare(ballot)
                choice = self._acceptor.choice
                return _refused(epoch, ballot, refusal) or m.Promise(
                    epoch, ballot, choice.ballot, choice.accepted
                )
            case m.Accept(epoch, ballot, value) if epoch == self.epoch.number > 0:
                refusal = self._acceptor.accept(ballot, value, now)
                return _refused(epoch, ballot, refusal) or m.Accepted(epoch, ballot)
        return m.Known(self.epoch)

    def learn(self, epoch: Epoch, now: float) -> bool:
        """Adopts a decided epoch. Returns True if it is new, in which case `record` changed."""
        return self._acceptor.learn(epoch, now)

    def take_over(self, members: Iterable[str], now: float) -> None:
        """Becomes the only voter, once the leases that removed voters granted have expired."""
        self._silent_until = now + self.epoch.quiet_s
        self.learn(taken_over(self.epoch, self.me, members), now)

    def _ask(self, ask: m.Ask, now: float) -> m.Response:
        if ask.epoch != self.epoch.number or self.me not in self.epoch.everybody:
            return m.Known(self.epoch)
        replies = tuple(self._item(ask, item, now) for item in ask.items)
        return m.Answer(ask.life, ask.round, ask.epoch, replies)

    def _item(self, ask: m.Ask, item: m.Item, now: float) -> m.Reply:
        if now < self._silent_until:
            return m.Reply(Ruling.SILENT, self._silent_until - now)
        grant = self._grants.get(item.identity)
        if grant is None:
            if not self._make_room(now):
                return m.Reply(Ruling.FULL)
        elif grant.until > now:
            if grant.holder != ask.holder:
                return m.Reply(Ruling.HELD, grant.until - now)
            if ask.life < grant.life:
                return m.Reply(Ruling.STALE)
        token, sealed_by = (grant.token, grant.sealed_by) if grant else (self._floor, "")
        if item.token > token:
            token, sealed_by = item.token, ask.holder
        self._grant(ask, item.identity, token, sealed_by, now)
        # If two nodes chose the same token, the first to announce it keeps it.
        taken = item.token == token and sealed_by != ask.holder
        return m.Reply(Ruling.GRANTED, high=token + taken)

    def _grant(self, ask: m.Ask, identity: str, token: int, sealed_by: str, now: float) -> None:
        until = now + self.epoch.lengths.grants_s
        round_ = ask.round
        old = self._grants.get(identity)
        if old is not None and old.holder == ask.holder:
            until = max(until, old.until)
            if old.life == ask.life:
                round_ = max(round_, old.round)
        self._grants[identity] = Grant(ask.holder, ask.life, round_, until, token, sealed_by)
        if token > self._ceiling:  # The stored ceiling stays above every token seen.
            self._ceiling = token + TOKENS_RESERVED

    def _release(self, release: m.Release) -> None:
        for identity in release.identities:
            grant = self._grants.get(identity)
            if (
                grant is not None
                and (grant.holder, grant.life) == (release.holder, release.life)
                and grant.round <= release.round
            ):
                grant.until = float("-inf")

    def _make_room(self, now: float) -> bool:
        """Evicts expired grants if the table is full, raising the floor to their highest token."""
        if len(self._grants) < GRANTS_MAX:
            return True
        over = [i for i, g in self._grants.items() if g.until <= now]
        self._floor = max([self._floor, *(self._grants.pop(i).token for i in over)])
        return len(self._grants) < GRANTS_MAX


def restarted(record: VoterRecord) -> VoterRecord:
    """The record for the next agent run. Save it before that run sends its first message."""
    return attrs.evolve(record, life=record.life + 1)


def _refused(epoch: int, ballot: Ballot, refusal: Refusal | None) -> m.BallotRefused | None:
    if refusal is None:
        return None
    return m.BallotRefused(epoch, ballot, refusal.promised, refusal.wait_s)
