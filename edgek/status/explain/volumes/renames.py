"""Warns of a claim that nothing uses any more while a newer one has its role, as after a Compose
project or a volume was renamed, or a mount was corrected.
The functions are pure.

The old claim has the warning, so a claim in use costs no search, and a role that covers only the
new namespace learns nothing of the old one.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import PurePosixPath

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.persistentvolumeclaim import (
    IMAGE_VOLUME,
    LEFT_AT,
    PersistentVolumeClaim,
)
from edgek.api.kinds.pod_state import created_at
from edgek.api.machinery import times
from edgek.api.meta import DISMISSED
from edgek.api.podspec.spec import PodSpec
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Command, Expanded, Step, edgek
from edgek.api.workload import WORKLOADS
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.controllers.settled import Caution
from edgek.controllers.storage.emptied import marked_at
from edgek.projects import wording
from edgek.projects.project import compose_name
from edgek.status.explain.volumes.claim_words import dismissal, told


def cautions(old: PersistentVolumeClaim, snapshot: Snapshot) -> Iterator[Caution]:
    """Call it for a claim whose volume is usable."""
    if _is_used(old, snapshot):
        return
    corrected = list(_at_its_image_volume(old, snapshot))
    at_its_mounts = [*corrected, *_at_its_mounts(old, snapshot)]
    found = (*at_its_mounts, *_namesakes(old, snapshot))
    for new in {each.key: each for each in found}.values():
        if _is_same_place(old, new):
            continue
        came_later = new in corrected or created_at(new) > created_at(old)
        if came_later and _dismissed_at(old) < created_at(new) - times.SKEW_S:
            yield _succeeded(old, new, snapshot, is_at_its_mount=new in at_its_mounts)


def _succeeded(
    old: PersistentVolumeClaim,
    new: PersistentVolumeClaim,
    snapshot: Snapshot,
    *,
    is_at_its_mount: bool,
) -> Caution:
    """The copy overwrites data that is in use, so it is a choice, and never the next step."""
    project, other, done = old.key.namespace, new.key.namespace, command("dismiss", old.key)
    target = f"{other}/{new.key.name}"
    export = edgek("volume", "export", f"{project}/{old.key.name}", "-")
    import_ = edgek("volume", "import", target, "-", "--replace")
    copy = Command((*export.words, Expanded("|"), *import_.words))
    # In another project, which the reader may not see, the successor has the same name.
    title = wording.claim_title(project, new.key.name, snapshot)
    finding, wish = "has taken its place", "that should have this data"
    fact, condition = f"{title} {finding}", "if you do not need the old data there"
    if not is_at_its_mount:
        finding = "has the same name, so this project may have been renamed"
        wish = f"{other} is the same project and should have this data"
        fact = f"{other} has one of that name, so {project} may have been renamed"
        condition = f"if {other} does not need the data of {project}"
    now = "Each keeps its own data, and nothing was copied"
    return Caution(
        f"nothing uses its data, and the new claim {target} {finding}",
        f"if {wish}, replace what it holds: `{copy} && {done}`; "
        f"or leave both as they are: `{done}`",
        successor=new.key,
        steps=(
            Step("end this warning with", dismissal(old), condition=condition),
            Step(f"to overwrite {title} of {other} with the old data, first run", copy),
        ),
        told=told(old, snapshot, f" any more, and {fact}", now, "Nothing uses the"),
    )


def _is_same_place(*pair: PersistentVolumeClaim) -> bool:
    """Return whether one's folder is in the other's, so that the files are still in use."""
    outer, inner = sorted(PurePosixPath(claim.folder()) for claim in pair)
    return all(claim.folder() for claim in pair) and inner.is_relative_to(outer)


def _is_used(claim: PersistentVolumeClaim, snapshot: Snapshot) -> bool:
    """A pod that is ending, or that its Deployment is about to replace, does not count."""
    namespace, name = claim.key[1:]
    for pod in (p for p in claims.users_of(claim, snapshot) if not p.metadata.deletion_timestamp):
        owner = workload_of(pod, snapshot)
        top = owner and workload_of(owner, snapshot)
        if top is None or name in _mounts(top.template().spec).values():
            return True
    workloads = (each for cls in WORKLOADS.values() for each in snapshot.list(cls, namespace))
    specs = [each.template().spec for each in workloads if not each.metadata.controller_ref()]
    specs += (c.spec.job_template.spec.template.spec for c in snapshot.list(CronJob, namespace))
    return any(name in _mounts(spec).values() for spec in specs)


def _at_its_mounts(
    old: PersistentVolumeClaim, snapshot: Snapshot
) -> Iterator[PersistentVolumeClaim]:
    """Yield the claims that a Deployment mounts where an earlier revision mounted this one."""
    for revision in snapshot.list(ReplicaSet, old.key.namespace):
        if isinstance(owner := workload_of(revision, snapshot), Deployment):
            before, now = (_mounts(each.template().spec) for each in (revision, owner))
            names = (now.get(at, "") for at, name in before.items() if name == old.key.name)
            found = (snapshot.get(PersistentVolumeClaim, old.key.namespace, n) for n in names)
            yield from filter(None, found)


def _at_its_image_volume(
    old: PersistentVolumeClaim, snapshot: Snapshot
) -> Iterator[PersistentVolumeClaim]:
    """Yield the claim that is now mounted at the image's VOLUME for which this one was made."""
    service, _, path = old.metadata.annotations.get(IMAGE_VOLUME, "").partition(":")
    for deployment in snapshot.list(Deployment, old.key.namespace) if path else ():
        name = _mounts(deployment.template().spec).get((service, path), "")
        if new := snapshot.get(PersistentVolumeClaim, old.key.namespace, name):
            yield new


def _namesakes(old: PersistentVolumeClaim, snapshot: Snapshot) -> Iterator[PersistentVolumeClaim]:
    """Yield the claims of its name in other Compose projects, if its own has no service left and
    they have all its volumes. A folder's files move with its project, and need no warning."""
    namespace, name = old.key[1:]
    if not _is_volume(old, snapshot) or snapshot.list(Deployment, namespace):
        return
    beside = snapshot.list(PersistentVolumeClaim, namespace)
    names = [claim.key.name for claim in beside if _is_volume(claim, snapshot)]
    for new in snapshot.list(PersistentVolumeClaim):
        if new.key.name == name and _is_volume(new, snapshot) and _is_used(new, snapshot):
            there = (snapshot.get(PersistentVolumeClaim, new.key.namespace, n) for n in names)
            if all(there):
                yield new


def _is_volume(claim: PersistentVolumeClaim, snapshot: Snapshot) -> bool:
    is_folder = any(volume.is_folder() for volume in claims.volumes_of(claim, snapshot))
    return bool(compose_name(claim)) and not is_folder


def _mounts(spec: PodSpec) -> dict[tuple[str, str], str]:
    """Return the names of the mounted claims, by container and path."""
    sources = {volume.name: volume.persistent_volume_claim for volume in spec.volumes}
    return {
        (container.name, mount.mount_path.rstrip("/")): source.claim_name
        for container in spec.every_container
        for mount in container.volume_mounts
        if (source := sources.get(mount.name))
    }


def _dismissed_at(claim: PersistentVolumeClaim) -> float:
    return max(marked_at(claim, DISMISSED), marked_at(claim, LEFT_AT))
