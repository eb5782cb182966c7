"""Gives up the newer images that a rollback has undone, for `edgek project dismiss`."""

from __future__ import annotations

from edgek.api.document import Doc
from edgek.api.revisions import RESTORE_IMAGES
from edgek.cli.objects import updating
from edgek.cli.objects.rollout_progress import ROLLED_BACK, update_of
from edgek.client import kinds
from edgek.client.failure import tolerating
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.projects.membership import service_of


def give_up(client: Client, project: str, *, dry_run: bool) -> list[str]:
    """Let the services ask for the images that they run, and return the names of those changed."""
    kind = kinds.find("Deployment")
    names = []
    with tolerating("Forbidden"):  # Such a role can still accept a loss.
        for doc in filter(service_of, client.get(kind.path(project))["items"]):
            chosen = Target(kind, doc["metadata"]["name"]), project
            _, patch = updating.update(client, chosen, doc, patch_of, dry_run=dry_run)
            if patch:
                names.append(service_of(doc))
    return names


def patch_of(doc: Doc) -> Doc:
    """Return the patch for one service, or {} unless a failed image is all that unsettles it."""
    update = update_of(doc)
    if update is None or update.state != ROLLED_BACK:
        return {}
    from edgek.api.codec import structure_lenient
    from edgek.api.workload import Workload
    from edgek.projects.updates.records import undone
    from edgek.status.explain.rewinds import is_by_hand

    workload = structure_lenient(doc)
    assert isinstance(workload, Workload)
    stamp = None if is_by_hand(update) else undone.good_stamp(workload)
    return {} if stamp is None else {"metadata": {"annotations": {RESTORE_IMAGES: stamp}}}
