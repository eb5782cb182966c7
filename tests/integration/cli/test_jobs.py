"""`create job`, and the commands that wait for a Job, against the API server and the controller."""

import signal
import time
from contextlib import asynccontextmanager

import pytest
import trio
import yaml

from edgek.api import results
from edgek.api.kinds.job import Job
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Bind, PutStatus
from edgek.controllers.jobs import job
from edgek.controllers.runtime import task as runtime
from edgek.errors import PeerUnavailable
from tests.support.objects.jobkit import cron_doc, job_doc, results_doc
from tests.support.objects.memberkit import node
from tests.support.server.command import Edgek
from tests.support.server.serverkit import FakePodIO, serving

CREATE = ("create", "job", "fit", "--image", "lab/fit:3")


class CutOnce(FakePodIO):
    """The first request for a log is cut after one line."""

    async def logs(self, pod, container, **options):
        self.asked.append(pod.key.name)
        yield b"one\n"
        if len(self.asked) == 1:
            raise PeerUnavailable("ask node n2: it ended the connection")
        yield b"two\n"


@pytest.fixture
async def edgek(tmp_path):
    async with serving(pod_io=CutOnce()) as world:
        await world.store.commit([node("n1")])

        async def control(task_status):
            await runtime.run(
                [job.make("n1")], world.cache, world.store, time.time, task_status=task_status
            )

        await world.nursery.start(control)
        yield Edgek(world, tmp_path)


async def report(edgek, phase, number=0):
    """Do what the scheduler and a node do with one of the pods."""
    store = edgek.world.store
    with trio.fail_after(30):
        while len(docs := store.list("Pod").docs) <= number:  # noqa: ASYNC110
            await trio.sleep(0.05)
    doc = sorted(docs, key=lambda doc: doc["metadata"]["name"])[number]
    key = ObjectKey("Pod", "default", doc["metadata"]["name"])
    state = {"terminated": {"exitCode": int(phase == "Failed")}}
    container = {"name": doc["spec"]["containers"][0]["name"], "ready": phase == "Running"}
    container["state"] = {"running": {}} if phase == "Running" else state
    if not doc["spec"].get("nodeName"):
        await store.commit([Bind(key, "n1")])
    status = {"phase": phase, "containerStatuses": [container]}
    if "results" in doc["spec"] and phase != "Running":
        status["conditions"] = [{"type": results.COPIED, "status": "True", "reason": phase}]
    await store.commit([PutStatus(key, status)])


class Output:
    def __init__(self, process):
        self.process, self.text = process, ""

    async def shows(self, text):
        while text not in self.text:
            data = await self.process.stdout.receive_some()
            assert data, self.text
            self.text += data.decode()

    async def ends(self, code):
        async for data in self.process.stdout:
            self.text += data.decode()
        assert await self.process.wait() == code, self.text


@asynccontextmanager
async def started(edgek, *words):
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            yield Output(await nursery.start(edgek.run, *words))


async def apply(edgek, doc):
    await edgek("apply", "-f", "-", stdin=yaml.safe_dump(doc).encode())


async def test_a_dry_run_shows_all_that_the_options_add(edgek):
    more = ("--requests", "memory=1Gi,example.com/gpu=1", "--results", "/out=results", "--follow")
    text = await edgek(*CREATE, "--completions", "100000", *more, "--dry-run", "-o", "yaml")
    spec = yaml.safe_load(text)["spec"]
    pod = spec.pop("template")["spec"]
    assert (spec.pop("backoffLimitPerIndex"), spec.pop("maxFailedIndexes")) == (2, 10_000)
    assert spec == {"completionMode": "Indexed", "completions": 100_000, "parallelism": 250}
    assert pod["results"] == {"volume": "results", "claimName": "results"}
    assert pod["containers"][0]["volumeMounts"] == [{"name": "results", "mountPath": "/out"}]
    requests = pod["containers"][0]["resources"]["requests"]
    assert requests == {"cpu": "1", "memory": "1Gi", "example.com/gpu": "1"}
    await edgek("create", "-f", "-", "--dry-run", stdin=text.encode())


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ((*CREATE, "--requests", "cpu"), "expected NAME=AMOUNT"),
        ((*CREATE, "--requests", "cpu=two"), "expected a quantity"),
        ((*CREATE, "--results", "out=results"), "expected /PATH=CLAIM"),
        ((*CREATE, "--results", "/out=My_Data"), "results.claimName"),
        ((*CREATE[:3], "--from", "cj/tick", "--completions", "2"), "cannot be used with --from"),
    ],
)
async def test_a_bad_value_creates_nothing(edgek, words, said):
    assert said in await edgek(*words, code=1)
    assert not edgek.world.store.list("Job").docs


async def test_a_sweep_shows_its_progress_and_where_its_results_are(edgek):
    more = ("--completions", "2", "--results", "/out=results", "--follow")
    async with started(edgek, *CREATE, *more) as output:
        await output.shows("fit: 2 queued\n")
        await report(edgek, "Running")
        await output.shows("fit: 1 running on n1, 1 queued\n")
        await report(edgek, "Succeeded", 0)
        await report(edgek, "Succeeded", 1)
        await output.ends(0)
    folder = results.job_folder(edgek.world.cache.snapshot.get(Job, "default", "fit"))
    assert "fit: all 2 succeeded. " in output.text
    assert f"edgek volume cp results:/{folder} .\n" in output.text
    assert "\x1b" not in output.text


async def test_a_sweep_ends_with_its_failed_indexes_and_the_retry(edgek):
    spec = {"each": ["--rate 1", "--rate 2", "--rate 3"], "backoffLimitPerIndex": 0}
    await apply(edgek, results_doc(name="fit", **spec, parallelism=3))
    for number, phase in enumerate(("Succeeded", "Failed", "Failed")):
        await report(edgek, phase, number)
    await edgek("wait", "--for=condition=failed", "job/fit")
    folder = results.job_folder(edgek.world.cache.snapshot.get(Job, "default", "fit"))
    said = await edgek("why", "job/fit")
    assert "3 indexes: 1 succeeded, 2 failed (1, 2)\n" in said
    assert "Next: run `edgek retry job/fit`" in said
    assert "Warning    job.batch/fit: failed" in await edgek("wait", "--settled", "--fail-fast")
    await edgek("wait", "--settled", "--fail-fast", "job/fit", code=3)

    async with started(edgek, "retry", "job/fit", "--follow") as output:
        await output.shows(": 2 queued\n")
        await report(edgek, "Succeeded", 3)
        await report(edgek, "Failed", 4)
        await output.ends(1)

    pod = max(doc["metadata"]["name"] for doc in edgek.world.store.list("Pod").docs)
    name = pod.rsplit("-", 2)[0]
    assert output.text.splitlines()[-5:] == [
        f"{name}: 1 succeeded, and 1 failed (2). Their files and logs are in results:/{folder}.",
        f"To fetch them: edgek volume cp results:/{folder} .",
        f"index 2 exited with code 1: edgek logs {pod}",
        "  2: --rate 3",
        f"Next: edgek retry job/{name}",
    ]


async def test_a_queued_job_says_who_is_ahead(edgek):
    await edgek("create", "job", "earlier", *CREATE[3:])
    async with started(edgek, *CREATE, "--follow") as output:
        await output.shows("fit: ahead in the queue: Job default/earlier\n")
        output.process.send_signal(signal.SIGINT)
        await output.ends(130)


async def test_a_log_that_was_cut_goes_on_and_a_failure_is_the_exit_code(edgek):
    await apply(edgek, cron_doc(job={"backoffLimit": 0}))
    async with started(edgek, *CREATE[:3], "--from", "cj/tick", "--follow") as output:
        await report(edgek, "Running")
        await output.shows("two\n")
        await report(edgek, "Failed")
        await output.ends(1)
    assert (output.text.count("one\n"), output.text.count("two\n")) == (1, 1)
    assert "fit has failed: Job has reached its backoff limit" in output.text


async def test_a_job_that_is_removed_at_once_cannot_be_followed(edgek):
    await apply(edgek, cron_doc(job={"ttlSecondsAfterFinished": 0}))
    assert "TTL" in await edgek(*CREATE[:3], "--from", "cj/tick", "--follow", code=1)
    assert not edgek.world.store.list("Job").docs


async def test_ctrl_c_leaves_the_job_and_a_deletion_ends_the_command(edgek):
    async with started(edgek, *CREATE, "--follow") as output:
        await output.shows("1 queued")
        output.process.send_signal(signal.SIGINT)
        await output.ends(130)
    assert "the Job goes on" in output.text
    await edgek("get", "job/fit")
    async with started(edgek, "create", "job", "other", *CREATE[3:], "--follow") as output:
        await output.shows("1 queued")
        await edgek("delete", "job/other", "--wait=false")
        await output.ends(1)
    assert "job/other was deleted" in output.text


async def test_logs_waits_for_a_queued_job_and_wait_ends_when_it_fails(edgek):
    await apply(edgek, job_doc(backoffLimit=0))
    edgek.world.pod_io.asked.append("an earlier request")
    async with started(edgek, "logs", "-f", "job/work") as output:
        await output.shows("Waiting for the Job to start")
        await report(edgek, "Failed")
        await output.ends(0)
    assert output.text.endswith("one\ntwo\n")
    said = await edgek("wait", "--for=condition=complete", "job/work", "--timeout=0", code=1)
    assert "job/work has failed" in said
    await edgek("wait", "--for=condition=failed", "job/work")
