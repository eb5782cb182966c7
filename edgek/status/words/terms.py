"""Replaces the names of objects in a verdict's text by those of the Compose file.

Only whole phrases are replaced, such as "claim blog/folder-data" or "its pods", so a service that
is called "node" keeps its name. Commands, quotations, paths and containers' output stay too.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.node import Node
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import PROBES_PASSING, Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.start_errors import MESSAGE_CHARS_MAX
from edgek.controllers.storage import losses
from edgek.projects import wording
from edgek.projects.project import Project, compose_name
from edgek.status.behaviours.pod import STUCK_WAITING
from edgek.util.classes import frozen

_QUOTED = r"""`[^`]*`|"(?:\\.|[^"\\])*"|(?<!\w)'(?:\\.|[^'\\])*'"""
_NOUNS = {"pod": "container", "node": "host", "claim": "volume", "namespace": "project"}
_BEFORE_NOUNS = (
    "a|another|any|each|every|its|no|one|other|that|[Tt]he|their|this|those"
    r"|failed|first|home|new|old|ready|volume's|(?<![\w/.:-])\d+"
)
_STARTS, _ENDS = r"(?<![\w/.-])", r"(?![\w/-]|[.:]\w)"
_NOUN = rf"(?P<before>(?:{_BEFORE_NOUNS}) )(?P<noun>{'|'.join(_NOUNS)})(?P<plural>s?)"
_PHRASES = {
    **{f"is in {state}": "cannot start" for state in STUCK_WAITING},
    **{f"is in {state}": "waits" for state in ("ContainerCreating", "PodInitializing")},
    f"is in {podstate.AWAITS}": "waits",
    f"is in {podstate.CUT_OFF}": "waits",
    "Unschedulable": "no host can run it",
    "node(s)": "host(s)",
    "nodes are available": "hosts are available",
    "the claim's new volume": "its present data",
    "on node": "on host",
    "pods do not use it": "its services do not use it",
    "pods keep being replaced": "its containers keep being replaced",
    "readiness probe": "health check",
    "correct the probe": "correct the health check",
    "take pods again": "take services again",
    "a cordoned node": "a cordoned host",
    "although pods have used it": "although services have used it",
    "its endpoints": "its addresses",
    "no endpoint is": "no container is",
    "no endpoints": "it cannot be reached",
    "the new template": "the new version",
    "the middle of a rollout": "the middle of an update",
}


@frozen
class Terms:
    """The phrases about some projects, with their replacements. One that must stay is its own."""

    phrases: Mapping[str, str]

    def reworded(self, text: str) -> str:
        def replacement(found: re.Match[str]) -> str:
            noun = found["noun"]
            if noun and noun + found["plural"] not in self.phrases:
                return found["before"] + _NOUNS[noun] + found["plural"]
            return self.phrases.get(found[0], found[0])

        return re.sub(self._pattern(text, f"{_STARTS}{_NOUN}{_ENDS}"), replacement, text)

    def split(self, text: str, separator: str) -> list[str]:
        """Split the text at a pattern, except inside a quotation, a command or a name."""
        parts, start = [], 0
        for found in re.finditer(self._pattern(text, f"(?P<cut>{separator})"), text):
            if found["cut"]:
                parts.append(text[start : found.start()])
                start = found.end()
        return [*parts, text[start:]]

    def _pattern(self, text: str, otherwise: str) -> str:
        present = sorted((each for each in self.phrases if each in text), key=len, reverse=True)
        whole = (f"{_STARTS}{re.escape(each)}{_ENDS}" for each in present)
        return "|".join((*whole, _QUOTED, otherwise))


def reworded(text: str, project: str, snapshot: Snapshot) -> str:
    return of_project(project, snapshot).reworded(text)


def of_project(project: str, snapshot: Snapshot) -> Terms:
    """Return the terms for a text about one project's object."""
    phrases = {f"namespace {project}": f"project {project}"}
    for kind, name, title in _titles(project, snapshot):
        phrases[f"{kind} {name}"] = phrases[f"{kind} {project}/{name}"] = title
    for claim in snapshot.list(PersistentVolumeClaim, project):
        title = wording.claim_title(project, claim.key.name, snapshot)
        volume = f"volume {claim.spec.volume_name}"
        phrases[volume] = phrases[f"the {volume}"] = title
        if compose_name(claim):
            phrases[f"the folder {claim.folder()} (claim {project}/{claim.key.name})"] = title
        for loss in losses.of(claim):
            phrases[f"pv/{loss.copy}"] = f"the old copy of {title}"
            phrases[f"node {loss.node}"] = f"host {loss.node}"  # It may have been removed.
    return _with_common(phrases, [project], snapshot)


def of_site(projects: list[str], snapshot: Snapshot) -> Terms:
    """Return the terms for a text about a host or a backup. Other projects are not looked into."""
    phrases = {
        f"{kind} {project}/{name}": f"{title} of {project}"
        for project in projects
        for kind, name, title in _titles(project, snapshot)
    }
    return _with_common(phrases, projects, snapshot)


def _with_common(phrases: dict[str, str], projects: list[str], snapshot: Snapshot) -> Terms:
    hosts = {f"node {node.key.name}": f"host {node.key.name}" for node in snapshot.list(Node)}
    kept = (*own_names(projects, snapshot), *(t for p in projects for t in _own_texts(p, snapshot)))
    return Terms(_PHRASES | hosts | phrases | {text: text for text in kept if text})


def _titles(project: str, snapshot: Snapshot) -> Iterator[tuple[str, str, str]]:
    """Yield the word that a verdict has before an object's name, that name, and the owner's."""
    pods = snapshot.list(Pod, project)
    for obj in (*Project(project, snapshot).workloads(), *pods):
        if service := wording.service_of(obj, snapshot):
            for kind in (obj.KIND, obj.KIND.lower(), f"the {obj.KIND}"):
                yield kind, obj.key.name, f"service {service}"
    for pod in pods:
        for spec in pod.spec.containers:
            yield "container", spec.name, wording.container_title(pod, spec.name, snapshot)
    for claim in filter(compose_name, snapshot.list(PersistentVolumeClaim, project)):
        for kind in ("claim", "the claim", claim.KIND):
            yield kind, claim.key.name, wording.claim_title(project, claim.key.name, snapshot)


def own_names(projects: Iterable[str], snapshot: Snapshot) -> Iterator[str]:
    """Yield the names of the projects, and of their services, images and hosts."""
    for project in projects:
        yield project
        for pod in snapshot.list(Pod, project):
            yield pod.spec.node_name or ""
            for spec in pod.spec.containers:
                yield from (spec.name, spec.image or "")


def _own_texts(project: str, snapshot: Snapshot) -> Iterator[str]:
    """Yield the paths and the output that verdicts repeat without quotation marks."""
    for claim in snapshot.list(PersistentVolumeClaim, project):
        yield from (claim.folder(), wording.place_name(project, claim.key.name, snapshot))
    for pod in snapshot.list(Pod, project):
        yield from (volume.host_path.path for volume in pod.spec.volumes if volume.host_path)
        yield from (c.message or "" for c in pod.status.conditions if c.type == PROBES_PASSING)
        for status in podstate.container_statuses(pod):
            for ended in filter(None, (status.state.terminated, status.last_state.terminated)):
                yield (ended.message or "").strip().partition("\n")[0][:MESSAGE_CHARS_MAX]
