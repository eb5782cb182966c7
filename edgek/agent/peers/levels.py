"""Keeps the feature levels on Members true, and keeps newer objects away from older agents.

Each agent records its own level on its Member, so that it counts while the host is away. An agent
that was downgraded to 2026.12.0 cannot take its record back. Gossip shows the level of
the running agent, so whichever member sees the difference lowers the record.

A member can also be downgraded, or join, where the others cannot see it. If the cluster starts to
use a newer feature meanwhile, that member gets no replication stream until it is upgraded. Both
sides then behave as in a partition.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Iterator
from contextlib import suppress

import trio

from edgek.agent.peers.directory import MEMBER
from edgek.api import levels
from edgek.api.meta import ObjectKey
from edgek.cluster.membership import Membership
from edgek.cluster.store.api import Document, Replace, Revision, Store
from edgek.errors import Compacted, EdgekError
from edgek.host.facts.health import HealthRegistry

log = logging.getLogger(__name__)

PART = "featureLevel"  # in the node's health registry
GOSSIP_S = 2.0  # The record of an upgrade can arrive this much earlier than the gossip about it.
RETRY_S = 5.0


def recorded(member: Document) -> int:
    return levels.advertised(member["metadata"].get("annotations"))


def common(store: Store, me: str) -> int:
    """The highest level that every member has."""
    others = (
        recorded(member)
        for member in store.list(MEMBER).docs
        if member["metadata"]["name"] != me and not member["metadata"].get("deletionTimestamp")
    )
    return min([levels.LEVEL, *others])


async def record(store: Store, member: Document, level: int) -> bool:
    """Write a level on a Member, unless it has changed since it was read. Returns success."""
    meta = member["metadata"]
    annotations = {**(meta.get("annotations") or {}), levels.ANNOTATION: str(level)}
    doc = {**member, "metadata": {**meta, "annotations": annotations}}
    key, expected = ObjectKey(MEMBER, "", meta["name"]), Revision(int(meta["resourceVersion"]))
    try:
        await store.commit([Replace(key, doc, expected=expected, uid=meta["uid"], base=member)])
    except EdgekError as error:
        log.debug("level.not_recorded node=%s error=%s", meta["name"], error)
        return False
    return True


async def run(
    store: Store,
    membership: Membership,
    health: HealthRegistry,
    *,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Correct the records whenever a Member or the membership changes. Runs until cancelled."""
    changed = trio.Event()

    def wake(_: object = None) -> None:
        changed.set()

    async def follow_members() -> None:
        while True:
            with store.watch([MEMBER]) as watcher, suppress(Compacted):
                while True:
                    wake()
                    await watcher.batch()

    membership.listen(wake)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow_members)
        task_status.started()
        lower_at: dict[str, float] = {}
        while True:
            changed, now, due = trio.Event(), trio.current_time(), math.inf
            earlier, lower_at = lower_at, {}
            for name, member, level in list(_wrong_records(store, membership)):
                if name != membership.view.me:
                    lower_at[name] = earlier.get(name, now + GOSSIP_S)
                if lower_at.get(name, now) > now:
                    due = min(due, lower_at[name])
                elif not await record(store, member, level):
                    due = min(due, now + RETRY_S)
            _report(store, membership, health)
            with trio.move_on_at(due):
                await changed.wait()


def _wrong_records(store: Store, membership: Membership) -> Iterator[tuple[str, Document, int]]:
    """This node's Member if its level differs, and those of members that run a lower one."""
    view = membership.view
    for name, peer in view.peers.items():
        own = name == view.me
        if not own and (peer.level >= levels.LEVEL or not peer.live or peer.restarting):
            continue
        member = store.get(ObjectKey(MEMBER, "", name))
        if member is None or member["metadata"].get("deletionTimestamp"):
            continue
        wrong = recorded(member) != levels.LEVEL if own else recorded(member) > peer.level
        if wrong and member["spec"].get("nodeID") == peer.node_id:
            yield name, member, levels.LEVEL if own else peer.level


def _report(store: Store, membership: Membership, health: HealthRegistry) -> None:
    older = [peer.name for peer in membership.view.others() if peer.level < store.level]
    if older:
        message = (
            f"Upgrade edgek on {', '.join(older)}. The cluster uses feature level {store.level}, "
            "and no objects are exchanged with an older agent."
        )
        health.report(PART, ok=False, reason="OlderMember", message=message, blocking=False)
    elif PART in health.parts:
        health.report(PART, ok=True, blocking=False)


class GuardedStream(trio.abc.Stream):
    """A replication stream that breaks before it sends anything to an agent that is too old.

    The check is made at every send, because the store's level can rise while the stream is open.
    """

    def __init__(
        self, stream: trio.abc.Stream, name: str, store: Store, membership: Membership
    ) -> None:
        self._stream = stream
        self._name = name
        self._store = store
        self._membership = membership

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        peer = self._membership.view.peers.get(self._name)
        if (peer.level if peer is not None else 1) < self._store.level:
            raise trio.BrokenResourceError(
                f"{self._name} is not known to have feature level {self._store.level}"
            )
        await self._stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        return await self._stream.receive_some(max_bytes)

    async def aclose(self) -> None:
        await self._stream.aclose()
