"""Finds the move of volumes that lets a waiting pod run. The functions are pure."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.remedies.advice import namespace_words
from edgek.api.remedies.steps import Command, edgek
from edgek.cluster.cache import claims, hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.storage import move, move_checks
from edgek.util.classes import frozen


@frozen
class Move:
    source: str
    target: str
    command: Command


def for_pod(pod: Pod, snapshot: Snapshot) -> Move | None:
    """Return a move that `edgek volume move` accepts, if the pod cannot run where its data is."""
    found = filter(None, claims.claims_of(pod, snapshot).values())
    volumes = [v for claim in found for v in claims.volumes_of(claim, snapshot) if v.node()]
    if not volumes:
        return None
    known = snapshot.derived(_known_moves)
    keys = tuple(volume.key for volume in volumes)
    if keys not in known:
        known[keys] = _find(pod, volumes, snapshot)
    return known[keys]


def _known_moves(_: Snapshot) -> dict[tuple[ObjectKey, ...], Move | None]:
    """A move is checked against all pods of its volumes, so they share one answer."""
    return {}


def _find(pod: Pod, volumes: Sequence[PersistentVolume], snapshot: Snapshot) -> Move | None:
    nodes = {node.key.name for node in snapshot.list(Node)} & hosts.reachable(snapshot)
    sources = {volume.node() for volume in volumes}
    if not sources <= nodes or any(move.move_of(volume) for volume in volumes):
        return None
    if len(sources) == 1 and not move_checks.why_unschedulable([pod], min(sources), snapshot):
        return None
    for target in (*sorted(sources), *sorted(nodes - sources)):
        source = min(sources - {target}, default="")
        moving = move_checks.with_companions([v for v in volumes if v.node() == source], snapshot)
        if moving and _can_move(moving, target, snapshot):
            names = [key.name for key in (volume.claim_key() for volume in moving) if key]
            command = edgek("volume", "move", *names, target, *namespace_words(pod.key))
            return Move(source, target, command)
    return None


def _can_move(volumes: Sequence[PersistentVolume], target: str, snapshot: Snapshot) -> bool:
    """A folder stays where its owner has put it."""
    if any(volume.is_folder() for volume in volumes):
        return False
    immovable = move_checks.why_immovable(volumes, snapshot)
    return not (immovable or move_checks.why_refused(volumes, target, snapshot))
