"""The sentences in which `edgek project move` gives its plan and its result."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from edgek.api.answers.moves import MovedClaim, MovePlan, OldFolder, StayingPlace
from edgek.api.answers.projects import Unready
from edgek.api.document import Doc
from edgek.api.grant import host_command
from edgek.client.failure import one_line
from edgek.procedures import addresses
from edgek.procedures.points import workload_title
from edgek.util.humanize import binary_size


class PlanDocument(MovePlan):
    home: Doc | None  # what root prepares


class MoveResult(PlanDocument):
    notes: list[str]
    oldFolders: list[OldFolder]
    unready: list[Unready]


def is_left_waiting(plan: MovePlan, service: Unready) -> bool:
    """Return whether the plan has said that a service would wait for a place that stays."""
    name = service["workload"].partition("/")[2]
    return any(name in place["workloads"] for place in plan["staying"])


def plan_lines(plan: MovePlan) -> Iterator[str]:
    """Say what moves and what stays, from the agent's plan."""
    project = plan["project"]
    node = plan["node"]
    if plan["state"] == "UnderWay":
        yield f"The move of {project} to {_home(plan)} is already under way."
    if plan["state"] != "New":
        return
    yield f"This moves {project} to {_home(plan)}:"
    yield from (f"  {_claim_line(claim)}" for claim in plan["claims"])
    if plan["claims"]:
        yield "The data is copied while the services run. They stop only for the last changes."
    else:
        yield "  no data has to be copied"
    for claim in (claim for claim in plan["claims"] if claim["returns"]):
        yield f"What {claim['folder']} on {node} holds from before goes to the trash."
        if claim["hasLostWrites"]:
            yield "  Only it has the writes that `edgek status` reports as lost."
            yield "  The trash keeps it until you dismiss that loss, and then a day at most."
        else:
            yield "  The trash is emptied after a day, also of any lost writes that only it has."
    yield from (_staying_line(place, node) for place in plan["staying"])
    yield from addresses.change_lines(plan["addresses"], is_done=False)
    if count := len(plan["pointsLeft"]):
        points = "Its restore point stays" if count == 1 else f"Its {count} restore points stay"
        yield f"{points} on {_source(plan)}. To restore from there, move the project back first."
    if plan["hasReplicas"]:
        yield f"Its replicas go on, towards another host than {node}."
    if plan["formerPath"] and not _returns_to_its_folder(plan):
        former = next(iter(plan["formerNodes"]), _source(plan))
        yield f"The old folder {plan['formerPath']} on {former} is kept."
        yield "Of its other files, only those of the last apply follow, as they were then."


def _returns_to_its_folder(plan: MovePlan) -> bool:
    """Return whether the data goes from ordinary volumes back into the project's own folder."""
    returns = any(claim["returns"] for claim in plan["claims"])
    leaves_a_folder = any(claim["oldFolder"] for claim in plan["claims"])
    return returns and not leaves_a_folder and plan["path"] == plan["formerPath"]


def _home(plan: MovePlan) -> str:
    return f"{plan['path']} on {plan['node']}" if plan["path"] else plan["node"]


def _source(plan: MovePlan) -> str:
    nodes = (*(claim["node"] for claim in plan["claims"]), *plan["formerNodes"], plan["node"])
    return nodes[0]


def _claim_line(claim: MovedClaim) -> str:
    what = claim["oldFolder"] or f"volume {claim['name']}"
    line = f"{what} on {claim['node']} ({binary_size(claim['sizeBytes'])})"
    if claim["folder"]:
        return f"{line} -> {claim['folder']}"
    return f"{line}, which becomes an ordinary volume" if claim["oldFolder"] else line


def _staying_line(place: StayingPlace, node: str) -> str:
    users = ", ".join(place["workloads"])
    name = place["name"]
    if place["kind"] == "device":
        return f"The device {name} cannot follow: {users} will wait until {node} has it."
    if place["kind"] == "path":
        wait = f"{users} will wait until {place['newPath']} on {node} has files"
        return f"The host path {name} cannot follow: {wait}."
    line = f"The volume {name} cannot follow, because {place['why']}."
    return f"{line} {users} will stay with it, or wait if other data has moved." if users else line


def waiting_line(project: str, service: Unready) -> str:
    """Name a service that is not ready after the move, with the reason if it is failing."""
    line = f"{project}: waiting for {workload_title(service)}"
    return f"{line}: {one_line(service['reason'])}" if service["failing"] else line


def result_lines(result: MoveResult) -> Iterator[str]:
    """Say where the project is now, and what is left of its old home."""
    yield from arrival_lines(result)
    # The usual command goes without saying, but one with flags does not.
    if result["home"] and result["home"]["needsFlags"]:
        yield f"To change it, edit it there and run: {result['home']['command']}"
    yield from old_home_lines(result["oldFolders"])


def arrival_lines(result: MoveResult) -> Iterator[str]:
    project = result["project"]
    yield f"{project} is {'already' if result['state'] == 'Done' else 'now'} at {_home(result)}."
    yield from result["notes"]
    yield from addresses.change_lines(result.get("addresses", ()), is_done=True)
    for service in result["unready"]:
        name = service.get("service") or service["workload"].partition("/")[2]
        if is_left_waiting(result, service):
            yield f"{name} is not running yet, and `edgek status` says what it waits for."


def old_home_lines(folders: list[OldFolder]) -> Iterator[str]:
    """Name only the data folders for removal, because the folder around them may hold anything."""
    for node in sorted({old["node"] for old in folders}):
        there = [old for old in folders if old["node"] == node]
        yield f"The old data on {node} is kept, and nothing uses it. To remove it, run there:"
        # A grant that is in use cannot be revoked, and then nothing may be removed.
        grants = sorted({old["grant"] for old in there} - {""})
        steps = [host_command("revoke", "folder", grant) for grant in grants]
        steps.append(f"sudo rm -r {shlex.join(sorted(old['path'] for old in there))}")
        yield f"  {' && '.join(steps)}"
