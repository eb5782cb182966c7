"""Offers to follow a data folder that a person has moved away and replaced by a symbolic link.

The link decides what root grants. So only a person may agree, and never --yes.
"""

from __future__ import annotations

import os
from pathlib import Path

from edgek.api.document import annotations_of
from edgek.cli.compose.context import Context
from edgek.cli.compose.starting import grants, leaving, own_folder
from edgek.cli.console import Terminal
from edgek.client import kinds, moves
from edgek.client.failure import Failure
from edgek.procedures.manifests import origin
from edgek.projects.compose.project import Project


def offer(context: Context, project: Project) -> None:
    """Ask a terminal about each such folder that the project mounts. Raises Failure."""
    from edgek.api.kinds.persistentvolume import ONLY
    from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE, LINKED
    from edgek.projects.compose.host import SOURCE

    terminal, client = Terminal(), context.client
    here = os.path.realpath(context.directory)
    mounted = [Path(os.path.realpath(it)) for it in own_folder.bind_sources(here, project)]
    if context.dry_run or not (mounted and terminal.can_ask and terminal.is_live):
        return
    claims = origin.get_if_allowed(client, kinds.find("pvc").path(context.namespace))
    for claim in claims.get("items", ()):
        marks = annotations_of(claim)
        if FOLDER not in marks:  # An editor may have written any other claim's annotations.
            continue
        path = folder = marks[FOLDER]
        if LINKED in marks:  # That link may lead elsewhere by now, or be a folder again.
            path = os.path.normpath(os.path.join(here, marks.get(SOURCE, "")))
        target = os.path.realpath(path)
        is_linked = Path(path).is_relative_to(here) and target != folder and os.path.isdir(target)
        is_used = ONLY not in marks and any(it.is_relative_to(target) for it in mounted)
        if is_linked and is_used and marks[FOLDER_NODE] == origin.local_node(client):
            _follow(context, claim["metadata"]["name"], path, target, marks[FOLDER_NODE])


def _follow(context: Context, claim: str, path: str, target: str, node: str) -> None:
    from edgek.host.mounts.folders import command
    from edgek.procedures.manifests import survey
    from edgek.projects.compose.trust import resolve_trusted

    host = survey.host(context.client, node, context.namespace, pulls=None)
    guard = context.reader.trust.of_project(context.directory).guard
    writable = {*guard.writable, *(held.path for held in host.folders.values())}
    fact = f"{path} has become " + ("a folder again" if path == target else f"a link to {target}")
    if resolve_trusted(path, writable) != target:
        hint = "put the folder back; to take it to another disk, use `edgek project move`"
        raise Failure(f"nothing was changed: {fact}, which a service may have made", hint)
    if leaving.is_in_use(context, claim):
        hint = "a service still has the old folder open, so first run `edgek compose stop`"
        raise Failure(f"nothing was changed: {fact}", hint)
    moves.follow_link(context.client, context.namespace, claim, target, dry_run=True)
    needs_grant = host.gives_grants and not host.keeps_owners(target)
    grant = command(Path(target), keep_owners=True)
    then = f"Run `{grant}`, and use" if needs_grant else "Use"
    if not Terminal().confirm(leaving.one_line(f"{fact}. {then} the data there?")):
        raise Failure("nothing was changed", "put the folder back in place of the link")
    if needs_grant:
        grants.give(context, [grant], node)
    moves.follow_link(context.client, context.namespace, claim, target, dry_run=False)
