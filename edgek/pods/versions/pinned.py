"""Starts pods from the digests that their workload records, and reports what they first ran.

An image keeps its id when it is copied between hosts, but not its digest, so the id is tried first.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress

import trio

from edgek.api.core import Node
from edgek.api.kinds.image import Image as SharedImage
from edgek.api.kinds.job import Job
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.policies import WorkloadPolicy
from edgek.api.stored import digests
from edgek.api.stored.update_record import as_run
from edgek.api.workload import Workload
from edgek.controllers.findings import top_workload
from edgek.controllers.policies import policy_for
from edgek.controllers.runtime.writes import edit
from edgek.errors import Conflict, EdgekError
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.image_names import BY_DIGEST, LOCAL, digests_in, meanings, repository
from edgek.host.runtime.model import Image, StoredImage
from edgek.images.architectures import OWN
from edgek.images.gc_task import ImageCollector
from edgek.images.manager import EmitEvent, ImageUnavailable
from edgek.images.spares import Holdings
from edgek.images.superseded import KINDS, Tidier
from edgek.pods.dependencies import Dependencies
from edgek.pods.state import PodState
from edgek.pods.versions import gate, kept
from edgek.projects.updates import history
from edgek.projects.updates.attempts import migrations
from edgek.projects.updates.records import imports
from edgek.projects.updates.triggers import pins

log = logging.getLogger(__name__)

_CONCERN_ALL = (WorkloadPolicy, ProjectHistory, SharedImage)  # kinds that may concern any pod


async def ensure(
    pod: Pod,
    top: Object | None,
    reference: str,
    deps: Dependencies,
    event: EmitEvent,
    known: Sequence[Credentials],
) -> Image | None:
    """Return the recorded image, or None if the name decides. Raises ImageUnavailable."""
    source = (
        migrations.digest_source(top, reference, deps.snapshot) if isinstance(top, Job) else None
    )
    record = digests.record_of(source or top or pod)
    found = digests.run_by(as_run(source).template() if source else pod, record).get(reference, [])
    if found and _is_imported(adopted := BY_DIGEST + found[0], deps):
        with suppress(ImageUnavailable):  # It may be for another architecture.
            return await deps.images.ensure(adopted, "Never", event)
    if found and record.is_import(found[0]):
        if history.of(pod.key.namespace, deps.snapshot) is None and _is_imported(reference, deps):
            return None  # Without a history, nothing would ever take a newer import.
        return await _recorded_import(reference, found[0], record, deps, event, known)
    if not found or _import_decides(pod, reference, deps):
        return None
    names = [f"{repository(reference)}@{digest}" for digest in found]
    id, errors = record.ids.get(f"{OWN} {found[0]}"), []
    if id and (image := await kept.by_id(id, names[0], deps, event, known)):
        event("Normal", "Pulled", f'Using the recorded image of "{reference}": {found[0]}')
        return image
    for name in names:
        try:
            return await deps.images.ensure(name, "IfNotPresent", event, known)
        except ImageUnavailable as error:
            errors.append(error)
    message = f'"{reference}" is kept at {found[0]}: {errors[0].message}'
    raise ImageUnavailable("ErrImagePull", message).with_facts(**errors[0].facts)


async def _recorded_import(
    reference: str,
    digest: str,
    record: digests.Digests,
    deps: Dependencies,
    event: EmitEvent,
    known: Sequence[Credentials],
) -> Image | None:
    """Return the recorded import, or None if this architecture has run none. Raises
    ImageUnavailable."""
    id = record.ids.get(f"{OWN} {digest}")
    if id is None:
        return None
    if id in imports.newest(reference, deps.snapshot).values():
        named = await deps.images.ensure(reference, "Never", event)
        if named.id == id:
            return named
    if image := await kept.by_id(id, f"{repository(reference)}@{digest}", deps, event, known):
        event("Normal", "Pulled", f'Using the recorded import of "{reference}": {id[:12]}')
        return image
    message = f'"{reference}" is kept at the import {id[:12]}, which no reachable host has'
    hint = "bring back its host, import it again, or take a newer one by `edgek rollout restart`"
    raise ImageUnavailable("ErrImagePull", f"{message} (hint: {hint})")


def _import_decides(pod: Pod, reference: str, deps: Dependencies) -> bool:
    """Return whether an import under this name takes the place of a recorded registry digest.

    In a project with a history that needs an update, unless the import has run there already."""
    project = history.of(pod.key.namespace, deps.snapshot)
    if project is None or COMPOSE_SERVICE not in pod.metadata.labels:
        return _is_imported(reference, deps)
    id = imports.newest(reference, deps.snapshot).get(OWN)
    return id is not None and history.has_run(project, imports.version_of(reference, id))


async def run(
    deps: Dependencies, collector: ImageCollector, states: Callable[[], Iterable[PodState]]
) -> None:
    """Keep the records of this node's pods, and this host's images, until cancelled."""
    tidier = Tidier(deps.snapshot, deps.runtime, collector, deps.images.imported)
    with deps.cache.changes((Pod, Node, RestorePoint, *_CONCERN_ALL, *KINDS)) as changes:
        keys: Collection[ObjectKey] = ()  # If it is empty, every pod is looked at.
        while True:
            await deps.cache.wait_current()
            try:
                for state in tuple(states()):
                    with suppress(Conflict):  # The change that caused it starts another round.
                        await _note(state, keys, deps, collector)
                        if not keys or state.key in keys:
                            await gate.note_running(state, deps)
                await tidier.tidy()
                keys = await changes.wait()
                keys = (
                    ()
                    if any(key.kind == cls.KIND for key in keys for cls in _CONCERN_ALL)
                    else keys
                )
            except EdgekError as error:
                log.warning("images.digests_not_noted error=%s", error)
                keys = ()
                await trio.sleep(kept.RETRY_S)


async def _note(
    state: PodState, changed: Collection[ObjectKey], deps: Dependencies, collector: ImageCollector
) -> None:
    snapshot = deps.snapshot
    pod = snapshot.get(Pod, state.key.namespace, state.key.name)
    top = top_workload(pod, snapshot) if pod else None
    if not (pod and isinstance(top, Workload) and top.REVISIONED):
        return
    if changed and pod.key not in changed and top.key not in changed:
        return
    if not (digests.has_record(top) or policy_for(top, "images", snapshot)):
        return
    newest = [state.observed.newest(c.name) for c in pod.spec.every_container]
    stored = collector.images
    if stored is None or {c.image_id for c in newest if c} - {image.id for image in stored}:
        stored = await collector.refresh()  # The last listing may be older than the pull.
    pulled = (c for c in newest if c and c.image in digests.pullable(pod))
    ran = {c.image: (c.image_id, _digests(c.image, c.image_id, stored, deps)) for c in pulled}
    if history.takes_points(top, snapshot):
        for container in filter(None, newest):
            if found := _import_digests(container.image, container.image_id, deps):
                ran[container.image] = (container.image_id, found)
    labels = {image.id: image.version for image in stored}
    new = pins.with_pod_digests(top, pod, ran, snapshot, deps.config.node_name, OWN, labels)
    if writes := edit(top, new, expected=True):
        await deps.store.commit(writes)


def _import_digests(reference: str, id: str, deps: Dependencies) -> list[str]:
    """Return what a record has for an image with an imported name, or none for another name.

    If it is the newest import, those of the other architectures belong to the same version."""
    ids = imports.newest(reference, deps.snapshot).values()
    if not ids:
        return []
    same_version = dict.fromkeys((id, *ids)) if id in ids else [id]
    return [digests.of_import(each) for each in same_version]


def _digests(
    reference: str, id: str, stored: Sequence[StoredImage], deps: Dependencies
) -> list[str]:
    """Return the digests by which any host knows the image, or none if it was built or imported."""
    own = [name for image in stored if image.id == id for name in image.names]
    at = f"{repository(reference)}@"
    found = [at + name.removeprefix(BY_DIGEST) for name in own if name.startswith(BY_DIGEST)]
    built = {name for name in meanings(reference) if name.startswith(LOCAL)}
    if _is_imported(reference, deps) or any(built.intersection(each.names) for each in stored):
        return []
    holders = [held.names for held in Holdings(deps.snapshot).by_id[id].values()]
    # A host that pulled the image has more digests than one that copied it.
    for names in sorted((deps.runtime.digests(id), *holders), key=lambda n: -str(n).count("@")):
        found += (name for name in names if name.startswith(("@", at)))
    return [] if reference.startswith(LOCAL) else digests_in(found)


def _is_imported(reference: str, deps: Dependencies) -> bool:
    is_here = not set(meanings(reference)).isdisjoint(deps.images.imported.names)
    return is_here or bool(deps.snapshot.indexed(SharedImage, "reference", reference))
