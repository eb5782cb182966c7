"""Requests, cancels and reports moves of volumes. The nodes of the volumes carry them out."""

from __future__ import annotations

import secrets
import time
from collections.abc import Sequence
from typing import NamedTuple

import trio
from attrs import evolve

from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document, Write
from edgek.controllers.claims import folders, space
from edgek.controllers.storage import move, move_checks
from edgek.errors import BadRequest, Conflict
from edgek.network.bandwidth import bandwidth
from edgek.storage.operations import lookup
from edgek.storage.operations.context import Context

MEASURING_S = 10.0


class _Selection(NamedTuple):
    """The claims that a command names."""

    volumes: list[PersistentVolume]
    names: str  # of the claims, for a message
    running: move.Move | None


def state(snapshot: Snapshot, claims: Sequence[ObjectKey]) -> Document:
    """Return where the claims' volumes are, and how their move is going."""
    return _state(_select(snapshot, claims).volumes, snapshot)


async def start(
    context: Context,
    claims: Sequence[ObjectKey],
    node: str = "",
    rate: str = "",
    *,
    companions: bool = False,
    dry_run: bool = False,
) -> Document:
    """Ask for a move to `node`, or to the best one, at a `rate` such as "10Mi". Asking again for a
    move that is under way changes nothing. Raises Conflict if the move cannot work."""
    snapshot = context.cache.snapshot
    volumes, what, running = _select(snapshot, claims)
    if running is not None:
        together = all(move.move_of(volume) == running for volume in volumes)
        if not together or node not in ("", running.node) or _differs(rate, running):
            limit = f" at {running.bytes_per_s} bytes a second" if running.bytes_per_s else ""
            raise Conflict(
                f"a move of {what} to node {running.node}{limit} is under way",
                hint="wait for it, or end it with `edgek volume move --cancel CLAIM`",
            )
        return await _commit(context, running, ())
    if companions:
        volumes = move_checks.with_companions(volumes, snapshot)
    planned = _planned(volumes, what, node, rate, snapshot)
    writes = move.request(planned, volumes) if planned.asked_at else ()
    return await _commit(context, planned, () if dry_run else writes)


async def await_sizes(context: Context, volumes: Sequence[PersistentVolume]) -> None:
    """Wait a while until the volumes, and those that must move with them, have been measured.

    Until then a volume counts with its capacity, which can be far more or less than its data."""
    cache = context.cache
    volumes = move_checks.with_companions(volumes, cache.snapshot)
    with trio.move_on_after(MEASURING_S), cache.changes([Node]) as changes:
        while any(space.is_size_awaited(volume, cache.snapshot) for volume in volumes):
            await changes.wait()


async def cancel(
    context: Context, claims: Sequence[ObjectKey], *, dry_run: bool = False
) -> Document:
    """Cancel the claims' move and return its state. Raises Conflict if there is none."""
    volumes, what, running = _select(context.cache.snapshot, claims)
    if running is None:
        raise Conflict(f"claim {what} is not being moved; it is on node {volumes[0].node()}")
    writes = move.cancel(running, context.cache.snapshot)
    return await _commit(context, running, () if dry_run else writes)


async def _commit(context: Context, running: move.Move, writes: Sequence[Write]) -> Document:
    """Commit the writes, and return the move's state once the cache shows them."""
    snapshot = context.cache.snapshot
    if writes:
        written = await context.store.commit(writes)
        await context.cache.wait_revision(max(int(result.revision) for result in written))
    named = (snapshot.get(PersistentVolume, "", name) for name in running.volumes)
    return {**_state([*filter(None, named)], snapshot), "target": running.node}


def _select(snapshot: Snapshot, claims: Sequence[ObjectKey]) -> _Selection:
    """Return the claims' volumes, their names for a message, and a move that is under way."""
    volumes = [lookup.volume(snapshot, key) for key in dict.fromkeys(claims)]
    running = next(filter(None, map(move.move_of, volumes)), None)
    return _Selection(volumes, ",".join(key.name for key in claims), running)


def _planned(
    volumes: list[PersistentVolume], what: str, target: str, rate: str, snapshot: Snapshot
) -> move.Move:
    """Return a move of the volumes to `target`, or to the best node. It has no `asked_at` if the
    volumes are there already. Raises Conflict if the move cannot work."""
    try:
        limit = bandwidth(rate)
    except ValueError as error:
        raise BadRequest(f"bandwidth: {error}") from None
    source = volumes[0].node()
    names = tuple(volume.metadata.name for volume in volumes)
    planned = move.Move(id=secrets.token_hex(4), node=target, volumes=names, bytes_per_s=limit)
    if target and all(volume.node() == target for volume in volumes):
        left = (f for v in volumes for f in folders.left_by(v, snapshot) if f.node() == target)
        home = next(left, None)
        if home is None:
            return planned  # It is not asked for.
        if problem := folders.why_fixed(home, snapshot):
            raise Conflict(f"cannot move {what} into its folder: {problem}")
    problem = move_checks.why_immovable(volumes, snapshot)
    if not problem and source in snapshot.presence.away:
        problem = f"its volume is on node {source}, which is unreachable"
    if not problem and target:
        problem = move_checks.why_refused(volumes, target, snapshot)
    elif not problem:
        target, refusals = move_checks.best_target(volumes, snapshot)
        if not target:
            problem = "; ".join(refusals) or "there is no other node"
    if problem:
        raise Conflict(f"cannot move {what}: {problem}")
    return evolve(planned, node=target, asked_at=int(time.time()))


def _differs(rate: str, running: move.Move) -> bool:
    """Return whether a rate was given that is not the running move's."""
    try:
        return bool(rate) and bandwidth(rate) != running.bytes_per_s
    except ValueError:
        return True


def _state(volumes: list[PersistentVolume], snapshot: Snapshot) -> Document:
    """Describe the volumes' move for the client.

    `progress` is "" when no move is under way. `failure` is that of the last move.
    """
    failed = move.move_of(volumes[0], pv.MOVE_FAILED)
    keys = [volume.claim_key() for volume in volumes]
    return {
        "claims": [key.name for key in keys if key],
        "node": volumes[0].node(),
        "progress": next(filter(None, (move.state(v, snapshot)[0] for v in volumes)), ""),
        "failure": failed.failure if failed is not None else "",
        "notes": [*filter(None, (folders.placed_note(v, snapshot) for v in volumes))],
    }
