"""Beyond a limit, finished pods hold nothing on their host but their files on disk."""

import shutil
from pathlib import Path

import pytest
import trio

from edgek.api import results
from edgek.api.codec import unstructure_part
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_SERVICE, ONE_OFF, STOP
from edgek.cluster.store.api import Allocate, PutStatus, RaiseLevel
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.host.mounts.prepare import empty_dir, pod_dir, run_pod_dir
from edgek.host.runtime.podman import payload
from edgek.pods import finished
from edgek.pods.files import PodFiles
from edgek.pods.kept_addresses import KeptAddresses
from edgek.pods.sandbox import LIGHT_LEVEL
from tests.shell.pods.results_claim import claim as claim
from tests.support.pods.podman_rig import NODE, Rig, pod_document

KEPT = 2
WITH_RESULTS = {
    "container": {"volumeMounts": [{"name": "out", "mountPath": "/out"}]},
    "volumes": [{"name": "out", "emptyDir": {}}],
    "results": {"volume": "out", "claimName": "results", "folder": "sweep/0"},
}


@pytest.fixture(params=["light", "with infra"])
async def rig(request, tmp_path, nursery, monkeypatch):
    monkeypatch.setattr(finished, "CONTAINERS_MAX", KEPT)
    made = Rig(tmp_path)
    made.store.commit_now([RaiseLevel(LIGHT_LEVEL)])
    made.runtime.makes_light = request.param == "light"
    await trio.sleep(1)  # An exit at 0 would have no time.
    await made.start(nursery)
    return made


def containers(rig, name=None):
    every = (c for c in rig.runtime.containers.values() if not c.infra)
    return [c for c in every if name in (None, c.labels[payload.POD])]


def in_podman(rig):
    return {c.labels[payload.POD] for c in rig.runtime.containers.values()}


def with_worker(rig):
    return {worker.state.key.name for worker in rig.pods.workers.values()}


def uid(rig, name):
    return rig.pod(name).metadata.uid


def log(rig, name):
    return PodFiles(rig.config, uid(rig, name)).paths("main", 0)[0]


def watched_inodes():
    infos = (path for path in Path("/proc/self/fdinfo").iterdir() if path.exists())
    lines = (line for path in infos for line in path.read_text().splitlines())
    return {int(line.split()[2][4:], 16) for line in lines if line.startswith("inotify")}


async def start(rig, name, metadata=None, **spec):
    document = pod_document(name, **{"restartPolicy": "Never", **spec})
    document["metadata"] |= metadata or {}
    rig.create(document)
    await rig.until_phase(name, "Running")
    log(rig, name).write_text(f"output of {name}")
    return containers(rig, name)[-1].id


async def sweep(rig, count, prefix="sweep"):
    names = [f"{prefix}-{index}" for index in range(count)]
    for name in names:
        rig.runtime.finish(await start(rig, name))
        await rig.until_phase(name, "Succeeded")
    return names


async def restart(rig, nursery, *, boot=False):
    rig.stop()
    await trio.sleep(1)
    if boot:
        rig.runtime.boot()
        shutil.rmtree(rig.config.run_dir / "pods")
    await rig.start(nursery)
    await rig.pods.adopted.wait()
    await trio.sleep(10)


async def test_only_the_newest_keep_containers_workers_and_watches(rig, autojump_clock):
    await start(rig, "service", restartPolicy="Always")
    names = await sweep(rig, 6)
    staying = {"service", *names[-KEPT:]}
    await rig.until(lambda: with_worker(rig) == staying)
    assert in_podman(rig) == staying
    every, watched = ("service", *names), watched_inodes()
    assert {n for n in every if log(rig, n).parent.stat().st_ino in watched} == staying
    assert {n for n in names if run_pod_dir(rig.config, uid(rig, n)).exists()} == {*names[-KEPT:]}
    assert [log(rig, name).read_text() for name in names] == [f"output of {n}" for n in names]


async def test_each_container_counts(rig, autojump_clock):
    await sweep(rig, KEPT)
    rig.runtime.finish(await start(rig, "twice", restartPolicy="OnFailure"), 1)
    await rig.until(lambda: len(containers(rig, "twice")) == 2 and containers(rig, "twice")[1].pid)
    rig.runtime.finish(containers(rig, "twice")[1].id)
    await rig.until(lambda: in_podman(rig) == {"twice"})


@pytest.mark.parametrize("boot", [False, True])
async def test_the_status_stays_and_nothing_runs_again(rig, autojump_clock, nursery, boot):
    id = await start(rig, "failed")
    PodFiles(rig.config, uid(rig, "failed")).paths("main", 0)[1].write_text("no convergence")
    rig.runtime.finish(id, 3)
    await rig.until_phase("failed", "Failed")
    status = rig.status("failed")
    assert status.container_statuses[0].state.terminated.message == "no convergence"
    names = await sweep(rig, KEPT)
    await rig.until(lambda: with_worker(rig) == {*names})
    await restart(rig, nursery, boot=boot)
    assert rig.status("failed") == status
    assert in_podman(rig) == with_worker(rig) == {*names}
    assert log(rig, "failed").read_text() == "output of failed"


@pytest.mark.parametrize("policy", ["Never", "OnFailure"])
@pytest.mark.parametrize("restarts", [False, True])
async def test_a_final_status_that_a_merge_undoes_is_stored_again(
    rig, autojump_clock, nursery, policy, restarts
):
    id = await start(rig, "fit", restartPolicy=policy)
    undo = PutStatus(rig.pod("fit").key, unstructure_part(rig.status("fit")))
    rig.runtime.finish(id)
    await rig.until_phase("fit", "Succeeded")
    status = rig.status("fit")
    names = await sweep(rig, KEPT)
    await rig.until(lambda: "fit" not in with_worker(rig))
    if restarts:
        await restart(rig, nursery)
    rig.store.commit_now([undo])
    await trio.sleep(10)
    assert in_podman(rig) == with_worker(rig) == {*names}
    assert rig.status("fit") == status


async def test_the_next_agent_completes_an_interrupted_removal(rig, autojump_clock, nursery):
    rig.runtime.finish(await start(rig, "twice", restartPolicy="OnFailure"), 1)
    await rig.until(lambda: len(containers(rig, "twice")) == 2 and containers(rig, "twice")[1].pid)
    rig.runtime.finish(last := containers(rig, "twice")[1].id)
    await rig.until_phase("twice", "Succeeded")
    status = rig.status("twice")
    rig.runtime.refuse["remove_pod"] = "it was killed"
    names = await sweep(rig, KEPT)
    await rig.until(lambda: any(call.startswith("remove_pod") for call in rig.runtime.calls))
    rig.stop()
    del rig.runtime.containers[last], rig.runtime.refuse["remove_pod"]
    await restart(rig, nursery)
    await rig.until(lambda: len(with_worker(rig)) == KEPT)
    assert in_podman(rig) == with_worker(rig) < {"twice", *names}
    assert rig.status("twice") == status


@pytest.mark.parametrize("grace_s", [30, 0])
@pytest.mark.parametrize("restarts", [False, True])
async def test_a_deletion_removes_the_files_with_few_workers(
    rig, autojump_clock, nursery, monkeypatch, grace_s, restarts
):
    monkeypatch.setattr(finished, "DELETIONS_MAX", 2)
    names = await sweep(rig, 9)
    await rig.until(lambda: len(rig.pods.workers) == KEPT)
    if restarts:
        await restart(rig, nursery)
    folders = [pod_dir(rig.config, uid(rig, name)) for name in names]
    counts, detach = [], rig.network.detach

    async def counting(uid):
        counts.append(len(rig.pods.workers))
        await detach(uid)

    rig.network.detach = counting
    for name in names:
        rig.delete(name, grace_s)
    await rig.until(lambda: not (rig.pods.workers or any(map(Path.exists, folders))))
    assert not any(map(rig.pod, names))
    assert max(counts) <= KEPT + 2


@pytest.mark.parametrize("boot", [False, True])
@pytest.mark.parametrize(("code", "folder"), [(0, "sweep/0"), (1, "sweep/failed-fit")])
async def test_results_arrive_without_the_containers(
    rig, autojump_clock, nursery, claim, boot, code, folder
):
    id = await start(rig, "fit", **WITH_RESULTS)
    files = empty_dir(rig.config, uid(rig, "fit"), "out")
    (files / "model").write_text("weights")
    rig.runtime.finish(id, code)
    await rig.until(lambda: results.has_only_results(rig.pod("fit")))
    names = await sweep(rig, KEPT)
    await rig.until(lambda: in_podman(rig) == {*names})
    if boot:
        await restart(rig, nursery, boot=True)
    assert (files / "model").read_text() == "weights"
    claim.refusal = None
    await rig.until_phase("fit", "Failed" if code else "Succeeded")
    assert claim.folders == [folder]
    assert rig.status("fit").container_statuses[0].state.terminated.exit_code == code
    await sweep(rig, KEPT, "later")
    await rig.until(lambda: "fit" not in with_worker(rig))
    assert not files.exists()
    assert log(rig, "fit").read_text() == "output of fit"


async def test_pods_that_wait_for_their_claim_do_not_fill_the_block(
    rig, autojump_clock, claim, small_block
):
    names = [f"fit-{index}" for index in range(8)]
    for name in names:
        rig.runtime.finish(await start(rig, name, **WITH_RESULTS))
        await rig.until(lambda name=name: results.is_off_network(rig.pod(name)))
    assert len({rig.status(name).pod_ip for name in names}) == 5
    claim.refusal = None
    await rig.until(lambda: len(claim.folders) == len(names) and len(rig.pods.workers) == KEPT)


async def test_a_stopped_compose_pod_keeps_its_container(rig, autojump_clock):
    id = await start(rig, "db", {"labels": {COMPOSE_SERVICE: "db"}}, restartPolicy="Always")
    pod = rig.pod("db")
    rig.store.commit_now(edit(pod, with_annotations(pod, {STOP: "true"})))
    await rig.until_phase("db", "Succeeded")
    names = await sweep(rig, KEPT + 2)
    await rig.until(lambda: with_worker(rig) == {"db", *names[-KEPT:]})
    pod = rig.pod("db")
    rig.store.commit_now(edit(pod, with_annotations(pod, {STOP: None})))
    await rig.until_phase("db", "Running")
    assert [c.id for c in containers(rig, "db")] == [id]


async def test_a_finished_compose_run_is_retired(rig, autojump_clock, monkeypatch):
    monkeypatch.setattr("edgek.pods.state.PodState.awaits_client", lambda state: False)
    metadata = {"labels": {COMPOSE_SERVICE: "db"}, "annotations": {ONE_OFF: "keep"}}
    rig.runtime.finish(await start(rig, "db-run", metadata))
    await rig.until_phase("db-run", "Succeeded")
    names = await sweep(rig, KEPT)
    await rig.until(lambda: with_worker(rig) == in_podman(rig) == {*names})


async def reuse_address(rig, name):
    """Give the address of a pod that has ended to a Compose service. Return both."""
    address, names = rig.status(name).pod_ip, await sweep(rig, KEPT)
    await rig.until(lambda: in_podman(rig) == {*names})
    services = [f"web-{index}" for index in range(5)]
    for service in services:
        await start(rig, service, {"labels": {COMPOSE_SERVICE: service}}, restartPolicy="Always")
    (owner,) = (service for service in services if rig.status(service).pod_ip == address)
    return address, owner


@pytest.fixture
def small_block(rig):
    """It has five addresses."""
    rig.store.commit_now([Allocate(ObjectKey("Node", "", NODE), {"spec.podCIDR": "10.42.0.0/29"})])


async def test_a_retired_pods_deletion_leaves_its_reused_address(
    rig, autojump_clock, monkeypatch, small_block
):
    monkeypatch.setattr("edgek.pods.state.PodState.awaits_client", lambda state: False)
    metadata = {"labels": {COMPOSE_SERVICE: "db"}, "annotations": {ONE_OFF: "keep"}}
    rig.runtime.finish(await start(rig, "db-run", metadata))
    await rig.until_phase("db-run", "Succeeded")
    address, owner = await reuse_address(rig, "db-run")
    rig.delete("db-run")
    await rig.until(lambda: rig.pod("db-run") is None)
    assert KeptAddresses(rig.config.run_dir).owners.get(address) == f"default/{owner}"


async def test_a_copying_pods_adoption_leaves_its_reused_address(
    rig, autojump_clock, nursery, claim, small_block
):
    rig.runtime.finish(await start(rig, "fit", **WITH_RESULTS))
    await rig.until(lambda: results.has_only_results(rig.pod("fit")))
    address, owner = await reuse_address(rig, "fit")
    rig.delete(owner)
    await rig.until(lambda: rig.pod(owner) is None)
    await restart(rig, nursery)
    assert KeptAddresses(rig.config.run_dir).owners.get(address) == f"default/{owner}"
