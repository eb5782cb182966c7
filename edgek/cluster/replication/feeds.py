"""Manages log subscriptions, so that each entry reaches every node about once.

A node pushes its own log to every connected peer. A node may learn of entries that it lacks while
it has no stream to their writer, or while that stream delivers nothing for PATIENCE_S. It then
subscribes to that log at one peer that has the entries, until the feed stalls or the writer
connects. Each log thus spreads along a tree (Plumtree: eager push along the tree, lazy
announcements on other links, and repair on request).

Source: Leitão, Pereira, Rodrigues, "Epidemic Broadcast Trees", 2007; Scuttlebutt's reconciliation.
"""

from __future__ import annotations

from collections.abc import Iterable

from attrs import define

from edgek.cluster.replication.foreign import Adopt, ForeignWrite
from edgek.cluster.replication.session import LAZY_S, Session
from edgek.cluster.replication.snapshots import Snapshots
from edgek.cluster.replication.streams import Streams
from edgek.cluster.replication.wire import At, Entries, Unwant, Want

PATIENCE_S = 1.0  # how long to wait for the writer's own stream to deliver an entry
STALLED_S = 2.0  # a feed is stalled after this long without entries that other peers have


@define
class Feed:
    """A log that `peer` sends to this node. `lacking_s`: since when other peers have had more of it
    than this feed delivered, or None if none has."""

    peer: str
    lacking_s: float | None = None


class Feeds:
    """This node's subscriptions to logs, and its peers' subscriptions."""

    def __init__(self, streams: Streams, snapshots: Snapshots) -> None:
        self._streams = streams
        self._snapshots = snapshots
        self._feeds: dict[str, Feed] = {}  # by origin
        self._patience: dict[str, float] = {}  # origin -> when to stop waiting for its writer

    def clear(self) -> None:
        self._patience.clear()
        self._feeds.clear()

    def lose(self, peer: str) -> None:
        """End the feeds from a peer that has disconnected."""
        for origin in [o for o, feed in self._feeds.items() if feed.peer == peer]:
            del self._feeds[origin]

    # --- ours ----------------------------------------------------------------------------

    def grew(self, origin: str, now: float) -> None:
        """Acknowledge and announce a log that grew here, and request any further entries."""
        source = self._streams.source
        feed = self._feeds.get(origin)
        writer = origin.partition(".")[0]
        at = source.position(origin)
        for session in self._streams.sessions.values():
            if origin == source.origin:
                session.feeds.setdefault(origin, session.theirs.get(origin, At(0)).seq)
                continue
            fed_by = session.peer == writer or (feed is not None and feed.peer == session.peer)
            theirs = session.theirs.get(origin, At(0)).seq
            # The peer does this node's share of the work until it hears that nothing is lacking.
            is_awaited = origin in session.lacked
            if is_awaited and at.seq >= session.lacked[origin]:
                del session.lacked[origin]
            if fed_by or is_awaited or not theirs or origin in session.owed:
                session.owed.discard(origin)
                session.haves.add(origin)
            elif theirs < at.seq and origin not in session.feeds:
                if not session.lazy:
                    session.lazy_at_s = now + LAZY_S
                session.lazy.add(origin)
        self.consider(origin, now)

    def want(self, session: Session, want: Want, now: float) -> Iterable[ForeignWrite]:
        """Handle a peer's subscription to a log."""
        at = self._streams.source.position(want.origin)
        if at.base_seq <= want.after:
            session.feed(want.origin, want.after)
        else:
            session.haves.add(want.origin)
        self._streams.woken.add(session.peer)
        return ()

    def unwant(self, session: Session, unwant: Unwant, now: float) -> Iterable[ForeignWrite]:
        if unwant.origin != self._streams.source.origin:
            session.end_feed(unwant.origin)
        return ()

    # --- theirs --------------------------------------------------------------------------

    def take(self, session: Session, entries: Entries, now: float) -> Iterable[ForeignWrite]:
        origin, rows = entries.origin, entries.rows
        if not rows or self._streams.held:
            return
        mine = session.received(origin)
        last = rows[-1][0]
        known = session.theirs.get(origin, At(0))
        if last > known.seq:
            session.theirs[origin] = At(last, b"", known.base)
        new = sum(1 for seq, _ in rows if seq > mine)
        session.counters.entries_in += len(rows)
        session.counters.entries_new += new
        feed = self._feeds.get(origin)
        if feed is not None and feed.peer == session.peer:
            feed.lacking_s = None
        elif feed is not None and session.origin == origin:
            self.end(origin)  # the writer now sends its log directly
        if origin in session.forks and self._snapshots.incoming is not None:
            return  # these entries are from another branch; wait for the snapshot
        if not new:  # an acknowledgement is due all the same
            session.open_window(origin)
            session.haves.add(origin)
            self._streams.woken.add(session.peer)
            return
        if rows[0][0] > mine + 1 and not self._is_fed(origin, session):
            self._streams.say(session, Unwant(origin))  # left over from a feed that we have ended
            self.consider(origin, now)
            return
        session.owed.add(origin)
        yield Adopt(origin, rows)

    def _is_fed(self, origin: str, session: Session) -> bool:
        feed = self._feeds.get(origin)
        return session.origin == origin or (feed is not None and feed.peer == session.peer)

    def consider_all(self, now: float) -> None:
        for origin in sorted({o for s in self._streams.sessions.values() for o in s.theirs}):
            self.consider(origin, now)

    def consider(self, origin: str, now: float, *, patient: bool = True) -> None:
        """Request missing entries of that log if no peer is sending them. With `patient`, a
        connected writer is first given time to send them."""
        streams = self._streams
        if origin == streams.source.origin or self._snapshots.incoming is not None or streams.held:
            return
        having = [s for s in streams.lacking(origin) if s.theirs[origin].seq > s.received(origin)]
        feed = self._feeds.get(origin)
        if not having:
            self._patience.pop(origin, None)
            if feed is not None:
                feed.lacking_s = None
            return
        if feed is not None:
            # A second request would make a slow link carry the same entries again.
            sender = streams.sessions.get(feed.peer)
            if feed.lacking_s is None or (sender is not None and sender.is_receiving(now)):
                feed.lacking_s = now
            if now < feed.lacking_s + STALLED_S:
                return
        mine = streams.source.position(origin).seq
        writer = streams.sessions.get(origin.partition(".")[0])
        pushed = writer is not None and writer.origin == origin
        if writer is not None and writer.is_receiving(now) and not patient:
            self._patience.pop(origin, None)
            patient = True
        if patient and feed is None and pushed and _base(writer, origin) <= mine:
            self._patience.setdefault(origin, now + PATIENCE_S)  # it is on its way
            return
        self._patience.pop(origin, None)
        able = [s for s in having if s.theirs[origin].base <= s.received(origin)]
        if feed is not None and len(able) > 1:
            able = [s for s in able if s.peer != feed.peer]
        if not able:
            self._snapshots.ask(having, now)
            return
        chosen = writer if writer in able and not pushed else streams.rng.choice(able)
        assert chosen is not None
        self._subscribe(origin, chosen, feed, chosen.received(origin), now)

    def _subscribe(
        self, origin: str, chosen: Session, feed: Feed | None, mine: int, now: float
    ) -> None:
        if feed is not None and feed.peer != chosen.peer:
            self.end(origin)
        self._feeds[origin] = Feed(chosen.peer, now)
        self._streams.say(chosen, Want(origin, mine))

    def end(self, origin: str, *, by: str = "") -> None:
        """Unsubscribe from a log. With `by`, only if that peer is the one that feeds it."""
        feed = self._feeds.get(origin)
        if feed is None or (by and feed.peer != by):
            return
        del self._feeds[origin]
        session = self._streams.sessions.get(feed.peer)
        if session is not None:
            self._streams.say(session, Unwant(origin))

    # --- time ----------------------------------------------------------------------------

    def due(self) -> float | None:
        """When `tick` has something to do."""
        dues = list(self._patience.values())
        lacking = (f.lacking_s for f in self._feeds.values())
        dues += [since + STALLED_S for since in lacking if since is not None]
        return min(dues, default=None)

    def tick(self, now: float) -> None:
        """Ask another peer for entries that a writer or a feed has not delivered."""
        overdue = {o for o, until in self._patience.items() if now >= until}
        stalled = {
            o
            for o, f in self._feeds.items()
            if f.lacking_s is not None and now >= f.lacking_s + STALLED_S
        }
        for origin in sorted(overdue | stalled):
            self.consider(origin, now, patient=origin not in overdue)


def _base(session: Session | None, origin: str) -> int:
    at = None if session is None else session.theirs.get(origin)
    return 0 if at is None else at.base
