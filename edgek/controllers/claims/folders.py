"""The rules for a volume that is a person's folder. The functions are pure.

A restore or a move makes an ordinary volume as for any claim. If that belongs in the folder, the
claim's pods wait while its node takes three steps (`storage/copies/folder_restore.py`):

| step    | state afterwards                                                                   |
|---------|------------------------------------------------------------------------------------|
| `aimed` | the claim has the ordinary volume, with INTO_FOLDER; the folder is as it was        |
| `begin` | the folder's files are in the trash; PLACING says that it may be half written       |
| `end`   | the claim has the static volume again, with the next epoch; the ordinary one is gone |

After a failover or a move to another node, the static volume stays, superseded, as a stale folder.
"""

from __future__ import annotations

import json
import posixpath
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import PurePosixPath

from attrs import evolve

from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import FOLDER_NODE, PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.pod import Pod
from edgek.api.podspec.spec import PodSpec
from edgek.api.volume import Volume
from edgek.api.workload import WORKLOADS
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims.space import report_on
from edgek.controllers.runtime.writes import with_annotations

REPLACED = "-replaced"  # ends the name of an entry of the trash with a folder's former files


def why_fixed(volume: PersistentVolume, snapshot: Snapshot) -> str:
    """Explain why a folder is neither restored nor taken to another node, or return ""."""
    if not volume.is_folder():
        return ""
    other = next(_other_users(volume, snapshot), "")
    return f"{other} also uses its folder {volume.data_path()}" if other else ""


def _other_users(volume: PersistentVolume, snapshot: Snapshot) -> Iterator[str]:
    """One that only reads a directory above the folder, as monitoring does, does not count."""
    own = PurePosixPath(volume.data_path())

    def overlaps(path: str, writes: bool) -> bool:
        other = PurePosixPath(posixpath.normpath(path))
        is_above = writes and other.parent != other and own.is_relative_to(other)
        return is_above or other.is_relative_to(own)

    for other in snapshot.indexed(PersistentVolume, "node", volume.node()):
        claim = claims.claim_of(other, snapshot) if other.is_folder() else None
        writes = not other.is_read_only()
        is_other = claim and claim.key != volume.claim_key() and overlaps(other.data_path(), writes)
        if claim and is_other and any(_users(claim, snapshot)):
            yield f"the claim {claim.key.namespace}/{claim.key.name}"
    for pod in filter(podstate.is_active, snapshot.on_node(volume.node())):
        paths = {v.name: v.host_path.path for v in pod.spec.volumes if v.host_path}
        for mount in (m for c in pod.spec.every_container for m in c.volume_mounts):
            path = paths.get(mount.name)
            if path and overlaps(f"{path}/{mount.sub_path or ''}", not mount.read_only):
                yield f"the pod {pod.key.namespace}/{pod.key.name}"


def is_removed(claim: PersistentVolumeClaim, snapshot: Snapshot) -> bool:
    """Return whether a person has removed the project's folder that a claim stands for."""
    return _problem_reason(claim, snapshot) == "FolderMissing"


def is_out_of_reach(pod: Pod, entry: Volume, snapshot: Snapshot) -> bool:
    """Return whether a pod's volume is a project's folder that is removed, or closed to edgek."""
    claim = snapshot.get(PersistentVolumeClaim, pod.key.namespace, pod.claim_name(entry) or "")
    return claim is not None and _problem_reason(claim, snapshot) in ("FolderMissing", "PathDenied")


def _problem_reason(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    volume = claims.volume_of(claim, snapshot) if claim.folder() else None
    node = snapshot.get(Node, "", volume.node()) if volume and volume.is_folder() else None
    report = report_on(node, volume) if node and volume else None
    return report.reason() if report else ""


def is_abandoned(claim: PersistentVolumeClaim, snapshot: Snapshot) -> bool:
    """Return whether nothing mounts a project's folder any more, and a person has removed it."""
    return is_removed(claim, snapshot) and not any(_users(claim, snapshot))


def stale(claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[PersistentVolume]:
    """Return the folders that the claim has left."""
    bound = claims.volumes_of(claim, snapshot)
    if any(pv.INTO_FOLDER in volume.metadata.annotations for volume in bound):
        return []
    return [v for v in claims.every_volume_of(claim, snapshot) if v.is_folder() and v not in bound]


def is_home(folder: PersistentVolume, claim: PersistentVolumeClaim) -> bool:
    """Return whether a person would expect the claim's data in this folder of the claim. Nobody
    does in a home that the project has moved away from."""
    own = claim.metadata.annotations.get(FOLDER_NODE), claim.folder()
    return not claim.folder() or (folder.node(), folder.data_path()) == own


def left_by(volume: PersistentVolume, snapshot: Snapshot) -> list[PersistentVolume]:
    claim = claims.claim_of(volume, snapshot)
    return stale(claim, snapshot) if claim else []


def aimed(
    new: PersistentVolume, claim: PersistentVolumeClaim, snapshot: Snapshot, *, whole: bool
) -> PersistentVolume:
    """Mark a successor whose data belongs in the claim's folder: one that replaces that folder on
    its node, or one that is moved back to it. A failover never writes into a stale folder.
    Unless it replaces the `whole` folder, it is a rewind."""
    marks = new.metadata.annotations
    if pv.INTO_FOLDER in marks:  # A project's move has chosen the folder.
        return new
    here = (v for v in claims.every_volume_of(claim, snapshot) if v.node() == new.node())
    home = max(filter(PersistentVolume.is_folder, here), key=PersistentVolume.epoch, default=None)
    if home is None or new.is_folder() or pv.CREATED not in marks or why_fixed(home, snapshot):
        return new
    is_bound, node = home in claims.volumes_of(claim, snapshot), snapshot.get(Node, "", home.node())
    report = report_on(node, home) if node is not None else None
    if not is_bound and (not is_moved(new) or report is None or report.problem):
        return new
    parts = [home.only() or "."] if whole else rewound_parts(home, claim, snapshot)
    made: PersistentVolume = with_annotations(
        new,
        {
            pv.INTO_FOLDER: home.path(),
            pv.ONLY: home.only() or None,
            pv.INTO_PARTS: None if parts == [""] else json.dumps(parts),
            pv.FROM_COPY: marks.get(pv.FROM_COPY, pv.IN_DIRECTORY),
        },
    )
    return evolve(made, spec=evolve(made.spec, persistent_volume_reclaim_policy="Retain"))


def is_moved(volume: PersistentVolume) -> bool:
    """Return whether its epoch began with all the data of another volume."""
    return volume.metadata.annotations.get(pv.MOVED, "").endswith(f"-{volume.epoch()}")


def is_rewind(volume: PersistentVolume) -> bool:
    """Return whether an `aimed` volume has the data of a snapshot, a backup or an archive. Any
    other is moved, or names all of its folder as its one part."""
    marks = volume.metadata.annotations
    everything = json.dumps([marks.get(pv.ONLY, ".")])
    return not is_moved(volume) and marks.get(pv.INTO_PARTS) != everything


def rewound_parts(
    folder: PersistentVolume,
    claim: PersistentVolumeClaim,
    snapshot: Snapshot,
    points: Sequence[str] = (),
) -> list[str]:
    """Return the topmost paths that are mounted writable. It is [""], for all of the volume, if
    there are none or the volume is one file."""
    found = written_paths(claim, snapshot, points)
    tops = sorted(str(path) for path in found if found.isdisjoint(path.parents))
    return [""] if tops in ([], ["."]) or folder.only() else tops


def written_paths(
    claim: PersistentVolumeClaim, snapshot: Snapshot, points: Sequence[str] = ()
) -> set[PurePosixPath]:
    """Return the paths in the claim that its pods and workloads mount writable, or did so at the
    named restore points."""
    specs = list(_users(claim, snapshot))
    for name in points:
        if point := snapshot.get(RestorePoint, claim.key.namespace, name):
            specs += (version.template.spec for version in point.spec.workloads)
    found = set[PurePosixPath]()
    for spec in specs:
        sources = ((v.name, v.persistent_volume_claim) for v in spec.volumes)
        own = {name: s for name, s in sources if s and s.claim_name == claim.key.name}
        for mount in (m for c in spec.every_container for m in c.volume_mounts if m.name in own):
            if not mount.read_only and not own[mount.name].read_only:
                found.add(PurePosixPath(mount.sub_path or ""))
    return found


def _users(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Iterator[PodSpec]:
    """Yield the specs of the pods and workloads that name the claim."""
    namespace = claim.key.namespace
    workloads = (w for cls in WORKLOADS.values() for w in snapshot.list(cls, namespace))
    specs = [w.template().spec for w in workloads if not w.metadata.controller_ref()]
    specs += (c.spec.job_template.spec.template.spec for c in snapshot.list(CronJob, namespace))
    for spec in (*specs, *(pod.spec for pod in claims.users_of(claim, snapshot))):
        sources = (volume.persistent_volume_claim for volume in spec.volumes)
        if any(source and source.claim_name == claim.key.name for source in sources):
            yield spec


def parts_of(volume: PersistentVolume) -> list[str]:
    """Return the paths in the folder that an `aimed` volume replaces."""
    marks = volume.metadata.annotations
    if not is_rewind(volume):  # A move that an older release began names only the writable paths.
        return [marks.get(pv.ONLY, "")]
    with suppress(KeyError, TypeError, ValueError):
        parts = [*map(PurePosixPath, json.loads(marks[pv.INTO_PARTS]))]
        return [str(p) for p in parts if not p.is_absolute() and ".." not in p.parts]
    return [marks.get(pv.ONLY, "")]


def target_of(volume: PersistentVolume) -> str:
    """Return the directory or file that an `aimed` volume is meant for."""
    marks = volume.metadata.annotations
    return posixpath.normpath(f"/{marks[pv.INTO_FOLDER].lstrip('/')}/{marks.get(pv.ONLY, '')}")


def former_of(volume: PersistentVolume, snapshot: Snapshot) -> PersistentVolume | None:
    """Return the claim's static volume at that place."""
    here = snapshot.indexed(PersistentVolume, "node", volume.node())
    own = (v for v in here if v.is_folder() and v.claim_uid() == volume.claim_uid())
    return next((v for v in own if v.data_path() == target_of(volume)), None)


def entry_name(former: PersistentVolume) -> str:
    """Return the name that a folder's replaced files have in the trash."""
    return f"{former.key.name[:200]}-e{former.epoch()}{REPLACED}"


def placed_note(volume: PersistentVolume, snapshot: Snapshot) -> str:
    """Say which differing files were spared or replaced when the claim of this volume, which may
    be a former one, got its present data. Return "" if there were none."""
    claim = claims.claim_named_by(volume, snapshot)
    bound = claims.volume_of(claim, snapshot) if claim else None
    return bound.metadata.annotations.get(pv.PLACED, "") if bound else ""


def why_unfinished(volume: PersistentVolume, snapshot: Snapshot) -> str:
    """Explain why a folder must not be used, because a restore has not ended there."""
    own = PurePosixPath(volume.data_path())
    here = snapshot.indexed(PersistentVolume, "node", volume.node())
    for other in sorted(here, key=PersistentVolume.is_folder):
        path = other.metadata.annotations.get(pv.PLACING)
        if other.claim_uid() == volume.claim_uid() and other.epoch() < volume.epoch():
            continue  # That restore has ended, and its ordinary volume is about to go.
        if path and (own.is_relative_to(path) or PurePosixPath(path).is_relative_to(own)):
            if pv.INTO_FOLDER in other.metadata.annotations and claims.claim_of(other, snapshot):
                return f"a restore into {path} has not ended yet"
            return (
                f"a restore into {path} has not ended, so files may be missing there. If it was "
                f"given up, check them and run `edgek annotate pv {other.key.name} {pv.PLACING}-`"
            )
    return ""
