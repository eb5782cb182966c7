"""Checks that a client may take, restore or delete a project's restore points.

Each function raises Forbidden unless the client could do the same to every claim and workload by
hand. `rights` is None for the socket's clients.
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.meta import ObjectKey
from edgek.api.podspec import references
from edgek.api.workload import WORKLOADS
from edgek.controllers.access import powers
from edgek.controllers.access.authorizer import Access, Rights
from edgek.errors import Forbidden


def require_snapshot(project: str, rights: Rights | None) -> None:
    """Require the right to change the files of every claim, and every workload that may stop."""
    if rights is None or rights.is_administrator:
        return
    claims = rights.snapshot.list(PersistentVolumeClaim, project)
    require_files(project, (claim.key.name for claim in claims), rights)
    for cls in WORKLOADS.values():
        for workload in rights.snapshot.list(cls, project):
            if workload.metadata.controller_ref() is None or cls.REVISIONED:
                rights.require_to("patch", workload.key)
                powers.refuse(workload.key, rights)


def require_restore(point: RestorePoint, rights: Rights | None) -> None:
    """Require the rights for a snapshot, and the right to run the point's templates and values."""
    if rights is None or rights.is_administrator:
        return
    project = point.key.namespace
    require_snapshot(project, rights)
    powers.refuse(point.key, rights, point)
    for version in point.spec.workloads:
        rights.require_to("patch", version.key_in(project))
        for reference in references.of_pod(version.template.spec):
            rights.require_to("get", ObjectKey(reference.kind, project, reference.name))


def require_files(project: str, claims: Iterable[str], rights: Rights) -> None:
    """Require the right to change the files of these claims, or of any claim if there are none."""
    for name in list(claims) or [""]:
        require_claim("update", project, name, rights)


def require_claim(verb: str, project: str, name: str, rights: Rights) -> None:
    """Require the right to get or update the files of one claim."""
    key = ObjectKey(PersistentVolumeClaim.KIND, project, name)
    rights.require(Access.to(verb, key, "files"))
    claim = rights.snapshot.get(PersistentVolumeClaim, project, name)
    if claim and claim.folder() and not rights.is_administrator:
        raise Forbidden(
            f"{project} keeps data in a folder of its host (the claim {name}), and only a cluster "
            "administrator may reach into that"
        )
    powers.refuse(key, rights)
