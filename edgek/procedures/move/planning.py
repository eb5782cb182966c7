"""Plans a project's new home: what the agents move, and what root prepares for that."""

from __future__ import annotations

import posixpath
import shlex
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from edgek.api.answers.moves import Destination, MovePlan
from edgek.api.document import Doc, annotations_of
from edgek.api.grant import Grant
from edgek.client import kinds
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import moves, projects, volume_moves
from edgek.host.mounts.folders import Folders
from edgek.procedures.homes import home
from edgek.procedures.move import renaming, report
from edgek.util.classes import evolve


class MoveOptions(NamedTuple):
    project: str
    node: str  # With a path, "" is the host that has the project.
    path: str = ""  # Without one, the project keeps its path.
    login: str = ""  # [USER@]HOST for SSH, if the node's name and address do not serve
    bandwidth: str = ""


class ProjectMovePlan(NamedTuple):
    """What `running.run` will do. If it `is_new`, a person must have agreed to its `lines`."""

    answer: MovePlan
    bandwidth: str
    target: home.HomeHost | None = None
    root: home.HomePlan | None = None  # what root prepares on the target
    notes: tuple[str, ...] = ()  # those of the lines that the result repeats
    rename: renaming.Rename | None = None  # if nothing is copied
    why_copied: str = ""  # although the project stays on its host
    only_files: bool = False  # The data is there, and the folder gets the project's files.

    @property
    def is_new(self) -> bool:
        return self.answer["state"] == "New" or self.only_files

    def lines(self) -> list[str]:
        if self.rename:
            return self.rename.lines
        root_lines = [*self.root.lines] if self.root else []
        if self.why_copied:
            root_lines.insert(0, f"It is copied and not renamed, because {self.why_copied}.")
        return [*report.plan_lines(self.answer), *root_lines, *self.notes]

    def document(self) -> report.PlanDocument:
        return {**self.answer, "home": self.root.document() if self.root else None}


def plan(
    stack: ExitStack, client: Client, options: MoveOptions, console: Console
) -> ProjectMovePlan:
    """Plan the move. If that makes a folder, log in to its node until `stack` ends.

    Raises Failure, and changes nothing."""
    if options.path:
        path = posixpath.normpath(f"/{options.path.lstrip('/')}")
        to = Destination(project=options.project, node=options.node, path=path)
        outline = moves.outline(client, to)
        options = options._replace(node=outline["node"], path=path)
        why_copied = ""
        target = None
        if "inPlace" in outline:
            target = home.reach(stack, client, console, options.node, options.login)
            rename = renaming.plan(client, outline, target)
            if not isinstance(rename, str):
                return ProjectMovePlan(rename.answer, "", target, rename.root, rename=rename)
            why_copied = rename
        _require_portable(client, outline)
        if target:
            planned = plan_on(client, options, target)._replace(why_copied=why_copied)
            return with_dropped_metadata(client, planned)
    planned = plan_on(client, options, None)
    if planned.answer["path"] and planned.is_new:
        target = home.reach(stack, client, console, options.node, options.login)
        planned = plan_on(client, options, target)
    elif planned.answer["state"] == "Done" and _has_held_replicas(client, planned.answer):
        return _with_missing_files(stack, client, planned, options.login, console)
    return with_dropped_metadata(client, planned)


def _has_held_replicas(client: Client, answer: MovePlan) -> bool:
    """Return whether a failover may have filled the project's folders without any person."""
    node = client.get(kinds.find("Node").path("", answer["node"]))
    grants = (Grant(**grant) for grant in node.get("status", {}).get("grants", ()))
    granted = Folders(grants).holding(Path(answer["path"]))
    return granted is not None and granted.has_replicas


def _with_missing_files(
    stack: ExitStack, client: Client, done: ProjectMovePlan, login: str, console: Console
) -> ProjectMovePlan:
    """Return the plan that writes the recorded files, if the project's folder has none of them."""
    answer = done.answer
    target = home.reach(stack, client, console, answer["node"], login)
    record = projects.recorded_files(client, answer["project"])
    root = home.plan_from(client, answer["node"], target, record, answer["folders"], answer["path"])
    if set(root.found["files"].values()) != {"new"}:
        return done
    return done._replace(target=target, root=root, only_files=True)


def with_dropped_metadata(client: Client, planned: ProjectMovePlan) -> ProjectMovePlan:
    """Return the plan with a note for each claim whose files have metadata that cannot move."""
    project = planned.answer["project"]
    notes = list(planned.notes)
    for claim in planned.answer["claims"] if planned.is_new else ():
        notes += volume_moves.dropped_lines(client, project, claim["node"], claim["name"])
    return planned._replace(notes=tuple(notes))


def _require_portable(client: Client, outline: MovePlan) -> None:
    """Raise Failure unless the files that a copied project gets mean its data at the new path."""
    old, new = outline["formerPath"], outline["path"]
    if outline["state"] == "New" and old not in ("", new):
        record = projects.recorded_files(client, outline["project"])
        renaming.require_portable(evolve(record, folder=old), new)


def plan_on(client: Client, options: MoveOptions, target: home.HomeHost | None) -> ProjectMovePlan:
    """Plan the move to a node that has been reached. Raises Failure, and changes nothing.

    Without a `target`, the caller sees to the folder, its files and its grants."""
    to = Destination(project=options.project, node=options.node, path=options.path)
    answer = moves.plan(client, to, bandwidth=options.bandwidth)
    if target is None or not answer["path"] or answer["state"] == "UnderWay":
        return ProjectMovePlan(answer, options.bandwidth, target)
    root = _plan_home(client, answer, target)
    answer = moves.plan(client, {**to, "path": root.path}, granted=not root.found["folderGrants"])
    _refuse_links(answer, root)
    _refuse_other_files(answer, root)
    notes = tuple(_link_notes(answer, home.objects(client, options.project)))
    return ProjectMovePlan(answer, options.bandwidth, target, root, notes)


def room_needed(answer: MovePlan) -> int:
    """Return the bytes that the new home needs. For a moment it has each folder twice: as that
    arrives, and in its place."""
    inside = (c for c in answer["claims"] if _is_in(c["folder"], answer["path"]))
    return 2 * sum(claim["sizeBytes"] for claim in inside)


def _plan_home(client: Client, answer: MovePlan, target: home.HomeHost) -> home.HomePlan:
    former = next(iter(answer["formerNodes"]), answer["node"])
    path, former_path = PurePosixPath(answer["path"]), PurePosixPath(answer["formerPath"])
    if str(path) in answer["folders"] and path.name != former_path.name:
        raise Failure(
            f"a service mounts all of {former_path}, so the folder must keep its name",
            f"write {answer['node']}:{path.parent / former_path.name}",
        )
    record = evolve(projects.recorded_files(client, answer["project"]), folder=answer["formerPath"])
    folders, needs_bytes = answer["folders"], room_needed(answer)
    return home.plan_from(client, former, target, record, folders, answer["path"], needs_bytes)


def _is_in(path: str, top: str) -> bool:
    return bool(path) and PurePosixPath(path).is_relative_to(top)


def _refuse_links(answer: MovePlan, root: home.HomePlan) -> None:
    """Raise Failure if data would go through a symbolic link, which a claim's folder never has."""
    for folder in (claim["folder"] for claim in answer["claims"]):
        real = root.found["leadsTo"].get(folder, folder)
        if real != folder:
            raise Failure(
                f"nothing was changed: {folder} on {answer['node']} leads to {real}, and data is "
                "not moved through a symbolic link",
                "remove that link, or name a path on the disk that is to have the data",
            )


def _link_notes(answer: MovePlan, docs: list[Doc]) -> Iterator[str]:
    """Name the links through which the Compose file reaches its data, since they stay behind."""
    from edgek.projects.compose.host import SOURCE

    former = answer["formerPath"]
    for doc in docs:
        folder = home.data_path(doc)
        source = annotations_of(doc).get(SOURCE, "")
        if not folder or source.split("/")[0] in ("", ".", ".."):
            continue
        if folder != posixpath.join(former, source):
            real = home.relocated(folder, former, answer["path"])
            command = shlex.join(("ln", "-sT", real, posixpath.join(answer["path"], source)))
            if "/" in source:
                above = posixpath.join(answer["path"], posixpath.dirname(source))
                command = f"mkdir -p {shlex.quote(above)} && {command}"
            yield (
                f"./{source} reaches its data through a link, which does not move. Before the "
                f"next `edgek compose up` on {answer['node']}, run there: {command}"
            )


def _refuse_other_files(answer: MovePlan, root: home.HomePlan) -> None:
    """Raise Failure if data would go into a folder with files that were never the claim's."""
    for claim in answer["claims"]:
        if claim["folder"] in root.changed_at() and not claim["returns"]:
            raise Failure(
                f"nothing was changed: {claim['folder']} on {answer['node']} holds other files",
                "edgek copies the present data itself, so move them away, or name another path",
            )
