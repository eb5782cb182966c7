"""Checks a BackupSchedule's repository, and only then removes what has expired.

The same snapshots expire in a full repository as in any other. It only needs more steps, because
restic writes a lock and a new index before it frees anything. Deleting may gain no room on a disk
that has snapshots of its own, or whose free blocks are reserved for root.
"""

from __future__ import annotations

import json
import math
from collections.abc import Sequence

from attrs import asdict

from edgek.api.kinds.backupschedule import REMEDY
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step
from edgek.controllers.storage import losses
from edgek.errors import EdgekError
from edgek.projects import origins
from edgek.storage.backup import projects
from edgek.storage.backup.hosts import Hosts
from edgek.storage.backup.run import Run, path_tag
from edgek.storage.backup.status import Reporter
from edgek.storage.offsite import layout, retention, sender
from edgek.storage.offsite.layout import Saved
from edgek.storage.offsite.retention import Keep
from edgek.util.humanize import binary_size, counted

# These are among the status's facts.
INTERRUPTED = "interruptedAt"  # when a long transfer last ended early, unless all is saved since
PRUNE = "prune"  # OWED while removed snapshots take room; DONE once this run has made room
NO_INDEX = "noIndex"  # "true" while restic may have removed the index, and not written the new one
FACTS = INTERRUPTED, PRUNE, NO_INDEX
OWED, DONE = "owed", "done"

RESUME_S = 7 * 86400.0  # for which what an interrupted transfer has sent is kept
BATCH_RUNS = 7  # With many files, what has expired is removed for so many runs at once.
WORTH_BYTES = 1 << 20  # No lower `keep` is advised that frees less.
_REPACK_SIZES = ("32M", "1G", "1T")  # Each step frees the room that restic needs for the next.
_MORE_ROOM = "give the repository more room, and the run goes on by itself"


class Cleanup:
    """The check and the removals of one attempt. All failures are EdgekErrors."""

    def __init__(self, reporter: Reporter, hosts: Hosts, run: Run) -> None:
        self._reporter = reporter
        self._hosts = hosts
        self._own = run.own
        self._wanted = run.wanted()
        self._keep: Keep = asdict(reporter.schedule.spec.keep)
        self._saved: list[Saved] | None = None

    async def listing(self) -> list[Saved]:
        """Return the repository's snapshots. They are listed again only after a removal."""
        if self._saved is None:
            self._saved = await self._hosts.listing(self._reporter.schedule)
        return self._saved

    async def own_listing(self) -> list[Saved]:
        """Return those of them that this cluster and schedule have made."""
        return self._own(await self.listing())

    async def run(self, *, is_complete: bool) -> None:
        """Verify a part of the data if that is due, and remove what has expired."""
        old = await self._expired(self._keep)
        if not (is_complete or layout.points(old)):  # The drafts of retries can wait.
            old = []
        if not self._reporter.fact(PRUNE) and await self._can_wait(old):
            old = []
        prunes = bool(old or self._reporter.fact(PRUNE) == OWED) and not self._is_resuming()
        try:
            if not await self._verify_data() and (old or prunes):
                await self._restic("check", "--with-cache")
            if old:
                await self._forget(old)
            if prunes:
                await self._restic("prune")
                await self._reporter.report({PRUNE: ""})
        except EdgekError as error:
            if not (sender.is_full(error) and await self.make_room(holds_up_others=True)):
                raise

    async def make_room(self, *, holds_up_others: bool) -> bool:
        """Remove from a full repository what has expired, and what failed transfers have left.

        Return False if there are only such leftovers, and they stay because they would be sent
        again: they go once in a run, and those of a long transfer only if it `holds_up_others`."""
        old = await self._expired(self._keep)
        state = self._reporter.fact(PRUNE)
        is_spared = state == DONE or (self._is_resuming() and not holds_up_others)
        if is_spared and not (layout.points(old) or state == OWED):
            return False
        await self._restic("check", "--with-cache", "--no-lock")
        if old:
            await self._forget(old)
        await self._prune_in_place()
        await self._repack()
        await self._reporter.report({PRUNE: DONE, INTERRUPTED: ""})
        return True

    async def repair_index(self) -> None:
        """Rebuild the index from the data, if `_prune_in_place` may have left none."""
        if self._reporter.fact(NO_INDEX):
            await self._restic("rebuild-index")
            await self._reporter.report({NO_INDEX: ""})

    async def advise(self) -> None:
        """Put the remedy for a full repository into the status."""
        if self._may_replace_index() or self._reporter.fact(NO_INDEX):  # All has been tried.
            remedy = f"restic has no room to finish removing the expired backups; {_MORE_ROOM}"
        else:
            remedy = await self._keep_advice() or f"no lower `keep` would free room; {_MORE_ROOM}"
        await self._reporter.report({REMEDY: remedy})

    async def _can_wait(self, old: Sequence[Saved]) -> bool:
        """Return whether the expired snapshots are left for a later run. To check and to prune,
        restic reads every directory, which with many files costs more than the backup. They stay
        until data is next read back, BATCH_RUNS runs have left some, or the repository is full."""
        is_costly = any(layout.MANY_FILES in each.tags for each in await self.listing())
        runs = {each.get("run") for each in old}
        return is_costly and len(runs) < BATCH_RUNS and not self._is_check_due()

    def _is_check_due(self) -> bool:
        """Return whether `checkInterval` has passed since data was last read back."""
        interval = self._reporter.schedule.spec.check_interval
        last = self._reporter.schedule.status.last_check_time
        since_s = abs(self._reporter.wall() - times.to_epoch(last)) if last else math.inf
        return interval is None or since_s >= interval.seconds

    def _is_resuming(self) -> bool:
        """Return whether pruning would discard what a long, unfinished transfer has sent."""
        interrupted_at = self._reporter.fact(INTERRUPTED)
        return bool(interrupted_at) and abs(self._reporter.wall() - int(interrupted_at)) < RESUME_S

    async def _keep_advice(self) -> str:
        """Return advice on the mildest reduction of `keep` that frees disk space, or ""."""
        saved = await self.listing()
        total_bytes = 0
        removed = 0
        for keep in retention.lower_counts(self._keep):
            old = set(await self._expired(keep))
            count = sum(layout.POINT in each.tags for each in old)
            if count == removed:
                continue
            removed = count
            total_bytes = total_bytes or await self._size(saved)
            freed_bytes = total_bytes - await self._size([s for s in saved if s not in old])
            if freed_bytes >= WORTH_BYTES:
                patch = json.dumps({"spec": {"keep": keep}})
                lower = command("patch", self._reporter.schedule.key, "-p", patch)
                step = Step("lower the schedule's keep with", lower)
                return (
                    f"give the repository more room, or free about {binary_size(freed_bytes)} by "
                    f"deleting {count} of its {counted(len(layout.points(saved)), 'backup')} "
                    f"for good: {origins.at_source(step, self._reporter.cache.snapshot).text()}"
                )
        return ""

    async def _size(self, saved: Sequence[Saved]) -> int:
        """Return the bytes that these snapshots take together."""
        ids = (each.id for each in saved)
        output = await self._restic("stats", "--json", "--no-lock", "--mode=raw-data", *ids)
        return int(json.loads(output)["total_size"])

    async def _expired(self, keep: Keep) -> list[Saved]:
        """Return the snapshots that are not retained under the counts in `keep`."""
        saved = await self.own_listing()
        await self._reporter.until_allowed()  # The cache then has the notes on emptied claims.
        schedule = self._reporter.schedule
        snapshot = self._reporter.cache.snapshot
        every = snapshot.list(PersistentVolumeClaim)
        claims = {f"{claim.key.namespace}/{claim.key.name}": claim for claim in every}
        names = {*projects.names(snapshot), *(claim.key.namespace for claim in every)}
        present = retention.Present(
            projects=names.intersection(schedule.spec.namespaces or names),
            paths=[*map(path_tag, schedule.spec.paths)],
            claims=claims,
            emptied=[(name, at) for name, claim in claims.items() for at in emptied_after(claim)],
            sent=schedule.status.sent,
            wanted=self._wanted,
        )
        return retention.expired(saved, self._reporter.wall(), keep, present)

    async def _verify_data(self) -> bool:
        """Verify the repository and the next part of its data if due, and return whether so."""
        reporter = self._reporter
        spec = reporter.schedule.spec
        if not self._is_check_due():
            return False
        checks = reporter.schedule.status.checks or 0
        part = f"{checks % spec.check_parts + 1}/{spec.check_parts}"
        await self._restic("check", f"--read-data-subset={part}")
        await reporter.report(last_check_time=reporter.now(), checks=checks + 1)
        return True

    async def _forget(self, old: Sequence[Saved]) -> None:
        """Remove the snapshots. Their data uses space until the repository is pruned."""
        ids = [each.id for each in old]
        if any(layout.POINT not in each.tags for each in old):  # A point itself is small.
            await self._reporter.report({PRUNE: OWED})
        self._saved = None
        try:
            await self._restic("forget", *ids)
        except EdgekError as error:
            if not sender.is_full(error):
                raise
            await self._hosts.forget_without_lock(self._reporter.schedule, ids)

    async def _prune_in_place(self) -> None:
        """Remove the files that hold only unused data. If the new index does not fit beside the old
        one, restic can remove that first."""
        try:
            await self._restic("prune", "--max-repack-size=0")
        except EdgekError as error:
            if not (sender.is_full(error) and self._may_replace_index()):
                raise
            id_ = json.loads(await self._restic("cat", "config", "--no-lock"))["id"]
            await self._reporter.report({NO_INDEX: "true"})
            await self._restic("prune", f"--unsafe-recover-no-free-space={id_}")
        await self._reporter.report({NO_INDEX: ""})

    async def _repack(self) -> None:
        """Free the unused parts of the other files, as far as there is room. Raises if none fit."""
        for size in _REPACK_SIZES:
            try:
                await self._restic("prune", f"--max-repack-size={size}")
            except EdgekError as error:
                if not sender.is_full(error):
                    raise
                await self._prune_in_place()  # It removes what this try has written.
                if size == _REPACK_SIZES[0]:
                    raise
                return

    def _may_replace_index(self) -> bool:
        """Return whether the index may be dropped to free space. Nothing can be restored without
        one, so that is risked only for expired backups, in a run that a person has started."""
        is_owed = self._reporter.fact(PRUNE) == OWED
        return is_owed and bool(self._reporter.schedule.status.requested)

    async def _restic(self, *args: str) -> bytes:
        """Wait until this node may act, run a restic command, and return its output."""
        await self._reporter.until_allowed()
        return await self._hosts.restic(self._reporter.schedule, *args)


def emptied_after(claim: PersistentVolumeClaim) -> list[float]:
    """Return when the claim last had its files, for each emptying that nobody has dismissed. The
    times are rounded up, so that the copy which they come from is older."""
    return [loss.until + 1 for loss in losses.of(claim) if loss.reason == losses.EMPTIED]
