"""The last step of a simulated pod with results. From `pods/results_copy.py` on, all is the
product's code, with its two workers on real files. A power cut turns unsynced data into zeros.

whole        a published folder has all the files of one pod, and nothing else
arrived      a folder of which a pod was told that it has arrived is in the claim's newest volume
overwritten  and it still has the files that it had then
once         a complete Job has one folder for each index, and others only of pods that failed
hidden       at rest, no hidden folder is left in the claim
"""

from __future__ import annotations

import json
import os
import sys
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import trio
from attrs import evolve

from edgek.api import results
from edgek.api.codec import unstructure_part
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.meta import Condition, set_condition
from edgek.api.pod import Pod
from edgek.cluster.cache import claims
from edgek.cluster.store.api import PutStatus
from edgek.controllers.jobs.discarding import why_discarded
from edgek.errors import EdgekError
from edgek.host.mounts.prepare import empty_dir
from edgek.host.runtime.exec.nsexec import STDERR, STDOUT
from edgek.pods import results_copy, run_info
from edgek.pods.logs.reader import log_path
from edgek.storage.layout.on_disk import INCOMING
from edgek.storage.programs import python_module
from edgek.storage.worker import results as worker
from edgek.storage.worker.wire import HEAD, Wire
from edgek.util import atomic
from tests.simulation.controllers.host import Broken
from tests.simulation.storage.tasks import Patched

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent, Machine
    from tests.simulation.cluster.world import ClusterWorld

CLAIM = "results"
BLOCK_BYTES = 100  # so that small files take several blocks and frames
RETRY_S = (1.0, 10.0)
STEP = "results:"  # follows the host's name in the lines of the trace that are steps of a copy
Tree = dict[str, str]
_rename, _pwrite = os.rename, os.pwrite


def sweep(completions: int) -> dict[str, Any]:
    """Return a Job whose results go to CLAIM."""
    mount = {"name": "out", "mountPath": "/out"}
    pod = {
        "restartPolicy": "Never",
        "containers": [{"name": "fit", "image": "sound:1", "volumeMounts": [mount]}],
        "volumes": [{"name": "out", "emptyDir": {}}],
        "results": {"volume": "out", "claimName": CLAIM},
    }
    spec = {"completions": completions, "parallelism": completions, "completionMode": "Indexed"}
    spec |= {"template": {"metadata": {"labels": {"app": "fit"}}, "spec": pod}}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "fit"}, "spec": spec}


def tree(top: Path) -> Tree:
    return {str(p.relative_to(top)): p.read_text() for p in top.rglob("*") if p.is_file()}


class ResultCopies:
    """Gives the pods of a world their last step. Call `attach` for each agent that starts."""

    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self.is_held = False  # While a trial sets it, no pod begins an attempt.
        self.step_s = 0.0  # is added to each step of a worker
        self.made: dict[str, list[Tree]] = {}  # what each pod has for a folder
        self.arrived: dict[tuple[str, str, str], Tree] = {}  # by namespace, claim and folder
        self.unsynced: dict[str, list[tuple[int, int, int]]] = {}  # by host: file, offset and size

    def attach(self, agent: Agent) -> None:
        helper, ended = agent.volumes.storage._context.helper, dict[str, Condition | None]()
        helper.start = partial(self._start, agent, helper.start)
        agent.pods._publish_exit = partial(self._end, agent, agent.pods._publish_exit, ended)

    # --- pods ------------------------------------------------------------------------------------

    def _end(self, agent: Agent, publish: Callable, ended: dict, pod: Pod) -> None:
        """As `pods/results.py`, the pod is shown as running until its results have arrived."""
        uid, at = pod.metadata.uid, times.from_epoch(agent.wall())

        def showing(condition: Condition) -> Pod:
            conditions = set_condition(pod.status.conditions, condition, at)
            return evolve(pod, status=evolve(pod.status, conditions=conditions))

        has_run = pod.spec.results is not None and uid in agent.machine.ran
        if uid in ended or not has_run or why_discarded(pod, agent.snapshot):
            publish(showing(ended[uid]) if ended.get(uid) else pod)
            return
        waits = Condition(type=results.COPIED, status="False", reason=results.COPYING)
        copying = showing(evolve(waits, facts={"phase": agent.machine.exited[uid]}))
        status = unstructure_part(copying.status)
        agent.commit(PutStatus(pod.key, status, uid=uid, durable=True), who="pods")
        agent.pods._busy.add(uid)
        agent.volumes.tasks.start(self._copy, agent, pod, ended)

    async def _copy(self, agent: Agent, pod: Pod, ended: dict) -> None:
        uid, volumes = pod.metadata.uid, agent.volumes
        phase = agent.machine.exited[uid]
        folder = results.pod_folder(pod, succeeded=phase == "Succeeded")
        self._make_files(agent, pod, folder)
        events = SimpleNamespace(emit=volumes._emit)
        deps = SimpleNamespace(config=agent.config, claims=volumes.storage, events=events)
        outcome = None
        while (now := agent.snapshot.find(pod.key)) and not why_discarded(now, agent.snapshot):
            try:
                if not self.is_held:
                    await results_copy.copy(pod, deps, folder, lambda: None)
                    self._note_arrival(agent, pod, folder)
                    outcome = Condition(type=results.COPIED, status="True", reason=phase)
                    break
            except EdgekError as error:
                self.world.note(f"{pod.key.name} waits: {error.message}")
            await trio.sleep(self.world.rng.uniform(*RETRY_S))
        ended[uid] = outcome
        agent.pods._busy.discard(uid)
        agent.wake()

    def _make_files(self, agent: Agent, pod: Pod, folder: str) -> None:
        uid, container = pod.metadata.uid, pod.spec.containers[0].name
        source = empty_dir(agent.config, uid, pod.spec.results.volume)
        files = {"fit.csv": f"{uid}\n" * 8, "plots/a": uid}
        log = log_path(agent.config.state_dir, uid, container, 0)
        written = {source / name: text for name, text in files.items()}
        for path, text in (written | {log: f"2026-01-01T00:00:00Z stdout F {uid}\n"}).items():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        added = {f"{container}.log": f"{uid}\n", run_info.NAME: run_info.text_of(pod).decode()}
        self.made.setdefault(folder, []).append(files | added)

    # --- the checks ------------------------------------------------------------------------------

    def directory(self, agent: Agent, namespace: str, name: str) -> Path:
        """Return the directory of a claim's volume, as far as the agent knows."""
        claim = agent.snapshot.get(PersistentVolumeClaim, namespace, name)
        volume: PersistentVolume = claims.volume_of(claim, agent.snapshot)
        return Path(self.world.machines[volume.node()].drive.real(volume.path()))

    def _note_arrival(self, agent: Agent, pod: Pod, folder: str) -> None:
        self.world.note(f"{agent.name} {STEP} {folder} has arrived")
        key = pod.key.namespace, pod.spec.results.claim_name
        found = tree(self.directory(agent, *key) / folder)
        if not found:
            raise Broken(f"arrived: {folder} is not in the claim's volume")
        self._check_whole(folder, found)
        if self.arrived.setdefault((*key, folder), found) != found:
            raise Broken(f"overwritten: {folder} has changed since it first arrived")

    def _check_whole(self, folder: str, found: Tree) -> None:
        if found not in self.made[folder]:
            raise Broken(f"whole: {folder} has {found}")

    def check(self, namespace: str, claim: str, completions: int | None) -> None:
        """All is at rest. `completions` is that of the claim's one Job, if that is complete."""
        top = self.directory(self.world.agents[0], namespace, claim)
        if (top / INCOMING).exists():
            raise Broken(f"hidden: {sorted(tree(top / INCOMING))} are left")
        found = {str(path.relative_to(top)): tree(path) for path in top.glob("*/*")}
        for folder, files in found.items():
            self._check_whole(folder, files)
        for (*key, folder), files in self.arrived.items():
            if key == [namespace, claim] and found.get(folder) != files:
                rule = "overwritten" if folder in found else "arrived"
                raise Broken(f"{rule}: {folder} had {files}, and has {found.get(folder)}")
        indexes = sorted(name for f in found if not (name := Path(f).name).startswith("failed-"))
        if completions is not None and indexes != sorted(map(str, range(completions))):
            raise Broken(f"once: the claim has {sorted(found)}")

    # --- the disks -------------------------------------------------------------------------------

    def cut_power(self, machine: Machine) -> None:
        for fd, at, size in self.unsynced.get(machine.name, ()):
            _pwrite(fd, bytes(size), at)
        self.synced(machine.name)

    def synced(self, host: str) -> None:
        for fd, _, _ in self.unsynced.pop(host, ()):
            os.close(fd)

    async def _start(self, agent: Agent, others: Callable, pid: int, argv: list, **more) -> Any:
        if argv[:-1] != python_module(worker.__name__):
            return await others(pid, argv, **more)
        await agent.machine.drive.work()
        return _Worker(self, agent, json.loads(argv[-1]))


class _Killed(BaseException):
    """Ends a worker's thread."""


class _Worker:
    """A worker, as its `Session` shows it. Its thread runs only while its agent's task waits, and
    pauses at each step: a frame, the sync, and both sides of the rename."""

    def __init__(self, copies: ResultCopies, agent: Agent, job: dict[str, Any]) -> None:
        self._copies, self._agent, self._job = copies, agent, job
        self._may_run, self._has_paused = threading.Semaphore(0), threading.Semaphore(0)
        self._input = self._output = b""
        self._news, self._needs_input = trio.Event(), False
        self._has_exited = self._is_killed = False
        self._failure: Any = None
        self.outputs = {STDOUT: self}
        self._surroundings = Patched((
            (sys, "stdin", SimpleNamespace(buffer=self)), (worker, "CHUNK_BYTES", BLOCK_BYTES),
            (os, "rename", self._rename), (os, "pwrite", self._pwrite),
            (atomic, "sync_file_system", self._sync),
        ))  # fmt: skip
        threading.Thread(target=self._run, daemon=True).start()

    # --- in the thread ---------------------------------------------------------------------------

    def _run(self) -> None:
        self._may_run.acquire()
        wire = Wire()
        wire._write = self._write
        try:
            self._failure = None if self._is_killed else worker.work(wire, self._job)
        except _Killed:
            pass
        except Exception as error:
            self._failure = error
        self._has_exited = True
        self._has_paused.release()

    def _pause(self, step: str = "") -> None:
        if step:
            self._agent.world.note(f"{self._agent.name} {STEP} {self._job['do']} {step}")
        self._needs_input = not step
        self._has_paused.release()
        self._may_run.acquire()
        if self._is_killed:
            raise _Killed

    def read(self, size: int) -> bytes:
        while len(self._input) < size:
            self._pause()
        data, self._input = self._input[:size], self._input[size:]
        return data

    def _write(self, frames: bytes) -> None:
        self._output += frames
        self._pause(json.loads(frames[HEAD.size :])["do"] if frames[0] else "data")

    def _pwrite(self, fd: int, data: bytes, at: int) -> int:
        self._copies.unsynced.setdefault(self._agent.name, []).append((os.dup(fd), at, len(data)))
        return _pwrite(fd, data, at)

    def _sync(self, _: Path) -> None:
        self._pause("syncs")
        self._copies.synced(self._agent.name)

    def _rename(self, *paths: str, **folders: int) -> None:
        self._pause("renames")
        _rename(*paths, **folders)
        self._pause("has renamed")

    # --- in the agent ----------------------------------------------------------------------------

    def _resume(self) -> None:
        if not self._has_exited:
            with self._surroundings:
                self._may_run.release()
                self._has_paused.acquire()
        if isinstance(self._failure, Exception):
            raise self._failure

    async def __aenter__(self) -> _Worker:
        return self

    async def __aexit__(self, *_: object) -> None:
        self._is_killed = True
        self._resume()

    async def send_stdin(self, data: bytes) -> None:
        self._input, self._needs_input = self._input + data, False
        self._news.set()

    async def receive_some(self, _: int) -> bytes:
        while not (self._output or self._has_exited):
            if self._needs_input:
                self._news = trio.Event()
                await self._news.wait()
            await self._agent.machine.drive.work()
            await trio.sleep(self._copies.step_s)
            self._resume()
        output, self._output = self._output, b""
        await self._agent.machine.drive.work()
        return output

    async def receive(self) -> tuple[int, bytes] | None:
        failure, self._failure = self._failure, None
        return (STDERR, json.dumps(failure).encode()) if failure else None

    async def wait(self) -> int:
        return 1  # It is asked only if it ends before it has said "done".
