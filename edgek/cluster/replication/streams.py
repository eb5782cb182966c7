"""The set of a node's streams, shared by the components of the exchange.

It tracks which peers are connected and which of them `task.py` must service next. It is pure except
for store reads.
"""

from __future__ import annotations

from typing import Protocol

from attrs import define, field

from edgek.cluster.replication.foreign import ReplicationSource
from edgek.cluster.replication.session import Session
from edgek.cluster.replication.wire import HASH_BYTES, At, Message


class Rng(Protocol):
    """`random.Random`."""

    def choice(self, options: list[Session]) -> Session: ...
    def randrange(self, start: int, stop: int) -> int: ...


@define(eq=False)
class Streams:
    """`rng` picks among equal peers. `held` is set while the store rejects writes."""

    source: ReplicationSource
    rng: Rng
    sessions: dict[str, Session] = field(factory=dict)  # by node
    woken: set[str] = field(factory=set)  # peers for whom `next_bytes` may have something
    held: bool = False

    def say(self, session: Session, message: Message) -> None:
        session.say(message)
        self.woken.add(session.peer)

    def differs(self, session: Session, origin: str) -> bool:
        """Whether the peer's copy of that log is known to differ from the local one."""
        at = session.theirs.get(origin)
        if at is None or not at.seq or not at.hash:
            return False
        here = self.source.hash_at(origin, at.seq)
        return here is not None and here[:HASH_BYTES] != at.hash

    def lacking(self, origin: str) -> list[Session]:
        """Peers that have more of that log than we."""
        mine = self.source.position(origin).seq
        return [
            s for s in self.sessions.values() if s.ready and s.theirs.get(origin, At(0)).seq > mine
        ]
