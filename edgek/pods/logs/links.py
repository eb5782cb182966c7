"""Keeps links to the containers' logs under the names that kubelet gives them.

    state_dir/pods/by-name/pods/NAMESPACE_POD_UID                     -> UID/logs
                           containers/POD_NAMESPACE_CONTAINER-ID.log  -> UID/logs/CONTAINER/N.log

The grant `logs` links /var/log/pods and /var/log/containers to these two folders.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Iterable, Iterator
from math import inf
from pathlib import Path

import trio

from edgek.api.core import Node
from edgek.api.grant import LOG_LINKS, LOGS
from edgek.api.pod import Pod
from edgek.pods.dependencies import Dependencies
from edgek.pods.logs.reader import log_path, log_with

log = logging.getLogger(__name__)

NAME_MAX = 255
RETRY_S = 5.0  # after an error, or while a log outlasts its pod or its status


async def run(deps: Dependencies) -> None:
    state_dir, made = Path(await trio.Path(deps.config.state_dir).resolve()), None

    def links_of(pod: Pod) -> list[tuple[str, Path]]:
        return list(links([pod], state_dir))

    with deps.cache.changes((Pod, Node)) as changes:  # A grant changes the Node.
        while True:
            granted = bool(deps.grants.of(LOGS))
            pods = deps.snapshot.on_node(deps.config.node_name) if granted else ()
            wanted = dict(link for pod in pods for link in deps.snapshot.memo(links_of, pod))
            try:
                if wanted != made:
                    made, top = None, state_dir / LOG_LINKS
                    if await trio.to_thread.run_sync(sync, top, wanted, granted):
                        made = wanted
            except OSError as error:
                log.warning("podman.logs_not_linked error=%s", error)
            with trio.move_on_after(RETRY_S if made is None else inf):
                await changes.wait()


def links(pods: Iterable[Pod], state_dir: Path) -> Iterator[tuple[str, Path]]:
    """Yield the name and the target of each link. Long names are cut as kubelet cuts them."""
    for pod in pods:
        namespace, name, uid = pod.key.namespace, pod.key.name, pod.metadata.uid or ""
        start = f"{namespace}_{name}"[: NAME_MAX - len(uid) - 1]
        yield f"pods/{start}_{uid}", state_dir / "pods" / uid / "logs"
        for c in pod.status.every_container:
            last = c.last_state.terminated and c.last_state.terminated.container_id
            for id, attempt in {last: c.restart_count - 1, c.container_id: c.restart_count}.items():
                if id:
                    stem = f"{name}_{namespace}_{c.name}-{id.rpartition('/')[2]}"[: NAME_MAX - 4]
                    yield f"containers/{stem}.log", log_path(state_dir, uid, c.name, attempt)


def sync(top: Path, wanted: dict[str, Path], keep: bool) -> bool:
    """Make the wanted links, and return whether no others are left. With `keep`, a link stays as
    long as its log, so that a shipper does not read it again after a gap in the pod's status."""
    found: set[str] = set()
    top.parent.mkdir(mode=0o700, exist_ok=True)
    for folder in ("pods", "containers"):
        (top / folder).mkdir(parents=True, exist_ok=True)
        found.update(f"{folder}/{name}" for name in os.listdir(top / folder))
    kept = {name for name in found - wanted.keys() if keep and (top / name).exists()}
    for name in found - wanted.keys() - kept:
        (top / name).unlink()
    for name in wanted.keys() - found:
        target = wanted[name]
        (top / name).symlink_to(log_with(target) if target.suffix == ".log" else target)
    return not kept
