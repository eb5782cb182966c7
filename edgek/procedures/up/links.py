"""Follows a data folder that a person has moved away and replaced by a symbolic link.

The link decides what root grants. So it is followed only if no service can have made it, and if a
person agrees or the command names its target.
"""

from __future__ import annotations

from pathlib import Path

from edgek.client.failure import Failure, one_line
from edgek.client.routes import moves
from edgek.host.mounts.folders import command
from edgek.procedures.up.command import Command
from edgek.procedures.up.mount_question import MountPlan
from edgek.projects.compose.data import mount_lists, mounts
from edgek.projects.compose.trust import resolve_trusted


def check(up: Command, plan: MountPlan) -> list[str]:
    """Raise Failure if a link cannot be followed. Return the grants that their targets lack."""
    claims = mount_lists.folders(up.host)
    grants = []
    for link in plan.linked:
        guard = up.reader.trust.of_project(up.directory).guard
        writable = {*guard.writable, *(held.path for held in claims.values())}
        written = mounts.as_written(claims[link.place.volume], up.real_directory)
        target = link.other.path
        if resolve_trusted(written, writable) != target:
            fact = one_line(plan.link_fact(link).removesuffix("."))
            hint = "put the folder back; to take it to another disk, use `edgek project move`"
            raise Failure(f"nothing was changed: {fact}, which a service may have made", hint)
        moves.follow_link(up.client, up.namespace, link.place.volume, target, dry_run=True)
        if up.host.gives_grants and not up.host.keeps_owners(target):
            grants.append(command(Path(target), keep_owners=True))
    return grants


def follow(up: Command, plan: MountPlan) -> None:
    """Point each claim at its link's target. Raises Failure."""
    for link in plan.linked:
        claim = link.place.volume
        moves.follow_link(up.client, up.namespace, claim, link.other.path, dry_run=False)
