"""Keeps a new image off a Compose project's data until a restore point is taken.

`projects/updates/triggers/image_gate.py` decides. This module identifies the image, and commits
what was decided.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress

from edgek.api.kinds.job import Job
from edgek.api.kinds.restorepoint import ImageVersion
from edgek.api.pod import Pod
from edgek.api.stored import digests
from edgek.cluster.store.api import Write
from edgek.controllers.findings import top_workload
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.image_names import LOCAL, digests_in, repository
from edgek.host.runtime.model import Image, Phase
from edgek.images.architectures import OWN
from edgek.images.manager import EmitEvent, ImageHeld, ImageUnavailable
from edgek.images.spares import Holdings
from edgek.pods.dependencies import Dependencies
from edgek.pods.state import PodState
from edgek.pods.versions import kept
from edgek.projects.updates.records import imports
from edgek.projects.updates.triggers import image_gate


async def admit(pod: Pod, container: str, reference: str, image: Image, deps: Dependencies) -> None:
    """Return once the image is recorded as started on the data, or raise ImageHeld."""
    async with deps.recording:
        project = image_gate.history_to_check(pod, container, deps.snapshot)
        if project is None:
            return
        version = version_of(reference, image.id, deps)
        decision = image_gate.decide(pod, version, project, deps.snapshot, time.time())
        await _commit(decision.writes, deps)
    if decision.reason:
        raise ImageHeld(decision.reason, decision.message).with_facts(remedy=decision.remedy)


async def in_place_of(
    pod: Pod,
    version: ImageVersion,
    deps: Dependencies,
    event: EmitEvent,
    known: Sequence[Credentials],
) -> Image | None:
    """Return the image that belongs to the data if this one was undone, and a host has that."""
    users = (c.name for c in pod.spec.every_container if c.image == version.image)
    histories = (image_gate.history_to_check(pod, name, deps.snapshot) for name in users)
    project = next(filter(None, histories), None)
    is_job = isinstance(top_workload(pod, deps.snapshot), Job)
    earlier = image_gate.substitute_for(version, project, is_job=is_job) if project else None
    image = await _fetch(earlier, deps, event, known) if earlier else None
    if image:
        event("Normal", "Pulled", f'Using {image.id[:12]}, because "{version.image}" was undone')
    return image


async def note_running(state: PodState, deps: Dependencies) -> None:
    """Record the pod's images that have run since before its project had a history."""
    for container in state.observed.containers:
        project = image_gate.history_to_check(state.pod, container.name, deps.snapshot)
        if project and container.phase is Phase.RUNNING and not state.is_ending():
            version = version_of(container.image, container.image_id, deps)
            await _commit(image_gate.record_running(version, project, deps.snapshot), deps)


def version_of(reference: str, image_id: str, deps: Dependencies) -> ImageVersion:
    """Return what identifies a local image: its id, and the digests by which any host knows it."""
    names = [reference, *deps.runtime.digests(image_id)]
    names += (
        name for held in Holdings(deps.snapshot).by_id[image_id].values() for name in held.names
    )
    found = digests_in(names)
    if image_id in imports.newest(reference, deps.snapshot).values():
        found = [digests.of_import(image_id)]
    elif reference.startswith(LOCAL):
        found = []
    return ImageVersion(
        image=reference, digests=tuple(found), ids=(image_id,), architectures=(OWN,)
    )


async def _fetch(
    version: ImageVersion, deps: Dependencies, event: EmitEvent, known: Sequence[Credentials]
) -> Image | None:
    """Return the image from this host, another host or its registry, or None."""
    names = [f"{repository(version.image)}@{digest}" for digest in version.digests]
    image_id = dict(zip(version.architectures, version.ids, strict=False)).get(OWN)
    if image_id:
        name = next(iter(names), f"{repository(version.image)}@{digests.of_import(image_id)}")
        if image := await kept.by_id(image_id, name, deps, event, known):
            return image
    if any(digests.of_import(each) in version.digests for each in version.ids):
        return None
    if not (version.ids or version.digests):
        names = [version.image]
    for name in names:
        with suppress(ImageUnavailable):
            return await deps.images.ensure(name, "IfNotPresent", event, known)
    return None


async def _commit(writes: Sequence[Write], deps: Dependencies) -> None:
    """Commit the writes, and wait until the next decision can see them."""
    if writes:
        written = await deps.store.commit(writes)
        await deps.cache.wait_revision(max(each.revision for each in written))
