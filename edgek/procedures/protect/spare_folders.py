"""Prepares each project's folder on its spare host, so that its replica can lie there.

The plan says for each data folder whether a failover renames or copies it. The project's folder
gets its grant, but none of its files, which would be out of date at a failover. No grant is made
that would let a program in a container become root.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica, VolumeReplicaSpec
from edgek.api.meta import ObjectMeta
from edgek.client.console import Console
from edgek.client.failure import INTERRUPTED, Failure
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.cluster.cache import claims
from edgek.cluster.cache.index import Index
from edgek.controllers.claims import folders, replicas
from edgek.host.install.project_home import FolderGrant, HomeRequest
from edgek.host.mounts.folders import FOLDER, REPLICAS, REPLICAS_LEVEL, Folders
from edgek.procedures.homes import home
from edgek.projects import spared_files


class Preparation(NamedTuple):
    """What root does on the spare."""

    target: home.HomeHost
    root: home.HomePlan  # It has only the grants that are to hold replicas.
    data: Mapping[str, Sequence[str]]  # the data folders, by the folder of their grant

    def lines(self) -> Iterator[str]:
        yield from self.root.lines
        for grant in self.data:
            yield f"The replicas go into {Path(grant, REPLICAS)}, which no container sees."


class Spare(NamedTuple):
    """The plan for one project."""

    project: str
    node: str
    why_copied: Mapping[str, str]  # by data folder; "" for one that is renamed
    preparation: Preparation | None = None

    def lines(self) -> Iterator[str]:
        start = f"A failover of {self.project} to {self.node}"
        for reason in sorted(set(self.why_copied.values())):
            paths = ", ".join(path for path, why in self.why_copied.items() if why == reason)
            if reason:
                yield f"{start} copies {paths} once, because {reason}."
            else:
                yield f"{start} only renames its replica to {paths}."
        if self.preparation:
            yield from (f"  {line}" for line in self.preparation.lines())


class Planner:
    """Logs in to each spare at most once, until `stack` ends. It changes nothing."""

    def __init__(self, stack: ExitStack, client: Client, console: Console, snapshot: Index) -> None:
        self._client = client
        self._snapshot = snapshot
        self._log_in = partial(home.reach, stack, client, console)
        self._targets = dict[str, home.HomeHost | Failure]()

    def plan(self, sizes: Mapping[tuple[str, str], int], usable: Collection[str]) -> list[Spare]:
        """Plan for the claims that get replicas, whose `sizes` are given by namespace and name.
        `usable` names the hosts that may keep them."""
        by_project = dict[str, list[PersistentVolumeClaim]]()
        for claim in self._snapshot.list(PersistentVolumeClaim):
            if claim.folder() and (claim.key.namespace, claim.key.name) in sizes:
                by_project.setdefault(claim.key.namespace, []).append(claim)
        spares = []
        for project, own in sorted(by_project.items()):
            node = self._spare_of(own[0])
            if node in usable:
                size = sum(sizes[project, claim.key.name] for claim in own)
                spares.append(self._plan_project(own, node, size))
        return spares

    def _spare_of(self, claim: PersistentVolumeClaim) -> str:
        """Return the node that has the claim's replica or will be chosen for it, or ""."""
        volume = claims.volume_of(claim, self._snapshot)
        if volume is None:
            return ""
        future = VolumeReplica(
            metadata=ObjectMeta(namespace=claim.key.namespace, name=claim.key.name),
            spec=VolumeReplicaSpec(claim_name=claim.key.name),
        )
        replica = next(iter(replicas.replicas_of(claim.key, self._snapshot)), future)
        node, _ = replicas.target(replica, volume, self._snapshot, time.time())
        return node

    def _plan_project(self, own: Sequence[PersistentVolumeClaim], node: str, size: int) -> Spare:
        project = own[0].key.namespace
        why_copied = {claim.folder(): spared_files.why_never_renamed(claim) for claim in own}
        found = self._snapshot.get(Node, "", node)
        granted = Folders(found.status.grants if found else ())
        due = [c for c in own if not why_copied[c.folder()] and not _is_prepared(c, granted)]
        if not due:
            return Spare(project, node, why_copied)
        try:
            preparation, reasons = self._plan_preparation(due, node, size)
        except Failure as failure:
            if failure.code == INTERRUPTED:
                raise
            preparation = None
            reason = failure.message.removeprefix("nothing was changed: ").rstrip(".")
            reasons = {claim.folder(): reason for claim in due}
        return Spare(project, node, why_copied | reasons, preparation)

    def _plan_preparation(
        self, due: Sequence[PersistentVolumeClaim], node: str, size: int
    ) -> tuple[Preparation | None, dict[str, str]]:
        """Return what root can prepare, and why the other folders are copied. Raises Failure."""
        project = due[0].key.namespace
        if older := levels.lacking(REPLICAS_LEVEL, self._snapshot.list(Member)):
            raise Failure(f"{older[0]} runs an older version of edgek")
        record = projects.recorded_files(self._client, project)
        if not record.trusted_folder():
            raise Failure("no administrator has applied the project from a folder")
        target = self._reach(node)
        volume = claims.volume_of(due[0], self._snapshot)
        root = home.plan(
            target,
            record,
            "",
            home.objects(self._client, project),
            needs_bytes=size,
            former_disk=home.disk_of(self._client, volume.node() if volume else "", record.folder),
            writes=lambda _name, _state: False,
        )
        if not root.found["givesGrants"]:
            raise Failure(f"edgek is not installed with systemd on {node}")
        reasons = dict[str, str]()
        data = dict[str, list[str]]()
        for claim in due:
            if reason := self._why_copied(claim, root):
                reasons[claim.folder()] = reason
            else:
                data.setdefault(_grant_of(claim.folder(), root)["path"], []).append(claim.folder())
        for grant, paths in list(data.items()):
            answer = home.ask(target, "look-for-replicas", HomeRequest(grant, {}, paths))
            if answer["problem"]:
                reasons |= dict.fromkeys(data.pop(grant), f"on {node}, {answer['problem']}")
        if not data:
            return None, reasons
        return Preparation(target, home.with_only_grants(root, data), data), reasons

    def _why_copied(self, claim: PersistentVolumeClaim, root: home.HomePlan) -> str:
        """Say why the spare's survey rules out a rename to the claim's folder, or return ""."""
        path, node = claim.folder(), root.node
        if root.found["leadsTo"].get(path) != path:
            return f"its path has a symbolic link on {node}"
        stale = folders.stale(claim, self._snapshot)
        is_own = any((old.node(), old.data_path()) == (node, path) for old in stale)
        if path in root.changed_at() and not is_own:
            return f"{node} has other files there"
        grant = _grant_of(path, root)
        if grant["path"] == path:
            return f"the folder above it has no grant on {node}"
        if grant["risk"]:
            return (
                f"a grant of {grant['path']} on {node} could let a container's program become "
                "root, and `edgek host folder` must ask about that"
            )
        return ""

    def _reach(self, node: str) -> home.HomeHost:
        """Raises Failure."""
        if node not in self._targets:
            try:
                self._targets[node] = self._log_in(node)
            except Failure as failure:
                if failure.code == INTERRUPTED:
                    raise
                self._targets[node] = Failure(f"{failure.message}; repeat this on {node}")
        target = self._targets[node]
        if isinstance(target, Failure):
            raise target
        return target


def _is_prepared(claim: PersistentVolumeClaim, granted: Folders) -> bool:
    folder = granted.holding(Path(claim.folder()))
    return folder is not None and folder.has_replicas and folder.path != Path(claim.folder())


def _grant_of(path: str, root: home.HomePlan) -> FolderGrant:
    """Return the planned or present grant that holds a data folder on the spare."""
    prefix = f"{FOLDER} "
    names = (name.removeprefix(prefix) for name in root.found["granted"] if name.startswith(prefix))
    present = (FolderGrant(path=name, close="", risk="") for name in names)
    every = (*root.found["folderGrants"], *present)
    itself = FolderGrant(path=path, close="", risk="")
    return next((grant for grant in every if Path(path).is_relative_to(grant["path"])), itself)


def prepare(client: Client, spares: Sequence[Spare], console: Console) -> None:
    """Carry out the plans. A failure is only told, because the replicas do not depend on it."""
    for spare in spares:
        if spare.preparation is None:
            continue
        target, root, data = spare.preparation
        try:
            home.prepare(target, root)
            for grant, paths in data.items():
                home.ask(target, "keep-replicas", HomeRequest(grant, {}, paths))
            home.wait_for_replica_directories(client, spare.node, data)
        except Failure as failure:
            if failure.code == INTERRUPTED:
                raise
            console.note(
                f"Warning: the folder of {spare.project} on {spare.node} is not prepared, so a "
                f"failover copies its data once: {failure.message}"
            )
