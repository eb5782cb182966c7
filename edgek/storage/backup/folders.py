"""Plans the restore of host folders, both those in a backup and those that it lacks. It is pure.

A folder's files are first restored as a provisioned volume. Its node then puts them at the path of
`pv.INTO_FOLDER`, and switches the claim to a static volume there. That is the folder's old path,
whatever this host's name, unless --folder gives another. Data that had left its folder in a
failover stays an ordinary volume.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from edgek.api.codec import structure_lenient
from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.meta import ObjectKey
from edgek.api.remedies.advice import command
from edgek.cluster.store.api import Document
from edgek.controllers.storage import places
from edgek.errors import Conflict, NotFound
from edgek.host.mounts import folders

HOSTNAME = "kubernetes.io/hostname"


class Target(NamedTuple):
    """Where a folder's files go."""

    path: Path
    had: folders.Folder | None  # the grant that held it on its old node
    top: Path  # the folder to grant for it
    disk: str  # where its disk was mounted, unless a person has named the place


def target(docs: Iterable[Document], node: str, old: str, moves: Mapping[str, str]) -> Target:
    """Return where to restore the folder that was at the path `old` on `node`."""
    nodes = (structure_lenient(doc) for doc in docs if doc["kind"] == Node.KIND)
    saved = (
        g for n in nodes if isinstance(n, Node) and n.key.name == node for g in n.status.grants
    )
    had = folders.Folders(saved).holding(Path(old))
    new = Path(moved(old, moves))
    tops = map(Path, (moved(str(had.path) if had else old, moves), *moves.values()))
    top = next((t for t in tops if new.is_relative_to(t) and folders.is_personal(t)), new)
    is_named = any(map(Path(old).is_relative_to, moves))
    return Target(new, had, top, had.disk if had and not is_named else "")


def path_of(doc: Document) -> str:
    """Return the directory in which a volume's files belong, or "" if edgek chooses it."""
    volume = structure_lenient(doc)
    assert isinstance(volume, pv.PersistentVolume)
    if volume.is_folder():
        return volume.path() if volume.node() else ""
    return volume.metadata.annotations.get(pv.INTO_FOLDER, "")


def check_moves(moves: Iterable[str], paths: Collection[str]) -> None:
    """Raise NotFound if a prefix that is to be moved holds none of the backup's folders."""
    for old in (old for old in moves if not any(Path(p).is_relative_to(old) for p in paths)):
        hint = f"its folders are in {', '.join(sorted({*paths}))}" if paths else ""
        raise NotFound(f"restore: the backup has no folder to restore in {old}", hint=hint)


def moved(path: str, moves: Mapping[str, str]) -> str:
    """Return the path with its longest prefix in `moves` replaced by the new one."""
    old = max((old for old in moves if Path(path).is_relative_to(old)), key=len, default=None)
    return path if old is None else str(moves[old] / Path(path).relative_to(old))


def static_at(doc: Document, node: str, path: str) -> Document:
    """Return a static volume as it is on this node, at that path."""
    spec = {name: value for name, value in doc["spec"].items() if name != "nodeAffinity"}
    source = "local" if "local" in spec else "hostPath"
    spec[source] = {**spec[source], "path": path}
    marks = doc["metadata"]["annotations"]
    if affinity := doc["spec"].get("nodeAffinity"):
        term = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]}
        here = {"required": {"nodeSelectorTerms": [term]}}
        spec["nodeAffinity"] = affinity if marks[pv.NODE] == node else here
    # With WRITTEN_AT, the restored files are not taken for writes that the claim lacks.
    marks = {**marks, pv.NODE: node, pv.CREATED: "true", pv.WRITTEN_AT: "0"}
    marks.pop(pv.RESTORED_WITHOUT_DATA, None)
    return {**doc, "metadata": {**doc["metadata"], "annotations": marks}, "spec": spec}


def check_disks(targets: Iterable[Target], is_mounted: Callable[[str], bool]) -> None:
    """Raises Conflict for a folder that was on a disk which this host has not mounted. Many hosts
    have /home on the system's disk."""
    for folder in (folder for folder in targets if folder.disk not in ("", "/", "/home")):
        if not is_mounted(folder.disk):
            here = shlex.quote(f"{folder.disk}={folder.disk}")
            place = folder.top if Path(folder.disk) in folder.top.parents else folder.path
            make = f'sudo install -d -o "$USER" {shlex.quote(str(place))}'
            raise Conflict(
                f"restore: {folder.path} was on a disk at {folder.disk}, and none is mounted there",
                hint="mount it, or name a place with --folder; to keep the path without that disk, "
                f"run `{make}` and add `--folder {here}`",
            )


def grant_commands(
    targets: Iterable[Target], own: folders.Folders, denied: Collection[Path]
) -> list[str]:
    """Return the commands for the grants that this node lacks: those that the folders had, and
    those for the paths to which it is `denied` access."""
    needed = dict[Path, bool]()  # whether each grant must keep the files' owners
    for folder in targets:
        has = own.holding(folder.path)
        had = folder.had
        if had is None and has is None and folder.path in denied:
            needed[folder.top] = True
        elif had is not None and (has is None or (had.keeps_owners and not has.keeps_owners)):
            needed[folder.top] = needed.get(folder.top) or had.keeps_owners
    commands = []
    for top, keeps_owners in sorted(needed.items()):
        above = [needed[parent] for parent in top.parents if parent in needed]
        is_covered = any(above) if keeps_owners else bool(above)
        if not is_covered:
            commands.append(folders.command(top, keep_owners=keeps_owners))
    return commands


def lacking(docs: Iterable[Document]) -> dict[ObjectKey, list[str]]:
    """Return each workload's host folders that no backup contains. An image's VOLUME is not among
    them, because it is empty in every new pod."""
    by_workload = dict[ObjectKey, list[str]]()
    for place in places.of_documents(docs):
        if place.kind == places.FOLDER and not place.waived:
            for user in place.users:
                by_workload.setdefault(user, []).append(place.name)
    return by_workload


class Pin(NamedTuple):
    other_node: str
    command: str


def pinned(key: ObjectKey, doc: Document, node: str) -> Pin:
    """Return the other node to which a workload's template is pinned, or "", and the command that
    pins it to this one."""
    steps = ["spec", "template", "spec"]
    if key.kind == "CronJob":
        steps = ["spec", "jobTemplate", *steps]
    spec = {} if key.kind == "Job" or doc["metadata"].get("ownerReferences") else doc
    for step in steps:
        spec = spec.get(step) or {}
    name = spec.get("nodeName")
    label = (spec.get("nodeSelector") or {}).get(HOSTNAME)
    patch: Document = {"nodeName": node} if name else {}
    patch = {**patch, "nodeSelector": {HOSTNAME: node}} if label else patch
    for step in reversed(steps):
        patch = {step: patch}
    other = name or label
    if not other or other == node:
        other = ""
    return Pin(other, str(command("patch", key, "-p", json.dumps(patch))))
