"""A restore from the kit outlasts a restart of the agent, and its values show no password."""

import io
from types import SimpleNamespace

from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.client.routes.backups import RepositoryAccess
from edgek.procedures.backups import writing
from edgek.procedures.backups.archive import Backup, BackupFile
from edgek.procedures.kit import kit_plan, restore, site
from edgek.procedures.kit.kits import PASSWORD, Kit


def test_the_wait_for_the_services_goes_on_after_a_restart():
    answers = [{"state": "Settling", "reason": "pulling"}, None, {"state": "Settled"}]

    def get(path):
        if "/why/" not in path:
            web = {"metadata": {"namespace": "blog", "name": "web"}}
            return {"items": [web] if path.endswith("/deployments") else []}
        if verdict := answers.pop(0):
            return {"settled": verdict}
        raise Failure("no agent answers", reason="ServiceUnavailable")

    assert restore._await_projects(SimpleNamespace(get=get), Terminal()) == []
    assert not answers


def test_no_password_is_in_the_text_of_options_or_plans():
    secret = {PASSWORD: "hunter2"}
    backup = Backup({}, {"key": "hunter2"}, [{"data": secret}], [], [], [])
    options = restore.KitRestoreOptions("kit.txt", Kit("/mnt/usb", "offsite", "5f", secret))
    steps = kit_plan.Steps(backup, {}, [secret], [], [])
    values = (
        restore.KitRestorePlan(options, None, None, backup, False, steps),
        options.kit,
        site.Slot("/mnt/usb", "offsite", None, "offsite", secret),
        RepositoryAccess(address="/mnt/usb", secret=secret),
        BackupFile(io.BytesIO(), "shelf.age", b"hunter2"),
        writing.BackupFileOptions("shelf.age", b"hunter2"),
    )
    assert "hunter2" not in repr(values)
