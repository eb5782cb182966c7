"""Decides which records of projects' own files an apply writes (`api/stored/project_record.py`).

The caller commits the writes together with the project's objects.

A record goes with its project's namespace. In the manifests folder, an edit that changes no object
is recorded when the Compose file is next saved, and files that a pod can write are not recorded
again. An editor's files are shown before a move or a recovery writes them, and are written only
into a folder without other files.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import Object, ObjectKey
from edgek.api.stored import project_record
from edgek.api.stored.project_record import ProjectRecord
from edgek.api.workload import WORKLOADS
from edgek.cluster.cache import hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Apply, Write
from edgek.config import Config
from edgek.controllers.access import powers
from edgek.controllers.access.authorizer import Rights
from edgek.util.classes import evolve, frozen

_WHY_LEFT_OUT = {
    project_record.TOO_LARGE: f"a record holds {project_record.FILES_BYTES_MAX >> 10} KiB of files",
    project_record.OUTSIDE: "it is outside the project's folder",
    project_record.UNREADABLE: "it is not a regular file that can be read",
}


@frozen
class Recorder:
    """Makes the writes for one apply. `rights` is None for the socket and the agent's sources."""

    snapshot: Snapshot
    config: Config
    author: str
    warn: Callable[[str], None]
    rights: Rights | None = None

    def writes(self, records: Iterable[ProjectRecord]) -> list[Write]:
        """Return a write for each record that has changed, and warn of what is not recorded."""
        if hosts.awaits_members(self.snapshot, self.config):
            return []
        by_project = {record.project: record for record in records}
        return list(filter(None, map(self._write, by_project.values())))

    def _write(self, stated: ProjectRecord) -> Write | None:
        """Return the write that stores a record under its true author, if one is due."""
        is_administrator = self.rights is None or self.rights.is_administrator
        owner = stated.owner if self.rights is None else ""  # Other machines have other logins.
        record = evolve(stated, author=self.author, by_administrator=is_administrator, owner=owner)
        not_recorded = f"the files of the project {record.project} are not recorded"
        if self.rights and not is_administrator and not _controls(self.rights, record.project):
            self.warn(f"{not_recorded}, because you may not change all of that project")
            return None
        key = project_record.key_of(record.project)
        old = project_record.read(self.snapshot.find(key))
        if _adds_nothing(record, old):
            return None
        if old is not None and old.by_administrator and not is_administrator:
            self.warn(
                f"{not_recorded}, because only an administrator replaces an administrator's "
                "record; a restore or a move writes the files that an administrator last applied"
            )
            return None
        secret = project_record.document(record)
        size = sum(len(name) + len(value) for name, value in secret["data"].items())
        if size > project_record.DATA_BYTES_MAX:
            self.warn(f"{not_recorded}, because they are too large together with its variables")
            return None
        for path, reason in sorted(record.left_out.items()):
            if reason in _WHY_LEFT_OUT:
                why = _WHY_LEFT_OUT[reason]
                self.warn(f"the record of {record.project}'s files leaves out {path!r}: {why}")
        return Apply(key, secret)


def _adds_nothing(new: ProjectRecord, old: ProjectRecord | None) -> bool:
    """Return whether the stored record has the same content, from an author trusted as much."""
    if old is None or (new.by_administrator and not old.by_administrator):
        return False
    return old == evolve(new, author=old.author, by_administrator=old.by_administrator)


def _controls(rights: Rights, project: str) -> bool:
    """Return whether a client may apply a project, and nothing in it needs an administrator.

    A claim on a folder needs one, so no editor replaces a record that a rewind depends on."""
    if not rights.may("patch", ObjectKey("Deployment", project, "")):
        return False
    kinds: list[type[Object]] = [PersistentVolumeClaim, *WORKLOADS.values()]
    objects = (obj for kind in kinds for obj in rights.snapshot.list(kind, project))
    return not any(any(powers.of_object(obj, rights)) for obj in objects)
