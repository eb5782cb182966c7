"""Has the hosts check all their copies now, and then rehearse each backup."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from math import ceil

from edgek.api.answers.checks import checked
from edgek.api.document import Doc
from edgek.api.kinds.backupschedule import REHEARSE
from edgek.api.stored.home import HOME
from edgek.client.console import Console
from edgek.client.failure import INTERRUPTED, Failure
from edgek.client.following import follow
from edgek.client.http import Client
from edgek.client.routes import backups, cluster
from edgek.client.watching import Deadline
from edgek.procedures.kit import site
from edgek.procedures.protect.progress import amount

_AGAIN = "nothing was changed, and `edgek status` tells what the agents find"


def run(client: Client, console: Console, timeout_s: float) -> Doc:
    """Return the report, as `-o json` shows it. Raises Failure."""
    deadline = Deadline(timeout_s)
    console.progress(["checking the restore points and the replicas"])
    try:
        answer = client.post(f"{cluster.BASE}/volumes/check?timeout={ceil(timeout_s)}", {})
    except KeyboardInterrupt:
        raise Failure("interrupted", _AGAIN, code=INTERRUPTED) from None
    finally:
        console.progress(())
    items = answer["items"]
    places = backups.data_places(client)["items"]
    for place in places:  # Only a claim's host knows the snapshots that are in no restore point.
        for host in answer["silent"]:
            if place["claim"] and place["node"] == host["node"]:
                why = f"node {host['node']}: {host['message']}"
                items.append(checked(place["namespace"], "points", place["name"], why=why))
    scheduled = {place["namespace"] for place in places if place["scheduled"]}
    for schedule in site.every(client, "BackupSchedule"):
        projects = scheduled & set(schedule["spec"].get("namespaces") or scheduled)
        items += _rehearse(client, site.name_of(schedule), sorted(projects), console, deadline)
    names = {place["namespace"] for place in places} | {item["project"] for item in items}
    return {"projects": sorted(names), "checks": items, "silentHosts": answer["silent"]}


def _rehearse(
    client: Client, name: str, projects: Sequence[str], console: Console, deadline: Deadline
) -> Iterator[Doc]:
    """Have a schedule's newest backup restored and compared, and yield an item for each project."""
    request = os.urandom(8).hex()

    def read() -> tuple[Doc, str]:
        schedule = cluster.get(client, f"backupschedules/{name}")
        return schedule.get("status", {}), _obstacle(client, schedule)

    def pending(state: tuple[Doc, str]) -> list[str]:
        status, obstacle = state
        if obstacle or status.get("rehearsed") == request:
            return []
        now = status.get("progress")
        return [f"backup {name}: {now['source'] + amount(now) if now else 'rehearsing'}"]

    status, obstacle = read()
    if not obstacle:
        site.patch(
            client, "BackupSchedule", "", name, {"metadata": {"annotations": {REHEARSE: request}}}
        )
        status, obstacle = follow(read, pending, console, _AGAIN, deadline)
    results = {each["project"]: each for each in status.get("rehearsals", ())}
    for project in sorted({*projects, *results}):
        result = results.get(project, {"notRun": "it is in no backup yet"})
        found = []
        if problem := result.get("problem"):
            remedy = site.verdict(client, "backupschedules", "", name).get("remedy")
            found.append((problem, [remedy or f"see `edgek why backupschedule/{name}`"]))
        why = obstacle or result.get("notRun", "")
        item = checked(project, "backup", name, found, why, 0 if why else result.get("files", 0))
        yield item | {
            "totalFiles": result.get("totalFiles", 0),
            "skipped": result.get("skipped", ""),
        }


def _obstacle(client: Client, schedule: Doc) -> str:
    """Return why no agent would answer the request for a rehearsal, or ""."""
    if schedule["spec"].get("suspend"):
        return "its backups are suspended"
    name = schedule["metadata"].get("annotations", {}).get(HOME)
    home = next((host for host in site.hosts(client) if host["name"] == name), None)
    if home is None:
        return "its schedule has no home node"
    if not site.is_reachable(home):
        return f"node {name} is unreachable"
    return ""
