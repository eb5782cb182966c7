"""`create job --each` and `retry`, against the API server and the controller."""

import time

import pytest
import trio
import yaml

from edgek.api import results
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.pod import Pod
from edgek.cli.objects.creating.job_options import Inputs, require_replaced
from edgek.client.failure import Failure
from edgek.cluster.store.api import PutStatus
from edgek.controllers.jobs import job as controller
from edgek.controllers.jobs.pods import slot_of
from edgek.controllers.runtime import task as runtime
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving

CREATE = ("create", "job", "fit", "--image", "lab/fit:3")


@pytest.fixture
async def edgek(tmp_path, monkeypatch):
    monkeypatch.setattr(controller, "BACKOFF_S", 0.001)
    async with serving() as world:
        jobs = [controller.make("n1")]
        await world.nursery.start(runtime.run, jobs, world.cache, world.store, time.time)
        yield Edgek(world, tmp_path)


def job_of(edgek, name):
    return edgek.world.cache.snapshot.get(Job, "default", name)


async def finish(edgek, name, failing=()):
    """End the Job's pods until it has finished, and return them."""
    ended = {}
    with trio.fail_after(30):
        while not {"Complete", "Failed"} & {c.type for c in job_of(edgek, name).status.conditions}:
            pods = edgek.world.cache.snapshot.owned(Pod, job_of(edgek, name).metadata.uid)
            for pod in list(filter(podstate.is_active, pods)):
                phase = "Failed" if slot_of(pod) in failing else "Succeeded"
                copied = {"type": results.COPIED, "status": "True", "reason": phase}
                status = {"phase": phase, "conditions": [copied]}
                await edgek.world.store.commit([PutStatus(pod.key, status)])
                ended[pod.key] = pod
            await trio.sleep(0.02)
    return sorted(ended.values(), key=slot_of)


async def test_retries_run_only_what_is_left_into_the_same_folder(edgek):
    lines = b"\xef\xbb\xbf# rates\r\n-r 0\r\n\r\n-r 1 'a b'\r\n-r 2\r\n-r 3\r\n"
    more = ("--each", "-", "--results", "/out=results", "--env", "A=1,2", "--env", "B=2")
    await edgek(*CREATE, *more, stdin=lines)
    assert "still works on 4 indexes (0-3)" in await edgek("retry", "job/fit", code=1)
    assert [slot_of(p) for p in await finish(edgek, "fit", (1, 3))] == [0, 1, 1, 1, 2, 3, 3, 3]

    more = ("--image", "lab/fit:4", "--requests", "memory=1Gi", "--env", "A=3")
    assert "fit-retry-1 created" in await edgek("retry", "job/fit", *more)
    assert "job/fit-retry-1 still works on 2" in await edgek("retry", "job/fit", code=1)
    first, *others = await finish(edgek, "fit-retry-1", (3,))
    (container,) = first.spec.containers
    assert (container.image, container.args) == ("lab/fit:4", ("-r", "1", "a b"))
    assert {v.name: v.value for v in container.env} == {
        "A": "3",
        "B": "2",
        "JOB_COMPLETION_INDEX": "1",
    }
    assert set(container.resources.requests) == {"cpu", "memory"}
    assert first.spec.results.folder == f"{results.job_folder(job_of(edgek, 'fit'))}/1"
    assert set(map(slot_of, others)) == {3}

    await edgek("retry", "job/fit")
    assert [slot_of(pod) for pod in await finish(edgek, "fit-retry-2")] == [3]
    await edgek("retry", "job/fit")
    assert len(edgek.world.store.list("Job").docs) == 3


def test_a_retry_refuses_a_new_folder_that_leaves_the_old_inputs():
    inputs = {"name": "inputs", "inputs": {"digest": "sha256:" + "1" * 64}}
    pod = {"volumes": [inputs], "containers": [{"volumeMounts": [{"name": "inputs"}]}]}
    pod["containers"][0]["volumeMounts"][0]["mountPath"] = "/in"
    with pytest.raises(Failure, match="has its inputs in /in, not in /inn"):
        require_replaced(pod, [Inputs(".", "/inn")])
    require_replaced(pod, [Inputs(".", "/in"), Inputs(".", "/more")])


async def test_the_refusal_for_a_job_that_cannot_start_names_a_way_on(edgek):
    await edgek(*CREATE)
    said = " ".join((await edgek("retry", "job/fit", "--image", "lab/fit:4", code=1)).split())
    assert "run `edgek delete job/fit`, then create or apply it again" in said

    await finish(edgek, "fit", (0,))
    await edgek("retry", "job/fit", "--image", "lab/fti:4")
    said = " ".join((await edgek("retry", "job/fit", "--image", "lab/fit:4", code=1)).split())
    assert "run `edgek delete job/fit-retry-1`, then repeat the retry" in said
    await edgek("delete", "job/fit-retry-1")
    await edgek("retry", "job/fit", "--image", "lab/fit:4")
    assert job_of(edgek, "fit-retry-1").spec.template.spec.containers[0].image == "lab/fit:4"


async def test_two_people_who_retry_at_once_make_one_job(edgek):
    await edgek(*CREATE)
    await finish(edgek, "fit", (0,))
    manifest = await edgek("retry", "job/fit", "--dry-run", "-o", "yaml")
    await edgek("retry", "fit")
    late = manifest.replace("fit-retry-1 repeats 1 completion of job/fit.\n", "").encode()
    assert "already exists" in await edgek("create", "-f", "-", stdin=late, code=1)
    assert len(await finish(edgek, "fit-retry-1")) == 1


async def test_a_manifest_names_the_folder_of_the_inputs(edgek, tmp_path):
    more = ("--inputs", f"{tmp_path}=/in/", "--node-selector", "room=a,disk=ssd")
    job = yaml.safe_load(await edgek(*CREATE, *more, "--dry-run", "-o", "yaml"))
    pod = job["spec"]["template"]["spec"]
    assert pod["volumes"] == [{"name": "inputs", "inputs": {"path": str(tmp_path)}}]
    assert pod["containers"][0]["volumeMounts"][0]["mountPath"] == "/in"
    assert pod["nodeSelector"] == {"room": "a", "disk": "ssd"}


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ((*CREATE, "--inputs", "."), "expected SRC=/PATH"),
        ((*CREATE, "--inputs", "missing=/in"), "no folder or file missing"),
        ((*CREATE, "--inputs", ".=/out", "--results", "/out=r"), "already holds a volume"),
        ((*CREATE, "--inputs", ".=/in", "--requests", "cpu=two"), "expected a quantity"),
        ((*CREATE, "--each", "x", "--completions", "2"), "either --each or --completions"),
        ((*CREATE, "--env", "A"), "expected NAME=VALUE"),
        (("retry", "deploy/web"), "name a Job"),
    ],
)
async def test_a_bad_value_sends_and_creates_nothing(edgek, words, said):
    answer = await edgek(*words, code=1)
    assert said in answer
    assert "sent" not in answer
    assert not edgek.world.store.list("Job").docs
