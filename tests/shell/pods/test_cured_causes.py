"""What a container could not use in one run is not held against its next start."""

import time

import pytest
import trio
from attrs import evolve

from edgek.api.podspec.devices import ClosedDevices
from edgek.host.runtime.model import Phase
from edgek.pods import actions
from edgek.pods.host import unwritable
from edgek.status.behaviours.registry import settled
from edgek.status.reports import starts
from tests.shell.pods.helpers import running, volume
from tests.shell.pods.kept_service import Service
from tests.support.pods.podman_rig import Rig, pod_document

CAUSE = "container main cannot use it"
SLOW_S = 5


def folder_check(monkeypatch, causes):
    async def find(*_):
        return "".join(causes)

    monkeypatch.setattr(unwritable, "find", find)


def device_check(monkeypatch, causes):
    async def check(self, spec, *_):
        self._state.closed_devices[spec.name] = ClosedDevices("".join(causes), {})

    monkeypatch.setattr(actions.ActionRunner, "_check_access", check)


def slow_down(monkeypatch, owner, name):
    quick = getattr(owner, name)

    async def slow(*args, **options):
        await trio.sleep(SLOW_S)
        return await quick(*args, **options)

    monkeypatch.setattr(owner, name, slow)


def reason(rig):
    return settled(rig.pod("web"), rig.cache.snapshot, time.time()).reason


@pytest.fixture
def with_folder(tmp_path_factory):
    return volume({"hostPath": {"path": str(tmp_path_factory.mktemp("pool"))}})


@pytest.mark.parametrize("is_cured", [True, False])
@pytest.mark.parametrize("check", [folder_check, device_check])
async def test_a_slow_restart_is_not_judged_by_the_run_before(
    tmp_path, nursery, autojump_clock, monkeypatch, with_folder, check, is_cured
):
    check(monkeypatch, causes := [CAUSE])
    service = await Service(tmp_path, nursery).up(**with_folder)
    rig = service.rig
    assert reason(rig) == CAUSE
    if is_cured:
        causes.clear()
    await service.stop()
    slow_down(monkeypatch, rig.runtime, "start")
    slow_down(monkeypatch, rig.runtime, "image")
    service.annotate(None)
    stages = set()
    while not service.main.state.running:
        found = starts._of_pod(rig.pod("web"), rig.cache.snapshot, time.time())
        stages.update(start.stage for start in found)
        await trio.sleep(0.2)
    assert stages == {starts.Stage.STARTING}
    assert (reason(rig) == CAUSE) != is_cured


async def test_the_cause_still_explains_a_crash_loop(
    tmp_path, nursery, autojump_clock, monkeypatch, with_folder
):
    folder_check(monkeypatch, [CAUSE])
    service = await Service(tmp_path, nursery).up(**with_folder)
    await service.crash()
    await service.runs(1)
    await service.crash()
    await service.rig.until(lambda: service.main.state.waiting)
    assert (service.main.state.waiting.reason, reason(service.rig)) == ("CrashLoopBackOff", CAUSE)


async def test_the_folders_are_checked_again_after_a_power_cut(
    tmp_path, nursery, autojump_clock, monkeypatch, with_folder
):
    folder_check(monkeypatch, causes := [CAUSE])
    await (rig := Rig(tmp_path)).start(nursery)
    rig.create(pod_document("web", **with_folder))
    await rig.until(lambda: reason(rig) == CAUSE)
    rig.stop()
    await trio.sleep(1)
    causes.clear()
    containers = rig.runtime.containers
    for id, c in containers.items():
        containers[id] = evolve(c, phase=Phase.CREATED, pid=0, started_at=1e9)
    await rig.start(nursery)
    await rig.until(lambda: running(rig))
    await trio.sleep(SLOW_S)
    assert reason(rig) == "running and ready"
