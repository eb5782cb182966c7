"""Follows the first backup and the first replicas. The agents go on if the command ends."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from edgek.api.answers.backups import outcome
from edgek.api.answers.data import DataPlace
from edgek.api.document import Doc
from edgek.client.console import Console
from edgek.client.failure import INTERRUPTED, Failure
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.client.watching import Deadline
from edgek.procedures.kit import site
from edgek.procedures.protect import long_freeze, survey
from edgek.util.humanize import binary_size

POLL_S = 1.0  # Each look has the agent judge every replica that lacks its copy.
PATIENCE_S = 20.0  # A new replica may be Unsettled until the hosts have heard from each other.
_AGAIN = "`edgek status` follows it, and so does this command if you run it again"


class State(NamedTuple):
    working: list[str]
    problems: list[str]


def follow(
    client: Client,
    schedule: str,
    places: Iterable[DataPlace],
    console: Console,
    *,
    replicas: bool,
    deadline: Deadline,
    yes: bool,
) -> list[str]:
    """Wait for the schedule's run, if one is named, and return what has failed. Raises Failure."""
    patience = Deadline(PATIENCE_S)
    long_freezes = long_freeze.LongFreezes(client, console, yes=yes)
    claims = (place for place in places if place["claim"])
    titles = {f"claim {p['namespace']}/{p['name']}": survey.title_of(p) for p in claims}

    def read() -> tuple[State, State]:
        backup = _backup(client, schedule, titles) if schedule else State([], [])
        return backup, _replicas(client, titles) if replicas else State([], [])

    try:
        for backup, copies in poll(read, deadline, every_s=POLL_S):
            if copies.problems and long_freezes.ask():
                continue
            working = backup.working + copies.working
            if not working and not (copies.problems and patience.left_s):
                return backup.problems + copies.problems
            console.progress(working + copies.problems)
        raise Failure("timed out, but the agents go on", _AGAIN, reason="Timeout")
    except KeyboardInterrupt:
        raise Failure("interrupted, but the agents go on", _AGAIN, code=INTERRUPTED) from None
    finally:
        console.progress(())


def _backup(client: Client, name: str, titles: Mapping[str, str]) -> State:
    """`titles` has the name by which the owner knows each "claim NAMESPACE/NAME"."""
    schedule = cluster.get(client, f"backupschedules/{name}")
    status = schedule.get("status", {})
    findings = tuple(last["problem"] for last in status.get("rehearsals", ()) if "problem" in last)
    if site.has_begun(schedule) and status.get("phase") == "Succeeded":
        return State([], [f"the backup did not come back: {finding}" for finding in findings])
    if site.has_begun(schedule) and status.get("phase") == "Failed":
        is_complete = site.has_saved_all(schedule)
        outcomes = (outcome(each, is_complete=is_complete) for each in status["problems"])
        return State([], [f"the backup {each}" for each in outcomes])
    if site.has_begun(schedule) and status.get("phase") == "Partial":
        lack = "the backup lacks what is on part-time hosts, and saves that when they are on"
        return State([], [f"{lack}; see: edgek why backupschedule/{name}"])
    if progress := status.get("progress"):
        title = titles.get(progress["source"], progress["source"])
        # After the point, the source names a rehearsal, or data that a partial point lacks.
        title = f"backup: {title}" if status.get("point") else f"backup of {title}"
        return State([f"{title}{amount(progress)}"], [])
    if site.has_begun(schedule) and status.get("point"):
        return State(["backup: checking the repository"], [])
    verdict = site.verdict(client, "backupschedules", "", name)
    # The finding of a rehearsal keeps no run from beginning.
    is_blocked = verdict["state"] == "Unsettled" and not verdict["reason"].endswith(findings)
    if is_blocked and not site.has_begun(schedule):
        return State([], [_problem("the backup", verdict)])
    return State(["backup: a run is in progress"], [])


def amount(progress: Doc) -> str:
    """Return the bytes that are done in parentheses, with their total once that is known."""
    done = progress.get("doneBytes")
    total = progress.get("totalBytes")
    if not done:
        return ""
    rest = f"of {binary_size(max(done, total))}" if total else "so far"
    return f" ({binary_size(done)} {rest})"


def _replicas(client: Client, titles: Mapping[str, str]) -> State:
    """The policies come first: once they are Settled, every VolumeReplica exists."""
    verdicts = {
        f"replicapolicy/{name}": site.verdict(client, "replicapolicies", "", name)
        for name in map(site.name_of, site.policies(client))
    }
    starting = [title for title, verdict in verdicts.items() if verdict["state"] == "Settling"]
    for title in starting:
        verdicts["replicas"] = {**verdicts.pop(title), "reason": "being set up"}
    for replica in site.every(client, "VolumeReplica"):
        meta, status = replica["metadata"], replica.get("status", {})
        if not status.get("copy") or status.get("problem"):
            claim = f"claim {meta['namespace']}/{replica['spec']['claimName']}"
            title = f"replica of {titles.get(claim, claim)}"
            verdict = site.verdict(client, "volumereplicas", meta["namespace"], meta["name"])
            if long_freeze.is_allowed(replica) and status["problem"] in verdict["reason"]:
                # The agent has yet to take that problem back.
                verdict = {"state": "Settling", "reason": "going on with its new limit"}
            verdicts[title] = verdict
    return State(
        [f"{title}: {v['reason']}" for title, v in verdicts.items() if v["state"] == "Settling"],
        [_problem(title, v) for title, v in verdicts.items() if v["state"] == "Unsettled"],
    )


def _problem(title: str, verdict: Doc) -> str:
    return "; ".join(filter(None, (f"{title}: {verdict['reason']}", verdict.get("remedy"))))
