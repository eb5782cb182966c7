"""Plans `edgek node add --replace`: which copy each project goes on from, and what is handed over.

A volume whose files are on the new host is a copy like any other. It is taken if it is the newest,
and otherwise a data folder that is in the way is renamed. Planning changes nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from datetime import UTC, datetime
from pathlib import PurePosixPath
from typing import NamedTuple
from urllib.parse import quote

from edgek.api.project_record import ProjectRecord
from edgek.classes import evolve
from edgek.cli.client import kinds, projects
from edgek.cli.client.http import Client
from edgek.cli.cluster import common as cluster
from edgek.cli.cluster import failover
from edgek.cli.failure import Failure
from edgek.cli.projects import agent, home, local_time
from edgek.document import Doc

_OWN_PREFIXES = ("kubernetes.io/", "beta.kubernetes.io/", "node.kubernetes.io/", "edgek.dev/")


class Handover(NamedTuple):
    """What the steps after the join need. It is stored, since the removal deletes the old Node."""

    labels: dict[str, str]
    taints: list[Doc]
    voters: list[str]  # the list of voters, if the old host was in it
    homes: dict[str, str]  # the path of each project that the new host becomes the home of
    volumes: list[str]  # those that go on from their files on the new host
    snapshots: list[str]  # the volumes whose snapshots are on the new host
    lost: dict[str, dict[str, str]]  # by project and volume, the claims without a copy on a host
    backups: dict[str, str]  # the point that such a project goes on from


class Plan(NamedTuple):
    handover: Handover
    homes: list[home.Plan]
    stale: list[str]  # the folders on the new host that are renamed
    keep: list[str]  # the claims of `handover.volumes`, as NAMESPACE/NAME
    fails_over: bool
    lines: list[str]


class _Choice(NamedTuple):
    """What one project goes on from."""

    kept: list[Doc]  # its volumes that are taken from the new host
    lost: dict[str, str]  # the claims of the others by volume, unless it has a replica
    backup: str
    lines: list[str]


def route(old: str) -> str:
    return f"removals/{quote(old, safe='', errors='replace')}/successor"


def left_by(client: Client, old: str) -> Doc:
    """Return what names the old host: its volumes, its projects and pins. Raises Failure."""
    try:
        return cluster.get(client, route(old))
    except Failure as failure:
        if not failure.is_unknown_route():
            raise
        raise Failure("this agent cannot replace a host", "upgrade edgek on its host") from None


def make(client: Client, target: home.Target, old: str, earlier: Handover | None) -> Plan:
    """Plan the replacement of `old`, which an `earlier` run may have removed. Raises Failure."""
    left = left_by(client, old)
    found = home.examine(target, [volume["path"] for volume in left["volumes"]])
    volumes = [volume | found[volume["path"]] for volume in left["volumes"]]
    choices = _choices(client, target.node, old, volumes)
    kept = [volume for choice in choices.values() for volume in choice.kept]
    keep = [f"{volume['project']}/{volume['claim']}" for volume in kept]
    homes = [_home(client, target, old, name, at, kept) for name, at in left["projects"].items()]
    stale = [
        volume
        for volume in volumes
        if volume["project"] in left["projects"] and volume["isFolder"] and volume["changedAt"]
        if not any(PurePosixPath(each["path"]).is_relative_to(volume["path"]) for each in kept)
    ]
    fails_over = _node(client, old) is not None or any(v["isBound"] for v in volumes)
    lines = [line for choice in choices.values() for line in choice.lines]
    if fails_over:
        planned = failover.plan(client, old, keep)
        items = (item for item in planned["projects"] if item["state"] != "Stays")
        lines += (line for item in items for line in failover.project_lines(item))
    lines += map(_stale_line, stale)
    for each in homes:
        lines.append(f"{each.project} gets its home at {each.path} on {target.node}.")
        lines += (f"  {line}" for line in each.lines)
    labels, taints, voters = earlier[:3] if earlier else _of_node(client, old)
    with_snapshots = (v["name"] for v in volumes if v["changedAt"] and v["hasSnapshots"])
    handover = Handover(
        labels,
        taints,
        voters,
        homes={each.project: each.path for each in homes},
        volumes=[volume["name"] for volume in kept],
        snapshots=sorted({*with_snapshots, *(earlier.snapshots if earlier else ())}),
        lost={name: choice.lost for name, choice in choices.items() if choice.lost},
        backups={name: choice.backup for name, choice in choices.items() if choice.backup},
    )
    lines += _handover_lines(handover, left["pins"], old, target.node)
    paths = sorted({volume["path"] for volume in stale})
    return Plan(handover, homes, paths, keep, fails_over, lines)


def _choices(client: Client, new: str, old: str, volumes: Sequence[Doc]) -> dict[str, _Choice]:
    """Choose a copy for each project that still has a volume on the old host."""
    bound = [volume for volume in volumes if volume["isBound"]]
    items = failover.plan(client, old)["projects"] if bound else ()
    replicas = {item["project"]: item for item in items if item["state"] == "Planned"}
    choices = {}
    for project in sorted({volume["project"] for volume in bound}):
        own = [volume for volume in bound if volume["project"] == project]
        if replica := replicas.get(project):
            lacks = {v["claim"] for v in own} - {claim["name"] for claim in replica["claims"]}
            choices[project] = choose(own, new, replica["takenAt"], {}, lacks)
        else:
            choices[project] = choose(own, new, "", _newest_backup(client, project))
    return choices


def choose(
    volumes: Sequence[Doc], new: str, replica_at: str, backup: Doc, lacks: Collection[str] = ()
) -> _Choice:
    """Choose between a project's files on the new host and its replica, or else its backup.

    Files that are older than that copy may be an old copy too. They count as the volumes themselves
    only if edgek has used their disk before, and the volumes have never been anywhere else.
    Those of a claim that the replica `lacks` are always taken, since they may be its only copy."""
    project = volumes[0]["project"]
    other = "replica" if replica_at else "backup"
    other_at = replica_at or backup.get("takenAt", "")
    kept = [v for v in volumes if v["changedAt"] or (v["exists"] and not other_at)]
    newest = max((volume["changedAt"] or 0 for volume in kept), default=0)
    is_own_disk = all(volume["hasSnapshots"] and volume["epoch"] <= 1 for volume in kept)
    is_older = bool(other_at) and newest < datetime.fromisoformat(other_at).timestamp()
    if not newest or (is_older and not is_own_disk):
        kept = [volume for volume in kept if volume["claim"] in lacks]
        newest = max((volume["changedAt"] or 0 for volume in kept), default=0)
    lost = {volume["name"]: volume["claim"] for volume in volumes if volume not in kept}
    names = ", ".join(f"the claim {claim}" for claim in lost.values())
    lines = []
    if kept:
        lines.append(f"{project} goes on from its files on {new}, last written {_shown(newest)}:")
        lines += (f"  {volume['path']}" for volume in kept)
        if other_at and not lost:
            lines.append(f"  Its {other} of {local_time.show(other_at)} is not used.")
    if lost and not replica_at:
        if backup and kept:  # A backup is restored as a whole, which would replace newer files.
            lines.append(f"{project} then waits until you recover {names} from its backup.")
        elif backup:
            taken = local_time.show(other_at)
            lines.append(f"{project} goes on from its backup of {taken}:")
            lines.append("  what was written since then is lost")
        else:
            lines.append(f"{project} has no copy of {names}, and cannot start.")
    return _Choice(kept, {} if replica_at else lost, "" if kept else backup.get("name", ""), lines)


def _newest_backup(client: Client, project: str) -> Doc:
    """Return the project's newest backup of this cluster, or {}. Raises Failure."""
    history = agent.call(client, "GET", project, "history", stores="all")
    own = (p for p in history.get("otherItems", ()) if p["store"] == "backup" and not p["foreign"])
    return max(own, key=lambda point: str(point["takenAt"]), default={})


def _home(
    client: Client, target: home.Target, old: str, project: str, left: Doc, kept: Sequence[Doc]
) -> home.Plan:
    """Plan the project's home at the path that it had. Raises Failure."""
    path, folders = left["path"], left["folders"]
    if not path:
        hint = f"after `edgek node failover {old}`, name one with `edgek project move`"
        raise Failure(f"the folder of the project {project} is not known", hint)
    here = {volume["path"] for volume in kept}
    arriving = sum(size for folder, size in folders.items() if folder not in here)
    blank = ProjectRecord(project, "", {}, {}, (), {}, {}, by_administrator=True)
    record = projects.named(client, project).own_files() or blank

    def is_outside_data(name: str, _state: str) -> bool:
        return not any(PurePosixPath(path, name).is_relative_to(folder) for folder in folders)

    return home.plan(
        target,
        evolve(record, folder=path),
        path,
        home.objects(client, project),
        needs_bytes=2 * arriving,  # as it arrives, and in its place
        former_disk=home.disk_of(client, old, path),
        writes=is_outside_data,
    )


def _node(client: Client, name: str) -> Doc | None:
    nodes = client.get(kinds.find("Node").path(""))["items"]
    return next((node for node in nodes if node["metadata"]["name"] == name), None)


def _of_node(client: Client, old: str) -> tuple[dict[str, str], list[Doc], list[str]]:
    """Return the labels and taints that people gave a node, and the voters if it is one."""
    node = _node(client, old) or {"metadata": {}}
    labels = node["metadata"].get("labels") or {}
    taints = node.get("spec", {}).get("taints") or ()
    voters = cluster.get(client, "voters")["voters"]
    return (
        {key: value for key, value in labels.items() if not key.startswith(_OWN_PREFIXES)},
        [taint for taint in taints if not taint["key"].startswith(_OWN_PREFIXES)],
        voters if old in voters else [],
    )


def _stale_line(volume: Doc) -> str:
    return (
        f"{volume['path']} on the new host, last written {_shown(volume['changedAt'])}, is not "
        f"the newest data of {volume['project']}. It is kept beside that under another name."
    )


def _handover_lines(handover: Handover, pins: Sequence[str], old: str, new: str) -> Iterator[str]:
    given = [f"the label {key}={value}" for key, value in handover.labels.items()]
    given += (f"the taint {taint['key']}:{taint['effect']}" for taint in handover.taints)
    given += ["its vote"] if handover.voters else []
    yield f"{old} is removed from the cluster for good, and the new host joins as {new}."
    if given:
        yield f"It gets {', '.join(given)}."
    if pins and new != old:
        yield f"These then name {new}. If your files name {old} for them, change that there too:"
        yield from (f"  {pin}" for pin in pins)


def _shown(at: float) -> str:
    return local_time.show(datetime.fromtimestamp(at, UTC))
