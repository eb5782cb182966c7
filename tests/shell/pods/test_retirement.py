"""Beyond a limit, finished pods hold nothing on their host but their files on disk."""

import errno
import shutil
from collections import Counter
from pathlib import Path
from random import Random

import pytest
import trio

from edgek.api import results
from edgek.api.codec import unstructure_part
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_SERVICE, ONE_OFF, STOP
from edgek.cluster.security import pending, trust
from edgek.cluster.store.api import Allocate, Create, Delete, PutStatus, RaiseLevel
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.host.mounts.prepare import empty_dir, pod_dir, run_pod_dir
from edgek.host.runtime.podman import payload
from edgek.pods import finished, retired_record
from edgek.pods.files import PodFiles
from edgek.pods.kept_addresses import KeptAddresses
from edgek.pods.logs import ended
from edgek.pods.logs.origin import Origin
from edgek.pods.sandbox import LIGHT_LEVEL
from edgek.util import files as private_files
from tests.fakes.store import MemoryStore
from tests.shell.pods.results_claim import claim as claim
from tests.simulation.seeds import seeds
from tests.support.pods.podman_rig import NODE, Rig, key, pod_document

SAMPLE = Path(__file__).parents[3] / "fixtures" / "retired-pods"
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


def runs(rig):
    """Count the containers that were ever made, by pod."""
    labels = (made["labels"] for made in rig.runtime.payloads.values() if "image" in made)
    return Counter(each[payload.POD] for each in labels)


def create(rig, kind, name, **fields):
    """Create an object that is not a pod, and return a reference to it."""
    version, namespace = ("v1", "") if kind == "Namespace" else ("apps/v1", "default")
    metadata = {"name": name, **({"namespace": namespace} if namespace else {})}
    metadata |= fields.pop("metadata", {})
    document = {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}
    (made,) = rig.store.commit_now([Create(ObjectKey(kind, namespace, name), document)])
    reference = {"apiVersion": version, "kind": kind, "name": name, "controller": True}
    return reference | {"uid": made.doc["metadata"]["uid"]}


def kept_logs(rig):
    state_dir = rig.config.state_dir
    return {
        (r.name, r.workload, ended.log_of(state_dir, r, "main", previous=False).read_text())
        for r in ended.load(state_dir)
    }


async def retire(rig, name):
    """Finish newer pods until the pod has no worker. Return their names."""
    names = await sweep(rig, KEPT)
    await rig.until(lambda: name not in with_worker(rig))
    return names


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


async def restart(rig, nursery, *, boot=False, settle_s=10):
    rig.stop()
    await trio.sleep(1)
    if boot:
        rig.runtime.boot()
        shutil.rmtree(rig.config.run_dir / "pods")
    await rig.start(nursery)
    await rig.pods.adopted.wait()
    await trio.sleep(settle_s)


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
    await rig.until(lambda: rig.status("fit") == status and with_worker(rig) == {*names})
    assert in_podman(rig) == {*names}
    assert runs(rig)["fit"] == 1


@pytest.mark.parametrize("policy", ["Never", "OnFailure"])
@pytest.mark.parametrize("undone_to", ["Pending", "Running"])
@pytest.mark.parametrize("boot", [False, True])
async def test_a_merge_that_only_the_next_agent_sees_runs_nothing_again(
    rig, autojump_clock, nursery, policy, undone_to, boot
):
    id = await start(rig, "fit", restartPolicy=policy)
    earlier = unstructure_part(rig.status("fit")) if undone_to == "Running" else {}
    rig.runtime.finish(id)
    await rig.until_phase("fit", "Succeeded")
    status = rig.status("fit")
    names = await retire(rig, "fit")
    rig.stop()
    rig.store.commit_now([PutStatus(key("fit"), earlier | {"phase": undone_to})])
    await restart(rig, nursery, boot=boot)
    assert runs(rig)["fit"] == 1
    assert rig.status("fit") == status
    await rig.until(lambda: with_worker(rig) == {*names})


async def test_a_merge_does_not_run_a_pod_again_that_waits_for_its_claim(
    rig, autojump_clock, nursery, claim
):
    id = await start(rig, "fit", **WITH_RESULTS)
    rig.runtime.finish(id)
    await rig.until(lambda: results.has_only_results(rig.pod("fit")))
    names = await sweep(rig, KEPT)
    await rig.until(lambda: in_podman(rig) == {*names})
    rig.stop()
    rig.store.commit_now([PutStatus(key("fit"), {"phase": "Pending"})])
    await restart(rig, nursery)
    assert runs(rig)["fit"] == 1
    claim.refusal = None
    await rig.until_phase("fit", "Succeeded")
    assert claim.folders == ["sweep/0"]


async def test_a_pod_that_lost_its_containers_otherwise_gets_a_record(rig, autojump_clock, nursery):
    await sweep(rig, 1, "pruned")
    status = rig.status("pruned-0")
    rig.stop()
    rig.runtime.containers.clear()
    await restart(rig, nursery)
    await rig.until(lambda: retired_record.exists(rig.config, uid(rig, "pruned-0")))
    assert retired_record.read(rig.config, uid(rig, "pruned-0")).pod.status == status


async def test_the_containers_stay_until_the_record_is_written(rig, autojump_clock, monkeypatch):
    attempts = []

    def full(config, record, synced):
        attempts.append(record)
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(retired_record, "write", full)
        names = await sweep(rig, KEPT + 1)
        await rig.until(lambda: len(attempts) > 1)
        assert in_podman(rig) == {*names}
    await rig.until(lambda: in_podman(rig) == with_worker(rig) == {*names[1:]})


async def test_the_record_has_nothing_of_the_spec_but_names(rig, autojump_clock):
    container = {"env": [{"name": "PASSWORD", "value": "hunter2"}], "args": ["hunter2"]}
    id = await start(rig, "fit", {"annotations": {"note": "hunter2"}}, container=container)
    rig.runtime.finish(id)
    await rig.until_phase("fit", "Succeeded")
    await retire(rig, "fit")
    path = pod_dir(rig.config, uid(rig, "fit")) / retired_record.FILE
    assert "hunter2" not in path.read_text()


def test_the_released_record_opens_and_a_damaged_one_is_none(tmp_path):
    config = Rig(tmp_path).config
    shutil.copytree(SAMPLE, config.state_dir / "pods")
    (folder,) = (config.state_dir / "pods").iterdir()
    cluster, origin, pod = retired_record.read(config, folder.name)
    assert (cluster, origin) == ("lab", Origin("uid-of-default", "CronJob/nightly"))
    assert (pod.key, pod.status.phase) == (key("fit"), "Failed")
    assert pod.status.container_statuses[0].state.terminated.exit_code == 3
    for damaged in ("", "[]", "{}", '{"cluster": "", "origin": 1, "pod": 1}'):
        (folder / retired_record.FILE).write_text(damaged)
        assert retired_record.read(config, folder.name) is None


@pytest.mark.parametrize("grace_s", [30, 0])
async def test_the_next_agent_keeps_the_logs_of_a_deleted_pod(
    rig, autojump_clock, nursery, grace_s
):
    create(rig, "Namespace", "default")
    spec = {"selector": {}, "template": {"spec": pod_document("x")["spec"]}}
    top = create(rig, "Deployment", "app", spec=spec)
    owner = create(rig, "ReplicaSet", "app-1", spec=spec, metadata={"ownerReferences": [top]})
    rig.runtime.finish(await start(rig, "fit", {"ownerReferences": [owner]}), 1)
    await rig.until_phase("fit", "Failed")
    await retire(rig, "fit")
    folder = pod_dir(rig.config, uid(rig, "fit"))
    rig.stop()
    rig.store.commit_now([Delete(ObjectKey("ReplicaSet", "default", "app-1"))])
    rig.delete("fit", grace_s)
    await restart(rig, nursery)
    await rig.until(lambda: not folder.exists() and rig.pod("fit") is None)
    assert kept_logs(rig) == {("fit", "Deployment/app", "output of fit")}


async def test_the_next_agent_keeps_the_logs_of_a_pod_that_was_half_deleted(
    rig, autojump_clock, nursery, monkeypatch
):
    create(rig, "Namespace", "default")
    await start(rig, "web", restartPolicy="Always")
    folder = pod_dir(rig.config, uid(rig, "web"))

    async def hang(uid):
        await trio.sleep_forever()

    with monkeypatch.context() as patch:
        patch.setattr(rig.network, "detach", hang)
        rig.delete("web", 0)
        await rig.until(lambda: not in_podman(rig))
        rig.stop()
    await restart(rig, nursery)
    await rig.until(lambda: not folder.exists())
    assert kept_logs(rig) == {("web", "Pod/web", "output of web")}


@pytest.mark.parametrize("has_left", [True, False])
async def test_the_files_go_only_with_a_cluster_that_the_host_has_left(
    rig, autojump_clock, nursery, has_left
):
    rig.cluster = "old"
    await restart(rig, nursery)
    names = await sweep(rig, KEPT + 2)
    await rig.until(lambda: len(rig.pods.workers) == KEPT)
    folders = [pod_dir(rig.config, uid(rig, name)) for name in names]
    rig.stop()
    rig.store = MemoryStore(rig.config, cluster_id="new")  # It knows nothing of the pods.
    if has_left:
        rig.cluster = "new"
        former = private_files.dump({"clusters": ["old"]}, pending.FORMAT)
        path = rig.config.state_dir / trust.FOLDER / pending.FORMER_FILE
        private_files.write_private(path, former)
    await restart(rig, nursery)
    if has_left:
        await rig.until(lambda: not any(map(Path.exists, folders)))
    assert [folder.exists() for folder in folders] == [not has_left] * len(names)


@pytest.mark.parametrize("seed", seeds(40))
async def test_each_pod_runs_once_and_keeps_its_log_through_kills_and_merges(
    rig, autojump_clock, nursery, seed
):
    random, phases, earlier, deleted = Random(seed), {}, {}, set()
    create(rig, "Namespace", "default")

    def disturb():
        name = random.choice(sorted(phases))
        if name in deleted:
            return
        if random.random() < 0.3:
            deleted.add(name)
            rig.delete(name, random.choice([0, 30]))
        else:
            status = random.choice([earlier[name], {"phase": "Pending"}])
            rig.store.commit_now([PutStatus(key(name), status)])

    for name in (f"pod-{index}" for index in range(8)):
        policy, code = random.choice([("Never", 0), ("Never", 1), ("OnFailure", 0)])
        id = await start(rig, name, restartPolicy=policy)
        earlier[name] = unstructure_part(rig.status(name))
        phases[name] = "Failed" if code else "Succeeded"
        rig.runtime.finish(id, code)
        await rig.until_phase(name, phases[name])
        for _ in range(random.randrange(4)):
            disturb()
            for _ in range(random.randrange(40)):
                await trio.lowlevel.checkpoint()
            if random.random() < 0.6:
                rig.stop()
                disturb()
                await restart(rig, nursery, settle_s=0)

    staying = {name: phase for name, phase in phases.items() if name not in deleted}
    await rig.until(lambda: all(rig.status(n).phase in ("Failed", "Succeeded") for n in staying))
    assert {name: rig.status(name).phase for name in staying} == staying
    assert runs(rig) == dict.fromkeys(phases, 1)
    folders = {uid(rig, name) for name in staying} | {"ended"}
    await rig.until(lambda: {f.name for f in rig.config.state_dir.glob("pods/*")} <= folders)
    await rig.until(lambda: len(rig.pods.workers) <= KEPT and not any(map(rig.pod, deleted)))
    assert kept_logs(rig) == {(name, f"Pod/{name}", f"output of {name}") for name in deleted}
    assert all(log(rig, name).read_text() == f"output of {name}" for name in staying)


@pytest.mark.parametrize("merge", [None, "before the start", "after the start"])
async def test_the_next_agent_completes_an_interrupted_removal(rig, autojump_clock, nursery, merge):
    rig.runtime.finish(await start(rig, "twice", restartPolicy="OnFailure"), 1)
    await rig.until(lambda: len(containers(rig, "twice")) == 2 and containers(rig, "twice")[1].pid)
    rig.runtime.finish(last := containers(rig, "twice")[1].id)
    await rig.until_phase("twice", "Succeeded")
    status = rig.status("twice")
    rig.runtime.refuse["remove_pod"] = "it was killed"
    names = await sweep(rig, KEPT)
    await rig.until(lambda: any(call.startswith("remove_pod") for call in rig.runtime.calls))
    rig.stop()
    del rig.runtime.containers[last]
    undo = PutStatus(key("twice"), {"phase": "Pending"})
    if merge == "before the start":
        rig.store.commit_now([undo])
    await restart(rig, nursery)
    if merge == "after the start":
        rig.store.commit_now([undo])
        await trio.sleep(10)
    assert runs(rig)["twice"] == 2
    del rig.runtime.refuse["remove_pod"]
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
