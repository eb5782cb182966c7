"""Points a project's objects at its new home, which is a node and a folder. It is pure.

Afterwards the objects are what an apply in the new folder would make of the same files, so that
such an apply restarts nothing. `projects/recovery/moved_workloads.py` has the writes for the
workloads.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection
from pathlib import PurePosixPath

from edgek.api.affinity import Affinity, NodeSelectorRequirement, NodeSelectorTerm
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.persistentvolume import ONLY
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.podspec.spec import PodSpec, PodTemplateSpec
from edgek.api.stored import project_record
from edgek.api.volume import Volume
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Apply, Write
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.projects.compose.host import SOURCE
from edgek.projects.project import AnyWorkload, Project
from edgek.util.classes import evolve, frozen

HOSTNAME = "kubernetes.io/hostname"
FORMER_FOLDERS_MAX = 8


@frozen(kw_only=True)
class Change:
    """The old and the new location of a project."""

    node: str
    former_nodes: frozenset[str]  # never has `node`
    path: str = ""  # the project's folder; "" if it has none
    former_path: str = ""
    takes_all_files: bool = False  # The folder is renamed, so the host paths in it follow.

    def relocated(self, path: str) -> str:
        """Return where a host path is afterwards. One outside the project's folder stays."""
        if self.path == self.former_path or not self.former_path:
            return path
        if not PurePosixPath(path).is_relative_to(self.former_path):
            return path
        return posixpath.normpath(f"{self.path}/{posixpath.relpath(path, self.former_path)}")

    def pinned(self, name: str) -> str:
        """Return the node to which a pin on the named node refers after the move."""
        return self.node if name in self.former_nodes else name


def folder_of(project: str, snapshot: Snapshot) -> str:
    """Return the folder that holds the project's data folders, or else that of an administrator's
    last apply."""
    for claim in snapshot.list(PersistentVolumeClaim, project):
        marks = claim.metadata.annotations
        source = "" if pvc.LINKED in marks else marks.get(SOURCE, "")
        if source == "." and claim.folder():
            return claim.folder()
        if source and claim.folder().endswith(f"/{source}"):
            return claim.folder().removesuffix(f"/{source}") or "/"
    record = Project(project, snapshot).own_files()
    return record.trusted_folder() if record else ""


def template_of(workload: AnyWorkload) -> PodTemplateSpec:
    if isinstance(workload, CronJob):
        return workload.spec.job_template.spec.template
    return workload.template()


def pinned_node(spec: PodSpec) -> str:
    """Return the only node on which a pod of this template may run, or ""."""
    return spec.node_name or spec.node_selector.get(HOSTNAME, "")


def preferred_node(spec: PodSpec) -> str:
    """Return the node that a Compose service prefers because it was applied there, or ""."""
    nodes = spec.affinity.node_affinity if spec.affinity else None
    terms = nodes.preferred_during_scheduling_ignored_during_execution if nodes else ()
    fields = terms[0].preference.match_fields if len(terms) == 1 else ()
    is_one = len(fields) == 1 and fields[0].operator == "In" and len(fields[0].values) == 1
    return fields[0].values[0] if is_one else ""


def moved_spec(spec: PodSpec, change: Change) -> PodSpec:
    """Return a pod's spec with the new home's node and paths in place of the former ones."""
    selector = dict(spec.node_selector)
    if HOSTNAME in selector:
        selector[HOSTNAME] = change.pinned(selector[HOSTNAME])
    affinity = spec.affinity
    if affinity and preferred_node(spec) in change.former_nodes:
        affinity = _preferring(affinity, change.node)
    return evolve(
        spec,
        node_name=spec.node_name and change.pinned(spec.node_name),
        node_selector=selector,
        affinity=affinity,
        volumes=tuple(_moved_volume(volume, change) for volume in spec.volumes),
    )


def _preferring(affinity: Affinity, node: str) -> Affinity:
    nodes = affinity.node_affinity
    assert nodes is not None
    name = NodeSelectorRequirement(key="metadata.name", operator="In", values=(node,))
    (term,) = nodes.preferred_during_scheduling_ignored_during_execution
    term = evolve(term, preference=NodeSelectorTerm(match_fields=(name,)))
    nodes = evolve(nodes, preferred_during_scheduling_ignored_during_execution=(term,))
    return evolve(affinity, node_affinity=nodes)


def _moved_volume(volume: Volume, change: Change) -> Volume:
    if volume.host_path is None:
        return volume
    path = change.relocated(volume.host_path.path)
    return evolve(volume, host_path=evolve(volume.host_path, path=path))


def stranded_paths(workload: AnyWorkload, change: Change, leaving: Collection[str]) -> list[str]:
    """Return the workload's host paths whose files or devices do not follow it. `leaving` names
    the claims that go to another node."""
    if change.takes_all_files:
        return []
    spec = template_of(workload).spec
    sources = filter(None, (volume.persistent_volume_claim for volume in spec.volumes))
    follows_claim = any(source.claim_name in leaving for source in sources)
    leaves = follows_claim or pinned_node(spec) in change.former_nodes
    paths = (volume.host_path.path for volume in spec.volumes if volume.host_path)
    return sorted({path for path in paths if leaves or change.relocated(path) != path})


def move_claim(claim: PersistentVolumeClaim, change: Change) -> tuple[Write, ...]:
    """Return the write that points a folder's claim at its folder in the new home."""
    marks = folder_marks(claim, change.node, directory_for(claim, change))
    return edit(claim, with_annotations(claim, marks))


def folder_marks(claim: PersistentVolumeClaim, node: str, directory: str) -> dict[str, str | None]:
    """Return the annotations that give a claim another folder, and remember the one it leaves."""
    old = claim.metadata.annotations
    marks: dict[str, str | None] = {pvc.FOLDER: directory, pvc.FOLDER_NODE: node}
    if claim.folder() and not marks.items() <= old.items():
        former = old.get(pvc.FORMER_FOLDERS, "").splitlines()
        former.append(f"{old.get(pvc.FOLDER_NODE)}:{claim.folder()}")
        marks[pvc.FORMER_FOLDERS] = "\n".join(former[-FORMER_FOLDERS_MAX:])
    return marks


def directory_for(claim: PersistentVolumeClaim, change: Change) -> str:
    """Return the directory that holds a folder's files, or its one file, in the new home."""
    path = change.relocated(claim.folder())
    return posixpath.dirname(path) if ONLY in claim.metadata.annotations else path


def move_record(project: str, change: Change, snapshot: Snapshot) -> tuple[Write, ...]:
    """Return the write that names the new folder in the record of the project's own files."""
    record = Project(project, snapshot).own_files()
    if record is None or not change.path or record.folder in ("", change.path):
        return ()
    moved = project_record.document(evolve(record, folder=change.path))
    return (Apply(project_record.key_of(project), moved),)
