"""Hands a finished pod's results and logs to storage, which copies them into their claim."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import aclosing

from edgek.api.pod import Pod
from edgek.api.results import pod_folder
from edgek.host.mounts.prepare import empty_dir
from edgek.pods import run_info
from edgek.pods.dependencies import Dependencies
from edgek.pods.logs import reader, rotation

LOG_CUT = b"[edgek: the start of this log is lost, because its host keeps only the newest part]\n"


async def copy(pod: Pod, deps: Dependencies, folder: str, on_accepted: Callable[[], None]) -> None:
    """Try once, and return when `folder` is whole and synced in the claim. Raises EdgekError.
    `pod` has its final status, which may not be stored yet."""
    state_dir = deps.config.state_dir
    uid = pod.metadata.uid or ""
    assert pod.spec.results is not None

    async def log_of(container: str) -> AsyncIterator[bytes]:
        for attempt in reader.attempts(state_dir, uid, container)[-1:]:
            path = reader.log_path(state_dir, uid, container, attempt)
            if (kept := rotation.numbered(path)) and kept[0][0] > 1:
                yield LOG_CUT
            async with aclosing(reader.read_log(path, reader.LogOptions())) as texts:
                async for text in texts:
                    yield text

    source = empty_dir(deps.config, uid, pod.spec.results.volume)
    has_files = folder == pod_folder(pod) or source.exists()  # A failed pod may never have started.
    files = str(source) if has_files else ""
    logs = {c.name: log_of(c.name) for c in (*pod.spec.init_containers, *pod.spec.containers)}
    storage = deps.claims.volumes.get().results
    texts = {run_info.NAME: run_info.text_of(pod)}
    if skipped := await storage.send(pod, folder, files, logs, on_accepted, texts):
        deps.events.emit(pod, "Warning", "ResultsSkipped", f"Not copied: {skipped}")
