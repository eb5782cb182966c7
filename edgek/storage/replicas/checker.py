"""Checks the replicas of this node's volumes: against their listings, and against the live files.

Each week takes the next tenth of the contents. The work is done in short steps, between which
passes go on, and nothing is frozen for it. The next pass repairs what differs from the listing.
Where only the contents differ, either side may be the damaged one, so both stay until a person
decides. The findings are stored in the status, and are checked again after each pass.
"""

from __future__ import annotations

import logging
import time
from collections import defaultdict
from collections.abc import Sequence
from math import inf
from urllib.parse import quote

import trio

from edgek.api.kinds.volumereplica import COPY_ANEW, DifferingFile, ReplicaCheck, VolumeReplica
from edgek.api.machinery import times
from edgek.controllers.claims import replica_checks, replicas
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import EdgekError, Unavailable
from edgek.storage.context import Context
from edgek.storage.copies.checks import RemoteReplica, limited_step
from edgek.storage.replicas.sender import report
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.storage.worker import jobs
from edgek.util import progress
from edgek.util.classes import evolve

log = logging.getLogger(__name__)

START_S = 600.0  # after the agent's start, while the services need the disks
RETRY_S = 3600.0
NAMED_MAX = 10


class Checker:
    def __init__(self, context: Context, volumes: NodeVolumes) -> None:
        self._context, self._volumes = context, volumes
        first_at = trio.current_time() + START_S
        # These are by the replica's uid.
        self._not_before = defaultdict[str, float](lambda: first_at)
        self._rechecked = dict[str, object]()  # the copy whose findings were checked last
        self._turns = defaultdict[str, trio.Lock](trio.Lock)

    async def step(self) -> float:
        """Do the checks that are due, and return when to look again."""
        await self._context.cache.wait_current()
        again = inf
        for replica in self.own():
            uid = replica.metadata.uid or ""
            if replica_checks.obstacle(replica, self._context.snapshot):
                continue
            due_at = trio.current_time() + replica_checks.due_in_s(replica, time.time())
            due_at = max(due_at, self._not_before[uid])
            try:
                if due_at <= trio.current_time():
                    due_at = self._not_before[uid] = trio.current_time() + RETRY_S
                    await self.check(replica, is_weekly=True)
                await self._follow_up(replica)
            except EdgekError as error:
                log.warning("replicas.not_checked replica=%s error=%s", replica.key, error)
            again = min(again, due_at)
        return again

    def own(self) -> list[VolumeReplica]:
        """Return the replicas of this node's volumes."""
        snapshot, me = self._context.snapshot, self._context.config.node_name
        pairs = ((r, replicas.volume_of(r, snapshot)) for r in snapshot.list(VolumeReplica))
        return [replica for replica, volume in pairs if volume and volume.node() == me]

    async def check(self, replica: VolumeReplica, *, is_weekly: bool) -> ReplicaCheck:
        """Check a replica, with a tenth of its contents or all, and store and return the results.
        Raises EdgekError if that cannot be done."""
        async with self._turns[replica.metadata.uid or ""]:
            check = await self._recheck(replica, with_listing=True)
            files, found = await self._compare(replica, check.next_tenth if is_weekly else None)
            differing = {file.path: file for file in check.differing} | found
            check = evolve(
                check,
                time=times.from_epoch(time.time()),
                files=files,
                next_tenth=(check.next_tenth + is_weekly) % 10,
                differing=tuple(differing.values())[:NAMED_MAX],
                unnamed=max(len(differing) - NAMED_MAX, check.unnamed if is_weekly else 0),
            )
            return await self._store(replica, check)

    async def _follow_up(self, replica: VolumeReplica) -> None:
        """Serve the requests to copy a file anew, and check the findings again after a pass."""
        uid, check = replica.metadata.uid or "", replica_checks.current(replica)
        assert check is not None
        if asked := [key for key in replica.metadata.annotations if key.startswith(COPY_ANEW)]:
            if files := [f for f in check.differing if replica_checks.request_for(f) in asked]:
                await self._copy_of(replica).refetch([file.name() for file in files])
            served = with_annotations(replica, dict.fromkeys(asked))
            await self._context.store.commit(edit(replica, served))
            if files and self._volumes.renew_replicas:
                await self._volumes.renew_replicas(replica.key.namespace)
        elif (check.damage or check.differing) and self._rechecked.get(uid) != replica.status.copy:
            async with self._turns[uid]:
                await self._recheck(replica, with_listing=bool(check.damage))

    async def _recheck(self, replica: VolumeReplica, *, with_listing: bool) -> ReplicaCheck:
        """Drop the findings that have ended, and store and return the others. The comparison
        `with_listing` also finds new damage, which it has the next pass repair."""
        latest = self._context.snapshot.find(replica.key)
        check = replica_checks.current(latest) if isinstance(latest, VolumeReplica) else None
        copy = self._rechecked[replica.metadata.uid or ""] = replica.status.copy
        if not (check and copy and (check.node, check.epoch) == (copy.node, copy.epoch)):
            raise Unavailable("its copy has been removed or replaced")
        if with_listing:
            check = evolve(check, damage=await self._copy_of(replica).damage() or None)
            if check.damage:
                message = f"The copy on node {check.node} is damaged: {check.damage}"
                self._context.emit(replica, "Warning", "Damaged", message)
                await self._store(replica, check)  # The copy's disk may refuse what follows.
                await self._copy_of(replica).refetch()
        if check.differing:
            _, left = await self._compare(replica, only=check.differing)
            check = evolve(check, differing=tuple(left.values()))
        return await self._store(replica, check)

    async def _compare(
        self, replica: VolumeReplica, tenth: int | None = None, only: Sequence[DifferingFile] = ()
    ) -> tuple[int, dict[str, DifferingFile]]:
        """Compare contents. Return the number of files, and those that differ by their paths.

        If `only` known differences are compared, that of a file which is open now stays."""
        volume = replicas.volume_of(replica, self._context.snapshot)
        if volume is None or volume.node() != self._context.config.node_name:
            raise Unavailable("its volume has been moved or removed")
        named = [(file.name(), file.offset) for file in only] or None
        files, counted, after = 0, None, None
        differing = dict[str, DifferingFile]()
        with progress.step(f"Comparing {replica.key.namespace} with its replica") as step:
            step.total_bytes = replica.status.copy.size_bytes if replica.status.copy else 0
            while pieces := await self._copy_of(replica).digests(tenth, named, after):
                with limited_step():
                    source = await self._volumes.source_of(volume)
                    job = jobs.COMPARE_DIGESTS(source=source, pieces=pieces)
                    workers = self._volumes.copies.workers
                    outcomes = await workers.query("read the volume", job, is_large=True)
                for (path, offset, length, *_), outcome in zip(pieces, outcomes, strict=True):
                    step.done_bytes += length
                    if outcome in ("same", "differs") and path != counted:
                        files, counted = files + 1, path
                    if outcome == "differs" or (outcome == "open" and only):
                        file = DifferingFile(
                            path=quote(path, errors="surrogateescape"), offset=offset
                        )
                        differing.setdefault(file.path, file)
                after = pieces[-1][:2]
        return files, differing

    def _copy_of(self, replica: VolumeReplica) -> RemoteReplica:
        assert replica.status.copy is not None
        name = replicas.copy_name(replica, self._context.snapshot)
        return RemoteReplica(self._volumes.copies.peers, replica.status.copy.node, name)

    async def _store(self, replica: VolumeReplica, check: ReplicaCheck) -> ReplicaCheck:
        await report(self._context, [(replica, {"check": check})], durable=True)
        return check
