"""Tracks whether this store is catching up with its peers. It is pure except for store reads.

A node that catches up replays each log by itself, so its store passes through states that are long
over, or that never existed. The agent must not act on those (`agent/catching_up.py`).

A peer's Hello says how far the logs reach, and the node is behind until it has that much. If that
took long, the peer has written more meanwhile. The node then sends a Ping, and also waits for what
arrives before the Pong. Every release answers that.

The rest of a backlog may undo an edit that has arrived. A node with one peer therefore stages the
backlog in memory and stores it in one commit, so losing the peer leaves the store as it was. That
peer's routine writes before the first edit are stored at once: any part of them is what the node
would have if the link had failed a little later.

Where staging is not possible (`_may_stage`), the backlog is stored as it arrives. The store is then
partial until it reaches the positions that its peers had, even if those peers die. The node keeps
these positions across a restart and announces them, so a peer that gets the part from it waits too.
It stops waiting for a peer that has gone only if that peer is removed from the cluster, or if the
part is what other members already take for the present (`_is_shared`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from enum import Enum

from edgek.cluster.replication.foreign import Absorb, Adopt, ForeignWrite, Purge, Repeat
from edgek.cluster.replication.session import Session
from edgek.cluster.replication.streams import Streams
from edgek.cluster.replication.wire import At, Awaited, Have, Ping, Pong
from edgek.util.classes import define

FRESH_S = 2.0  # Positions that are reached within this time still count as the present.
NONCE = 0  # The pings that keep a stream alive carry the time instead.
WAKE_NONCE = 1  # Its Pong only makes the stream's reader commit what is staged.
STAGED_BYTES_MAX = 16 << 20  # A whole log of ordinary entries is about 12 MB.
DISCARDS_MAX = 3  # A link that always breaks before the end must still make progress.


class Behind(Enum):
    JOINING = "joining"  # The store has never been complete.
    REPLAYING = "replaying"  # It was complete once, and peers are sending what it has missed.
    INTERRUPTED = "interrupted"  # It has a part of what it missed, and gets no more for now.


@define
class _Goal:
    """What one peer had and this node lacked. The positions are by origin."""

    since: float
    start: dict[str, int]
    end: dict[str, int]
    pinged: bool = False  # It was reached late, and the Pong will set the next one.


class Backlog:
    def __init__(self, streams: Streams, behind: Behind | None, awaited: Awaited) -> None:
        """`behind` is the state in which the agent starts, and `awaited` what it last awaited."""
        self._streams = streams
        self._joining = behind is Behind.JOINING
        self._partial = behind is not None  # The store has a part that it must not act on.
        self._taken: dict[str, int] = {}  # how far that part may reach, by origin
        self._discards = 0  # Staged backlogs that were lost since the last complete one.
        self._goals = {peer: _Goal(0.0, {}, dict(end)) for peer, end in awaited.items()}
        self._offered: dict[str, dict[str, int]] = {}  # the positions when each peer was met
        self._members: frozenset[str] | None = None
        self._announced = awaited
        for end in awaited.values():
            _advance(self._taken, end)

    @property
    def behind(self) -> Behind | None:
        """Why the store does not show the present, or None if it does as far as is known."""
        if self._joining:
            return Behind.JOINING
        if not self._streams.held and not self._goals.keys().isdisjoint(self._streams.sessions):
            return Behind.REPLAYING
        return Behind.INTERRUPTED if self._partial else None

    @property
    def must_finish(self) -> bool:
        """Whether the node would stay behind if it stored what has arrived, and got no more."""
        return self._partial

    @property
    def awaited(self) -> Awaited:
        """The positions that a partial store must reach, by the peer that had them."""
        if not self._partial:
            return {}
        return {peer: goal.end for peer, goal in self._goals.items() if goal.end}

    def awaited_members(self) -> frozenset[str]:
        """Return the ids of the members that could send what this node waits for."""
        return frozenset(
            member for peer, goal in self._goals.items() for member in self._sources(peer, goal)
        )

    def replaying_peers(self) -> frozenset[str]:
        """Return the ids of the peers that are partial, or lack what this node offered them."""
        for peer, offered in list(self._offered.items()):
            session = self._streams.sessions.get(peer)
            if session is None or self._has_received(session, offered):
                del self._offered[peer]
        partial = (peer for peer, session in self._streams.sessions.items() if session.awaited)
        return frozenset((*self._offered, *partial))

    def set_members(self, members: Collection[str], now: float) -> None:
        """Set the ids of the members. A list without this node's own has not fully arrived."""
        self._members = frozenset(members) if self._node in members else None
        self.look(now)

    def meet(self, session: Session, now: float) -> None:
        """Begin to wait for everything that the peer is known to have."""
        position = self._streams.source.position
        end = {o: at.seq for o, at in session.theirs.items() if at.seq > position(o).seq}
        self._goals[session.peer] = _Goal(now, {o: position(o).seq for o in end}, end)
        self._offered[session.peer] = self._to_be_reported(session)
        for other in self._streams.sessions.values():
            if other.staged.writes:
                self._streams.say(other, Ping(WAKE_NONCE))
        self.look(now)

    def lose(self, session: Session, now: float) -> None:
        """Discard what was staged on a stream that has ended."""
        if session.unstage():
            self._discards += 1
        self.look(now)

    def pong(self, session: Session, pong: Pong, now: float) -> Iterable[ForeignWrite]:
        """Set the next goal. It is as old as the Ping, unless the peer has sent nothing new."""
        last = self._goals.get(session.peer)
        if last is None or not last.pinged or pong.nonce != NONCE:
            return ()
        end = {o: at.seq for o, at in session.theirs.items() if at.seq > last.start.get(o, 0)}
        end.pop(self._streams.source.origin, None)
        start = {origin: last.start.get(origin, 0) for origin in end}
        self._goals[session.peer] = _Goal(last.since if end else now, start, end)
        self.look(now)
        return ()

    def receive(
        self, session: Session, writes: list[ForeignWrite], now: float
    ) -> list[ForeignWrite]:
        """Take a peer's writes, and return those that are to be stored now, in one commit."""
        self._inherit(session, writes, now)
        stored = self._stage(session, writes, now)
        if self._partial:
            for write in stored:
                _advance(self._taken, _reach(session, write))
            self._announce()
        return stored

    def _inherit(self, session: Session, writes: list[ForeignWrite], now: float) -> None:
        """Wait for the same as a partial peer that passes on what other nodes wrote."""
        if not session.awaited:
            return
        origins = (origin for write in writes for origin in _reach(session, write))
        if all(_writer(origin) == session.peer for origin in origins):
            return
        position, linked = self._streams.source.position, self._linked()
        for peer, end in session.awaited.items():
            lacking = {origin: seq for origin, seq in end.items() if seq > position(origin).seq}
            if lacking and peer != self._node and peer not in linked:
                _advance(lacking, self._goals[peer].end if peer in self._goals else {})
                self._goals[peer] = _Goal(now, {}, lacking)
                self._partial = True

    def _stage(
        self, session: Session, writes: list[ForeignWrite], now: float
    ) -> list[ForeignWrite]:
        """Stage the writes that can wait for the rest of the backlog, and return the others."""
        if not session.staged.writes:
            if not self._goals or self._partial:
                return writes
            if all(self._is_routine(session.peer, write) for write in writes):
                return writes
        if not self._may_stage(session, writes):
            stored = [*session.unstage(), *writes]
            self._partial = self._partial or any(map(self._was_missed, stored))
            return stored
        at_once: list[ForeignWrite] = []
        for write in writes:
            if isinstance(write, Adopt | Absorb | Purge | Repeat):
                session.stage(write)
            else:
                at_once.append(write)
        self._streams.woken.add(session.peer)
        self.look(now)
        goal = self._goals[session.peer]
        has_arrived = not goal.pinged and not self._lacks(goal, session)
        if has_arrived or session.staged.has_whole_snapshot:
            return [*session.unstage(), *at_once]
        return at_once

    def _may_stage(self, session: Session, writes: list[ForeignWrite]) -> bool:
        """Return whether those writes can wait for the rest of the backlog.

        Several peers each send a part of it. A promotion must stop this node's pods at once.
        """
        is_only_peer = list(self._linked()) == [session.peer]
        if not is_only_peer or session.peer not in self._goals or self._partial:
            return False
        if session.staged.size_bytes > STAGED_BYTES_MAX or self._discards >= DISCARDS_MAX:
            return False
        return not any(map(self._streams.source.replaces_volume, writes))

    def diverged(self) -> None:
        """Record that the store refused a write, so it may have only a part of a staged backlog."""
        for goal in self._goals.values():
            self._partial = True
            _advance(self._taken, goal.end)
        self._announce()

    def look(self, now: float) -> None:
        """Drop the goals that are reached, or that need not be."""
        if not (self._goals or self._partial):
            return
        linked = self._linked()
        is_complete = bool(linked) or self._members == frozenset({self._node})
        for peer, goal in list(self._goals.items()):
            session = linked.get(peer)
            if self._lacks(goal, session):
                if session is None and not self._sources(peer, goal):
                    del self._goals[peer]
                    is_complete = True
                elif session is None and self._is_shared(linked.values()):
                    del self._goals[peer]
            elif session is None or (not goal.pinged and now <= goal.since + FRESH_S):
                if session is not None and session.staged.writes:
                    continue  # `receive` has them stored first.
                if session is not None:
                    self._discards = 0
                del self._goals[peer]
                is_complete = True
            elif not goal.pinged:
                received = self._positions() | session.staged.seqs
                self._goals[peer] = _Goal(now, received, {}, pinged=True)
                self._streams.say(session, Ping(NONCE))
        if self._joining:
            is_complete = any(map(_has_written, linked.values()))
        if is_complete and not self._goals:
            self._joining = self._partial = False
            self._taken = {}
        self._announce()

    def _sources(self, peer: str, goal: _Goal) -> set[str]:
        """Return the members that have what the goal lacks: that peer, and the absent writers."""
        position = self._streams.source.position
        writers = {_writer(o) for o, seq in goal.end.items() if seq > position(o).seq}
        sources = {peer} | (writers - self._linked().keys() - {self._node})
        return sources if self._members is None else sources & self._members

    def _is_shared(self, linked: Collection[Session]) -> bool:
        """Return whether the store's part of each log is the present for one of those peers.

        That holds for a log's writer, and for a peer that says that it awaits nothing.
        """
        return all(
            any(
                (session.origin == origin or session.awaited == {})
                and session.theirs.get(origin, At(0)).seq >= seq
                for session in linked
            )
            for origin, seq in self._taken.items()
        )

    def _announce(self) -> None:
        """Tell the peers what is awaited. That overtakes the positions and entries sent to them."""
        if (awaited := self.awaited) != self._announced:
            self._announced = awaited
            for session in self._streams.sessions.values():
                self._streams.say(session, Have({}, awaited=awaited))

    @property
    def _node(self) -> str:
        return _writer(self._streams.source.origin)

    def _linked(self) -> dict[str, Session]:
        return {peer: session for peer, session in self._streams.sessions.items() if session.ready}

    def _positions(self) -> dict[str, int]:
        return {origin: at.seq for origin, at in self._streams.source.positions().items()}

    def _to_be_reported(self, session: Session) -> dict[str, int]:
        """Return the positions in this node's Hello that the peer will report once it has them."""
        return {origin: seq for origin, seq in session.offered.items() if origin != session.origin}

    def _has_received(self, session: Session, offered: dict[str, int]) -> bool:
        position = self._streams.source.position
        return all(
            session.theirs.get(origin, At(0)).seq >= min(seq, position(origin).seq)
            for origin, seq in offered.items()
        )

    def _is_routine(self, peer: str, write: ForeignWrite) -> bool:
        if not isinstance(write, Adopt):
            return not isinstance(write, Absorb)
        lacking = (origin for goal in self._goals.values() for origin in goal.end)
        if not all(_writer(origin) == peer for origin in lacking):
            return False
        return not any(self._streams.source.is_edit(entry) for _, entry in write.entries)

    def _lacks(self, goal: _Goal, session: Session | None) -> bool:
        """A peer's copy of a forked log can become shorter, and the goal then does too."""
        theirs = {} if session is None else session.theirs
        for origin, seq in goal.end.items():
            offered = min(seq, theirs[origin].seq) if origin in theirs else seq
            stored = self._streams.source.position(origin).seq
            if (stored if session is None else session.received(origin)) < offered:
                return True
        return False

    def _was_missed(self, write: ForeignWrite) -> bool:
        """Return whether the write belongs to a backlog, and not to a log that is up to date."""
        if isinstance(write, Adopt):
            return any(goal.pinged or write.origin in goal.end for goal in self._goals.values())
        return isinstance(write, Absorb)


def _has_written(session: Session) -> bool:
    """A peer without a log of its own is joining too, so it cannot vouch for the present."""
    return any(_writer(origin) == session.peer for origin in session.theirs)


def _writer(origin: str) -> str:
    return origin.partition(".")[0]


def _reach(session: Session, write: ForeignWrite) -> dict[str, int]:
    """Return how far into each log a peer's write reaches. A snapshot reaches into all of them."""
    if isinstance(write, Adopt):
        return {write.origin: write.entries[-1][0]}
    if isinstance(write, Absorb):
        return {origin: at.seq for origin, at in session.theirs.items()}
    return {}


def _advance(positions: dict[str, int], to: Mapping[str, int]) -> None:
    for origin, seq in to.items():
        positions[origin] = max(seq, positions.get(origin, 0))
