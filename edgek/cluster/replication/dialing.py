"""Decides which node dials which, and when to retry. It uses trio and does not read the streams.

Each pair of nodes has one stream. The lower node id dials. If there is no stream after FALLBACK_S,
the other node dials too, because only one direction may be open. A closed stream is redialed with
back-off, which resets after a long-lived stream and when the peer restarts or changes address.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping

import trio
from attrs import define, field

from edgek.cluster.membership import Peer
from edgek.cluster.replication.topology import dials
from edgek.util.backoff import next_backoff_s

FALLBACK_S = 3.0  # the higher id also dials if there is no stream after this time
RETRY_S_MIN, RETRY_S_MAX = 0.2, 15.0  # between dials; doubles, with jitter
STABLE_S = 10.0  # a stream that lasts this long resets the back-off

StreamEnd = Callable[[str], trio.Event | None]  # node id -> set when its stream ends, if any
Dial = Callable[[str], Awaitable[bool]]  # node id -> whether a stream is now open


@define(eq=False)
class _Dialer:
    """Dials one node. `news`: it has restarted or moved, so earlier failures no longer count."""

    scope: trio.CancelScope = field(factory=trio.CancelScope)
    news: trio.Event = field(factory=trio.Event)
    last_seen: tuple[str, int, int] | None = None

    def note(self, peer: Peer) -> None:
        now = (peer.address, peer.peer_port, peer.incarnation)
        if self.last_seen is not None and self.last_seen != now:
            self.news.set()
        self.last_seen = now


class Dialers:
    """Keeps a stream to every node that is wanted; the tasks run in `nursery`."""

    def __init__(
        self, nursery: trio.Nursery, rng: random.Random, stream_end: StreamEnd, dial: Dial
    ) -> None:
        self._nursery = nursery
        self._rng = rng
        self._stream_end = stream_end
        self._dial = dial
        self._dialers: dict[str, _Dialer] = {}

    def want(self, me: str, wanted: Collection[str], peers: Mapping[str, Peer]) -> Iterable[str]:
        """Set the nodes to dial. Returns those that are no longer wanted. They are not dialed
        again, and the caller must close their streams."""
        for node_id in sorted(set(wanted) - self._dialers.keys()):
            self._dialers[node_id] = _Dialer()
            self._nursery.start_soon(self._keep, me, node_id, self._dialers[node_id])
        for node_id in self._dialers.keys() & peers.keys():
            self._dialers[node_id].note(peers[node_id])
        gone = self._dialers.keys() - set(wanted)
        for node_id in gone:
            self._dialers.pop(node_id).scope.cancel()
        return gone

    async def _keep(self, me: str, node_id: str, dialer: _Dialer) -> None:
        """Keep redialing that node until it is no longer wanted."""
        fallback_s = 0.0 if dials(me, node_id) else FALLBACK_S
        pause_s = RETRY_S_MIN
        with dialer.scope:
            await trio.sleep(fallback_s)
            while True:
                ended = self._stream_end(node_id)
                if ended is not None:
                    began = trio.current_time()
                    await ended.wait()
                    if trio.current_time() - began >= STABLE_S:
                        pause_s = RETRY_S_MIN
                elif await self._dial(node_id):
                    continue
                with trio.move_on_after(pause_s * (0.5 + self._rng.random()) + fallback_s):
                    await dialer.news.wait()
                last_s = 0.0 if dialer.news.is_set() else pause_s
                pause_s = next_backoff_s(last_s, RETRY_S_MIN, RETRY_S_MAX)
                dialer.news = trio.Event()
