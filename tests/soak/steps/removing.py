"""The step that ends the project, and starts it anew on the folders that stay."""

import json
import shutil

from tests.soak import sources
from tests.soak.ledger import project
from tests.soak.owner import Owner
from tests.soak.rules import Violation
from tests.soak.steps import compose
from tests.soak.steps.catalog import step


def _can_start_anew(owner: Owner) -> bool:
    """Return whether the tag means the running version, since no history will hold another back."""
    if owner.on_release or owner.put_off or not compose.is_at_home(owner):
        return False
    return owner.laptop.images.tags[owner.tag] == owner.live_version()


@step(4, _can_start_anew, can_be_struck=False)
def remove_project(owner: Owner) -> None:
    plan = json.loads(owner.must("project remove ledger --dry-run -o json").out)
    if any("the newest data" in kept for kept in plan["kept"]):
        return  # The owner reads that the folder is stale, and keeps the project.
    owner.must("project remove ledger --yes")
    if owner.client.read(owner.data_node()) is not None:
        owner.judge([Violation(5, "not-stopped", "the application answers after its removal")])
    for listing in ("project list", "get pv,pvc,restorepoints,volumereplicas -A"):
        if "ledger" in owner.must(listing).out:
            owner.judge([Violation(5, "not-removed", f"`edgek {listing}` still has the project")])
    owner.points = []
    owner.listed = {}
    owner.update = owner.snapshot = owner.backup = owner.before_restore = None
    _delete_stale_folders(owner)
    sources.create_folder(owner)
    compose.up_unchanged(owner)


def _delete_stale_folders(owner: Owner) -> None:
    """Delete the data in a former home, which the new project knows nothing of."""
    spare = owner.spare_node()
    home = owner.hosts.path(spare, owner.hosts.project_dir(spare))
    for name in project.folders(owner.shape):
        if (home / name).exists():
            shutil.rmtree(home / name)
    owner.hosts.sync(spare)
