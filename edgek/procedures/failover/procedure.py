"""`edgek node failover`: shows the plan, asks, follows it, and gives each project its new home."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from urllib.parse import quote, urlencode

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.output import reports as cluster
from edgek.cli.output.live import Live
from edgek.cli.projects import agent, common
from edgek.client.failure import INTERRUPTED, Failure, one_line, printable
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.procedures import local_time
from edgek.procedures.failover import homes as failover_homes
from edgek.procedures.failover.homes import Home

FAILING_S = 120.0  # A service may fail for a while, until the database beside it has started.
_UNDER_WAY = ("Switching", "Starting")


def run(node: str, *, yes: bool, dry_run: bool, timeout_s: float, form: str) -> None:
    """Carry out the whole command. Raises Failure."""
    client = Client()
    planned = plan(client, node)
    with ExitStack() as stack:
        homes = failover_homes.plan(stack, client, planned)
        for item in planned["projects"]:
            if home := homes.get(item["project"]):
                item["lines"] += home.lines()
                item["home"] = home.root.document() if home.root else None
        common.say(plan_lines(planned), form)
        if dry_run:
            common.say(["Nothing was changed (dry run)."], form)
            if form != "text":
                cluster.show(planned, form)
            return
        _confirm(node, yes=yes)
        client.close()  # The agent may have dropped the connection while the person was asked.
        deadline = Deadline(timeout_s)
        prepared = failover_homes.prepare(client, homes)
        result = carry_out(client, node, deadline, homes=tuple(prepared))
        for item in result["projects"]:
            if item["state"] != "Stays" and not item["command"]:
                item.update(prepared.get(item["project"], {}))
        _move_in(client, result, homes, deadline, form)
    common.say(result_lines(result), form)
    if form != "text":
        cluster.show(result, form)
    require_done(result)


def _move_in(
    client: Client, result: Doc, homes: Mapping[str, Home], deadline: Deadline, form: str
) -> None:
    """Move the projects that run in ordinary volumes into their homes, and update their items."""
    running = {item["project"]: item for item in result["projects"] if item["state"] == "Done"}
    due = {name: home for name, home in homes.items() if home.root and name in running}
    due = {name: home for name, home in due.items() if running[name]["command"]}
    if due:
        common.say([f"Running again: {', '.join(due)}. The data now goes into the folders."], form)
    for name, change in failover_homes.carry_out(client, due, deadline).items():
        running[name].update(change)


def plan(client: Client, node: str, keep: Sequence[str] = ()) -> Doc:
    """Return what a failover would do. `keep` has the claims that stay, as NAMESPACE/NAME."""
    return _call(client, "POST", node, dryRun="All", keep=",".join(keep))


def plan_lines(planned: Doc) -> Iterator[str]:
    """Yield the plan for a person."""
    node = planned["node"]
    for item in planned["projects"]:
        yield from project_lines(item)
        if item.get("hasLaterBackup") and item["state"] == "Planned":
            name = item["project"]
            yield f"  its last backup may be newer; see: edgek project history {name}"
            yield f"  to go on from that instead, first run: edgek project restore {name} POINT"
    if not planned["projects"]:
        yield f"No project has data on {node}."
    if planned["takesOver"]:
        yield f"The other hosts take over from {node}: {', '.join(planned['takesOver'])}."
    yield f"Until {node} returns, nothing waits for it, also after a reboot."


def project_lines(item: Doc) -> Iterator[str]:
    """Yield the plan of one project."""
    name = item["project"]
    if item["state"] == "Stays":
        yield f"{name} cannot fail over:"
    elif item["state"] == "Planned":
        taken = local_time.show(item["takenAt"])
        yield f"{name} goes on from its replica on {item['node']}, taken {taken}:"
        for claim in item["claims"]:
            place = claim["folder"] or f"claim {claim['name']}"
            if item["final"]:
                yield f"  {place}: nothing is lost"
            elif claim["readOnly"]:
                yield f"  {place}: services only read it; changes on the host since then are lost"
            else:
                yield f"  {place}: what was written since then is lost"
    else:
        yield f"{name} has already failed over to {item['node']}."
    yield from (f"  {line}" for line in (item["problem"], *item["lines"]) if line)
    if item["state"] == "Stays" and item["command"]:
        yield f"  to go on from its backup afterwards, run: {item['command']}"


def _confirm(node: str, *, yes: bool) -> None:
    """Have the person say that the host is off. Raises Failure otherwise."""
    if yes:
        return
    if not options.on_terminal(sys.stdin):
        hint = f"make sure that {node} is switched off, and say so with --yes"
        raise Failure("nothing was changed: there is no terminal to ask", hint)
    click.echo(
        printable(f"If {node} is only cut off, it goes on running whatever it has."), err=True
    )
    if not click.confirm(printable(f"Is {node} switched off?"), err=True):
        raise Failure("nothing was changed")


def carry_out(
    client: Client,
    node: str,
    deadline: Deadline,
    keep: Sequence[str] = (),
    homes: Sequence[str] = (),
) -> Doc:
    """Say that the host is off, and return the state once the projects run or keep failing. The
    projects in `homes` start in their folders, which must be prepared.

    Raises Failure if it stops waiting. The agents go on."""
    state = _call(client, "POST", node, keep=",".join(keep), homes=",".join(homes))
    refused = {item["project"]: item for item in state["projects"] if item["problem"]}
    ordered = {item["project"]: item for item in state["projects"] if item["state"] == "Switching"}
    hint = f"to follow it, run again: edgek node failover {node}"
    patience = Deadline(FAILING_S)
    live = Live()
    try:
        while busy := [item for item in state["projects"] if item["state"] in _UNDER_WAY]:
            if not all(any(each["failing"] for each in item["unready"]) for item in busy):
                patience = Deadline(FAILING_S)
            elif not patience.left_s:
                break
            if not deadline.left_s:
                raise Failure("timed out, but the agent goes on", hint, reason="Timeout")
            live.show([f"{item['project']}: {_awaited(item)}" for item in busy])
            time.sleep(agent.POLL_S)
            state = _state(client, node)
    except KeyboardInterrupt:
        raise Failure("interrupted, but the agent goes on", hint, code=INTERRUPTED) from None
    finally:
        live.clear()
    items = {item["project"]: item for item in state["projects"]} | refused
    nodes = state.pop("claimNodes", {})
    for name, item in ordered.items():
        if name not in items or items[name]["state"] == "Stays":
            problem = items.get(name, item)["problem"]
            items[name] = _withdrawn({**item, "problem": problem}, node, nodes, name in homes)
    return {**state, "projects": list(items.values())}


def _withdrawn(item: Doc, lost: str, nodes: Mapping[str, str], has_home: bool) -> Doc:
    """Return the item of an order that has failed or is gone. The host's return also removes an
    order that was carried out, so only the `nodes` of the claims tell whether it was."""
    name, node = item["project"], item["node"]
    found = {nodes.get(f"{name}/{claim['name']}") for claim in item["claims"]}
    if item["problem"] or found != {node}:
        why = f"{lost} has returned" if found == {lost} else "its claims have changed"
        return {**item, "state": "Stays", "problem": item["problem"] or f"{why} meanwhile"}
    lacks_folder = not has_home and any(claim["folder"] for claim in item["claims"])
    return {
        **item,
        "state": "Starting",
        "problem": f"{lost} returned before it was seen to run",
        "command": f"edgek project move {name} {node}" if lacks_folder else "",
    }


def problem_line(item: Doc) -> str:
    """Say what the `problem` of a project's item means for its data."""
    outcome = "has not failed over:" if item["state"] == "Stays" else "has failed over, but"
    return f"{item['project']} {outcome} {item['problem']}"


def _awaited(item: Doc) -> str:
    if item["state"] == "Switching":
        return "switching its data"
    names = ", ".join(each["workload"] for each in item["unready"])
    return f"waiting for {names or 'its services'}"


def result_lines(result: Doc) -> Iterator[str]:
    """Yield what has become of each project."""
    for item in result["projects"]:
        name = item["project"]
        if item["state"] == "Stays":
            yield f"{name} waits for {result['node']}."
            if item["command"]:
                yield f"  To go on from its backup, run: {item['command']}"
            continue
        taken = local_time.show(item["takenAt"])
        verb = "runs" if item["state"] == "Done" and not item["lines"] else "is"
        yield f"{name} {verb} on {item['node']}, with its data of {taken}."
        yield from (f"  {note}" for note in item.get("notes", ()))
        if item.get("home"):
            yield f"  To change it, edit it there and run: {item['home']['command']}"
        if not item["final"]:
            yield f"  To accept the loss of later writes, run: edgek project dismiss {name}"
        if item["command"]:
            yield f"  To give it a folder there, run: {item['command']}"
    yield f"The cluster goes on without {result['node']}."


def require_done(result: Doc) -> None:
    """Raise Failure if a project's failover has failed, or its services do not start."""
    problems = []
    for item in result["projects"]:
        if item["problem"]:
            problems.append(problem_line(item))
        if item.get("homeProblem"):
            problems.append(f"{item['project']} is not in its folder: {item['homeProblem']}")
        for each in item["unready"]:
            problems.append(f"{item['project']}: {each['workload']} is not ready: {each['reason']}")
    if problems:
        raise Failure("\n".join(map(one_line, problems)), "see: edgek status")


def _state(client: Client, node: str) -> Doc:
    """Return how far the failover is, also across a restart of the agent. Raises Failure."""
    patience = Deadline(agent.RECONNECT_S)
    while True:
        try:
            return _call(client, "GET", node)
        except Failure as failure:
            if failure.reason not in ("Disconnected", "ServiceUnavailable") or not patience.left_s:
                raise
        time.sleep(agent.POLL_S)


def _call(client: Client, method: str, node: str, **query: str) -> Doc:
    stated = urlencode({key: value for key, value in query.items() if value}, errors="replace")
    path = f"{cluster.BASE}/failovers/{quote(node, safe='', errors='replace')}?{stated}"
    try:
        return client.request(method, path).json()
    except Failure as failure:
        if failure.reason == "NotFound" and not failure.hint:  # This route always gives one.
            hint = "upgrade edgek on its host, or use `edgek volume recover`"
            raise Failure("this agent cannot fail over whole projects", hint) from None
        raise
