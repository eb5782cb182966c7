"""The sentences in which a failover gives its plan and its result."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.answers.failovers import Failover, ProjectFailover
from edgek.client.failure import Failure, one_line
from edgek.procedures import addresses, local_time
from edgek.procedures.points import workload_title


def plan_lines(planned: Failover) -> Iterator[str]:
    """Yield the plan for a person."""
    node = planned["node"]
    later = []
    for item in planned["projects"]:
        yield from project_lines(item)
        if item.get("hasLaterBackup") and item["state"] == "Planned":
            later.append(item["project"])
            yield "  its last backup may be newer, as the project's history shows"
    if later:
        name = "PROJECT" if later[1:] else later[0]
        yield f"To go on from a backup instead, first run: edgek project restore {name} POINT"
    if not planned["projects"]:
        yield f"No project has data on {node}."
    yield from addresses.change_lines(planned["addresses"], is_done=False)
    if planned["takesOver"]:
        duties = ", ".join(planned["takesOver"]).replace("BackupSchedule ", "the backup schedule ")
        yield f"The other hosts take over from {node}: {duties}."
    yield f"Until {node} returns, nothing waits for it, also after a reboot."


def project_lines(item: ProjectFailover) -> Iterator[str]:
    """Yield the plan of one project."""
    name = item["project"]
    if item["state"] == "Stays":
        yield f"{name} cannot fail over:"
    elif item["state"] == "Planned":
        taken = _taken(item)
        yield f"{name} goes on from its replica on {item['node']}, taken {taken}:"
        for claim in item["claims"]:
            place = claim["folder"] or f"volume {claim['name']}"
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


def problem_line(item: ProjectFailover) -> str:
    """Say what the `problem` of a project's item means for its data."""
    outcome = "has not failed over:" if item["state"] == "Stays" else "has failed over, but"
    return f"{item['project']} {outcome} {item['problem']}"


def result_lines(result: Failover) -> Iterator[str]:
    """Yield what has become of each project."""
    for item in result["projects"]:
        name = item["project"]
        if item["state"] == "Stays":
            yield f"{name} waits for {result['node']}."
            if item["command"]:
                yield f"  To go on from its backup, run: {item['command']}"
            continue
        taken = _taken(item)
        verb = "runs" if item["state"] == "Done" and not item["lines"] else "is"
        yield f"{name} {verb} on {item['node']}, with its data of {taken}."
        yield from (f"  {note}" for note in item.get("notes", ()))
        if home := item.get("home"):
            yield f"  Its files are now in {home['path']} there."
        if item["command"]:
            yield f"  To give it a folder there, run: {item['command']}"
    yield from addresses.change_lines(result["addresses"], is_done=True)
    node = result["node"]
    if others := " or ".join(result["routesAt"]):
        yield f"If your routes' host names or port forwards lead to {node}, point them at {others}."
    yield f"The cluster goes on without {node}."
    can_move_back = result["displaced"] or result["addresses"]
    moved = (item for item in result["projects"] if item["state"] != "Stays")
    if names := " ".join(item["project"] for item in moved if not item["final"]):
        if can_move_back:
            yield f"When {node} has returned, `edgek status` says how to move back."
        yield f"Next: accept the loss of later writes with `edgek project dismiss {names}`."
    elif can_move_back:
        yield f"Next: when {node} has returned, run `edgek project move --back {node}` there."


def require_done(result: Failover) -> None:
    """Raise Failure if a project's failover has failed, or its services do not start."""
    problems = []
    for item in result["projects"]:
        if item["problem"]:
            problems.append(problem_line(item))
        if item.get("homeProblem"):
            problems.append(f"{item['project']} is not in its folder: {item['homeProblem']}")
        for each in item["unready"]:
            title = workload_title(each)
            problems.append(f"{item['project']}: {title} is not ready: {each['reason']}")
    if problems:
        raise Failure("\n".join(map(one_line, problems)), "see: edgek status")


def _taken(item: ProjectFailover) -> str:
    assert item["takenAt"] is not None  # Only a project that stays has no replica.
    return local_time.show(item["takenAt"])
