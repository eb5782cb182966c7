"""Finds what a removed project has left that is newer than its backup."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import NamedTuple

from edgek.api.answers.projects import BringBackPlan
from edgek.api.stored.project_record import ProjectRecord
from edgek.client import following, kinds, volumes
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.procedures import chooser, local_time
from edgek.procedures.homes import home

BINDING_S = 30.0
VERSIONS = "With either copy, the project gets the backup's versions."


class Trashed(NamedTuple):
    claim: str
    id: str  # as `edgek volume recover` lists it
    node: str
    time: str


def in_trash(client: Client, plan: BringBackPlan) -> Iterator[Trashed]:
    """Yield each claim's best entry in the trash, if that is newer. Raises Failure."""
    for claim in plan["claims"]:
        best = _best_entry(client, plan["project"], claim["name"])
        if best and best.time > plan["point"]["takenAt"]:
            yield best


def _best_entry(client: Client, project: str, claim: str) -> Trashed | None:
    place = volumes.Place("claim", project, claim, "")
    for item in client.get(volumes.url("recover", place, backups="false"))["items"]:
        if item["kind"] == "trash" and item["reachable"] and not item["problem"]:
            return Trashed(claim, item["id"], item["node"], item["time"] or "")
    return None


def offer(plan: BringBackPlan, found: Sequence[Trashed], asker: chooser.Asker) -> bool:
    """Return whether a person wants these entries in place of the backup's data."""
    project, claims = plan["project"], [each.claim for each in found]
    steps = [f"edgek volume recover {project}/{each.claim} --from {each.id}" for each in found]
    if any(each.node != plan["node"] for each in found):
        steps.append(f"edgek project move {project} {plan['node']} --yes")
    time = max(each.time for each in found)
    trash = chooser.Copy(name="the trash", store="", takenAt=time, claims=claims, sizeBytes=None)
    why = f"The trash has newer data of {', '.join(claims)}, for a day after the removal."
    asker = asker._replace(command=f"run afterwards: {' && '.join(steps)}")
    return asker.offer(project, plan["point"], trash, f"{why} {VERSIONS}") is trash


def recover(client: Client, project: str, found: Sequence[Trashed]) -> None:
    """Give the restored claims the data of these entries. Raises Failure."""
    for each in found:
        place = volumes.Place("claim", project, each.claim, "")
        path = volumes.url("recover", place, **{"from": each.id}, node=each.node)
        try:
            list(volumes.records("POST", path, lambda *_: None))
        except Failure as failure:
            hint = f"`edgek volume recover {project}/{each.claim}` lists its copies"
            message = f"the claim {each.claim} may still have the backup's data: {failure.message}"
            raise Failure(message, hint) from None


def offer_folders(
    plan: BringBackPlan,
    record: ProjectRecord,
    target: home.Target,
    root: home.Plan,
    asker: chooser.Asker,
) -> bool:
    """Return whether a person wants to go on from the folders, if those are newer. With edited
    Compose files they may be of newer versions too, which only `compose up` would run."""
    changed, point = root.changed_at(), plan["point"]
    if not asker.asks() or max(changed.values()) <= chooser.time_of(point):
        return False
    states = home.ask(target, "survey", root.request._replace(files=record.files))["files"]
    if "differs" in states.values():
        return False
    sizes = [found["foundBytes"] for found in home.examine(target, list(changed)).values()]
    size = None if None in sizes else sum(filter(None, sizes))
    time = datetime.fromtimestamp(max(changed.values()), UTC).isoformat()
    folder = chooser.Copy(name="the folder", store="", takenAt=time, claims=[], sizeBytes=size)
    why = f"{root.path} still has newer data, which you must move away to take the backup."
    return asker.offer(plan["project"], point, folder, f"{why} {VERSIONS}") is folder


def await_folders(client: Client, plan: BringBackPlan) -> None:
    """Wait a while for each intact claim, since it gets its folder only with its first pod."""
    for name in plan["intactClaims"]:
        path = kinds.find("PersistentVolumeClaim").path(plan["project"], name)
        for claim in following.poll(partial(client.get, path), Deadline(BINDING_S)):
            if claim["spec"].get("volumeName"):
                break


def folder_in_the_way(client: Client, plan: BringBackPlan, root: home.Plan) -> Failure:
    """Return the refusal to restore over a folder, with the command that goes on from its files."""
    project, point, changed = plan["project"], plan["point"], root.changed_at()
    path = max(changed, key=lambda each: changed[each])
    message = f"nothing was changed: {path} still holds files"
    away = "move it away, or name another folder with --to"
    if changed[path] <= chooser.time_of(point):
        keep = f"run `{root.command}` and repeat this, which then saves those files as a point"
        return Failure(message, f"{away}; or {keep}")
    before, after = [], []
    for name in (claim["name"] for claim in plan["claims"] if not claim["folder"]):
        if _best_entry(client, project, name):
            before.append(f"edgek volume undelete {name} -n {project}")
        else:
            after.append(f"edgek volume recover {project}/{name} --from {point['name']}")
    written = local_time.show(changed[path])
    command = " && ".join([*before, root.command, *after])
    hint = f"to lose what was written since the backup, {away}; to go on from them, run: {command}"
    return Failure(f"{message}, which are of {written} and newer than the backup", hint)
