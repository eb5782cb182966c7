"""Counts the grants for one identity and derives the lease's expiry and fencing token. Pure.

Voters refuse while another node may still hold the lease (`voter.py`), and `holder.py` sends the
requests. This module applies two rules:

- A grant counts from the time its request was *sent*, and only in the epoch of that request. The
  lease ends when the most recent quorum of granted requests is `holds_s` old.
- An identity is held once a quorum has granted it *and* recorded its token as the highest. The
  first round collects each voter's highest token, and the second announces a token one above them
  all. If a voter reports a higher token, it has seen a later holder, and the token is chosen again.
  Tokens increase from holder to holder because quorums overlap. They increase across voter lists
  because the epoch number forms the upper half of a token.
"""

from __future__ import annotations

from collections.abc import Mapping

from attrs import define, field

from edgek.cluster.fencing.epochs import Epoch

NEVER = float("-inf")
EPOCH_SHIFT = 32  # token = epoch number << 32 | count


@define
class Grants:
    """Grants to this node for one identity, in one epoch. Times are this node's clock."""

    # voter -> when the latest granted request was sent, with any token
    sent: dict[str, float] = field(factory=dict)
    # voter -> when the latest request was sent whose token the voter recorded as the highest
    sealed: dict[str, float] = field(factory=dict)
    highs: dict[str, int] = field(factory=dict)  # voter -> highest token it knows
    waits: dict[str, float] = field(factory=dict)  # voter -> until when it refuses

    def granted(self, voter: str, sent_at: float, asked: int, high: int) -> None:
        self.waits.pop(voter, None)
        self.sent[voter] = max(sent_at, self.sent.get(voter, NEVER))
        self.highs[voter] = max(high, self.highs.get(voter, 0))
        if asked and high == asked:
            self.sealed[voter] = max(sent_at, self.sealed.get(voter, NEVER))

    def refused(self, voter: str, until: float) -> None:
        self.waits[voter] = until

    def token(self, epoch: Epoch, token: int) -> int:
        """Returns the token to request: 0 until a quorum answers, then `token` if it is highest.
        Otherwise it returns a new token and discards the confirmations of the old one."""
        if not epoch.is_quorum(self.highs.keys()):
            return token
        highest = max(self.highs.values())
        if token and token >= highest:
            return token
        self.sealed.clear()
        return max(highest, epoch.number << EPOCH_SHIFT) + 1

    def hopeless(self, epoch: Epoch, now: float) -> float | None:
        """If refusals rule out a quorum now, returns when one may become possible again."""
        refusing = {v for v, until in self.waits.items() if until > now}
        if epoch.is_quorum(set(epoch.everybody) - refusing):
            return None
        for until in sorted(self.waits.values()):
            still = {v for v, end in self.waits.items() if end > until}
            if epoch.is_quorum(set(epoch.everybody) - still):
                return until
        return None


def deadline(epoch: Epoch, sent: Mapping[str, float]) -> float:
    """When the lease from these grants expires, or NEVER if they do not form a lease. `sent` maps
    each voter to the time at which its granted request was sent."""
    lists = [epoch.voters, *([epoch.joining] if epoch.joining else [])]
    return min(_majority_sent(voters, sent) for voters in lists) + epoch.lengths.holds_s


def _majority_sent(voters: tuple[str, ...], sent: Mapping[str, float]) -> float:
    """The latest time at or after which a majority's requests were sent."""
    times = sorted((sent.get(v, NEVER) for v in voters), reverse=True)
    return times[len(voters) // 2] if times else NEVER
