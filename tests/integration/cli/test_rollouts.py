"""The verbs for DaemonSets and StatefulSets, by edgek and by kubectl, with the real controllers."""

import time
from functools import partial

import pytest
import trio

from edgek.api.codec import structure_lenient
from edgek.api.kinds.restorepoint import ImageVersion, ProjectHistory
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.stored.decisions import ACCEPTED, EXTENDED
from edgek.api.stored.group_record import PASSED, UNDO, Group
from edgek.api.stored.update_record import OFF, PREFIX, RETRY, ROLLED_BACK, Update, wanted
from edgek.cli.objects.versions import rollout_progress
from edgek.controllers.runtime import task as runtime
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.runtime.writes import create, edit, with_annotations
from edgek.controllers.scheduler import controller as scheduler
from edgek.controllers.workloads import daemonset, deployment, replicaset, statefulset
from edgek.projects.updates import history
from tests.integration.cli.helpers import run_pods
from tests.support.objects.memberkit import node
from tests.support.server.command import Edgek
from tests.support.server.kubectl import KUBECTL, Kubectl
from tests.support.server.serverkit import FakePodIO, serving

KINDS = {"ds": "DaemonSet", "sts": "StatefulSet"}


def manifest(short, version, spec=""):
    return f"""
apiVersion: apps/v1
kind: {KINDS[short]}
metadata: {{name: app, annotations: {{kubernetes.io/change-cause: version {version}}}}}
spec:
  {spec}
  selector: {{matchLabels: {{app: app}}}}
  template:
    metadata: {{labels: {{app: app, v{version}: x}}}}
    spec: {{containers: [{{name: c, image: "img:{version}"}}]}}
""".encode()


@pytest.fixture
async def world():
    async with serving(pod_io=FakePodIO({"c": [b"hello\n"]})) as world:
        await world.store.commit([node("n1")])
        controllers = [module.make("n1") for module in (daemonset, statefulset, scheduler)]

        async def control(task_status):
            await runtime.run(
                controllers, world.cache, world.store, time.time, task_status=task_status
            )

        await world.nursery.start(control)
        world.nursery.start_soon(run_pods, world.store)
        yield world


def images(world):
    return [doc["spec"]["containers"][0]["image"] for doc in world.store.list("Pod").docs]


@pytest.mark.parametrize("short", KINDS)
@pytest.mark.parametrize("tool", ["edgek", "kubectl"])
async def test_status_history_undo_and_restart(world, tmp_path, tool, short):
    if tool == "kubectl" and KUBECTL is None:
        pytest.skip("kubectl is not installed")
    run = (
        Edgek(world, tmp_path)
        if tool == "edgek"
        else Kubectl(world, await world.tcp_proxy(), tmp_path)
    )
    name = f"{short}/app"

    async def rolled(*words, stdin=b""):
        await run(*words, stdin=stdin)
        await run("rollout", "status", name, "--timeout=30s")
        return images(world)

    assert await rolled("apply", "-f", "-", stdin=manifest(short, 1)) == ["img:1"]
    assert await rolled("apply", "-f", "-", stdin=manifest(short, 2)) == ["img:2"]
    assert "img:1" in await run("rollout", "history", name, "--revision=1")
    assert await rolled("rollout", "undo", name) == ["img:1"]
    (pod,) = world.store.list("Pod").docs
    assert "v2" not in pod["metadata"]["labels"]
    history = " ".join((await run("rollout", "history", name)).split())
    assert history.endswith("CHANGE-CAUSE 2 version 2 3 version 1")
    await rolled("rollout", "restart", name)
    assert world.store.list("Pod").docs[0]["metadata"]["uid"] != pod["metadata"]["uid"]
    assert "hello" in await run("logs", name)
    assert "1 Running" in await run("describe", name)


@pytest.mark.skipif(KUBECTL is None, reason="kubectl is not installed")
@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
async def test_kubectl_reports_no_success_while_the_last_good_template_runs(world, tmp_path, kind):
    controllers = [deployment.CONTROLLER, replicaset.make("n1")]
    await world.nursery.start(
        partial(runtime.run, controllers, world.cache, world.store, time.time)
    )
    kubectl = Kubectl(world, await world.tcp_proxy(), tmp_path)
    key = ObjectKey(kind, "default", "app")
    status = partial(kubectl, "rollout", "status", f"{kind}/app")

    async def apply(version):
        text = manifest("ds", version).replace(b"DaemonSet", kind.encode())
        await kubectl("apply", "-f", "-", stdin=text)
        return structure_lenient(world.store.get(key)).template()

    async def record(**fields):
        workload = structure_lenient(world.store.get(key))
        text = Update(number=1, since=0, good=good, **fields).text()
        await world.store.commit(edit(workload, with_annotations(workload, {f"{PREFIX}n1": text})))

    def is_counted(doc):
        return rollout_progress.READERS[kind]("", "", doc["spec"], doc["status"])[0]

    async def until_counted(image):
        with trio.fail_after(60), world.store.watch() as watcher:
            while images(world) != [image] or not is_counted(world.store.get(key)):
                await watcher.batch()

    good = await apply(1)
    bad = await apply(2)
    await status("--timeout=30s")
    await record(state=ROLLED_BACK, revision=template_hash(bad))
    await until_counted("img:1")
    said = await status("--timeout=2s", code=1)
    assert ("progress deadline" if kind == "Deployment" else "Waiting for") in said

    await record(state="Probation", group=Group(policy="all"))  # A group's update has not begun.
    assert "Waiting for" in await status("--timeout=2s", code=1)

    await record(state=ROLLED_BACK, revision=template_hash(bad))
    await apply(1)
    await status("--timeout=30s")


async def test_status_retry_and_undo_after_a_rollback(world, tmp_path):
    edgek, key = Edgek(world, tmp_path), ObjectKey("DaemonSet", "default", "app")
    await edgek("apply", "-f", "-", stdin=manifest("ds", 1))
    good = structure_lenient(world.store.get(key)).template()
    await edgek("apply", "-f", "-", stdin=manifest("ds", 2))
    await edgek("rollout", "status", "ds/app")
    assert "is not rolled back" in await edgek("rollout", "retry", "ds/app", code=1)

    record = Update(number=7, state=ROLLED_BACK, since=0, good=good, fault="it crashed")
    ds = structure_lenient(world.store.get(key))
    await world.store.commit(edit(ds, with_annotations(ds, {f"{PREFIX}n1": record.text()})))
    with trio.fail_after(60), world.store.watch() as watcher:
        while images(world) != ["img:1"]:
            await watcher.batch()
    assert "rolled back: it crashed" in await edgek("rollout", "status", "ds/app", code=1)
    await edgek("rollout", "retry", "ds/app")
    assert world.store.get(key)["metadata"]["annotations"][RETRY] == "7"
    await edgek("rollout", "undo", "ds/app")
    assert structure_lenient(world.store.get(key)).template() == good


async def test_a_retry_that_tries_nothing_does_not_say_that_it_does(world, tmp_path):
    edgek, key = Edgek(world, tmp_path), ObjectKey("DaemonSet", "default", "app")
    await edgek("apply", "-f", "-", stdin=manifest("ds", 1))
    ds = structure_lenient(world.store.get(key))
    record = Update(number=7, state=OFF, since=0)
    own = ProjectHistory(metadata=ObjectMeta(name="history", namespace="default"))
    own = history.with_undone(own, [ImageVersion(image="img:1", digests=("sha256:" + "b" * 64,))])
    marked = with_annotations(ds, {f"{PREFIX}n1": record.text()})
    await world.store.commit([create(own), *edit(ds, marked)])

    async def consume_request():
        """What the controller does if it finds no image to release."""
        with world.store.watch() as watcher:
            while RETRY not in world.store.get(key)["metadata"]["annotations"]:
                await watcher.batch()
        asked = structure_lenient(world.store.get(key))
        await world.store.commit(edit(asked, with_annotations(asked, {RETRY: None})))

    world.nursery.start_soon(consume_request)
    assert "nothing was tried" in await edgek("rollout", "retry", "ds/app", code=1)


async def test_an_open_update_is_extended_and_accepted(world, tmp_path):
    edgek = Edgek(world, tmp_path)
    key = ObjectKey("DaemonSet", "default", "app")
    await edgek("apply", "-f", "-", stdin=manifest("ds", 1))
    assert "no update on probation" in await edgek("rollout", "accept", "ds/app", code=1)
    ds = structure_lenient(world.store.get(key))
    record = Update(number=7, state="Probation", since=0, good=ds.template())
    await world.store.commit(edit(ds, with_annotations(ds, {f"{PREFIX}n1": record.text()})))
    assert "between 1 and" in await edgek("rollout", "extend", "ds/app", "--by", "0", code=1)
    await edgek("rollout", "extend", "ds/app", "--by", "1h")
    await edgek("update", "ds/app", "--extend")
    await edgek("rollout", "accept", "ds/app")
    annotations = world.store.get(key)["metadata"]["annotations"]
    assert (annotations[EXTENDED], annotations[ACCEPTED]) == ("7 4200", "7")


async def test_an_undo_with_data_that_has_no_snapshots_changes_nothing(world, tmp_path):
    edgek = Edgek(world, tmp_path)
    for version in (1, 2):
        await edgek("apply", "-f", "-", stdin=manifest("sts", version))
        await edgek("rollout", "status", "sts/app")
    assert "it has no snapshots" in await edgek("rollout", "undo", "sts/app", "--with-data", code=1)
    assert "img:2" in await edgek("get", "sts/app", "-o", "yaml")
    same = await edgek("rollout", "undo", "sts/app", "--with-data", "--to-revision=2", code=1)
    assert "`edgek volume recover default/CLAIM`" in same


async def test_a_members_undo_tells_its_leaders_refusal_and_a_plain_one_warns(world, tmp_path):
    edgek, key = Edgek(world, tmp_path), ObjectKey("StatefulSet", "default", "app")
    for version in (1, 2):
        await edgek("apply", "-f", "-", stdin=manifest("sts", version))
        await edgek("rollout", "status", "sts/app")
    sts = structure_lenient(world.store.get(key))
    group = Group(
        policy="all", phase=PASSED, leader="n1", members=(sts.metadata.uid,), claims=("tables",)
    )
    revision, good = template_hash(wanted(sts)), wanted(sts)
    record = Update(number=7, state=PASSED, since=0, revision=revision, good=good, group=group)
    await world.store.commit(edit(sts, with_annotations(sts, {f"{PREFIX}n1": record.text()})))

    async def refuse():
        with world.store.watch() as watcher:
            while (
                UNDO not in (asked := structure_lenient(world.store.get(key))).metadata.annotations
            ):
                await watcher.batch()
        await world.store.commit(edit(asked, with_annotations(asked, {UNDO: "7 it is gone"})))

    world.nursery.start_soon(refuse)
    said = await edgek("rollout", "undo", "sts/app", "--with-data", "--yes", code=1)
    assert "stops statefulset/app, and puts their versions and pvc/tables back" in said
    assert ("nothing was undone: it is gone" in said, images(world)) == (True, ["img:2"])
    said = await edgek("rollout", "undo", "sts/app", "--yes")
    assert "the old version will run on the new version's data in pvc/tables" in said


async def test_a_partition_ends_the_rollout_early_and_on_delete_has_none(world, tmp_path):
    edgek = Edgek(world, tmp_path)
    await edgek("apply", "-f", "-", stdin=manifest("sts", 1))
    await edgek("scale", "sts/app", "--replicas=2")
    await edgek("rollout", "status", "sts/app")
    partition = "updateStrategy: {rollingUpdate: {partition: 1}}"
    await edgek("apply", "-f", "-", stdin=manifest("sts", 2, partition))
    assert "partition 1: 1 updated" in await edgek("rollout", "status", "sts/app")
    assert images(world) == ["img:1", "img:2"]
    home = world.store.get(ObjectKey("StatefulSet", "default", "app"))["metadata"]["annotations"]
    await edgek("rollout", "undo", "sts/app")
    after = world.store.get(ObjectKey("StatefulSet", "default", "app"))["metadata"]["annotations"]
    assert after == {**home, "kubernetes.io/change-cause": "version 1"}
    await edgek("apply", "-f", "-", stdin=manifest("ds", 1, "updateStrategy: {type: OnDelete}"))
    assert "OnDelete" in await edgek("rollout", "status", "ds/app", code=1)
    assert "only a Deployment" in await edgek("rollout", "pause", "ds/app", code=1)
    assert "nodeSelector" in await edgek("scale", "ds/app", "--replicas=2", code=1)


@pytest.mark.skipif(KUBECTL is None, reason="kubectl is not installed")
async def test_kubectl_manages_a_daemonset_and_drains_around_it(world, tmp_path):
    kubectl = Kubectl(world, await world.tcp_proxy(), tmp_path)
    await kubectl("create", "-f", "-", stdin=manifest("ds", 1))
    await kubectl("set", "image", "ds/app", "c=img:2")
    await kubectl("patch", "ds/app", "-p", '{"spec": {"revisionHistoryLimit": 3}}')
    await kubectl("rollout", "status", "ds/app", "--timeout=30s")
    assert (await kubectl("get", "ds", "--no-headers")).split()[:6] == ["app", *"11111"]
    assert "daemonset.apps/app" in await kubectl("get", "controllerrevisions")
    assert "--ignore-daemonsets" in await kubectl("drain", "n1", code=1)
    assert "drained" in await kubectl("drain", "n1", "--ignore-daemonsets")
    assert images(world) == ["img:2"]
    assert "deleted" in await kubectl("delete", "ds/app")
