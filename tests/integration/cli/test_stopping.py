"""`edgek stop`, `start` and `logs --all` on a Compose project, against a real API server."""

import shlex

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create, Delete, PutStatus
from tests.integration.cli.helpers import folder as folder
from tests.support.server.command import Edgek
from tests.support.server.serverkit import FakePodIO, serving

BLOG = """
services:
  web: {image: web, depends_on: [app]}
  app: {image: app, depends_on: {db: {condition: service_started}, init: {condition: service_completed_successfully}}}
  init: {image: init}
  db: {image: db}
  spare: {image: spare, scale: 0}
"""  # noqa: E501
RUNNING = {"web": 1, "app": 3, "db": 1, "spare": 0, "init": False}
STOPPED = {"web": 0, "app": 0, "db": 0, "spare": 0, "init": True}


@pytest.fixture
async def edgek(tmp_path):
    async with serving(pod_io=FakePodIO({"c": [b"one\n", b"two\n"]})) as world:
        yield Edgek(world, tmp_path)


def state(edgek):
    docs = (doc for kind in ("Deployment", "Job") for doc in edgek.world.store.list(kind).docs)
    return {
        doc["metadata"]["name"].partition("-")[0]: spec.get("replicas", bool(spec.get("suspend")))
        for doc in docs
        if (spec := doc["spec"])
    }


async def test_a_project_gets_back_what_it_had(edgek, folder):
    (folder / "compose.yaml").write_text(BLOG)
    await edgek("apply", "-f", ".")
    await edgek("scale", "-n", "blog", "deploy/app", "--replicas", "3")
    assert "no workloads found in default" in await edgek("stop", "--all", code=1)
    for chosen in (("-f", "."), ("-n", "blog", "--all")):  # The second must not note zero.
        await edgek("stop", *chosen)
        assert state(edgek) == STOPPED
    said = await edgek("start", "-n", "blog", "deploy/app")
    assert said.endswith("deployment.apps/app started\n")
    assert state(edgek) == RUNNING | {"web": 0}
    await edgek("start", "-n", "blog", "--all")
    assert state(edgek) == RUNNING
    await edgek("stop", "-n", "blog", "--all")
    await edgek("apply", "-f", ".")
    assert state(edgek) == RUNNING
    await edgek("start", "-n", "blog", "deploy/spare")
    assert state(edgek) == RUNNING | {"spare": 1}


async def test_stop_names_what_goes_on_running(edgek):
    await edgek("apply", "-f", str(edgek.file))
    said = await edgek("create", "cronjob", "dump", "--image", "dump", "--schedule", "0 3 * * *")
    assert "Its schedule is in UTC" in said
    said = await edgek("stop", "--all")
    assert "cronjob.batch/dump does not stop with its project" in said
    await edgek(*shlex.split(said.partition("run: edgek ")[2]))
    assert await edgek("stop", "--all") == "deployment.apps/web stopped\n"


async def test_stop_waits_for_the_pods(edgek):
    await edgek("apply", "-f", str(edgek.file))
    await edgek.world.put_pod("pod", status={"phase": "Running"}, labels={"app": "web"})
    said = await edgek("stop", "deploy/web", "--timeout", "1ms", code=1)
    assert "timed out waiting for pod/pod to end" in said
    await edgek.world.store.commit([Delete(ObjectKey("Pod", "default", "pod"))])
    assert await edgek("stop", "deploy/web") == "deployment.apps/web stopped\n"


async def test_start_replaces_only_the_pods_that_have_exited(edgek):
    await edgek("apply", "-f", str(edgek.file))
    for name, now in (("runs", {"running": {}}), ("exited", {"terminated": {"exitCode": 1}})):
        status = {"phase": "Running", "containerStatuses": [{"name": "c", "state": now}]}
        await edgek.world.put_pod(name, status=status, labels={"app": "web"})
    assert await edgek("start", "--all") == "deployment.apps/web started\n"
    left = [doc["metadata"] for doc in edgek.world.store.list("Pod").docs]
    assert [meta["name"] for meta in left if "deletionTimestamp" not in meta] == ["runs"]


async def test_all_logs_are_followed_through_new_pods_and_restarts(edgek):
    def status(restarts):
        running = {"name": "c", "restartCount": restarts, "state": {"running": {}}}
        return {"phase": "Running", "containerStatuses": [running]}

    async def expect(text):
        got = b""
        with trio.fail_after(60):
            while len(got) < len(text):
                got += await process.stdout.receive_some()
        assert got == text

    await edgek.world.put_pod("old", status=status(0))
    async with trio.open_nursery() as nursery:
        process = await nursery.start(edgek.run, "logs", "--all", "-f", "--tail", "1")
        await expect(b"[old/c] two\n")
        await edgek.world.put_pod("new", status=status(0))
        await expect(b"[new/c] one\n[new/c] two\n")
        await edgek.world.store.commit([PutStatus(ObjectKey("Pod", "default", "old"), status(1))])
        await expect(b"[old/c] one\n[old/c] two\n")
        process.terminate()


async def test_stop_and_delete_need_no_env_file(edgek, folder):
    (folder / "compose.yaml").write_text(BLOG.replace("image: init", "image: init, env_file: env"))
    (folder / "env").write_text("A=1")
    await edgek("apply", "-f", ".")
    (folder / "env").unlink()
    await edgek("stop", "-f", ".")
    assert state(edgek) == STOPPED
    await edgek("delete", "-f", ".")
    assert state(edgek) == {}


async def test_down_removes_only_the_volumes_that_the_file_owns(edgek, folder):
    (folder / "compose.yaml").write_text(
        "services: {db: {image: db, volumes: ['own:/a', 'shared:/b', /anon, './data:/c']}}\n"
        "volumes: {own: {}, shared: {external: true}}"
    )
    kept = {"shared", "folder-data", "bind-data", "renamed"}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    for name in (*kept, "own", "db-anon"):
        key = ObjectKey("PersistentVolumeClaim", "blog", name)
        meta = {"name": name, "namespace": "blog", "labels": {"edgek.dev/compose-project": "blog"}}
        claim = {"apiVersion": "v1", "kind": key.kind, "metadata": meta, "spec": spec}
        await edgek.world.store.commit([Create(key, claim)])

    def claims():
        return {doc["metadata"]["name"] for doc in edgek.world.store.list(key.kind).docs}

    await edgek("compose", "down", "-v")
    assert claims() == kept
    (folder / "compose.yaml").unlink()
    refusal = await edgek("compose", "-p", "blog", "down", "-v", stdin=b"y\n", code=1)
    assert "renamed, shared" in refusal
    assert claims() == kept
    for step in refusal.partition("To remove them too:\n")[2].splitlines()[0].split(" && "):
        await edgek(*shlex.split(step.strip().removeprefix("sudo "))[1:])
    assert claims() == {"folder-data", "bind-data"}
