"""A lone node that is short of memory says so, and evicts only a pod that causes it."""

from __future__ import annotations

import pytest
import trio

from edgek.api.meta import get_condition
from edgek.host.facts import pressure
from edgek.host.facts.health import MEMORY, PIDS, HealthRegistry
from edgek.host.facts.pressure import RELIEF_S, Left
from edgek.host.facts.usage import Sample
from edgek.pods.reporting import usage as gauge
from tests.support.pods.podman_rig import Rig, pod_document

MIB = 1 << 20
OWNER = {
    "apiVersion": "apps/v1",
    "kind": "ReplicaSet",
    "name": "rs",
    "uid": "rs",
    "controller": True,
}


class Machine:
    """A host with 1,000 MiB, of which 100 should stay available."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.outside = 0  # MiB that programs outside pods hold
        self._shares: dict[int, int] = {}  # MiB, by pid

    async def run(self, name: str, share: int, *, owned: bool = False, **spec) -> None:
        document = pod_document(name, **spec)
        if owned:
            document["metadata"]["ownerReferences"] = [OWNER]
        uid = self.rig.create(document)
        await self.rig.until_phase(name, "Running")
        self._shares[self.rig.pods.processes()[uid]["main"]] = share

    def sample(self, pid: int) -> Sample:
        return Sample(0.0, self._shares.get(pid, 0) * MIB, processes=1)

    def left(self) -> Left:
        running = {c.pid for c in self.rig.runtime.containers.values()}
        used = self.outside + sum(share for pid, share in self._shares.items() if pid in running)
        return Left((1000 - used) * MIB, 10_000, memory_used=used * MIB)


@pytest.fixture
def machine(tmp_path, monkeypatch):
    made = Machine(Rig(tmp_path))

    async def look(self):
        running = self._processes().items()
        return {uid: {n: made.sample(pid) for n, pid in pids.items()} for uid, pids in running}

    monkeypatch.setattr(gauge.Gauge, "look", look)
    monkeypatch.setattr(pressure, "_trigger", lambda *_: None)
    made.rig.left = made.left
    return made


async def test_the_cause_goes_with_its_grace_period_and_the_others_stay(
    machine, nursery, autojump_clock
):
    await machine.rig.start(nursery)
    rig = machine.rig
    await machine.run("web", 300)
    await machine.run("tiny", 50)
    slow = {"container": {"command": ["/bin/ignore-term"]}, "terminationGracePeriodSeconds": 40}
    await machine.run("hog", 620, **slow)
    await trio.sleep(pressure.LOOK_S + pressure.EVICT_S + 5)
    assert rig.board.parts[MEMORY].reason == "MemoryIsShort"
    assert "pod default/hog (620 MiB), pod default/web" in rig.board.parts[MEMORY].message
    assert rig.board.parts[PIDS].ok
    stopping = rig.status("hog")
    assert stopping.phase == "Running", "its replacement must not start beside it"
    assert get_condition(stopping.conditions, "Ready").status == "False"
    assert get_condition(stopping.conditions, "DisruptionTarget").status == "True"

    await trio.sleep(40)
    assert (rig.status("hog").phase, rig.status("hog").reason) == ("Failed", "Evicted")
    assert "low on resource: memory. The pod used 620 MiB" in rig.status("hog").message
    (asked_at, _, _), (killed_at, _, _) = rig.runtime.signals
    assert killed_at - asked_at == pytest.approx(40, abs=1)
    await trio.sleep(RELIEF_S + 5)
    assert rig.board.parts[MEMORY].ok
    assert {rig.status(name).phase for name in ("web", "tiny")} == {"Running"}
    assert len(rig.events("Evicted")) == 1


async def test_a_program_outside_pods_is_named_and_no_pod_goes(machine, nursery, autojump_clock):
    await machine.rig.start(nursery)
    await machine.run("db", 80)
    machine.outside = 915
    await trio.sleep(60)
    told = machine.rig.board.parts[MEMORY]
    assert "programs outside pods (915 MiB), pod default/db (80 MiB)" in told.message
    assert told.facts == {"usedBy": "Host"}
    await trio.sleep(600)
    assert machine.rig.runtime.signals == []


async def test_a_replacement_that_needs_as_much_stays(machine, nursery, autojump_clock):
    await machine.rig.start(nursery)
    await machine.run("first", 970, owned=True)
    await trio.sleep(90)
    assert machine.rig.status("first").phase == "Failed"
    await machine.run("second", 970, owned=True)
    await trio.sleep(600)
    assert machine.rig.status("second").phase == "Running"


async def test_the_kernel_tells_when_work_waits(tmp_path):
    """Its files are there on Linux with PSI; elsewhere the clock tells."""
    triggers = pressure.Triggers(tmp_path)
    assert triggers._files == []
    with triggers, trio.move_on_after(0.01) as scope:
        await triggers.wait()
    assert scope.cancelled_caught
    with pressure.Triggers() as triggers, trio.move_on_after(0.01):  # whatever this machine allows
        await triggers.wait()


async def test_the_first_look_is_said_at_once(nursery, autojump_clock):
    board = HealthRegistry()

    async def run(*, task_status):
        await pressure.run(board, 1, None, read=lambda: Left(5, 10**6), task_status=task_status)

    await nursery.start(run)
    assert board.parts[MEMORY].ok
    nursery.cancel_scope.cancel()
