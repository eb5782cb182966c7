"""Gets the host ready for a project before it is applied, by offering the grants that it lacks."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from edgek.api.relations.pruning import PROJECT
from edgek.client import caller, kinds
from edgek.client.console import Choice, Console, Question
from edgek.client.failure import Failure, one_line
from edgek.client.following import poll
from edgek.client.watching import Deadline
from edgek.procedures.manifests import compose, lacking_grants, origin, survey
from edgek.procedures.up.command import Command

if TYPE_CHECKING:
    from edgek.api.document import Doc
    from edgek.procedures.manifests.closed_mounts import Closed

GRANT_S = 30.0  # for the agent to publish a grant
POLL_S = 0.1
_WITHOUT = "`edgek apply -f FOLDER` goes on without grants"


class Lacking(NamedTuple):
    """The commands of the grants that a project lacks on this host."""

    needed: Sequence[str] = ()
    optional: Mapping[str, Closed] = {}  # with the mount that each would open fully


def show(up: Command, docs: Sequence[Doc], more: Sequence[str] = ()) -> Lacking:
    """Find and print the grants that these objects lack, and `more`. It changes nothing."""
    node = compose.local_node()
    if not node:
        return Lacking()
    partly_closed = lacking_grants.note_closed(up.reader, docs, up.namespace, node)
    found = lacking_grants.find(up.client, up.reader, docs, up.namespace, node)
    needed = [*more, *(it for it in found if not any(_covers(top, it) for top in more))]
    optional = _warn_of(up.console, partly_closed, needed)
    if needed:
        up.console.note(f"The project {up.name} needs these grants on this host:")
    for command in needed:
        up.console.note(f"  {one_line(command)}")
    return Lacking(needed, optional)


def _covers(grant: str, other: str) -> bool:
    """Return whether the grant of a folder makes another command needless."""
    top = survey.folder_arguments({"command": grant})[0]
    paths = survey.folder_arguments({"command": other})[:1]
    return any(Path(path).is_relative_to(top) for path in paths)


def question() -> Question:
    """Return the consent to the needed grants, as a part of a question that is asked anyway."""
    return Question((), [Choice("", "give these grants", caller.current.again("--yes"))])


def agree(up: Command, lacking: Lacking, *, required: bool) -> bool:
    """Return whether the needed grants are to be given. It changes nothing.

    Raises Failure if they are not, although they are `required` or the project is new."""
    if not lacking.needed or up.flags.yes or _confirm(up.console, "Give them now?"):
        return True
    if required or _is_new(up):
        hint = "run these commands or add --yes" + ("" if required else f"; {_WITHOUT}")
        raise Failure("nothing was changed, because the grants were not given", hint)
    up.console.note("Going on without them. To give them, add --yes.")
    return False


def provide(up: Command, lacking: Lacking, *, agreed: bool) -> bool:
    """Give the needed grants if that is `agreed`, and offer the optional ones. Return whether any
    was given, so that the project must be read again. Raises Failure."""
    gives = agreed and bool(lacking.needed)
    if gives:
        give(up, lacking.needed)
    for command, mount in lacking.optional.items():
        gives |= _offer_optional(up, command, mount)
    return gives


def _warn_of(
    console: Console, mounts: Sequence[Closed], grants: Sequence[str]
) -> dict[str, Closed]:
    """Warn of the closed mounts that `grants` will not open, and return the grants that would."""
    from edgek.host.mounts.folders import command

    optional = {}
    for mount in sorted(mounts, key=lambda mount: mount.path != mount.folder):
        places = (mount.path, *mount.path.parents)
        if any(command(place, keep_owners=True) in grants for place in places):
            continue
        if mount.folder:
            optional[grant := command(mount.folder, keep_owners=True)] = mount
            console.note(one_line(f"Warning: {mount.problem}. If it needs to, run `{grant}`."))
        else:
            console.note(one_line(f"Warning: {mount.without_grant()}"))
    return optional


def _offer_optional(up: Command, command: str, of: Closed) -> bool:
    """Offer a grant that the project may do without, and return whether it was given.

    If the grant has a risk, its own command asks about that, or refuses without a terminal.
    Raises Failure if --yes gets no grant for a single file."""
    if not (up.flags.yes or _confirm(up.console, f"Run `{command}` now?")):
        return False
    try:
        give(up, [command])
    except Failure as failure:
        if up.flags.yes and of.path != of.folder:
            hint = f"if it only reads that file, mount it with `:ro`; otherwise {failure.hint}"
            raise Failure(f"{of.problem}: {failure.message}", hint) from None
        up.console.note("Going on without that grant.")
        return False
    return True


def _confirm(console: Console, question: str) -> bool:
    """Ask a question, and return False if there is no terminal."""
    return console.can_ask and console.confirm(one_line(question), default=True)


def _is_new(up: Command) -> bool:
    """Return whether the project has never been applied.

    Its Namespace has the label only if an apply has created it, and not `pull` or a person."""
    host = up.host
    if host.services or host.claims or origin.recorded(up.client, up.namespace).files:
        return False
    try:
        namespace = up.client.get(kinds.find("Namespace").path("", up.namespace))
    except Failure as failure:
        return failure.reason == "NotFound"
    return PROJECT not in (namespace["metadata"].get("labels") or {})


def give(up: Command, commands: Iterable[str]) -> None:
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
    if not any(poll(lambda: _are_published(up), Deadline(GRANT_S), every_s=POLL_S)):
        raise Failure("the agent has not taken up the grants", "see `sudo edgek doctor`")
    up.reader.forget_host()


def _are_published(up: Command) -> bool:
    """Return whether the node's status has every grant that root has recorded."""
    from edgek.api.grant import KEEPS, Grant
    from edgek.host.install.grants import ledger

    status = up.client.get(kinds.find("Node").path("", compose.local_node()))["status"]
    published = [Grant(**grant) for grant in status.get("grants", ())]
    keeps_owners = {str(grant): KEEPS in grant.options for grant in published}
    recorded = (entry.grant for entry in ledger.recorded() if not entry.pending)
    return all(keeps_owners.get(str(grant)) == (KEEPS in grant.options) for grant in recorded)
