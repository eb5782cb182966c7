"""Planted bugs of recoveries from a backup and of restores into a folder, each with the check that
must find it and the trial in which it does."""

from __future__ import annotations

from pathlib import Path

from attrs import evolve

from edgek.api.copies import BACKUP
from edgek.cluster.cache import claims
from edgek.controllers.claims import folders
from edgek.controllers.storage import folder_restore, recovery
from edgek.storage.commits import commit
from edgek.storage.copies.folder_restore import FolderRestore
from edgek.storage.copies.folder_saving import FolderSaving
from edgek.storage.layout import on_disk
from edgek.storage.local import directories
from edgek.storage.volumes.monitor import Monitor
from tests.simulation.storage import restores as trials
from tests.simulation.updates.trials import power_cut

_gap, _run, _check_static = recovery.gap, FolderRestore.run, Monitor._check_static


def _no_gap_for_a_backup(claim, copy, snapshot, now):
    gap = _gap(claim, copy, snapshot, now)
    return evolve(gap, since=now) if copy.kind == BACKUP else gap


def _put_aside(path, source, name, record):
    on_disk.move(source, f"{path}/{on_disk.MARKER}/aside-{name}")


async def _nothing_trashed(self, folder, stale_since):
    return False


async def _ends_what_has_begun(self, volume):
    if not folder_restore.has_begun(volume):
        return await _run(self, volume)
    target, snapshot = folders.target_of(volume), self._context.snapshot
    return await commit(self._context, lambda: folder_restore.end(volume, target, snapshot))


async def _removes_stale(self, name, known=None):
    await _check_static(self, name, known)
    for volume in self._volumes.here():
        if volume.is_folder() and claims.is_superseded(volume, self._context.snapshot):
            await self._context.root.remove(Path(volume.path()))


BUGS = {
    "a recovery from a backup reports no loss": (
        ((recovery, "gap", _no_gap_for_a_backup),),
        ("silent", "volume", trials.from_a_backup, trials.nothing),
    ),
    "what a restore in place replaces is put where nobody finds it": (
        ((on_disk, "move_to_trash", _put_aside),),
        ("kept", "folder", trials.back_after_a_failover, trials.nothing),
    ),
    "a restore in place keeps nothing of the folder": (
        ((FolderSaving, "trash", _nothing_trashed),),
        ("last copy", "folder", trials.from_a_snapshot),
    ),
    "a restore in place counts as done after a power cut": (
        ((FolderRestore, "run", _ends_what_has_begun),),
        ("half", "folder", trials.from_a_snapshot, power_cut, trials.WRITING),
    ),
    "a new claim starts on a half-restored folder": (
        ((directories, "why_unfinished", lambda *_: ""),),
        ("half", "folder", trials.deleted_while_writing),
    ),
    "a stale folder is removed": (
        ((Monitor, "_check_static", _removes_stale),),
        ("folder", "folder", trials.back_after_a_failover),
    ),
}
