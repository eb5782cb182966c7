"""The copy of its results is a pod's last step. The claim's side is replaced by `Claim`."""

import shutil
import time

import pytest
import trio

from edgek.api import results
from edgek.api.kinds.pod_state import CUT_OFF
from edgek.api.machinery import times
from edgek.cluster.store.api import Create, Delete, key_in
from edgek.controllers.jobs.pods import has_succeeded
from edgek.controllers.nodes.disk_pressure import evicted
from edgek.controllers.runtime.writes import put_status
from edgek.host.mounts.prepare import empty_dir
from edgek.host.runtime.model import Phase
from edgek.pods import results_copy, worker
from edgek.pods.eviction.state import Eviction
from edgek.pods.results import RESUMED_S
from edgek.util import atomic
from tests.shell.pods.results_claim import claim as claim
from tests.support.pods.podman_rig import IMAGE, Rig, pod_document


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


async def test_a_forced_deletion_ends_the_copy_before_it_removes_the_files(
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
    files = empty_dir(rig.config, rig.pod("fit").metadata.uid, "out")
    rig.delete("fit", grace_s=0)
    await rig.until(lambda: not files.exists())
    assert had_files == [True]


async def restart_agent(rig, nursery):
    rig.stop()
    await trio.sleep(1)
    await rig.start(nursery)


async def goes_on(rig, nursery):
    pass


@pytest.mark.parametrize("meanwhile", [goes_on, restart_agent, reboot])
@pytest.mark.parametrize("policy", ["Never", "OnFailure"])
@pytest.mark.parametrize(("is_done", "folder"), [(True, "3"), (False, "failed-fit")])
async def test_a_deleted_pod_stays_until_its_results_have_arrived(
    tmp_path, nursery, autojump_clock, claim, meanwhile, policy, is_done, folder
):
    rig = await started(tmp_path, nursery, policy)
    if is_done:
        rig.runtime.finish(rig.runtime.find("main").id)
        await until_recorded(rig)
    rig.delete("fit")
    await until_recorded(rig)
    await rig.until(lambda: not rig.runtime.containers)
    await meanwhile(rig, nursery)
    await trio.sleep(100)
    assert (rig.status("fit").phase, reason(rig)) == ("Running", "Waiting")
    claim.refusal = None
    await rig.until(lambda: rig.pod("fit") is None)
    assert claim.folders == [f"sweep/{folder}"]


@pytest.mark.parametrize("meanwhile", [goes_on, restart_agent, reboot])
async def test_a_clean_exit_on_sigterm_is_no_success(
    tmp_path, nursery, autojump_clock, claim, monkeypatch, meanwhile
):
    rig, signals = await started(tmp_path, nursery), []
    id, signal = rig.runtime.find("main").id, rig.runtime.signal

    def note(to, *more):
        return signals.append(to) if to == id else signal(to, *more)

    monkeypatch.setattr(rig.runtime, "signal", note)
    claim.refusal = None
    rig.delete("fit", grace_s=3600)
    await rig.until(lambda: signals)
    if meanwhile is not goes_on:
        rig.stop()
        await trio.sleep(1)
    rig.runtime.finish(id, 0)
    await meanwhile(rig, nursery)
    await rig.until(lambda: rig.pod("fit") is None)
    assert claim.folders == ["sweep/failed-fit"]


@pytest.mark.parametrize("meanwhile", [goes_on, restart_agent, reboot])
async def test_a_pod_that_leaves_a_short_disk_sends_its_files(
    tmp_path, nursery, autojump_clock, claim, meanwhile
):
    rig = await started(tmp_path, nursery)
    pod, now = rig.pod("fit"), time.time()
    status = results.before_copy(evicted(pod, "low on disk", now), times.from_epoch(now))
    rig.store.commit_now(put_status(pod, status))
    await rig.until(lambda: not rig.runtime.containers and reason(rig) == "Waiting")
    await meanwhile(rig, nursery)
    claim.refusal = None
    await rig.until_phase("fit", "Failed")
    assert (rig.status("fit").reason, claim.folders) == ("Evicted", ["sweep/failed-fit"])
    await rig.until(lambda: not empty_dir(rig.config, pod.metadata.uid, "out").exists())


@pytest.mark.parametrize("is_for_disk", [True, False])
async def test_an_evicted_pod_sends_only_its_log_if_it_used_too_much_disk(
    tmp_path, nursery, autojump_clock, claim, monkeypatch, is_for_disk
):
    had_files, evictions = [], []

    async def copy(pod, deps, folder, on_accepted):
        had_files.append((folder, empty_dir(deps.config, pod.metadata.uid, "out").is_dir()))

    def noted(*arguments):
        evictions.append(Eviction(*arguments))
        return evictions[-1]

    monkeypatch.setattr(results_copy, "copy", copy)
    monkeypatch.setattr(worker, "Eviction", noted)
    rig = await started(tmp_path, nursery)
    evictions[0].evict("It used too much", with_grace=not is_for_disk)
    await rig.until_phase("fit", "Failed")
    assert had_files == [("sweep/failed-fit", not is_for_disk)]
    assert rig.status("fit").reason == "Evicted"
    assert ("only its log is sent" in rig.status("fit").message) == is_for_disk


async def test_a_deleted_pod_does_not_wait_in_a_deleted_namespace(
    tmp_path, nursery, autojump_clock, claim
):
    rig = await started(tmp_path, nursery)
    meta = {"name": "default", "finalizers": ["kubernetes"]}
    doc = {"apiVersion": "v1", "kind": "Namespace", "metadata": meta}
    rig.store.commit_now([Create(key_in(doc), doc)])
    rig.delete("fit")
    await until_recorded(rig)
    rig.store.commit_now([Delete(key_in(doc))])
    await rig.until(lambda: rig.pod("fit") is None and rig.events("ResultsDiscarded"))
    assert claim.folders == []


async def test_a_deleted_pod_reports_only_while_its_copy_advances(
    tmp_path, nursery, autojump_clock, claim, monkeypatch
):
    async def copy(pod, deps, folder, on_accepted):
        for _ in range(40):
            on_accepted()
            await trio.sleep(1)
        await trio.sleep_forever()

    monkeypatch.setattr(results_copy, "copy", copy)
    began = time.time()
    monkeypatch.setattr(time, "time", lambda: began + trio.current_time())
    rig, reported = await started(tmp_path, nursery), []
    rig.delete("fit")
    await rig.until(lambda: results.is_copying(rig.pod("fit")))
    for _ in range(4):
        await trio.sleep(30)
        reported.append(results.pending_copy(rig.pod("fit")).last_probe_time)
    assert reported[0] < reported[1] == reported[3]
