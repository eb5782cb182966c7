"""Finds what a removed project has left that is newer than its backup."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple

from edgek.api.answers.projects import BringBackPlan
from edgek.api.copies import TRASH, from_answer
from edgek.api.stored.project_record import ProjectRecord
from edgek.client import following, kinds
from edgek.client.console import Choice, Console, Question
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import volumes
from edgek.client.watching import Deadline
from edgek.procedures import chooser, local_time
from edgek.procedures.homes import home
from edgek.procedures.restore.options import RestoreOptions
from edgek.util.humanize import binary_size

BINDING_S = 30.0
KEEP = "keep"  # a value of --surviving
_AWAY = "move it away, or name another folder with --to"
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
    place = volumes.FilesAddress("claim", project, claim, "")
    for item in volumes.catalogue(client, place, with_backups=False)["items"]:
        if item["kind"] == TRASH and from_answer(item).is_usable():
            return Trashed(claim, item["id"], item["node"], item["time"] or "")
    return None


def wants_trash(
    plan: BringBackPlan, found: Sequence[Trashed], options: RestoreOptions, console: Console
) -> bool:
    """Return whether these entries take the place of the backup's data. Raises Undecided."""
    if options.surviving:
        return options.surviving == KEEP
    claims, point = ", ".join(each.claim for each in found), plan["point"]
    time = local_time.show(max(each.time for each in found))
    backup = Choice(
        "1",
        f"take the backup, {chooser.described(point)}",
        options.with_point(point["name"], "--surviving", "replace"),
    )
    trash = Choice("2", f"take the newer data of {time} from the trash", _keeping(plan, options))
    why = f"The trash has newer data of {claims} than the backup, for a day after the removal."
    return options.decide(console, Question([why, VERSIONS], [backup, trash])) is trash


def _keeping(plan: BringBackPlan, options: RestoreOptions) -> str:
    return options.with_point(plan["point"]["name"], "--surviving", KEEP)


def recover(project: str, found: Sequence[Trashed]) -> None:
    """Give the restored claims the data of these entries. Raises Failure."""
    for each in found:
        place = volumes.FilesAddress("claim", project, each.claim, "")
        path = volumes.url("recover", place, **{"from": each.id}, node=each.node)
        try:
            list(volumes.records("POST", path, lambda *_: None))
        except Failure as failure:
            hint = f"`edgek volume recover {project}/{each.claim}` lists its copies"
            message = f"the claim {each.claim} may still have the backup's data: {failure.message}"
            raise Failure(message, hint) from None


def require_folders(
    client: Client,
    plan: BringBackPlan,
    record: ProjectRecord,
    target: home.HomeHost,
    root: home.HomePlan,
    options: RestoreOptions,
    console: Console,
) -> None:
    """Raise Failure unless the project goes on from the folders that still hold files, which must
    be newer. With edited Compose files they may be of newer versions too, which only `compose up`
    would run."""
    changed, point = root.changed_at(), plan["point"]
    is_newer = max(changed.values()) > chooser.time_of(point)
    if options.to or options.surviving == "replace" or not is_newer:
        raise _folder_in_the_way(client, plan, root)
    states = home.ask(target, "survey", root.request._replace(files=record.files))["files"]
    if "differs" in states.values():
        raise _folder_in_the_way(client, plan, root)
    if options.surviving == KEEP:
        return
    sizes = [found["foundBytes"] for found in home.examine(target, list(changed)).values()]
    size = "" if None in sizes else f" ({binary_size(sum(filter(None, sizes)))})"
    written = local_time.show(max(changed.values()))
    why = f"{root.path} still holds files that are newer than {chooser.described(point)}."
    keep = Choice("1", f"go on from its files of {written}{size}", _keeping(plan, options))
    otherwise = f"to take the backup, {_AWAY}"
    options.decide(console, Question([why, VERSIONS], [keep], otherwise))


def await_folders(client: Client, plan: BringBackPlan) -> None:
    """Wait a while for each intact claim, since it gets its folder only with its first pod."""
    for name in plan["intactClaims"]:
        path = kinds.find("PersistentVolumeClaim").path(plan["project"], name)
        for claim in following.poll(partial(client.get, path), Deadline(BINDING_S)):
            if claim["spec"].get("volumeName"):
                break


def _folder_in_the_way(client: Client, plan: BringBackPlan, root: home.HomePlan) -> Failure:
    """Return the refusal to restore over a folder, with the command that goes on from its files."""
    project, point, changed = plan["project"], plan["point"], root.changed_at()
    path = max(changed, key=lambda each: changed[each])
    message = f"nothing was changed: {path} still holds files"
    if changed[path] <= chooser.time_of(point):
        keep = f"run `{root.command}` and repeat this, which then saves those files as a point"
        return Failure(message, f"{_AWAY}; or {keep}")
    before, after = [], []
    for name in (claim["name"] for claim in plan["claims"] if not claim["folder"]):
        if _best_entry(client, project, name):
            before.append(f"edgek volume undelete {name} -n {project}")
        else:
            after.append(f"edgek volume recover {project}/{name} --from {point['name']}")
    written = local_time.show(changed[path])
    command = " && ".join([*before, root.command, *after])
    hint = f"to lose what was written since the backup, {_AWAY}; to go on from them, run: {command}"
    return Failure(f"{message}, which are of {written} and newer than the backup", hint)
