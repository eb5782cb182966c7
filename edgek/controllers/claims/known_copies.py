"""Lists every known copy of a claim's data, and words the advice for a claim in trouble.

The functions are pure. The store knows the volumes and the replicas. Only their own hosts know
snapshots, the trash and orphaned directories, and only a repository its backups, so the caller
passes those in if it has asked.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.api.copies import BOUND, RELEASED, REPLICA, TRASH, KnownCopy, ranked
from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.remedies.steps import Command, edgek
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import replicas
from edgek.controllers.claims.space import report_on

NO_DISK = "its disk is not there or cannot be used"
_WORDS = {BOUND: "volume", RELEASED: "released volume", TRASH: "trash entry"}


def of(
    claim: PersistentVolumeClaim, snapshot: Snapshot, on_disk: Iterable[KnownCopy] = ()
) -> list[KnownCopy]:
    """Return the claim's volumes and replicas and the copies `on_disk`, best first."""
    return best_first([*_volumes(claim, snapshot), *_replicas(claim, snapshot), *on_disk])


def best_first(found: Iterable[KnownCopy]) -> list[KnownCopy]:
    """Rank a claim's copies. Equal ones are ordered by name, so that all nodes agree."""
    return ranked(sorted(found, key=lambda copy: copy.name), lambda copy: copy)


def advice(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    """Return the end of a message about a lost, unusable or doubled volume."""
    command = f"`{recover_command(claim.key)}` lists its copies and goes on from one"
    best = best_other(claim, snapshot)
    return f"it has {best}; {command}" if best else command


def best_other(claim: PersistentVolumeClaim, snapshot: Snapshot, noun: str = "node") -> str:
    """Name the best copy apart from the claim's own volume, or return ""."""
    found = [copy for copy in of(claim, snapshot) if copy.kind != BOUND]
    others = [c for c in found if not c.problem] or [c for c in found if c.kind == REPLICA]
    if not others:
        return ""
    best = others[0]
    where = f"on {noun} {best.node}" + ("" if best.reachable else " (unreachable)")
    when = "" if best.time is None else f", with the data of {times.epoch_to_wire(best.time)}"
    when += f", but {NO_DISK}" if best.problem else ""
    named = f"{_WORDS.get(best.kind, best.kind)} {best.name} {where}{when}"
    return f"the {named}; a snapshot or the trash may have newer data"


def recover_command(claim: ObjectKey) -> Command:
    return edgek("volume", "recover", f"{claim.namespace}/{claim.name}")


def problem_of(volume: PersistentVolume, snapshot: Snapshot) -> str:
    """Return what the node of a local volume has last reported to be wrong with it, or ""."""
    node = snapshot.get(Node, "", volume.node())
    report = report_on(node, volume) if node is not None else None
    return report.problem or "" if report is not None else ""


def _volumes(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Iterator[KnownCopy]:
    bound, every = claims.volumes_of(claim, snapshot), claims.every_volume_of(claim, snapshot)
    for volume in every:
        time = volume.time(pv.WRITTEN_AT) or volume.time(pv.ACCOUNTED_UNTIL)
        if pv.DISCARD in volume.metadata.annotations:  # It has been held since the switch.
            later = (v.metadata.creation_timestamp for v in every if v.epoch() > volume.epoch())
            time = min(map(times.to_epoch, filter(None, later)), default=None)
        if volume in bound:
            away = snapshot.presence.away.get(volume.node())
            time = away.since if away is not None and not away.is_unseen else None
        yield KnownCopy(
            kind=BOUND if volume in bound else RELEASED,
            name=volume.metadata.name,
            node=volume.node(),
            time=time,
            epoch=volume.epoch(),
            reachable=not (volume.node() and replicas.is_lost(volume.node(), snapshot)),
            problem=problem_of(volume, snapshot),
        )


def _replicas(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Iterator[KnownCopy]:
    for replica in replicas.replicas_of(claim.key, snapshot):
        if (copy := replica.status.copy) is not None:
            yield KnownCopy(
                kind=REPLICA,
                name=replica.metadata.name,
                node=copy.node,
                time=times.to_epoch(copy.time),
                epoch=copy.epoch,
                reachable=not replicas.is_lost(copy.node, snapshot),
                problem=replicas.disk_problem(replica, copy.node, snapshot),
            )
