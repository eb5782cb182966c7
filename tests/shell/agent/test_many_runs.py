"""The agent forgets a CronJob's old runs: its controllers, pods and verdicts, on a fake runtime."""

from __future__ import annotations

import gc
import time
from functools import partial
from types import FunctionType, ModuleType

import pytest
import trio

from edgek.agent.wiring import registry as wiring
from edgek.agent.wiring.host import Host
from edgek.api.codec import structure, unstructure
from edgek.api.decoding.defaults import default
from edgek.cluster.store.api import Create
from edgek.controllers.runtime import events, loop
from edgek.controllers.runtime import task as controllers
from edgek.host.facts.health import NETWORK, STORE
from edgek.host.runtime.podman import payload
from edgek.status.settledness.monitor import Monitor
from tests.fakes.podman import FakeRuntime
from tests.fakes.store import MemoryStore
from tests.support.benches.controllerkit import START, facts
from tests.support.pods.podman_rig import IMAGE, NODE, Rig

pytestmark = pytest.mark.trio

RUNS = 12
KEPT = 4  # in each of the tables that keep the newest thousand of something
POD = {"restartPolicy": "Never", "containers": [{"name": "main", "image": IMAGE}]}
CRONJOB = {
    "apiVersion": "batch/v1",
    "kind": "CronJob",
    "metadata": {"name": "tick", "namespace": "default"},
    "spec": {
        "schedule": "* * * * *",
        "successfulJobsHistoryLimit": 1,
        "jobTemplate": {"spec": {"backoffLimit": 0, "template": {"spec": POD}}},
    },
}


class ShortRuns(FakeRuntime):
    """Each container exits at once, and every second one fails."""

    def __init__(self, images):
        super().__init__(images)
        self.runs = []  # for each, the Job's name, the pod's uid and the container's id

    async def start(self, id):
        pid = await super().start(id)
        container = self.containers[id]
        if not container.infra:
            job = container.labels[payload.POD].rpartition("-")[0]
            self.runs.append((job, container.labels[payload.UID], id))
            self.finish(id, len(self.runs) % 2)
        return pid


@pytest.fixture
def rig(tmp_path, monkeypatch, autojump_clock):
    """A node with small tables, whose wall clock is virtual too."""

    async def in_this_thread(function, *args, **_):
        await trio.lowlevel.checkpoint()
        return function(*args)

    def wall():
        return START + autojump_clock.current_time()

    monkeypatch.setattr(trio.to_thread, "run_sync", in_this_thread)
    monkeypatch.setattr(time, "time", wall)
    monkeypatch.setattr(
        "tests.support.pods.podman_rig.MemoryStore", partial(MemoryStore, clock=wall)
    )
    monkeypatch.setattr(events, "EVENT_OBJECTS_MAX", KEPT)
    monkeypatch.setattr(loop, "WRITERS_MAX", KEPT)
    monkeypatch.setattr(loop, "REPEATS_MAX", KEPT)
    made = Rig(tmp_path, events_kept_max=KEPT)
    made.config.state_dir.mkdir()
    made.runtime = ShortRuns(made.runtime.local)
    return made


def holders(roots, words, runtime):
    """Return the chains of types by which the roots reach a text with one of the words."""
    found, seen = set(), {id(runtime)}
    waiting = [(root, ()) for root in roots]
    for obj, chain in waiting:
        if id(obj) in seen or isinstance(obj, type | ModuleType | trio.lowlevel.Task):
            continue
        seen.add(id(obj))
        if isinstance(obj, str) and any(word in obj for word in words):
            found.add(" > ".join(chain[-6:]))
        if isinstance(obj, FunctionType):
            inner = obj.__closure__ or ()  # Its globals lead to all of pytest.
        else:
            inner = [*gc.get_referents(obj), *(obj if isinstance(obj, dict) else ())]
        waiting += [(each, (*chain[-5:], type(obj).__name__)) for each in inner]
    return found


def tasks_in(nursery):
    for task in nursery.child_tasks:
        yield task
        for inner in task.child_nurseries:
            yield from tasks_in(inner)


async def test_nothing_is_left_of_an_old_run(rig, autojump_clock):
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        for part in (STORE, NETWORK):
            rig.board.report(part, ok=True)
        made = wiring.controllers(Host(rig.config, facts(), rig.board, lambda: "192.0.2.1"))
        await nursery.start(
            partial(controllers.run, host=NODE), made, rig.cache, rig.store, time.time
        )
        nursery.start_soon(Monitor(rig.cache, rig.store, NODE, time.time).run)
        cron = default(structure(CRONJOB))
        rig.store.commit_now([Create(cron.key, unstructure(cron))])
        await trio.sleep(60 * RUNS / 2 + 30)
        tasks = len(list(tasks_in(nursery)))
        await trio.sleep(60 * RUNS / 2)

        runs = rig.runtime.runs
        assert len(runs) == RUNS
        assert len(list(tasks_in(nursery))) == tasks
        roots = [task.coro for task in tasks_in(nursery)]
        assert holders(roots, runs[-1], rig.runtime)
        # A waiting task may still have the first of something in a variable.
        assert not holders(roots, (*runs[2], *runs[3]), rig.runtime)
        folders = [*rig.config.state_dir.glob("pods/*"), *rig.config.run_dir.glob("pods/*")]
        assert {folder.name for folder in folders} == {uid for _, uid, _ in runs[-2:]}
        nursery.cancel_scope.cancel()
