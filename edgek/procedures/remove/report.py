"""What `edgek project remove` says before and after its work."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.procedures import local_time, way_back
from edgek.procedures.remove.planning import RemovalPlan
from edgek.util.humanize import counted


def document(plan: RemovalPlan) -> dict[str, object]:
    return {
        "project": plan.project,
        "services": plan.names("Deployment", "Job"),
        "volumes": _trashed(plan),
        "points": plan.names("RestorePoint"),
        "replicas": plan.names("VolumeReplica"),
        "kept": list(_kept(plan)),
        "grants": [{"node": grant.node, "path": grant.path} for grant in plan.grants],
    }


def before(plan: RemovalPlan, last_backup: str) -> Iterator[str]:
    yield f"This removes the project {plan.project} and its history."
    if services := plan.names("Deployment", "Job"):
        yield f"  Services: {', '.join(services)}"
    trashed = [f"the volume {name}" for name in _trashed(plan)]
    for kind, word in (("RestorePoint", "restore point"), ("VolumeReplica", "replica")):
        if count := len(plan.names(kind)):
            trashed.append(f"the data of {counted(count, word)}")
    if trashed:
        yield f"  Into the trash, for a day: {', '.join(trashed)}"
    yield from (f"  Stays: {each}" for each in _kept(plan))
    if _trashed(plan) and not plan.knows_external:
        yield "The project made these volumes. edgek cannot tell if it now calls any external."
    if last_backup:
        yield f"Its newest backup is of {local_time.show(last_backup)}."
        yield from map(_expiry, plan.schedules)
    elif plan.volumes:
        yield "edgek has found no backup of its data."
    for grant in plan.grants:
        yield f"The grant of {grant.path} on {grant.node} can then be revoked."
        if grant.snapshots:
            yield f"Without it, the trash in {grant.snapshots} stays until you delete it."
    if plan.grants:
        yield (
            "Revoking lets you rename or delete the folder. Its files keep their owners, and lose "
            "any setuid bits, setgid bits and capabilities."
        )


def after(plan: RemovalPlan) -> Iterator[str]:
    name = plan.project
    yield f"Removed the project {name}."
    if volumes := _last_trashed(plan):
        yield "To get a volume back from the trash, run:"
        for claim, volume in sorted(volumes.items()):
            yield f"  {way_back.undelete(name, claim, volume)}"


def _trashed(plan: RemovalPlan) -> list[str]:
    return sorted(_last_trashed(plan))


def _last_trashed(plan: RemovalPlan) -> dict[str, str]:
    """Return the name of each claim's latest volume among those that go to the trash."""
    present = {obj.metadata.uid for obj in plan.going}

    def recency(volume: PersistentVolume) -> tuple[bool, int]:
        return volume.claim_uid() in present, volume.epoch()

    volumes = sorted(filter(plan.is_trashed, plan.volumes), key=recency)
    return {claim.name: volume.key.name for volume in volumes if (claim := volume.claim_key())}


def _kept(plan: RemovalPlan) -> Iterator[str]:
    if plan.folder:
        yield f"the folder {plan.folder}"
    for volume in plan.volumes:
        place = f"{volume.data_path()} on {volume.node() or 'its file server'}"
        claim = volume.claim_key()
        if volume.is_folder():
            yield f"the data in {place}"
        elif claim and not plan.is_trashed(volume):
            purge = f"edgek volume purge {volume.key.name}"
            yield f"the newest data of {claim.name} in {place}, until you run `{purge}`"
    for obj in plan.staying:
        if isinstance(obj, PersistentVolumeClaim):
            yield f"the external volume {obj.key.name}"
        else:
            yield f"{obj.KIND.lower()}/{obj.key.name}"


def _expiry(schedule: BackupSchedule) -> str:
    """Say when the last backup with the project expires. Only newer backups push it out."""
    keep = schedule.spec.keep
    periods = ((keep.monthly, "month", 30), (keep.weekly, "week", 7), (keep.daily, "day", 1))
    count, unit, _ = max(periods, key=lambda period: (period[0] or 0) * period[2])
    later = counted(keep.last or 1, "more backup")
    when = f"in about {counted(count, unit)}, and not before {later}" if count else f"after {later}"
    return f"The last of its backups in {schedule.spec.repository} expires {when}."
