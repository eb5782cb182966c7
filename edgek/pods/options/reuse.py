"""Decides whether a Compose container can be started again, or has to be created anew.

Podman fixes a container's image, variables, mounts and devices at its creation. So the agent notes
a digest of each such part, and compares them before every start. A restore, an undo and a failover
count as a change of its data. A start that fails is tried again with the same container, unless
Podman no longer has its files.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from hashlib import blake2b

from edgek.api.container import Container
from edgek.api.kinds.restorepoint import RESTORED_AT, ProjectHistory
from edgek.api.pod import Pod
from edgek.api.podspec.devices import classes, host_paths
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.host.facts import device_nodes
from edgek.host.mounts import staleness
from edgek.host.mounts.model import Mount
from edgek.host.runtime.model import MadeOf, ObservedContainer
from edgek.host.runtime.podman import responses
from edgek.host.runtime.podman.payload import ContainerInputs
from edgek.pods import runs
from edgek.pods.state import PodState
from edgek.util.classes import evolve

_CHANGES = {
    "data": "its data was restored or replaced",
    "image": "its image has changed",
    "devices": "its devices have changed",
    "lease": "its fencing has changed",
    "mounts": "its mounts have changed",
    runs.UNRECORDED: "a Secret or a ConfigMap that it reads has changed",
    "values": "a Secret or a ConfigMap that it reads has changed",
    "variables": "its variables have changed",
}


def made_of(
    state: PodState, spec: Container, inputs: ContainerInputs, snapshot: Snapshot
) -> MadeOf:
    """Return the digests of a container that would be created now."""
    numbers = [(path, device_nodes.number(path)) for path in inputs.devices]
    return _digests(
        {
            "data": _data(state.pod, snapshot),
            "image": inputs.image.id,
            "devices": [*sorted(inputs.held), *sorted(numbers)],
            "lease": inputs.fenced,
            "mounts": _described(inputs.mounts),
            runs.UNRECORDED: staleness.digests(state.pod, spec, state.objects.find),
            "values": _variable_sources(state, spec),
            "variables": dict(inputs.env),
        }
    )


def adopted(state: PodState, listed: ObservedContainer, snapshot: Snapshot) -> ObservedContainer:
    """Complete a container that is known only from Podman's listing."""
    status = next((s for s in state.pod.status.container_statuses if s.name == listed.name), None)
    c = runs.with_status(runs.read(state.files.record(listed), listed), status)
    noted = None
    with suppress(OSError, ValueError):  # It reads none, or the host has booted since.
        noted = json.loads((state.files.values() / c.name).read_bytes())
    if not c.made_of:
        c = evolve(c, made_of=_assumed(state, c, noted, snapshot))
        with suppress(OSError):  # The next agent then assumes them again.
            runs.write(state.files.record(c), c)
    if noted is None:
        return c
    return evolve(c, made_of=c.made_of + _digests({runs.UNRECORDED: noted}))


def _assumed(state: PodState, c: ObservedContainer, noted: object, snapshot: Snapshot) -> MadeOf:
    """Return the digests that are known of a container without a record, such as one that 2026.12.6
    created. Nothing tells which devices it got, so one that has any is created anew."""
    parts: dict[str, object] = {
        "data": _data(state.pod, snapshot),
        "image": c.image_id,
        "lease": state.identity if state.fenced else "",
    }
    spec = state.spec(c.name)
    if spec is not None and (classes(spec) or host_paths(state.pod.spec, spec)):
        parts["devices"] = "unknown"
    if spec is not None and noted is not None:
        is_current = noted == staleness.digests(state.pod, spec, state.objects.find)
        parts["values"] = _variable_sources(state, spec) if is_current else "unknown"
    return _digests(parts)


def why_not(c: ObservedContainer, now: MadeOf) -> str:
    """Return why the container cannot be started again, or "" if it can."""
    before, after = dict(c.made_of), dict(now)
    for part, change in _CHANGES.items():
        if part in before and before[part] != after[part]:
            return change
    if c.reason == "StartError" and responses.lacks_storage(c.message, c.id):
        return "Podman has lost its storage"
    return ""


def _variable_sources(state: PodState, spec: Container) -> dict[str, str]:
    """Return the digests of the values that Podman also stores on disk, as variables."""
    return staleness.digests(state.pod, evolve(spec, volume_mounts=()), state.objects.find)


def _data(pod: Pod, snapshot: Snapshot) -> list[object]:
    """Each switch of a claim to other data gives its volume a higher epoch."""
    history = snapshot.list(ProjectHistory, pod.key.namespace)
    restores = [at for own in history if (at := own.metadata.annotations.get(RESTORED_AT))]
    bound = filter(None, claims.claims_of(pod, snapshot).values())
    volumes = filter(None, (claims.volume_of(claim, snapshot) for claim in bound))
    return [*restores, *sorted((volume.key.name, volume.epoch()) for volume in volumes)]


def _described(mounts: Iterable[Mount]) -> Sequence[object]:
    described = (
        (m.destination, str(m.source), m.read_only, m.follows_host, m.restrictions) for m in mounts
    )
    return sorted(described)


def _digests(parts: Mapping[str, object]) -> MadeOf:
    texts = ((name, json.dumps(part, sort_keys=True)) for name, part in parts.items())
    return tuple((name, blake2b(text.encode(), digest_size=16).hexdigest()) for name, text in texts)
