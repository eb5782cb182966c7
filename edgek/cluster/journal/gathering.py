"""Asks the journals of all reachable hosts at once."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress

import trio

from edgek.cluster.cache import hosts
from edgek.cluster.cache.hosts import HostState
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.journal import answers, link, records
from edgek.cluster.journal.occurrence import GapCause, Past
from edgek.cluster.journal.records import Question, Record
from edgek.cluster.membership import Peer, View

CONNECT_S = 0.5  # and four round trips. A host that has just died costs no more than this.
ANSWER_S = 5.0  # for a host that has accepted the connection, which may be a slow board
AT_ONCE_MAX = 16


async def gather(
    question: Question,
    own: Callable[[Question], Awaitable[list[Record]]],
    view: View,
    snapshot: Snapshot,
    namespaces: Mapping[str, str],
    dial: link.Dial,
) -> Past:
    others = hosts.members(snapshot) - {view.me}
    obstacles = {name: _obstacle(view.peers.get(name), name, snapshot) for name in sorted(others)}
    received: dict[str, bytes] = {}
    room = trio.Semaphore(AT_ONCE_MAX)

    async def ask(peer: Peer) -> None:
        async with room:
            with suppress(trio.TooSlowError, *link.BROKEN):
                received[peer.name] = await _ask(peer, question, dial)

    async with trio.open_nursery() as nursery:
        for name, obstacle in obstacles.items():
            if obstacle is None:
                nursery.start_soon(ask, view.peers[name])
        mine = {view.me: await own(question)}
    silent = {
        name: obstacle or GapCause.NO_ANSWER
        for name, obstacle in obstacles.items()
        if name not in received
    }
    return await trio.to_thread.run_sync(_merge, question, mine, received, silent, namespaces)


def _obstacle(peer: Peer | None, name: str, snapshot: Snapshot) -> GapCause | None:
    """Return why the host is not asked, or None."""
    if hosts.state(name, snapshot) in (HostState.AWAY, HostState.OFF):
        return GapCause.AWAY
    if peer is None:
        return GapCause.NO_ANSWER
    if peer.level < link.LEVEL:
        return GapCause.OLDER_RELEASE if peer.version else GapCause.NO_ANSWER
    return None


async def _ask(peer: Peer, question: Question, dial: link.Dial) -> bytes:
    with trio.fail_after(CONNECT_S + 4 * (peer.rtt_s or 0.0)):
        stream = await dial(peer, link.PROTOCOL)
    try:
        with trio.fail_after(ANSWER_S):
            await link.send(stream, records.encode(question))
            return await link.receive(stream)
    finally:
        await trio.aclose_forcefully(stream)


def _merge(
    question: Question,
    mine: Mapping[str, list[Record]],
    received: Mapping[str, bytes],
    silent: Mapping[str, GapCause],
    namespaces: Mapping[str, str],
) -> Past:
    theirs = {name: records.decode(lines).records for name, lines in received.items()}
    return answers.merge(question, {**theirs, **mine}, silent, namespaces)
