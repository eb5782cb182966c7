"""The folder grants that a pod needs. The folder's mode may be enough, so none is required."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from edgek.api.core import Node
from edgek.api.grant import KEEPS, Grant
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.pod import Pod
from edgek.api.volume import Volume
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import matching
from edgek.controllers.findings import top_workload
from edgek.controllers.scheduling.need import Need
from edgek.host.mounts.folders import (
    APPLY_AGAIN,
    FOLDER,
    is_personal,
    of_project,
    suggestion,
    to_grant,
    uid_of,
)

_DIRECTORIES = (None, "", "Directory", "DirectoryOrCreate")


def needs(pod: Pod, snapshot: Snapshot) -> Iterator[Need]:
    paths = {volume.name: _directory(volume, pod, snapshot) for volume in pod.spec.volumes}
    workload = top_workload(pod, snapshot)
    for container in (*pod.spec.init_containers, *pod.spec.containers):
        contexts = (container.security_context, pod.spec.security_context)
        user = next((c.run_as_user for c in contexts if c and c.run_as_user is not None), None)
        uid = uid_of(user, {each.name: each.value or "" for each in container.env})
        for mount in container.volume_mounts:
            source, bound = paths.get(mount.name, ("", None))
            if not source:
                continue
            path = Path(source)
            part = path / (mount.sub_path or "")
            top = of_project(part, workload)
            path = top or to_grant(bound, path if is_personal(path) else part)
            if is_personal(path) and (not mount.read_only or path.is_relative_to("/home")):
                what, met = f"a grant for the folder {path}", partial(_has, part, uid)
                then = APPLY_AGAIN if top and bound is None else ""
                yield Need(what, suggestion(path, uid, pod), met, required=False, then=then)


def _directory(volume: Volume, pod: Pod, snapshot: Snapshot) -> tuple[str, PersistentVolume | None]:
    """Return the directory that a hostPath or a static volume names, or "", and that volume."""
    source, bound = volume.host_path, None
    if wanted := volume.persistent_volume_claim:
        claim = snapshot.get(PersistentVolumeClaim, pod.key.namespace, wanted.claim_name)
        if claim is None:
            return "", None
        named = snapshot.get(PersistentVolume, "", claim.spec.volume_name or "")
        bound = named or next(iter(matching.candidates(claim, snapshot)), None)
        if bound is None or bound.is_provisioned():
            return "", None
        if bound.spec.local is not None:
            return bound.spec.local.path, bound
        source = bound.spec.host_path
    return source.path if source is not None and source.type in _DIRECTORIES else "", bound


def _has(path: Path, uid: int | None, node: Node) -> bool:
    return any(
        path.is_relative_to(grant.name)
        and (uid is None or KEEPS in grant.options or str(uid) in _uids(grant))
        for grant in node.grants(FOLDER)
    )


def _uids(grant: Grant) -> list[str]:
    return grant.options.get("uids", "").split(",")
