"""Says what a lost host or a full disk means for the projects."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

from edgek.api.kinds.node import (
    DISKS_HAVE_ROOM,
    PATH,
    USED_BY,
    USED_BY_CLAIM,
    USED_BY_HOST,
    USED_BY_IMAGES,
    USED_BY_PODS,
    USER,
    Node,
)
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import Pod
from edgek.api.meta import Condition, ObjectKey
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import known_copies
from edgek.controllers.settled import UNSETTLED, Cause
from edgek.projects import wording
from edgek.projects.recovery import displaced
from edgek.projects.updates.points import retention
from edgek.status.behaviours.node import displaced_projects
from edgek.status.explain import failovers, shortages
from edgek.status.words import general, terms
from edgek.status.words.draft import Draft
from edgek.util.classes import evolve

May = Callable[[str, ObjectKey], bool]  # whether the reader has a permission


def concerned(cause: Cause, node: Node, snapshot: Snapshot, may: May) -> Iterator[str]:
    """Yield the namespaces that the cause is about, even if their objects are Settled."""
    name = node.key.name
    if _is_absence(cause, snapshot) or _disk_of(cause, node):
        yield from (pod.key.namespace for pod in snapshot.on_node(name))
        for volume in snapshot.indexed(PersistentVolume, "node", name):
            if (claim := volume.claim_key()) and may("get", volume.key):
                yield claim.namespace
    elif any(warning.text == cause.reason for warning in displaced_projects(node, snapshot)):
        yield from displaced.projects(name, snapshot)


def draft(cause: Cause, node: Node, projects: list[str], snapshot: Snapshot) -> Draft:
    words, name = terms.of_site(projects, snapshot), node.key.name
    if disk := _disk_of(cause, node):
        remedy = _how_to_free(disk, projects, snapshot)
        plain = general.in_terms(evolve(cause, remedy=remedy), words, snapshot)
        points = (
            each for each in retention.dismissal_advice(name, snapshot) if each in cause.remedy
        )
        now = "Services cannot write to that disk." if disk.type == DISKS_HAVE_ROOM else plain.now
        return evolve(plain, now=now, choices=(*plain.choices, *points))
    if not _is_absence(cause, snapshot):
        return general.in_terms(cause, words, snapshot)
    remedy = cause.remedy
    for project in projects:
        recover = f"`edgek volume recover {project}/[^`]*`"
        remedy = re.sub(f"{recover}(, {recover})*", f"`edgek project history {project}`", remedy)
    plain = general.in_terms(evolve(cause, remedy=remedy), words, snapshot, is_titled=False)
    if not _can_fail_over(name, projects, snapshot):
        return plain
    failover = f"`edgek node failover {name}`"
    return evolve(
        plain,
        step=f"unless it is about to return, switch it off and run {failover}",
        choices=(plain.step, *(choice for choice in plain.choices if failover not in choice)),
    )


def _is_absence(cause: Cause, snapshot: Snapshot) -> bool:
    presence = snapshot.presence
    return cause.state == UNSETTLED and cause.source.name in presence.away and not presence.removed


def _can_fail_over(node: str, projects: list[str], snapshot: Snapshot) -> bool:
    """Return whether a failover would let one of the projects run again."""
    if node in snapshot.presence.off:
        return False
    volumes = snapshot.indexed(PersistentVolume, "node", node)
    bound = filter(None, (claims.claim_of(volume, snapshot) for volume in volumes))
    best = (known_copies.of(c, snapshot)[0] for c in bound if c.key.namespace in projects)
    has_replica = any(copy.kind == known_copies.REPLICA for copy in best)
    return has_replica or bool(failovers.waiting_for(node, snapshot))


def _disk_of(cause: Cause, node: Node) -> Condition | None:
    """Return the report on a disk that the cause passes on, if there is one."""
    reports = (c for c in node.status.conditions if PATH in c.facts)
    told = (c for c in reports if c.message and c.message in cause.reason)
    return min(told, key=lambda c: c.type != DISKS_HAVE_ROOM, default=None)


def _how_to_free(disk: Condition, projects: list[str], snapshot: Snapshot) -> str:
    if disk.facts.get(USED_BY) == USED_BY_IMAGES:
        find = "find large images with `edgek image ls`, and remove some"
        return f"{find}; to remove one, run `edgek image rm NAME`"
    project, _, name = disk.facts.get(USER, "").partition("/")
    is_claim = disk.facts.get(USED_BY) == USED_BY_CLAIM and project in projects
    claim = snapshot.get(PersistentVolumeClaim, project, name) if is_claim else None
    if claim and claim.folder():  # Its owner removes its files like any others.
        return shortages.of_disk(evolve(disk, facts={**disk.facts, USED_BY: USED_BY_HOST}))
    is_service = disk.facts.get(USED_BY) == USED_BY_PODS and project in projects
    pod = snapshot.get(Pod, project, name) if is_service else None
    if pod is None or not wording.service_of(pod, snapshot):
        return shortages.of_disk(disk)
    look, restart = (wording.compose_command(verb, pod, snapshot) for verb in ("exec", "restart"))
    return (
        f"find the service's files with `{look} du -xh -d 2 /`, and remove some; "
        f"to discard all that it wrote outside its volumes, run `{restart}`"
    )
