"""`edgek project move`: plans a project's new home, prepares it, and follows the agents' move."""

from __future__ import annotations

import posixpath
import shlex
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, NamedTuple

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.cli.output import reports as cluster
from edgek.cli.output.live import Live
from edgek.cli.projects import agent, common, naming
from edgek.client.failure import INTERRUPTED, Failure, one_line
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.procedures.homes import home
from edgek.procedures.move import report
from edgek.util.classes import evolve

if TYPE_CHECKING:
    from edgek.api.stored.project_record import ProjectRecord

FAILING_S = 120.0  # A service may fail for a while, until the database beside it has started.
ARRIVAL_S = 15.0  # for this agent to hear all of a switch
DONE, UNDER_WAY = "Done", "UnderWay"  # values of a plan's `state`


class Plan(NamedTuple):
    """What `carry_out` will do. A person must have seen `lines`."""

    answer: Doc  # the agent's plan
    target: home.Target | None
    root: home.Plan | None  # what root prepares on the target
    lines: list[str]
    notes: tuple[str, ...] = ()  # those of the lines that the result repeats

    def document(self) -> Doc:
        return {**self.answer, "home": self.root.document() if self.root else None}


@click.command(
    epilog=options.examples("""
edgek project move blog attic                   to the same path on attic
edgek project move blog pi@attic:/mnt/ssd/blog  with your login there, to another path
edgek project move blog cellar:/mnt/ssd/blog    to another disk of the host that has it
edgek project move blog --cancel
""")
)
@click.argument(
    "words",
    metavar="[PROJECT] [USER@]NODE[:PATH]",
    nargs=-1,
    shell_complete=naming.complete_projects,
)
@click.option(
    "--bandwidth", metavar="RATE", default="", help="Copy at most so many bytes a second, as 10Mi."
)
@click.option("--cancel", is_flag=True, help="End the move, and keep the project where it is.")
@click.option(
    "--ssh",
    "login",
    default="",
    metavar="[USER@]HOST",
    help="How you log in to that node. The default is its name, and then its address.",
)
@naming.namespace_option
@common.yes_option
@common.dry_run_option
@options.timeout_option("0")
@cluster.form_option
def move(
    *,
    words: tuple[str, ...],
    bandwidth: str,
    cancel: bool,
    login: str,
    namespace: str | None,
    yes: bool,
    dry_run: bool,
    timeout_s: float,
    form: str,
) -> None:
    """Move a project to another host, disk or path.

    The data is copied while the services run, and they stop only for the rest. The old folder is
    kept. The agents go on if this command is interrupted; run it again to follow them.
    """
    names = words if cancel else words[:-1]
    if len(names) > 1 or not (words or cancel):
        raise click.UsageError("expected [PROJECT] NODE[:PATH], or [PROJECT] --cancel")
    client = Client()
    project = naming.project(client, names[0] if names else None, namespace)
    if cancel:
        _cancel(client, project, form, dry_run=dry_run)
        return
    user, node, path = _place(words[-1])
    with ExitStack() as stack:
        planned = plan(client, project, node, path, bandwidth=bandwidth)
        if planned.answer["path"] and planned.answer["state"] not in (DONE, UNDER_WAY):
            target = home.reach(
                stack, client, Terminal(), node, login or (user and f"{user}@{node}")
            )
            planned = plan(client, project, node, path, target)
        common.say(planned.lines, form)
        if dry_run:
            common.say(["Nothing was changed (dry run)."], form)
            if form != "text":
                cluster.show(planned.document(), form)
            return
        if planned.answer["state"] not in (DONE, UNDER_WAY):
            common.confirm(yes=yes)
        deadline = Deadline(timeout_s)
        result = carry_out(client, planned, deadline, bandwidth=bandwidth)
    if form == "text":
        common.say(report.result_lines(result))
    else:
        cluster.show(result, form)
    require_ready(result)


def _place(word: str) -> tuple[str, str, str]:
    """Split [USER@]NODE[:PATH]. Raises Failure."""
    host, colon, path = word.partition(":")
    user, _, node = host.rpartition("@")
    if not node or "/" in host or (colon and not path.startswith("/")):
        hint = "write the node and an absolute path, as in attic:/mnt/ssd/blog"
        raise Failure(f"{word!r} is not [USER@]NODE[:PATH]", hint)
    return user, node, posixpath.normpath(f"/{path.lstrip('/')}") if path else ""


def plan(
    client: Client,
    project: str,
    node: str,
    path: str = "",
    target: home.Target | None = None,
    *,
    bandwidth: str = "",
) -> Plan:
    """Plan that the project's home becomes that path of the node. Raises Failure, and changes
    nothing. Without a `target`, the caller sees to the folder, its files and its grants."""
    query = {"node": node, "bandwidth": bandwidth, "dryRun": "All"}
    answer = agent.call(client, "POST", project, "move", path=path, **query)
    root = None
    notes: tuple[str, ...] = ()
    if target is not None and answer["path"] and answer["state"] != UNDER_WAY:
        docs = home.objects(client, project)
        root = _plan_home(client, answer, target, docs)
        granted = "" if root.found["folderGrants"] else "true"
        answer = agent.call(
            client, "POST", project, "move", path=root.path, granted=granted, **query
        )
        _refuse_links(answer, root)
        _refuse_other_files(answer, root)
        notes = tuple(_link_notes(answer, docs))
    lines = [*report.plan_lines(answer), *(root.lines if root else ()), *notes]
    return Plan(answer, target, root, lines, notes)


def room_needed(answer: Doc) -> int:
    """Return the bytes that the new home needs. For a moment it has each folder twice: as that
    arrives, and in its place."""
    inside = (c for c in answer["claims"] if _is_in(c["folder"], answer["path"]))
    return 2 * sum(int(claim["sizeBytes"]) for claim in inside)


def _plan_home(client: Client, answer: Doc, target: home.Target, docs: list[Doc]) -> home.Plan:
    former = next(iter(answer["formerNodes"]), answer["node"])
    path, former_path = PurePosixPath(answer["path"]), PurePosixPath(answer["formerPath"])
    if str(path) in answer["folders"] and path.name != former_path.name:
        raise Failure(
            f"a service mounts all of {former_path}, so the folder must keep its name",
            f"write {answer['node']}:{path.parent / former_path.name}",
        )

    def is_written(name: str, _state: str) -> bool:
        """Return whether root writes a recorded file. A claim may bring its present version."""
        return not any(_is_in(str(path / name), top) for top in answer["folders"])

    return home.plan(
        target,
        evolve(recorded_files(client, answer["project"]), folder=answer["formerPath"]),
        answer["path"],
        docs,
        needs_bytes=room_needed(answer),
        former_disk=home.disk_of(client, former, answer["formerPath"]),
        writes=is_written,
    )


def recorded_files(client: Client, project: str) -> ProjectRecord:
    """Return the record of the project's last apply, or else one without a folder and files."""
    from edgek.api.stored import project_record

    key = project_record.key_of(project)
    try:
        secret = client.get(f"/api/v1/namespaces/{key.namespace}/secrets/{key.name}")
    except Failure as failure:
        if failure.reason != "NotFound":
            raise
    else:
        if project_record.MARK in secret["metadata"].get("annotations", {}):
            with suppress(ValueError):
                return project_record.decode(secret.get("data"))
    return project_record.ProjectRecord(project, "", {}, {}, (), {}, {}, by_administrator=True)


def _is_in(path: str, top: str) -> bool:
    return bool(path) and PurePosixPath(path).is_relative_to(top)


def _refuse_links(answer: Doc, root: home.Plan) -> None:
    """Raise Failure if data would go through a symbolic link, which a claim's folder never has."""
    for folder in (claim["folder"] for claim in answer["claims"]):
        real = root.found.get("leadsTo", {}).get(folder, folder)  # An older host does not say.
        if real != folder:
            raise Failure(
                f"nothing was changed: {folder} on {answer['node']} leads to {real}, and data is "
                "not moved through a symbolic link",
                "remove that link, or name a path on the disk that is to have the data",
            )


def _link_notes(answer: Doc, docs: list[Doc]) -> Iterator[str]:
    """Name the links through which the Compose file reaches its data, since they stay behind."""
    from edgek.api.kinds.persistentvolume import ONLY
    from edgek.api.kinds.persistentvolumeclaim import FOLDER
    from edgek.projects.compose.host import SOURCE

    former = answer["formerPath"]
    for marks in (doc["metadata"].get("annotations") or {} for doc in docs):
        source = marks.get(SOURCE, "")
        if FOLDER not in marks or source.split("/")[0] in ("", ".", ".."):
            continue
        folder = posixpath.normpath(posixpath.join(marks[FOLDER], marks.get(ONLY, "")))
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


def _refuse_other_files(answer: Doc, root: home.Plan) -> None:
    """Raise Failure if data would go into a folder with files that were never the claim's."""
    for claim in answer["claims"]:
        if claim["folder"] in root.changed_at() and not claim["returns"]:
            raise Failure(
                f"nothing was changed: {claim['folder']} on {answer['node']} holds other files",
                "move them away, or name another path",
            )


def carry_out(
    client: Client, planned: Plan, deadline: Deadline | None = None, *, bandwidth: str = ""
) -> Doc:
    """Prepare the home, move the project, and wait for its services. Raises Failure unless it has
    moved. `require_ready` judges the result's `unready`. It can be repeated."""
    notes = start(client, planned, bandwidth=bandwidth)
    return finish(client, planned, notes, deadline or Deadline(0))


def start(client: Client, planned: Plan, *, bandwidth: str = "") -> list[str]:
    """Prepare the home and ask for the move. Return the notes for `finish`. Raises Failure."""
    answer = planned.answer
    notes = list(planned.notes)
    if planned.root and planned.target:
        notes += home.prepare(planned.target, planned.root, client)
    query = {"node": answer["node"], "path": answer["path"]}
    if answer["state"] != UNDER_WAY:
        agent.call(client, "POST", answer["project"], "move", bandwidth=bandwidth, **query)
    return notes


def finish(client: Client, planned: Plan, notes: list[str], deadline: Deadline) -> Doc:
    """Follow a move that has started, and return its result. Raises Failure unless it has moved."""
    answer = planned.answer
    state = _follow(client, answer, deadline)
    return {
        **planned.document(),
        "notes": notes if answer["state"] == DONE else [*notes, *state["notes"]],
        "oldFolders": state["oldFolders"] if answer["state"] != DONE else [],
        "unready": _await_services(client, answer, deadline),
    }


def result_lines(result: Doc) -> Iterator[str]:
    """Say where the project is now, and what is left of its old home."""
    return report.result_lines(result)


def require_ready(result: Doc) -> None:
    """Raise Failure for the services that are not ready, unless the plan said that they wait."""
    if unready := unexpected(result):
        reasons = "".join(f"\n  {s['workload']}: {one_line(s['reason'])}" for s in unready)
        message = f"{result['project']} has moved, but it is not ready{reasons}"
        raise Failure(message, "see: edgek status")


def unexpected(result: Doc) -> list[Doc]:
    """Return the services that are not ready, without those that the plan said would wait."""
    expected = _waiting(result)
    return [
        each for each in result["unready"] if each["workload"].partition("/")[2] not in expected
    ]


def _waiting(answer: Doc) -> set[str]:
    return {name for place in answer["staying"] for name in place["workloads"]}


def _states(client: Client, answer: Doc, deadline: Deadline) -> Iterator[Doc]:
    """Yield the state of the move again and again, until the deadline. Raises Failure."""
    query = {"node": answer["node"], "path": answer["path"]}
    patience = Deadline(agent.RECONNECT_S)
    while deadline.left_s:
        try:
            yield agent.call(client, "GET", answer["project"], "move", **query)
            patience = Deadline(agent.RECONNECT_S)
        except Failure as failure:
            if failure.reason not in ("Disconnected", "ServiceUnavailable") or not patience.left_s:
                raise
        time.sleep(agent.POLL_S)


def _follow(client: Client, answer: Doc, deadline: Deadline) -> Doc:
    """Show the progress, and return the state once the data is in place. Raises Failure."""
    project = answer["project"]
    cancel = f"edgek project move {shlex.quote(project)} --cancel"
    hint = f"to follow it, run this again; to give it up: {cancel}"
    live = Live()
    patience = Deadline(ARRIVAL_S)
    try:
        with suppress(KeyboardInterrupt):
            for state in _states(client, answer, deadline):
                if state["done"]:
                    return state
                if state["progress"]:
                    live.show([f"{project}: {one_line(state['progress'])}"])
                    patience = Deadline(ARRIVAL_S)
                elif state["failure"] or not patience.left_s:
                    why = state["failure"] or "the move was withdrawn"
                    raise Failure(f"{project} did not move: {why}", "it stays where it was")
            raise Failure("timed out, but the agents go on", hint, reason="Timeout")
        raise Failure("interrupted, but the agents go on", hint, code=INTERRUPTED)
    finally:
        live.clear()


def _await_services(client: Client, answer: Doc, deadline: Deadline) -> list[Doc]:
    """Wait for the services that can run, and return those that are not ready then."""
    live = Live()
    expected = _waiting(answer)
    patience = Deadline(FAILING_S)
    unready = list[Doc]()
    try:
        for state in _states(client, answer, Deadline(max(deadline.left_s, 1.0))):
            unready = state["unready"]
            awaited = [s for s in unready if s["workload"].partition("/")[2] not in expected]
            if not any(service["failing"] for service in awaited):
                patience = Deadline(FAILING_S)
            if not awaited or not patience.left_s:
                break
            live.show([report.waiting_line(answer["project"], each) for each in awaited])
    finally:
        live.clear()
    return unready


def _cancel(client: Client, project: str, form: str, *, dry_run: bool) -> None:
    """Withdraw the project's move, and wait until its source has given it up."""
    answer = agent.call(client, "DELETE", project, "move", dryRun="All" if dry_run else "")
    live = Live()
    for state in () if dry_run else _states(client, answer, Deadline(0)):
        if state["done"]:
            raise Failure(f"it was too late to cancel, and {project} is on {answer['node']} now")
        if not state["progress"]:
            break
        live.show([f"{project}: {one_line(state['progress'])}"])
    live.clear()
    common.say([f"The move of {project} {'would be' if dry_run else 'is'} cancelled."], form)
    if form != "text":
        cluster.show(answer, form)
