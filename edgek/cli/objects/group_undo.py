"""`edgek rollout undo` for a member of a group that updates as one and has claims."""

from __future__ import annotations

import json
import sys

import click

from edgek.api.groups import PASSED, UNDO, Group
from edgek.cli import options
from edgek.cli.client import kinds
from edgek.cli.client.http import Client
from edgek.cli.client.targets import Target
from edgek.cli.client.watching import Deadline, until
from edgek.cli.failure import Failure
from edgek.cli.objects.rollout_progress import READERS, update_of
from edgek.cli.output import formats as output
from edgek.document import Doc
from edgek.util.revisions import RESTORE_DATA

WAIT_S = 600.0


def warn(target: Target, namespace: str, group: Group) -> None:
    text = f"the old version will run on the new version's data in {_claims(group)}"
    if group.phase == PASSED and group.leader:
        text += f"; instead, `edgek rollout undo {target.at(namespace)} --with-data` puts both back"
    _ask(text)


def with_data(client: Client, target: Target, namespace: str, number: int, group: Group) -> None:
    """Ask the group's leader for the rollback of that attempt, and follow it."""
    path, at = target.kind.path(namespace, target.name), target.at(namespace)
    patch = json.dumps({"metadata": {"annotations": {RESTORE_DATA: str(number)}}}).encode()
    client.request("PATCH", f"{path}?dryRun=All", patch, kind="application/merge-patch+json")
    found = (
        (k, d["metadata"])
        for k in READERS
        for d in client.get(kinds.find(k).path(namespace))["items"]
    )
    members = ", ".join(f"{k.lower()}/{m['name']}" for k, m in found if m["uid"] in group.members)
    _ask(
        f"this stops {members}, and puts their versions and {_claims(group)} "
        f"back as they were at the snapshot {group.snapshot}. The present data goes to the trash"
    )
    client.request("PATCH", path, patch, kind="application/merge-patch+json")

    def is_done(doc: Doc | None) -> bool:
        update = update_of(doc) if doc else None
        if doc and update and update.number == number:
            if not (why := doc["metadata"]["annotations"].get(UNDO, "").partition(" ")[2]):
                return False
            hint = f"`edgek volume snapshots -n {namespace}` lists the snapshots that are left"
            raise Failure(f"nothing was undone: {why}", hint)
        if not (update and update.group and update.group.is_undone_by_hand):
            raise Failure(f"{target} has changed meanwhile", f"see: edgek why {at}")
        return update.group.is_over

    if not until(client, target.kind, namespace, target.name, is_done, Deadline(WAIT_S)):
        raise Failure("the rollback has not ended yet, and goes on", f"see: edgek why {at}")
    output.write(f"{members} rolled back with their data\n")


def _claims(group: Group) -> str:
    return ", ".join(f"pvc/{name}" for name in group.claims)


def _ask(warning: str) -> None:
    sys.stderr.write(f"Warning: {warning}.\n")
    if options.on_terminal(sys.stdin) and options.on_terminal():
        click.confirm("Go on?", abort=True)
