"""Makes a source's change wait if it would take a Compose service off its data.

A source cannot be asked. So its file or commit is refused with a digest of what it would leave, and
is applied once a person has put that digest on the project's Namespace. The apply removes it.
"""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from edgek.api.codec import structure_lenient, unstructure
from edgek.api.document import Document, annotations_of
from edgek.api.kinds.persistentvolumeclaim import LEFT_AT
from edgek.api.machinery import times
from edgek.api.manifest import Manifest
from edgek.api.meta import ObjectKey
from edgek.api.stored import data_switch, project_record
from edgek.cluster.store.api import Store, Write
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import EdgekError
from edgek.projects.compose import survey
from edgek.projects.compose.data import mount_lists, mounts
from edgek.projects.compose.data.mounts import Finding

log = logging.getLogger(__name__)

_COMPARED = ("Deployment", "Job", "PersistentVolumeClaim", "WorkloadPolicy")


class Unanswered(EdgekError):
    """A change waits for a person. Its facts are those of `api/stored/data_switch.py`."""

    reason = data_switch.REASON
    status = 409


class Accepted(NamedTuple):
    project: str
    claims: Collection[str]  # those that its services leave


def check(
    store: Store, manifests: Collection[Manifest], projects: Collection[str]
) -> list[Accepted]:
    """Return the switches that a person has accepted. Raises Unanswered for any other."""
    accepted = []
    for project in sorted(projects):
        own = (m for m in manifests if m.key.namespace == project and m.key.kind in _COMPARED)
        left = _left(store, project, [unstructure(manifest.obj) for manifest in own])
        if not left:
            continue
        sentences = sorted({finding.leaving() for finding in left})
        digest = hashlib.sha256(repr(sentences).encode()).hexdigest()[:12]
        namespace = store.get(ObjectKey("Namespace", "", project))
        if namespace is None or annotations_of(namespace).get(data_switch.ANSWER) != digest:
            facts = {data_switch.PROJECT: project, data_switch.DIGEST: digest}
            raise Unanswered(f"in {project}, {'; '.join(sentences)}").with_facts(**facts)
        accepted.append(Accepted(project, {finding.place.volume for finding in left}))
    return accepted


def _left(store: Store, project: str, docs: Sequence[Document]) -> list[Finding]:
    """Return the mounts among a project's new objects that leave their data."""
    host = survey.host(lambda kind, namespace: store.list(kind, namespace).docs, project)
    old, new = mount_lists.present(host), mount_lists.stated(docs, host)
    has_new_service = any(mount.service not in (host.services or ()) for mount in new)
    has_unused_claim = set(host.claims) - {mount.place.volume for mount in new}
    secret = store.get(project_record.key_of(project))
    if has_new_service and has_unused_claim and secret:
        record = project_record.read(structure_lenient(secret))
        removed = mount_lists.of_removed_services(record, host) if record else ()
        old += (mount for mount in removed if mount.place.volume)
    findings = mounts.compare(old, new, mount_lists.folders(host, docs), mounts.Disk())
    return [finding for finding in findings if finding.state is mounts.State.LEFT]


async def conclude(store: Store, accepted: Sequence[Accepted], now: float) -> None:
    """After the apply, remove each answer, and note on the claims that leaving them was meant."""
    try:
        await store.commit([write for each in accepted for write in _writes(store, each, now)])
    except EdgekError as error:  # The apply has succeeded, so it must not be reported as failed.
        log.warning("sources.answer_kept project=%s cause=%s", accepted[0].project, error)


def _writes(store: Store, accepted: Accepted, now: float) -> Iterator[Write]:
    marks: dict[ObjectKey, dict[str, str | None]] = {
        ObjectKey("Namespace", "", accepted.project): {data_switch.ANSWER: None}
    }
    for claim in sorted(filter(None, accepted.claims)):
        key = ObjectKey("PersistentVolumeClaim", accepted.project, claim)
        marks[key] = {LEFT_AT: times.epoch_to_wire(now)}
    for key, changes in marks.items():
        if doc := store.get(key):
            stored = structure_lenient(doc)
            yield from edit(stored, with_annotations(stored, changes))
