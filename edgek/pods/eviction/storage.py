"""Measures one pod's disk usage until it exceeds one of its storage limits.

This runs only for pods that have such limits. `volumes.usage` decides when to measure and whether a
limit is exceeded. The pod's worker then evicts the pod.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from pathlib import Path

import trio

from edgek.api.meta import ObjectKey
from edgek.config import Config
from edgek.errors import EdgekError
from edgek.host.facts.disk import read_room
from edgek.host.mounts.prepare import empty_dir, pod_dir
from edgek.host.mounts.rootwork import RootWork
from edgek.host.mounts.usage import (
    LOOK_S,
    DiskScan,
    StorageLimits,
    Usage,
    excess,
    is_due,
    left,
    on_disk,
    parse_du,
)
from edgek.host.runtime.interface import Runtime
from edgek.host.runtime.model import ObservedContainer
from edgek.pods.state import PodState

log = logging.getLogger(__name__)
SURVEY_S = 30.0  # for measuring all pods of a disk that has become short
_WALKS = trio.CapacityLimiter(1)  # parallel scans are no faster on an SD card


async def wait_excess(
    state: PodState, limits: StorageLimits, config: Config, runtime: Runtime, root: RootWork | None
) -> str:
    """Wait until the pod exceeds a limit, and return the eviction message."""
    last: DiskScan | None = None
    layers: dict[str, Path] = {}  # each container's writable layer, by id
    while True:
        await trio.sleep(LOOK_S)  # the kernel does not report disk growth
        running = [c for c in state.observed.containers if c.pid]
        try:
            room = read_room(config.state_dir)
            began, taken = trio.current_time(), room.size - room.free
            if not running or not is_due(last, began, taken):
                continue
            async with _WALKS:
                began = trio.current_time()  # do not count the time spent waiting
                for c in running:
                    if c.id not in layers and (layer := await runtime.layer(c.id)):
                        layers[c.id] = layer
                usage = await _measure(state, running, layers, config, root)
                now = trio.current_time()
        except (EdgekError, OSError) as error:
            log.warning("podman.usage_unknown pod=%s error=%s", state.key, error)
            continue
        message = excess(limits, usage)
        if message is not None:
            return message
        last = DiskScan(at=now, took_s=now - began, taken=taken, left=left(limits, usage))


async def written_bytes(
    states: Iterable[PodState], config: Config, runtime: Runtime, root: RootWork | None
) -> dict[ObjectKey, int]:
    """Return the size of each pod's layers, logs and emptyDirs, as far as SURVEY_S allows."""
    sizes: dict[ObjectKey, int] = {}
    with trio.move_on_after(SURVEY_S):
        for state in list(states):
            kept = [c for c in state.observed.containers if not c.removed]
            try:
                found = {c.id: await runtime.layer(c.id) for c in kept}
                layers = {id: layer for id, layer in found.items() if layer}
                sizes[state.key] = (await _measure(state, kept, layers, config, root)).total
            except (EdgekError, OSError) as error:
                log.warning("podman.usage_unknown pod=%s error=%s", state.key, error)
    return sizes


async def _measure(
    state: PodState,
    running: list[ObservedContainer],
    layers_by_id: Mapping[str, Path],
    config: Config,
    root: RootWork | None,
) -> Usage:
    volumes = {name: empty_dir(config, state.uid, name) for name in on_disk(state.pod)}
    # Containers can also write to these files of edgek. No volume can have such a name.
    volumes |= {f"..{kind}": pod_dir(config, state.uid) / kind for kind in ("etc", "termination")}
    logs = {c.name: pod_dir(config, state.uid) / "logs" / c.name for c in running}
    layers = {c.name: layers_by_id[c.id] for c in running if c.id in layers_by_id}
    places = [*volumes.values(), *logs.values(), *layers.values()]
    output = await root.sizes(places) if root is not None else b""
    written, logged = parse_du(output, layers), parse_du(output, logs)
    return Usage(
        volumes=parse_du(output, volumes),
        containers={name: size + written.get(name, 0) for name, size in logged.items()},
    )
