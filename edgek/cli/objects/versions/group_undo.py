"""`edgek rollout undo` for a workload with data: by a restore point or its group's snapshots."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.document import Doc
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.relations.revisions import RESTORE_DATA
from edgek.api.stored.digests import RESTARTED
from edgek.api.stored.group_record import (
    FETCHING,
    PASSED,
    PROBATION,
    STOPPING,
    UNDO,
    UPDATE,
    WAITING,
    Group,
)
from edgek.api.stored.update_record import ROLLED_BACK
from edgek.cli.console import Terminal
from edgek.cli.objects.versions.rollout_progress import READERS, update_of
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.console import require_consent
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.client.targets import Target
from edgek.client.watching import Deadline, until
from edgek.procedures import points
from edgek.procedures.restore import missing_images

WAIT_S = 600.0


def agree_to_keep(target: Target, namespace: str, group: Group, *, yes: bool) -> None:
    """Raise Failure unless the old version may run on the group's present data."""
    text = f"the old version will run on the new version's data in {_claims(group)}"
    if group.phase in (PROBATION, PASSED) and group.leader:
        text += f"; instead, `edgek rollout undo {target.at(namespace)} --with-data` puts both back"
    _ask(text, yes=yes)


def by_point(client: Client, target: Target, doc: Doc, *, yes: bool) -> bool:
    """Restore the point before the workload's last update, and wait until the data is back.
    Return False if that update has no restore point. Raises Failure."""
    project = doc["metadata"]["namespace"]
    point = _point_before_update(client, doc)
    if not point:
        return False
    plan = projects.plan_restore(client, project, point)
    assert "doneRequest" in plan  # The point is a local one.
    update = update_of(doc)
    is_undone = bool(update and update.state == ROLLED_BACK) or not plan["changes"]
    if not plan["request"] and (is_undone or plan["doneRequest"]):
        hint = f"to rewind the data once more, run: edgek project restore {project} {point}"
        raise Failure(f"the last update of {target} is already undone", hint)
    members = ", ".join(_workloads(client, project).values())
    console = Terminal()
    request = plan["request"]
    if not request:
        missing_images.refuse(plan)
        claims = ", ".join(f"pvc/{claim['name']}" for claim in plan["claims"]) or "no claim"
        notes = "".join(f"; {note}" for note in plan["notes"])
        if damage := plan["point"].get("damage"):
            notes += f"; that point is damaged {damage}"
        _ask(
            f"this stops {members}, and puts their versions and {claims} back to "
            f"{points.title(plan['point'])}{notes}. The present is saved as a restore point",
            yes=yes,
        )
        request = projects.begin_restore(client, plan, console)["request"]
    state = projects.follow_request(
        client, project, request, console, "to follow it, run this again"
    )
    output.write(f"{members} rolled back with their data\n")
    if state["point"]:
        output.write(f"To undo this, run: edgek project restore {project} {state['point']}\n")
    return True


def _point_before_update(client: Client, doc: Doc) -> str:
    """Return the name of the restore point before the workload's last update, or "".

    A restart is no update, although a rollback policy gives it a point too."""
    update = update_of(doc)
    group = update.group if update else None
    is_service = COMPOSE_PROJECT in (doc["metadata"].get("labels") or {})
    if update is None or not (is_service or (group and group.purpose)):
        return ""
    if group and (
        group.phase in (WAITING, FETCHING, STOPPING) or (group.leader and not group.purpose)
    ):
        return ""
    project = doc["metadata"]["namespace"]
    history = projects.history(client, project)
    names = {point["name"] for point in history["items"]}
    if group and group.purpose == UPDATE and group.snapshot in names:
        point = client.get(kinds.find("RestorePoint").path(project, group.snapshot))
        if not _precedes_restart(client, point):
            return group.snapshot
    return history["beforeUpdate"]


def _precedes_restart(client: Client, point: Doc) -> bool:
    """Return whether the point was taken for no new image, and a workload was restarted since."""
    if point["spec"].get("nextImages"):
        return False
    earlier = {v["uid"]: v["template"] for v in point["spec"].get("workloads", ()) if "uid" in v}
    for _, workload in _documents(client, point["metadata"]["namespace"]):
        template = workload["spec"]["template"]
        if _restarted_at(template) != _restarted_at(
            earlier.get(workload["metadata"]["uid"], template)
        ):
            return True
    return False


def _restarted_at(template: Doc) -> str:
    return str(template.get("metadata", {}).get("annotations", {}).get(RESTARTED, ""))


def _documents(client: Client, namespace: str) -> Iterator[tuple[str, Doc]]:
    """Yield the kind and the document of each workload that has revisions."""
    for kind in READERS:
        for doc in client.get(kinds.find(kind).path(namespace))["items"]:
            yield kind, doc


def _workloads(client: Client, namespace: str) -> dict[str, str]:
    """Return KIND/NAME of each workload that has revisions, by its uid."""
    return {
        doc["metadata"]["uid"]: f"{kind.lower()}/{doc['metadata']['name']}"
        for kind, doc in _documents(client, namespace)
    }


def await_own_claims(client: Client, target: Target, namespace: str) -> None:
    """Wait until a workload outside a group runs again, which it does only on its restored data."""

    def runs(doc: Doc | None) -> bool:
        if doc is None:
            raise Failure(f"{target} has been deleted meanwhile")
        status = doc.get("status") or {}
        if status.get("observedGeneration", 0) < doc["metadata"]["generation"]:
            return False
        return READERS[target.kind.name](
            target.name, target.name, doc["spec"], {**status, "conditions": ()}
        )[0]

    if not until(client, target.kind, namespace, target.name, runs, Deadline(WAIT_S)):
        raise Failure(f"{target} is not ready yet", f"see: edgek why {target.at(namespace)}")


def with_data(
    client: Client, target: Target, namespace: str, number: int, group: Group, *, yes: bool
) -> None:
    """Ask the group's leader for the rollback of that attempt, and follow it."""
    path, at = target.kind.path(namespace, target.name), target.at(namespace)
    patch = {"metadata": {"annotations": {RESTORE_DATA: str(number)}}}
    client.patch(f"{path}?dryRun=All", patch)
    names = _workloads(client, namespace)
    members = ", ".join(name for uid, name in names.items() if uid in group.members)
    if group.phase in (FETCHING, STOPPING):
        _ask("this gives up the update; if it has started by then, its writes are rewound", yes=yes)
    else:
        _ask(
            f"this stops {members}, and puts their versions and {_claims(group)} back as they "
            f"were at the snapshot {group.snapshot}. The present data goes to the trash",
            yes=yes,
        )
    client.patch(path, patch)

    def is_done(doc: Doc | None) -> bool:
        update = update_of(doc) if doc else None
        if doc and update and update.number == number:
            if not (why := doc["metadata"]["annotations"].get(UNDO, "").partition(" ")[2]):
                return bool(update.group and update.group.phase == ROLLED_BACK)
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


def _ask(warning: str, *, yes: bool) -> None:
    output.warn(f"{warning}.")
    require_consent(Terminal(), yes=yes)
