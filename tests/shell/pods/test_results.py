"""The copy of its results is a pod's last step. The claim's side is replaced by `Claim`."""

import shutil

import pytest
import trio

from edgek.api import results
from edgek.api.kinds.pod_state import CUT_OFF
from edgek.controllers.jobs.pods import has_succeeded
from edgek.errors import Unavailable
from edgek.host.mounts.prepare import empty_dir
from edgek.host.runtime.model import Phase
from edgek.pods import results_copy
from edgek.pods.results import RESUMED_S
from edgek.util import atomic
from tests.support.pods.podman_rig import IMAGE, Rig, pod_document


class Claim:
    def __init__(self):
        self.refusal = Unavailable("its host is off", hint="try again")
        self.folders = []

    async def copy(self, pod, deps, folder, on_accepted):
        assert not any(c.state.running for c in pod.status.container_statuses)
        assert all(c.image_id for c in pod.status.container_statuses)
        assert empty_dir(deps.config, pod.metadata.uid, "out").is_dir()
        await trio.lowlevel.checkpoint()
        if self.refusal:
            raise self.refusal
        self.folders.append(folder)


@pytest.fixture
def claim(monkeypatch):
    monkeypatch.setattr(results_copy, "copy", (made := Claim()).copy)
    monkeypatch.setattr(atomic, "sync_file_system", lambda path: None)
    return made


async def started(folder, nursery, restart="Never", **spec):
    await (rig := Rig(folder)).start(nursery)
    rig.create(
        pod_document(
            "fit",
            restartPolicy=restart,
            container={"volumeMounts": [{"name": "out", "mountPath": "/out"}]},
            volumes=[{"name": "out", "emptyDir": {}}],
            results={"volume": "out", "claimName": "results", "folder": "sweep/3"},
            **spec,
        )
    )
    await rig.until_phase("fit", "Running")
    return rig


async def until_recorded(rig):
    await rig.until(lambda: results.recorded_end(rig.pod("fit")) and reason(rig) != "Copying")


def reason(rig):
    return results.pending_copy(rig.pod("fit")).reason


async def reboot(rig, nursery):
    rig.stop()
    await trio.sleep(1)
    rig.runtime.boot()
    shutil.rmtree(rig.config.run_dir / "pods")
    await rig.start(nursery)


@pytest.mark.parametrize(
    ("code", "phase", "folder"), [(0, "Succeeded", "sweep/3"), (1, "Failed", "sweep/failed-fit")]
)
async def test_a_pod_runs_until_its_results_have_arrived(
    tmp_path, nursery, autojump_clock, claim, code, phase, folder
):
    sidecar = {"name": "side", "image": IMAGE, "restartPolicy": "Always"}
    rig = await started(tmp_path, nursery, initContainers=[sidecar])
    rig.runtime.finish(rig.runtime.find("main").id, code)
    await until_recorded(rig)
    assert (rig.status("fit").phase, reason(rig)) == ("Running", "Waiting")
    assert results.pending_copy(rig.pod("fit")).message == "its host is off"
    claim.refusal = results.NoRoom("the disk is full")
    await rig.until(lambda: reason(rig) == "NoRoom")
    claim.refusal = None
    await rig.until_phase("fit", phase)
    assert claim.folders == [results.copied_to(rig.pod("fit"))] == [folder]
    files = empty_dir(rig.config, rig.pod("fit").metadata.uid, "out")
    await rig.until(lambda: not files.exists())


async def test_a_full_disk_is_no_longer_told_once_the_files_arrive(
    tmp_path, nursery, autojump_clock, claim, monkeypatch
):
    accepted_at = []

    async def copy(pod, deps, folder, on_accepted):
        accepted_at.append(trio.current_time())
        on_accepted()
        await trio.sleep_forever()

    claim.refusal = results.NoRoom("the disk is full")
    rig = await started(tmp_path, nursery)
    rig.runtime.finish(rig.runtime.find("main").id)
    await until_recorded(rig)
    monkeypatch.setattr(results_copy, "copy", copy)
    await rig.until(lambda: reason(rig) == "Copying")
    assert trio.current_time() - accepted_at[0] < RESUMED_S / 2


@pytest.mark.parametrize("restart", ["Never", "OnFailure"])
@pytest.mark.parametrize("is_listed", [True, False])
async def test_a_boot_does_not_interrupt_it(
    tmp_path, nursery, autojump_clock, claim, restart, is_listed
):
    rig = await started(tmp_path, nursery, restart)
    rig.runtime.finish(id := rig.runtime.find("main").id)
    await until_recorded(rig)
    if not is_listed:
        del rig.runtime.containers[id]
    await reboot(rig, nursery)
    claim.refusal = None
    await rig.until_phase("fit", "Succeeded")
    assert has_succeeded(rig.pod("fit"))
    assert rig.status("fit").container_statuses[0].restart_count == 0
    assert claim.folders == ["sweep/3"]


async def test_files_that_were_not_synced_before_a_boot_do_not_count(
    tmp_path, nursery, autojump_clock, claim, monkeypatch
):
    def refuse(path):
        raise OSError("the disk is slow")

    monkeypatch.setattr(atomic, "sync_file_system", refuse)
    rig = await started(tmp_path, nursery)
    rig.runtime.finish(rig.runtime.find("main").id)
    await rig.until(lambda: results.is_copying(rig.pod("fit")))
    await reboot(rig, nursery)
    claim.refusal = None
    await rig.until(lambda: results.copied_to(rig.pod("fit")))
    assert claim.folders == ["sweep/failed-fit"]
    assert rig.status("fit").container_statuses[0].state.terminated.reason == CUT_OFF


async def test_a_pod_past_its_deadline_copies_its_log_and_stays_failed(
    tmp_path, nursery, autojump_clock, claim
):
    rig = await started(tmp_path, nursery, "OnFailure", activeDeadlineSeconds=5)
    await until_recorded(rig)
    await reboot(rig, nursery)
    claim.refusal = None
    await rig.until_phase("fit", "Failed")
    assert (rig.status("fit").reason, claim.folders) == ("DeadlineExceeded", ["sweep/failed-fit"])
    assert rig.runtime.find("main").phase is Phase.EXITED


async def test_a_deadline_does_not_end_the_copy(tmp_path, nursery, autojump_clock, claim):
    rig = await started(tmp_path, nursery, activeDeadlineSeconds=60)
    rig.runtime.finish(rig.runtime.find("main").id)
    await trio.sleep(120)
    claim.refusal = None
    await rig.until(lambda: results.copied_to(rig.pod("fit")))
    assert rig.status("fit").phase == "Succeeded"


async def test_a_deletion_ends_the_copy_before_it_removes_the_files(
    tmp_path, nursery, autojump_clock, claim, monkeypatch
):
    had_files = []

    async def copy(pod, deps, folder, on_accepted):
        try:
            await trio.sleep_forever()
        finally:
            with trio.CancelScope(shield=True):
                await trio.sleep(10)
            had_files.append(empty_dir(deps.config, pod.metadata.uid, "out").is_dir())

    monkeypatch.setattr(results_copy, "copy", copy)
    rig = await started(tmp_path, nursery)
    rig.runtime.finish(rig.runtime.find("main").id)
    await rig.until(lambda: results.is_copying(rig.pod("fit")))
    rig.delete("fit")
    await rig.until(lambda: rig.pod("fit") is None)
    assert had_files == [True]
