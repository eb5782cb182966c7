"""Notes which images a workload's last good template ran, and starts its pods from them.

A tag can move, so a node notes the images of a ready pod on the workload, for its own architecture:
`TEMPLATE_HASH READY_TIME NAME=ID=DIGEST ...`. The pod that became ready last wins. Once the spec
has another template, the note stays as it is and decides the images of the good template's pods.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

import trio

from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.stored.update_record import PASSED, Update, update_of, with_template
from edgek.api.workload import GOOD_IMAGES, WORKLOADS, Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.findings import top_workload
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import EdgekError
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.image_names import repository
from edgek.host.runtime.model import CheckImage, Image
from edgek.images.architectures import OWN
from edgek.images.manager import EmitEvent, ImageUnavailable
from edgek.images.spares import Copy
from edgek.pods.dependencies import Dependencies
from edgek.pods.state import PodState
from edgek.projects.updates.probation import pods_of

log = logging.getLogger(__name__)

RETRY_S = 10.0  # after a note could not be written
_KINDS = tuple(cls for cls in WORKLOADS.values() if cls.REVISIONED)


def in_use(snapshot: Snapshot) -> Iterator[str]:
    """Yield the ids that garbage collection must spare."""
    for workload in (each for cls in _KINDS for each in snapshot.list(cls)):
        yield from (id for id, _ in _note(workload)[1].values())


async def run(deps: Dependencies, states: Callable[[], Iterable[PodState]]) -> None:
    """Keep the notes of this node's pods until cancelled."""
    with deps.cache.changes((Pod, *_KINDS)) as changes:
        keys: Collection[ObjectKey] = ()  # If it is empty, every pod is looked at.
        while True:
            await deps.cache.wait_current()
            try:
                for state in tuple(states()):
                    if writes := _noted(state, keys, deps.snapshot):
                        await deps.store.commit(writes)
                keys = await changes.wait()
            except EdgekError as error:
                log.warning("images.not_noted error=%s", error)
                keys = ()
                await trio.sleep(RETRY_S)


def _noted(state: PodState, changed: Collection[ObjectKey], snapshot: Snapshot) -> Sequence[Write]:
    pod = snapshot.get(Pod, state.key.namespace, state.key.name) or state.pod
    top, ready = top_workload(pod, snapshot), podstate.ready_condition(pod)
    if not isinstance(top, Workload) or (changed and not any(o.key in changed for o in (pod, top))):
        return ()
    update = _update_from(top, pod, snapshot) if podstate.is_ready(pod) else None
    if not (update and update.good and ready and ready.last_transition_time):
        return ()
    newest = ((state.observed.newest(c.name), c.image_id) for c in pod.status.every_container)
    now = {c.image: (c.image_id, digest) for c, digest in newest if c and not c.removed}
    (before, noted), at = _note(top), times.to_wire(ready.last_transition_time)
    same = all(now[name][0] == noted[name][0] for name in now.keys() & noted.keys())
    if not now or (noted and (same or at <= before or update.state != PASSED)):
        return ()
    entries = (f"{name}={id}={digest}" for name, (id, digest) in now.items())
    text = " ".join((template_hash(update.good), at, *entries))
    return edit(top, with_annotations(top, {GOOD_IMAGES + OWN: text}))


async def ensure(
    pod: Pod, check: CheckImage, deps: Dependencies, event: EmitEvent, known: Sequence[Credentials]
) -> Image | None:
    """Return the noted image, or None if the name decides. Raises ImageUnavailable."""
    top, reference = top_workload(pod, deps.snapshot), check.image
    if not isinstance(top, Workload) or not (noted := _note(top)[1].get(reference)):
        return None
    if not (update := _update_from(top, pod, deps.snapshot)) or update.state == PASSED:
        return None
    (id, digest), images = noted, deps.images
    if found := await by_id(id, f"{repository(reference)}@sha256:{id}", deps, event, known):
        event("Normal", "Pulled", f'Using the last good image of "{reference}": {id[:12]}')
        return found
    policy = "Never" if check.policy == "Never" else "IfNotPresent"
    for name in (reference, digest) if "@" in digest else (reference,):
        with suppress(ImageUnavailable):
            if (found := await images.ensure(name, policy, event, known)).id == id:
                return found
    message = f'no reachable host or registry has the last good image of "{reference}", {id[:12]}'
    raise ImageUnavailable("ErrImagePull", f"{message} (hint: bring back its host, or import it)")


async def by_id(
    id: str, name: str, deps: Dependencies, event: EmitEvent, known: Sequence[Credentials]
) -> Image | None:
    """Return the image from this host or another, if the pod may use it under this name."""
    found = await deps.runtime.image(id)
    if found is None and (sharing := deps.images.sharing()):
        found = await sharing.take(Copy(id, 0, name), event)
    return found if found and await deps.images.allows(found, name, known) else None


def _update_from(top: Workload, pod: Pod, snapshot: Snapshot) -> Update | None:
    """Return the workload's latest update if the pod has its good template."""
    if not (update := update_of(top)) or update.good is None:
        return None
    pods, _ = pods_of(with_template(top, update.good), snapshot)
    return update if any(each.metadata.uid == pod.metadata.uid for each in pods) else None


def _note(top: Workload) -> tuple[str, Mapping[str, tuple[str, str]]]:
    """Return the note's time, and the id and digest of each name, if it is the good template's."""
    revision, _, text = top.metadata.annotations.get(GOOD_IMAGES + OWN, "").partition(" ")
    update = update_of(top) if text else None
    if not (update and update.good and template_hash(update.good) == revision):
        return "", {}
    entries = re.findall(r" (\S+)=(\w+)=(\S*)", text)
    return text.partition(" ")[0], {name: (id, digest) for name, id, digest in entries}
