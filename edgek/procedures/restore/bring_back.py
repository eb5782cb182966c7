"""Brings a project that was deleted, or whose data is lost, back from a backup onto this host.

Root first prepares its folder and grants, so that the data is fetched onto that folder's disk.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterator
from contextlib import ExitStack

import click

from edgek.api.document import Doc
from edgek.api.stored import project_record
from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.cli.output import reports as cluster
from edgek.cli.projects import agent, common, move
from edgek.client.backups import Access
from edgek.client.failure import Failure, printable
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.procedures import local_time
from edgek.procedures.backups import restore
from edgek.procedures.backups.repository import Repository
from edgek.procedures.homes import home
from edgek.procedures.restore.choice import Wishes

STALLED_S = 15.0  # The agent may not have taken up the switch or a grant yet.
_MOUNTING = ("Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "PersistentVolumeClaim")


def run(client: Client, plan: Doc, wishes: Wishes) -> None:
    """Show the agent's plan, ask, and carry it out. Raises Failure."""
    project = plan["project"]
    form = wishes.form
    if wishes.path and not wishes.path.startswith("/"):
        raise Failure("the project's new folder must be an absolute path")
    if "needsHomeOn" in plan:
        _finish_earlier(project, plan["needsHomeOn"], wishes)
        return
    record, docs = _saved(client, plan) if plan["isDeleted"] else _present(client, project)
    with ExitStack() as stack:
        has_home = record and record.folder and (record.by_administrator or wishes.path)
        target = home.reach(stack, client, Terminal(), plan["node"]) if has_home else None
        root = _plan_home(client, plan, target, record, docs, wishes) if target and record else None
        common.say([*_plan_lines(plan), *(root.lines if root else ())], form)
        if wishes.dry_run:
            common.say(["Nothing was changed (dry run)."], form)
            if form != "text":
                cluster.show({**plan, "home": root.document() if root else None}, form)
            return
        _confirm(plan, wishes)
        if target and root:
            common.say(home.prepare(target, root, client), form)
        path = root.path if root else ""
        deadline = Deadline(wishes.timeout_s)
        if plan["isDeleted"]:
            _restore_namespace(
                client, plan, {record.folder: path} if record and wishes.path else {}
            )
        else:
            switch(client, project, plan["point"]["name"], plan["node"], path)
        try:
            await_data(client, project, deadline)
            moved = _make_home(client, plan, path, target, deadline, form)
        finally:
            common.say(_result_lines(plan), form)
    if form != "text":
        cluster.show({**plan, "home": moved}, form)
    move.require_ready(moved)


def _finish_earlier(project: str, node: str, wishes: Wishes) -> None:
    """Take the last step of a command that was interrupted."""
    common.say([f"{project} is back from that backup already, but has no home yet."], wishes.form)
    click.get_current_context().invoke(
        move.move,
        words=(project, f"{node}:{wishes.path}" if wishes.path else node),
        yes=wishes.yes,
        dry_run=wishes.dry_run,
        timeout_s=wishes.timeout_s,
        form=wishes.form,
    )


def switch(client: Client, project: str, point: str, node: str, path: str = "") -> None:
    """Fetch a backup onto a node, and give the project's lost claims that data. The caller has made
    sure that their host is off. `path` is the project's future folder. Raises Failure."""
    plan = agent.call(client, "POST", project, "restore", point=point, node=node, dryRun="All")
    if "lostNodes" not in plan:
        raise Failure(f"nothing was changed: the data of {project} is within reach")
    agent.begin_restore(client, plan, node=node, path=path, force="true")


def _present(client: Client, project: str) -> tuple[project_record.ProjectRecord | None, list[Doc]]:
    """Return the record of the project's files, and its objects."""
    return move.recorded_files(client, project), home.objects(client, project)


def _saved(client: Client, plan: Doc) -> tuple[project_record.ProjectRecord | None, list[Doc]]:
    """Return the same as `_present`, from the backup."""
    point = plan["point"]
    objects = (
        Repository(client, Access(point["schedule"]), Terminal()).contents(_id_of(point)).objects
    )
    key = project_record.key_of(plan["project"])
    record = None
    for doc in objects:
        if (doc["kind"], doc["metadata"].get("namespace"), doc["metadata"]["name"]) == key:
            record = project_record.decode(doc["data"])
    own = (doc for doc in objects if doc["metadata"].get("namespace") == plan["project"])
    return record, [doc for doc in own if doc["kind"] in _MOUNTING]


def _id_of(point: Doc) -> str:
    return str(point["name"].removeprefix("backup-"))


def _plan_home(
    client: Client,
    plan: Doc,
    target: home.Target,
    record: project_record.ProjectRecord,
    docs: list[Doc],
    wishes: Wishes,
) -> home.Plan:
    """Plan the folder and its grants. Its files are written after the data, which may have them."""
    former = plan["lostNodes"][0] if plan["lostNodes"] else plan["node"]
    root = home.plan(
        target,
        record,
        wishes.path,
        docs,
        needs_bytes=2 * plan["point"]["sizeBytes"],  # as it arrives, and in its place
        former_disk="" if wishes.path else home.disk_of(client, former, record.folder),
        writes=lambda _name, _state: False,
    )
    occupied = sorted(root.changed_at())
    if occupied and plan["isDeleted"]:
        raise Failure(
            f"nothing was changed: {occupied[0]} still holds files",
            f"move it away, or name another folder with --to; or run `{root.command}` "
            "and repeat this, which then saves those files as a restore point",
        )
    return root


def _plan_lines(plan: Doc) -> Iterator[str]:
    project = plan["project"]
    point = plan["point"]
    if plan["isDeleted"]:
        yield f"{project} has been deleted."
    else:
        what = "Some data" if plan["intactClaims"] else "The data"
        yield f"{what} of {project} on {' and '.join(plan['lostNodes'])} is out of reach."
    yield f"This brings it back on {plan['node']} from {common.title(point)}:"
    for claim in plan["claims"]:
        place = claim["folder"] or f"claim {claim['name']}"
        yield f"  {place}: everything written since then is lost"
    for name in plan["intactClaims"]:
        yield f"  claim {name}: it is intact, and keeps its present data, which is newer"
    yield from (f"  {common.change_line(change)}" for change in plan["changes"])
    yield from (f"  {note}" for note in plan["notes"])
    yield from common.cautions(point)
    if not plan["isDeleted"]:
        yield "Its Compose files are those of the last apply. The lost volumes are kept."
    for node in plan["mayBeRunning"]:
        yield f"Until {node} returns, nothing waits for it, also after a reboot."


def _result_lines(plan: Doc) -> Iterator[str]:
    project = plan["project"]
    point = plan["point"]
    what = f"The lost data of {project}" if plan["intactClaims"] else project
    yield f"{what} is back at {local_time.show(point['takenAt'])}, on {plan['node']}."
    if plan["intactClaims"]:
        command = f"edgek project restore {project} {point['name']}"
        yield f"To put {', '.join(plan['intactClaims'])} back to that time too, run: {command}"
    if not plan["isDeleted"]:
        yield f"To accept the loss of later writes, run: edgek project dismiss {project}"


def _confirm(plan: Doc, wishes: Wishes) -> None:
    """Ask whether to go on. --yes alone never says that a host is off. Raises Failure."""
    nodes = " and ".join(plan["mayBeRunning"])
    if wishes.force or not nodes:
        common.confirm(yes=wishes.yes)
        return
    if wishes.yes or not options.on_terminal(sys.stdin):
        hint = "make sure that it is switched off, then repeat this with --force --yes"
        raise Failure(f"nothing was changed: {nodes} may still run {plan['project']}", hint)
    click.echo(printable(f"If {nodes} is only cut off, it goes on running its projects."), err=True)
    if not click.confirm(printable(f"Is {nodes} switched off?"), err=True):
        raise Failure("nothing was changed")


def _restore_namespace(client: Client, plan: Doc, moves: dict[str, str]) -> None:
    """Do what `edgek restore -n` does."""
    point = plan["point"]
    console = Terminal(is_document=True)
    wanted = restore.Options(Access(point["schedule"]), _id_of(point), plan["project"], moves=moves)
    restore.run(client, restore.plan(client, wanted, console), console)


def await_data(client: Client, project: str, deadline: Deadline) -> None:
    """Wait until no data is being written into a folder. Raises Failure."""
    client.close()
    patience = Deadline(STALLED_S)
    for state in agent.polled(client, deadline, project, "readiness"):
        if not state["remedy"]:
            patience = Deadline(STALLED_S)
        elif not patience.left_s:
            raise Failure(f"{project} waits: {state['awaited']}", state["remedy"])
        if not state["awaited"]:
            return
    raise Failure("timed out, but the agent goes on", "see: edgek status", reason="Timeout")


def _make_home(
    client: Client, plan: Doc, path: str, target: home.Target | None, deadline: Deadline, form: str
) -> Doc:
    """Move the data into the project's folder, and return the move's result. Raises Failure."""
    project = plan["project"]
    try:
        planned = move.plan(client, project, plan["node"], path, target)
        result = move.carry_out(client, planned, deadline)
    except Failure as failure:
        place = shlex.quote(f"{plan['node']}:{path}" if path else plan["node"])
        hint = f"{failure.hint}; then run: edgek project move {project} {place}".lstrip("; ")
        raise Failure(f"{project} has no home yet: {failure.message}", hint) from None
    common.say(move.result_lines(result), form)
    return result
