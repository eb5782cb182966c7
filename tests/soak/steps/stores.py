"""Steps that restore the project, or one of its files, from a replica or a backup."""

import json
import time

from tests.soak import waiting
from tests.soak.ledger import project
from tests.soak.owner import Owner, Point
from tests.soak.rules import Violation
from tests.soak.steps import copies, points
from tests.soak.steps.catalog import step
from tests.soak.terminal import seconds


def may_restore(owner: Owner) -> bool:
    return points.knows_data(owner) and owner.is_well() and not owner.put_off


def _newest(owner: Owner, store: str) -> dict | None:
    history = points.history(owner)
    deadline = time.monotonic() + waiting.PATIENCE_S
    # On a busy machine, the repository may answer later than the command waits for it.
    while store == "backup" and history["unread"] and time.monotonic() < deadline:
        history = points.history(owner)
    items = [item for item in history["otherItems"] if item["store"] == store]
    return items[-1] if items else None


def _is_new(owner: Owner, item: dict) -> bool:
    """Return whether a point was taken within this step."""
    return seconds(item["takenAt"]) >= int(owner.began)


def await_replica(owner: Owner, since: float) -> dict:
    """Return the replica once it is no older than that time."""
    deadline = time.monotonic() + 2 * project.REPLICA_INTERVAL_S
    while (item := _newest(owner, "replica")) is None or seconds(item["takenAt"]) < since:
        if time.monotonic() > deadline:
            owner.judge([Violation(5, "no-replica", "the history lists no new replica")])
        due = seconds(item["takenAt"]) + project.REPLICA_INTERVAL_S if item else 0
        time.sleep(max(due - time.time(), 0) + 3)
    return item


def _remember(owner: Owner, item: dict) -> Point:
    taken_at = seconds(item["takenAt"])
    lacking = points.lacking(owner)
    return points.present(owner, item["name"], taken_at, owner.live_version(), lacking)


@step(6, may_restore, can_be_struck=False)
def back_up_project(owner: Owner) -> None:
    copies.back_up(owner)
    item = _newest(owner, "backup")
    if item is None or not _is_new(owner, item):
        owner.judge([Violation(5, "no-backup", "the history does not list the last backup")])
        return
    owner.backup = _remember(owner, item)


@step(
    30,
    lambda owner: may_restore(owner) and isinstance(owner.backup, Point),
    cut_share=points.CUT_SHARE,
)
def restore_from_backup(owner: Owner) -> None:
    points.go_to(owner, owner.backup, owner.backup.name)


@step(5, lambda owner: may_restore(owner) and "replica" in owner.shape, can_be_struck=False)
def restore_from_replica(owner: Owner) -> None:
    """Go back to the replica's next pass, which is then far from being renewed."""
    point = _remember(owner, await_replica(owner, int(owner.began)))
    time.sleep(1)  # for some later writes
    owner.began = time.time()
    points.go_to(owner, point, point.name)


@step(5, may_restore, ("local", "backup"), can_be_struck=False)
def restore_file(owner: Owner, store: str) -> None:
    """Remove an upload, and get it back. The rules then find it, with its owner."""
    claim = owner.claims()[-1]
    names = [entry["name"] for entry in owner.must(f"volume ls {claim}:files -o json").items()]
    name = min((name for name in names if name.startswith(".")), key=len, default="")
    if not name:
        return
    if store == "backup":
        back_up_project(owner)
        point = owner.backup.name
    else:
        point = json.loads(owner.must("project snapshot ledger -o json").out)["point"]["name"]
    owner.must(f"volume rm {claim}:files/{name}")
    path = f"{claim.partition('/')[2]}:files/{name}"
    owner.must(f"project restore ledger {point} --file {path} --yes")
