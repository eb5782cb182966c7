"""A node's word that it has stopped using a replicated volume. The functions are pure.

The volume's node writes it when it shuts down, and when it has stopped the pods of a volume that it
cannot use. It removes it before any pod runs there again, and then waits until the replicas' nodes
or a majority have heard that (`storage/replicas/boot.py`). So a node that is not in a minority can
rely on it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.cluster.cache import hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.claims import replicas
from edgek.controllers.claims.protection import consumers
from edgek.controllers.policies import lost_after_s
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.util.classes import asdict, field, frozen

# An unset `lostAfter`, for a node that announced its shutdown and for a disk that may yet come up.
# systemd waits as long for a device.
REBOOT_S, DISK_S = 300.0, 90.0


@frozen(kw_only=True)
class Stop:
    problem: str = ""  # why the volume is unusable; "" for a shutdown
    # The times of the copies that were taken after the pods had ended, by the copies' names.
    final: Mapping[str, int] = field(factory=dict)


def of(volume: PersistentVolume) -> Stop | None:
    """The word names its volume, since older releases copied it to the volume's successor."""
    try:
        doc = json.loads(volume.metadata.annotations[pv.STOPPED])
        stop = Stop(problem=str(doc["problem"]), final=dict(doc["final"]))
        return stop if doc["volume"] == volume.metadata.name else None
    except KeyError, TypeError, ValueError:
        return None


def trusted(volume: PersistentVolume, snapshot: Snapshot) -> Stop | None:
    """Return the volume's stop, unless its node could have ended that unknown to this one."""
    reachable = hosts.reachable(snapshot)
    is_sure = not snapshot.presence.starting and hosts.meets_every_majority(reachable, snapshot)
    return of(volume) if is_sure or volume.node() in reachable else None


def tell(volume: PersistentVolume, stop: Stop | None) -> tuple[Write, ...]:
    """Return the commit that states or ends a stop. It also answers STOP_ASKED, with which a
    member of 2026.12.6 asks the node to check the volume before a promotion."""
    text = json.dumps({"volume": volume.metadata.name, **asdict(stop)}) if stop else None
    marked = with_annotations(volume, {pv.STOPPED: text, pv.STOP_ASKED: None})
    return edit(volume, marked, expected=True)


def patience_s(claim: PersistentVolumeClaim, snapshot: Snapshot, unset_s: float) -> float:
    """Return the longest `lostAfter` of the claim's pods."""
    pods = consumers(claim, snapshot)
    return max((lost_after_s(pod, snapshot, unset_s) for pod in pods), default=unset_s)


def give_up_in_s(
    claim: PersistentVolumeClaim,
    volume: PersistentVolume,
    snapshot: Snapshot,
    *,
    is_gone: bool,
    for_s: float,
) -> float | None:
    """Return the seconds until a node stops the pods of a volume that has been unusable `for_s`.

    `is_gone` means that its disk is there without it. Other problems may pass while the containers
    run on, so these are stopped only for a promotion. The result is None if none is wanted.
    """
    if is_gone or pv.STOP_ASKED in volume.metadata.annotations:
        return 0.0
    if not any(
        r.spec.auto_promote and r.status.copy for r in replicas.replicas_of(claim.key, snapshot)
    ):
        return None
    # A rounding error would be too short a wait to move the clock.
    return max(0.0, round(patience_s(claim, snapshot, DISK_S) - for_s, 3))
