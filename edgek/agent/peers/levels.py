"""Keeps the feature levels on Members true, and keeps older agents out.

Each agent records its own level on its Member, so that it counts while the host is away. After an
upgrade it does so only once `edgek install` has accepted it. Until then no member admits anything
of the new level, so the previous version can still open the store. The same write adds the
lock-out (`api/levels.py`). Gossip shows the level of the running agent, so whichever member sees
that another was downgraded lowers its record.

Once every member is recorded at this level, each accepted agent raises its own store to it. The
previous release then no longer opens that store. It would not see a pod without an infra container,
and would start it a second time.

A member gets no replication stream if it is older than the previous release, or lacks a level that
the cluster began to use while it could not be seen. Until it is upgraded, both sides behave as in
a partition.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any

import trio

from edgek.agent.peers.directory import MEMBER
from edgek.api import levels
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.membership import Membership, Peer
from edgek.cluster.store.api import Document, RaiseLevel, Replace, Revision, Store
from edgek.errors import Compacted, EdgekError
from edgek.host.facts.health import HealthRegistry
from edgek.host.install import acceptance

log = logging.getLogger(__name__)

PART = "featureLevel"  # in the node's health registry
INSTALL_PART = "install"
ACCEPTANCE_POLL_S = 0.5
GOSSIP_S = 2.0  # The record of an upgrade can arrive this much earlier than the gossip about it.
RETRY_S = 5.0


def recorded(member: Document) -> int:
    return levels.advertised(member["metadata"].get("annotations"))


def required(store: Store) -> int:
    """The level that an agent needs to exchange objects with this one."""
    return max(store.level, levels.LEVEL_MIN)


def common(store: Store, me: str) -> int:
    """The highest level that every member has, apart from those that are too old to count."""
    others = (recorded(member) for member in _staying(store) if member["metadata"]["name"] != me)
    return max(levels.LEVEL_MIN, min([levels.LEVEL, *others]))


async def record(
    store: Store, member: Document, level: int, more_spec: Mapping[str, Any] = {}
) -> bool:
    """Write a level on a Member, unless it has changed since it was read. Returns success."""
    meta = member["metadata"]
    annotations = {**(meta.get("annotations") or {}), levels.ANNOTATION: str(level)}
    spec = {**member["spec"], **more_spec}
    doc = {**member, "metadata": {**meta, "annotations": annotations}, "spec": spec}
    key, expected = ObjectKey(MEMBER, "", meta["name"]), Revision(int(meta["resourceVersion"]))
    try:
        await store.commit([Replace(key, doc, expected=expected, uid=meta["uid"], base=member)])
    except EdgekError as error:
        log.debug("level.not_recorded node=%s error=%s", meta["name"], error)
        return False
    return True


async def run(
    store: Store,
    cache: Cache,
    membership: Membership,
    health: HealthRegistry,
    is_accepted: Callable[[], bool] = acceptance.is_accepted,
    *,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Correct the levels whenever a Member or the membership changes. Runs until cancelled."""
    changed, accepted = trio.Event(), is_accepted()

    def wake(_: object = None) -> None:
        changed.set()

    async def follow_members() -> None:
        while True:
            with store.watch([MEMBER]) as watcher, suppress(Compacted):
                while True:
                    wake()
                    await watcher.batch()

    async def await_acceptance() -> None:
        nonlocal accepted
        message = (
            "`edgek install` has not accepted this version yet. If it was interrupted, run: "
            "sudo edgek install"
        )
        health.report(INSTALL_PART, ok=False, reason="Unfinished", message=message, blocking=False)
        while not accepted:
            await trio.sleep(ACCEPTANCE_POLL_S)
            accepted = is_accepted()
        health.report(INSTALL_PART, ok=True, blocking=False)
        wake()

    async def await_join() -> None:
        await cache.wait_joined()
        wake()

    async def correct_own() -> bool:
        """Returns False if a write has failed."""
        if not await _record_own(store, membership, accepted=accepted):
            return False
        # A store that is joining lacks Members, and shows former ones.
        return not accepted or cache.is_joining() or await _raise_store(store, membership)

    membership.listen(wake)
    await correct_own()  # before any manifest is admitted or any pod starts
    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow_members)
        nursery.start_soon(await_join)
        if not accepted:
            nursery.start_soon(await_acceptance)
        task_status.started()
        lower_at: dict[str, float] = {}
        while True:
            changed, now, due = trio.Event(), trio.current_time(), math.inf
            if not await correct_own():
                due = now + RETRY_S
            earlier, lower_at = lower_at, {}
            for name, member, level in list(_downgraded(store, membership)):
                lower_at[name] = earlier.get(name, now + GOSSIP_S)
                if lower_at[name] > now:
                    due = min(due, lower_at[name])
                elif not await record(store, member, level):
                    due = min(due, now + RETRY_S)
            _report(store, membership, health)
            with trio.move_on_at(due):
                await changed.wait()


async def _record_own(store: Store, membership: Membership, *, accepted: bool) -> bool:
    """Correct this node's Member if that is needed. Returns False if the write has failed."""
    view = membership.view
    member = _member_of(store, view.peers[view.me])
    if member is None:
        return True
    if accepted:
        is_right = recorded(member) == levels.LEVEL and levels.has_lock_out(member)
        return is_right or await record(store, member, levels.LEVEL, levels.LOCK_OUT)
    # Admission counts this host only if its level is stated, which 2026.12.0 did not do.
    is_stated = levels.ANNOTATION in (member["metadata"].get("annotations") or {})
    return is_stated or await record(store, member, recorded(member))


async def _raise_store(store: Store, membership: Membership) -> bool:
    """Give the store this level if every member has it. Returns False if the write has failed.

    A member that is away or kept out counts with its record. Gossip shows a downgrade or an older
    newcomer before the records do. The founder of a new cluster has no Member yet."""
    if store.level == levels.LEVEL:
        return True
    found = [recorded(member) for member in _staying(store)]
    found += [peer.level for peer in membership.view.others()]
    if any(level < levels.LEVEL for level in found):
        return True
    try:
        await store.commit([RaiseLevel(levels.LEVEL)])
    except EdgekError as error:
        log.debug("level.not_raised error=%s", error)
        return False
    log.info("level.raised level=%d", levels.LEVEL)
    return True


def _staying(store: Store) -> Iterator[Document]:
    """The Members that are not being removed."""
    return (doc for doc in store.list(MEMBER).docs if not doc["metadata"].get("deletionTimestamp"))


def _downgraded(store: Store, membership: Membership) -> Iterator[tuple[str, Document, int]]:
    """The name, Member and level of each other member that runs a lower level than is recorded."""
    for peer in membership.view.others():
        if peer.level < levels.LEVEL and not peer.restarting:
            member = _member_of(store, peer)
            if member is not None and recorded(member) > peer.level:
                yield peer.name, member, peer.level


def _member_of(store: Store, peer: Peer) -> Document | None:
    """The peer's Member, unless that is being removed or belongs to another host of this name."""
    member = store.get(ObjectKey(MEMBER, "", peer.name))
    if member is None or member["metadata"].get("deletionTimestamp"):
        return None
    return member if member["spec"].get("nodeID") == peer.node_id else None


def _report(store: Store, membership: Membership, health: HealthRegistry) -> None:
    level = required(store)
    if older := [peer.name for peer in membership.view.others() if peer.level < level]:
        message = (
            f"Upgrade edgek on {', '.join(older)}. The cluster uses feature level {level}, "
            "and no objects are exchanged with an older agent."
        )
        health.report(PART, ok=False, reason="OlderMember", message=message, blocking=False)
    elif PART in health.parts:
        health.report(PART, ok=True, blocking=False)


class GuardedStream(trio.abc.Stream):
    """A replication stream that breaks before anything passes to or from an agent that is too old.

    The check is made each time, because the store's level can rise while the stream is open.
    """

    def __init__(
        self, stream: trio.abc.Stream, name: str, store: Store, membership: Membership
    ) -> None:
        self._stream = stream
        self._name = name
        self._store = store
        self._membership = membership

    def _check(self) -> None:
        peer = self._membership.view.peers.get(self._name)
        level = required(self._store)
        if peer is None or peer.level < level:
            raise trio.BrokenResourceError(
                f"{self._name} is not known to have feature level {level}"
            )

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        self._check()
        await self._stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        data = await self._stream.receive_some(max_bytes)
        self._check()
        return data

    async def aclose(self) -> None:
        await self._stream.aclose()
