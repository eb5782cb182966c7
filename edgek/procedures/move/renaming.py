"""Moves a project on its host without a copy: by a rename, or by taking a renamed folder.

Root renames the folder first, and then the agent learns its path. So if the command is interrupted,
the services stay stopped, and the same command takes the folder where it is.
"""

from __future__ import annotations

import posixpath
from base64 import b64decode
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

from edgek.api.answers.moves import MovePlan
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import moves, projects
from edgek.procedures import local_time
from edgek.procedures.homes import home
from edgek.procedures.move import pausing
from edgek.util.classes import evolve

if TYPE_CHECKING:
    from edgek.api.stored.project_record import ProjectRecord
    from edgek.host.install.project_home import HomeRequest
    from edgek.host.install.project_rename import Look


class Rename(NamedTuple):
    answer: MovePlan
    target: home.HomeHost
    root: home.HomePlan
    request: HomeRequest
    is_found: bool  # The folder is already at its new path.
    lines: list[str]


def plan(client: Client, answer: MovePlan, target: home.HomeHost) -> Rename | str:
    """Plan a move that the agent could make in place, or return why the folder is not renamed.

    Raises Failure, and changes nothing."""
    from edgek.host.install.project_home import HomeRequest
    from edgek.projects.compose.home_files import DOTENV

    old = answer["formerPath"]
    record = projects.recorded_files(client, answer["project"])
    request = HomeRequest(
        answer["path"],
        dict.fromkeys((*record.files, DOTENV), b""),
        [posixpath.relpath(folder, old) for folder in answer["inPlace"]["folders"]],
        former_disk=home.disk_of(client, target.node, old),
        former_path=old,
    )
    look: Look = home.ask(target, "look", request)
    is_found = look["way"] == "take"
    if look["way"] == "copy":
        return look["whyCopied"]
    if not is_found and (user := answer["inPlace"]["otherUser"]):
        return f"{user} also uses it"
    if not is_found and record.trusted_folder() != old:
        return "the last apply was not an administrator's in that folder"
    files = {name: b64decode(text) for name, text in look["files"].items() if text is not None}
    left_out = {name: why for name, why in record.left_out.items() if name not in files}
    record = evolve(record, folder=old, files={**record.files, **files}, left_out=left_out)
    warnings = require_portable(record, look["path"], target if is_found else None)
    request = request._replace(path=look["path"])
    answer = {**answer, "path": look["path"]}
    answer = moves.in_place(client, answer, dry_run=True)
    root = _plan_home(client, target, record, look, files)
    if is_found:
        _require_data(answer, root, request)
    lines = [*_lines(answer, root, request, look), *warnings]
    return Rename(answer, target, root, request, is_found, lines)


def require_portable(
    record: ProjectRecord, new: str, moved_on: home.HomeHost | None = None
) -> list[str]:
    """Raise Failure unless the project's files mean the same data once its folder is at `new`.

    If a person has moved the folder already, on the host `moved_on`, no apply can complete the
    record. So if the mounts are unknown, return a warning."""
    from edgek.procedures.homes import portability

    def has_files(path: str) -> bool:
        return bool(moved_on and home.examine(moved_on, [path])[path]["changedAt"])

    for obstacle in portability.obstacles(record, {record.folder: new}, has_files):
        if moved_on and not obstacle.is_certain:
            return [obstacle.warning(record.project)]
        again = "run this again" if moved_on else "run `edgek compose up -d` and then this again"
        raise Failure(f"nothing was changed: {obstacle.problem}", f"{obstacle.remedy}, and {again}")
    return []


def _plan_home(
    client: Client,
    target: home.HomeHost,
    record: ProjectRecord,
    look: Look,
    files: Mapping[str, bytes],
) -> home.HomePlan:
    """Plan the grants. The only file to write is an env file that must keep the project's name."""
    record = evolve(record, left_out={}, variables={})
    root = home.plan(target, record, look["path"], home.objects(client, record.project))
    changed = {n: text for n, text in root.request.files.items() if text != record.files.get(n)}
    for name in changed.keys() & look["files"].keys() - files.keys():
        raise Failure(
            f"nothing was changed: {name} needs a setting, but is not an ordinary file",
            "put a copy in place of that link, and run this again",
        )
    root.found["files"] = {name: "differs" if name in files else "new" for name in changed}
    return root._replace(request=root.request._replace(files=changed))


def _require_data(answer: MovePlan, root: home.HomePlan, request: HomeRequest) -> None:
    """Raise Failure unless the folder that was found can be the one that had the data."""
    for name in request.data:
        path = posixpath.normpath(posixpath.join(root.path, name))
        if root.found["leadsTo"][path] != path:
            hint = "put the folder itself in place of that link"
            raise Failure(f"nothing was changed: {path} leads through a symbolic link", hint)
    empty = {name for name in request.data if root.found["changedAt"][name] is None}
    filled = {posixpath.relpath(it, request.former_path) for it in answer["inPlace"]["withFiles"]}
    if lacking := sorted(empty if empty == set(request.data) else empty & filled):
        raise Failure(
            f"nothing was changed: {root.path} has no files in {', '.join(lacking)}",
            f"name the folder that has the data, or put that back at {answer['formerPath']}",
        )


def _lines(
    answer: MovePlan, root: home.HomePlan, request: HomeRequest, look: Look
) -> Iterator[str]:
    project, node, old = answer["project"], answer["node"], answer["formerPath"]
    if look["way"] == "take":
        yield f"{project} is no longer in {old} on {node}. This takes {root.path} as it is:"
        for name in request.data:
            at = root.found["changedAt"][name]
            state = "has no files" if at is None else f"was last written {local_time.show(at)}"
            yield f"  {name} {state}"
        if saved_at := answer["inPlace"]["savedAt"]:
            saved = local_time.show(saved_at)
            yield f"The last restore point or replica of the old folder is of {saved}."
        if answer["hasReplicas"]:
            yield "In case this is an older copy, the trash keeps the present replica."
            yield "`edgek volume trash` names the command that lets it go."
    else:
        yield f"This renames {old} on {node} to {root.path}, with all its files."
    yield "Nothing is copied, and the restore points are kept. Running services are restarted."
    for name in root.request.files:
        yield f"{name} gains the settings with which the folder still means the project {project}."
    for folder in look["oldGrants"]:
        disarms = ", which removes the setuid bits of its files" if look["way"] == "rename" else ""
        yield f"The grant of {folder} is revoked{disarms}."
    yield from home.grant_lines(root.found, root.root_commands)


def run(client: Client, rename: Rename) -> list[str]:
    """Carry out the plan, and return the notes for the result. Raises Failure."""
    with pausing.stopped(client, rename.answer["project"]) as stay_stopped:
        moves.in_place(client, rename.answer, dry_run=True)  # The question may have waited long.
        step = "release" if rename.is_found else "rename"
        notes: list[str] = home.ask(rename.target, step, rename.request)["notes"]
        try:
            notes += home.prepare(rename.target, rename.root, client)
            moves.in_place(client, rename.answer, is_found=rename.is_found)
        except Failure as failure:
            state = f"the folder is now {rename.root.path}, and the services are stopped"
            hint = "correct that, run this again, and then run `edgek compose up -d` there"
            raise pausing.LeftStopped(f"{failure.message}; {state}", hint) from failure
    if stay_stopped:  # An interrupted move leaves all of them so.
        names = ", ".join(stay_stopped)
        notes.append(
            f"These services are stopped: {names}. To start them, run: {rename.root.command}"
        )
    return notes
