"""Gets the host ready for a project before it is applied, by offering the grants that it lacks."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

import click

from edgek.api.pruning import PROJECT
from edgek.cli.compose.starting import leaving
from edgek.cli.console import Terminal
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.following import poll
from edgek.client.watching import Deadline
from edgek.procedures.manifests import origin

if TYPE_CHECKING:
    from edgek.api.document import Doc
    from edgek.cli.compose.context import Context
    from edgek.procedures.manifests.closed_mounts import Closed

GRANT_S = 30.0  # for the agent to publish a grant
POLL_S = 0.1
_WITHOUT = "`edgek apply -f FOLDER` goes on without grants"

yes_option = click.option(
    "-y", "--yes", is_flag=True, help="Run sudo for missing grants and folders, without asking."
)


def offer(context: Context, docs: Sequence[Doc], *, agreed: bool, required: bool = False) -> bool:
    """Show the grants that a project's objects lack on this host, and give them through sudo.

    Return whether any was given, so that the project must be read again. Raises Failure if a grant
    fails, or if grants are not given although they are `required` or the project is new."""
    from edgek.procedures.manifests import compose, lacking_grants

    node = compose.local_node()
    if not node:
        return False
    held = context.reader.hosts[context.namespace].folders.values()  # A grant discards `hosts`.
    partly_closed = lacking_grants.note_closed(context.reader, docs, context.namespace, node)
    grants = lacking_grants.find(context.client, context.reader, docs, context.namespace, node)
    optional = _warn_of(partly_closed, grants)
    context.shown_grants.update(optional)
    if grants:
        _say(f"The project {context.name} needs these grants on this host:")
        for command in grants:
            _say(f"  {command}")
        context.shown_grants.update(grants)
    if context.dry_run:
        return False
    has_run = bool(docs) and context.reader.hosts[context.namespace].runs
    gives = bool(grants) and (agreed or _confirm("Give them now?"))
    if gives:
        give(context, grants, node)
    elif grants and required:
        hint = "run these commands or add --yes"
        raise Failure("the command was not run, because the grants were not given", hint)
    elif grants and _is_new(context):
        hint = f"run these commands or add --yes; {_WITHOUT}"
        raise Failure("nothing was changed, because the grants were not given", hint)
    elif grants:
        _say("Going on without them. To give them, add --yes.")
    for command, mount in optional.items():
        gives |= _offer_optional(context, command, node, mount, agreed=agreed)
    if gives and has_run:
        _say("A service that keeps running gets the grants with `edgek compose restart`.")
    leaving.make_removed_folders(context, docs, held, node, agreed=agreed)
    return gives


def _warn_of(mounts: Sequence[Closed], grants: Sequence[str]) -> dict[str, Closed]:
    """Warn of the closed mounts that `grants` will not open, and return the grants that would."""
    from edgek.host.mounts.folders import command

    optional = {}
    for mount in sorted(mounts, key=lambda mount: mount.path != mount.folder):
        places = (mount.path, *mount.path.parents)
        if any(command(place, keep_owners=True) in grants for place in places):
            continue
        if mount.folder:
            optional[grant := command(mount.folder, keep_owners=True)] = mount
            _say(f"Warning: {mount.problem}. If it needs to, run `{grant}`.")
        else:
            _say(f"Warning: {mount.without_grant()}")
    return optional


def _offer_optional(context: Context, command: str, node: str, of: Closed, *, agreed: bool) -> bool:
    """Offer a grant that the project may do without, and return whether it was given.

    If the grant has a risk, its own command asks about that, or refuses without a terminal.
    Raises Failure if --yes gets no grant for a single file."""
    if not (agreed or _confirm(f"Run `{command}` now?")):
        return False
    try:
        give(context, [command], node)
    except Failure as failure:
        if agreed and of.path != of.folder:
            hint = f"if it only reads that file, mount it with `:ro`; otherwise {failure.hint}"
            raise Failure(f"{of.problem}: {failure.message}", hint) from None
        _say("Going on without that grant.")
        return False
    return True


def _say(line: str) -> None:
    """Print one line, also if a path in it has a line break."""
    Terminal().note(line.replace("\n", r"\n"))


def _confirm(question: str) -> bool:
    """Ask a question, and return False if there is no terminal."""
    terminal = Terminal()
    return terminal.can_ask and terminal.confirm(question, default=True)


def _is_new(context: Context) -> bool:
    """Return whether the project has never been applied.

    Its Namespace has the label only if an apply has created it, and not `pull` or a person."""
    host = context.reader.hosts[context.namespace]
    if host.services or host.claims or origin.recorded(context.client, context.namespace).files:
        return False
    try:
        namespace = context.client.get(kinds.find("Namespace").path("", context.namespace))
    except Failure as failure:
        return failure.reason == "NotFound"
    return PROJECT not in (namespace["metadata"].get("labels") or {})


def give(context: Context, commands: Iterable[str], node: str) -> None:
    """Run the commands, and wait until the node has published its grants. Raises Failure."""
    for command in commands:
        words = shlex.split(command)
        if os.geteuid() == 0:
            words[:2] = [sys.executable, "-I", "-m", "edgek.cli.main"]
        try:
            subprocess.run(words, stdout=sys.stderr, check=True)
        except FileNotFoundError:
            raise Failure("sudo is missing", f"as root, run `{shlex.join(words[1:])}`") from None
        except subprocess.CalledProcessError:
            hint = f"follow that advice for `{command}` and try again; {_WITHOUT}"
            raise Failure("the project was not applied, because a grant failed", hint) from None
    if not any(poll(lambda: _are_published(context, node), Deadline(GRANT_S), every_s=POLL_S)):
        raise Failure("the agent has not taken up the grants", "see `sudo edgek doctor`")
    context.reader.forget_host()


def _are_published(context: Context, node: str) -> bool:
    """Return whether the node's status has every grant that root has recorded."""
    from edgek.api.grant import KEEPS, Grant
    from edgek.host.install.grants import ledger

    status = context.client.get(kinds.find("Node").path("", node))["status"]
    published = [Grant(**grant) for grant in status.get("grants", ())]
    keeps_owners = {str(grant): KEEPS in grant.options for grant in published}
    recorded = (entry.grant for entry in ledger.recorded() if not entry.pending)
    return all(keeps_owners.get(str(grant)) == (KEEPS in grant.options) for grant in recorded)
