"""Keeps the end of a pod's logs when the pod is removed, and removes it in its turn.

Ages are measured on a clock that counts the agent's running time, so a step of the wall clock
expires nothing. It is saved in each record and when the agent stops. After a power cut it goes on
from there, and the logs stay longer.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from math import inf
from pathlib import Path

import trio

from edgek.api.core import Namespace, Node
from edgek.api.kinds.pod_state import is_one_off
from edgek.api.podspec import options
from edgek.host.facts.disk import read_room, short_of
from edgek.host.mounts.prepare import pod_dir
from edgek.host.runtime.model import Phase
from edgek.pods.dependencies import Dependencies
from edgek.pods.logs import ended, reader, retention
from edgek.pods.logs.ended import Run
from edgek.pods.logs.ended_record import Record
from edgek.pods.logs.origin import DEFAULT_CONTAINER, FOLDER, Origin
from edgek.pods.state import PodState
from edgek.util import atomic

log = logging.getLogger(__name__)


class Keeper:
    def __init__(self, deps: Dependencies) -> None:
        self._deps = deps
        self._state_dir = deps.config.state_dir
        self._clock_file = self._state_dir / FOLDER / "clock"
        self._records: list[Record] = []  # oldest first
        self._offset_s = 0.0  # from trio's clock to the running time
        self._loaded = trio.Event()
        self._lock = trio.Lock()
        self._waiting = trio.CancelScope()

    async def run(self) -> None:
        began = trio.current_time()
        self._records, running_s = await trio.to_thread.run_sync(self._load)
        self._offset_s = running_s - began
        self._loaded.set()
        try:
            # A disk that becomes short changes the Node.
            with self._deps.cache.changes((Namespace, Node)) as changes:
                while True:
                    await self.tidy()
                    oldest = self._records[0].running_s if self._records else inf
                    self._waiting = trio.move_on_after(max(1.0, self._left_s(oldest)))
                    with self._waiting:
                        await changes.wait()
        finally:
            if self._records:
                with suppress(OSError):
                    atomic.write(self._clock_file, b"%d" % self._now(), synced=False)

    async def keep(self, state: PodState, origin: Origin) -> None:
        """Keep the logs of a pod whose files are about to be removed. It never fails."""
        if is_one_off(state.pod):  # Like `docker run --rm`, it may print a whole database.
            return
        await self._loaded.wait()
        async with self._lock:
            new = self._record(state, origin)
            if not retention.is_wanted(new, self._records):
                return
            if self._has_lost_namespace(new) or self._is_short():
                return
            try:
                saved = await trio.to_thread.run_sync(self._save, state, new)
            except OSError as error:
                log.warning("podman.log_not_kept pod=%s error=%s", state.key, error)
                return
            if saved is not None:
                leaving = retention.displaced(saved, self._records)
                self._records.append(saved)
                await self._remove(leaving)
                if len(self._records) == 1:
                    self._waiting.cancel()

    async def tidy(self) -> None:
        """Remove what has expired or has lost its namespace, and everything if room is short."""
        await self._loaded.wait()
        async with self._lock:
            is_short = bool(self._records) and self._is_short()
            leaving = [
                record
                for record in self._records
                if is_short
                or self._left_s(record.running_s) <= 0
                or self._has_lost_namespace(record)
            ]
            await self._remove(leaving)

    async def _remove(self, leaving: list[Record]) -> None:
        for record in leaving:
            await trio.to_thread.run_sync(ended.remove, self._state_dir, record)
            self._records.remove(record)

    def _now(self) -> float:
        return trio.current_time() + self._offset_s

    def _left_s(self, running_s: float) -> float:
        return running_s + retention.KEEP_S - self._now()

    def _is_short(self) -> bool:
        try:
            return short_of(read_room(self._state_dir), was_short=False)
        except OSError:
            return False

    def _has_lost_namespace(self, record: Record) -> bool:
        """A namespace that is merely missing may not have reached this host's store yet."""
        namespace = self._deps.snapshot.get(Namespace, "", record.namespace)
        if namespace is None:
            return self._deps.store.tombstoned(record.namespace_uid)
        meta = namespace.metadata
        return meta.uid != record.namespace_uid or meta.deletion_timestamp is not None

    def _load(self) -> tuple[list[Record], float]:
        """Return the records, and the running time that is known to have passed."""
        records, stopped_s = ended.load(self._state_dir), 0
        with suppress(OSError, ValueError):
            stopped_s = int(self._clock_file.read_bytes())
        return records, max(stopped_s, records[-1].running_s + 1 if records else 0)

    def _record(self, state: PodState, origin: Origin) -> Record:
        owner = state.pod.metadata.controller_ref()
        job_uid = owner.uid if owner and owner.kind == "Job" and _has_succeeded(state) else ""
        return Record(
            namespace=state.key.namespace,
            namespace_uid=origin.namespace_uid,
            name=state.key.name,
            uid=state.uid,
            workload=origin.workload,
            job_uid=job_uid,
            containers=[],
            size=0,
            removed_at=time.time(),
            running_s=self._now(),
        )

    def _save(self, state: PodState, record: Record) -> Record | None:
        """Return None if the pod has no output, so that it displaces no pod that has some."""
        folder = pod_dir(self._deps.config, state.uid) / "logs"
        runs = {name: _runs(self._state_dir, state, name) for name in _containers(state, folder)}
        runs = {name: its_runs for name, its_runs in runs.items() if its_runs}
        if not any(file.stat().st_size for name in runs for file in (folder / name).iterdir()):
            return None
        return ended.save(self._state_dir, record._replace(containers=list(runs)), runs)


def _has_succeeded(state: PodState) -> bool:
    """Return whether each container has run once and exited with 0."""
    containers = state.observed.containers
    if not containers:
        return state.pod.status.phase == "Succeeded"
    return all(c.phase is Phase.EXITED and not (c.exit_code or c.attempt) for c in containers)


def _containers(state: PodState, logs: Path) -> list[str]:
    """Return the containers whose output may be kept, the default one first."""
    annotations = state.pod.metadata.annotations
    first = (annotations.get(DEFAULT_CONTAINER, ""), *(c.name for c in state.pod.spec.containers))
    found = sorted(folder.name for folder in logs.glob("*"))
    unlogged = options.listed(annotations, options.NO_LOG)
    return [n for n in dict.fromkeys((*first, *found)) if n in found and n not in unlogged]


def _runs(state_dir: Path, state: PodState, container: str) -> list[Run]:
    """Return the container's last run and the one before it, as far as they have logs."""
    attempts = reader.attempts(state_dir, state.uid, container)
    runs = [Run(reader.log_path(state_dir, state.uid, container, n)) for n in reversed(attempts)]
    newest = state.observed.newest(container)
    if newest is None or not runs:
        return runs[:2]
    if newest.earlier is not None and newest.earlier.id == newest.id:  # Its runs share one log.
        return [runs[0], Run(runs[0].log, newest.earlier.log_from, newest.log_from)]
    is_unstarted = newest.phase is Phase.CREATED and newest.first_attempt == attempts[-1]
    return runs[1:3] if is_unstarted and not runs[0].log.stat().st_size else runs[:2]
