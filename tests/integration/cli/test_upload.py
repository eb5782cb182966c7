"""Uploads of inputs, by manifests and over bad connections, to the API server and the receiver."""

import json
import math
import random
import subprocess
import sys
import tempfile
from contextlib import suppress
from functools import partial

import pytest
import trio
import yaml

from edgek.api.meta import ObjectKey
from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import inputs as route
from edgek.errors import Conflict
from edgek.procedures.inputs import upload
from edgek.server.volumes import inputs as server
from edgek.storage.inputs import on_disk
from edgek.storage.worker import wire
from tests.integration.cli.helpers import create, names
from tests.support.server.accesskit import serving_tls
from tests.support.server.command import Edgek

SIZE = 12 << 20
JOB = """
apiVersion: v1
kind: ConfigMap
metadata: {name: beside}
---
apiVersion: batch/v1
kind: Job
metadata: {name: fit}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: c, image: "i:1", volumeMounts: [{name: in, mountPath: /in}]}]
      volumes: [{name: in, inputs: {path: ../src}}]
"""
APPLICATION = """
from edgek import manifests as m

def manifests():
    volume = m.Volume(name="in", inputs=m.InputsVolumeSource(path="../src"))
    containers = [m.Container(name="c", image="i:1")]
    pod = m.PodSpec(restart_policy="Never", containers=containers, volumes=[volume])
    spec = m.JobSpec(
        template=m.PodTemplateSpec(spec=pod), completions=2, completion_mode="Indexed",
        each=["a", "b"], retry=m.JobRetry(of="first", indexes="1"),
    )
    return [m.Job(metadata=m.ObjectMeta(name="fit"), spec=spec)]
"""


class Receiver:
    """Stands in for a node's volumes, and runs the real receiver without its namespaces."""

    def __init__(self, top):
        self.top, self.turn, self.uploads = top, trio.Lock(), 0
        self.refuses_after = math.inf  # bytes

    async def __call__(self):
        return self

    def inputs(self):
        return self

    async def upload(self, namespace, digest, _size, sender, _pacer):
        self.uploads += 1
        if self.files(namespace, digest).exists():
            return
        argv = [sys.executable, "-c", "from edgek.storage.inputs.program import main; main()"]
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        async with self.turn, trio.open_nursery() as nursery:
            program = await nursery.start(partial(trio.run_process, argv, check=False, **pipes))
            order = wire.message("receive", owner=str(self.top / namespace), digest=digest)
            await program.stdin.send_all(order)
            nursery.start_soon(self._feed, sender, program)
            async for data in program.stdout:
                await sender.send(data)
            problem = await program.stderr.receive_some()
            nursery.cancel_scope.cancel()
        if problem:
            raise Conflict(json.loads(problem)["message"])

    async def _feed(self, sender, program):
        count = 0
        with suppress(trio.BrokenResourceError):
            while count < self.refuses_after and (data := await sender.receive()):
                await program.stdin.send_all(data)
                count += len(data)
        await program.stdin.aclose()

    def files(self, namespace, digest):
        return on_disk.tree_path(self.top / namespace, digest) / on_disk.FILES


@pytest.fixture
async def edgek(tmp_path):
    receiver = Receiver(tmp_path / "trees")
    async with serving_tls(tmp_path / "state", volumes=receiver) as site:
        command = Edgek(site.world, tmp_path)
        command.receiver, command.source = receiver, tmp_path / "src"
        command.source.mkdir()
        (command.source / "fit.py").write_text("first")
        command.file = tmp_path / "deploy" / "job.yaml"
        command.file.parent.mkdir()
        command.file.write_text(JOB)
        yield command


def script_of(edgek, namespace="default"):
    """Return the text of fit.py in the inputs that the stored Job names."""
    job = edgek.world.store.get(ObjectKey("Job", namespace, "fit"))
    (volume,) = job["spec"]["template"]["spec"]["volumes"]
    assert volume["inputs"].keys() == {"digest"}
    return (edgek.receiver.files(namespace, volume["inputs"]["digest"]) / "fit.py").read_text()


async def test_an_editor_applies_a_job_with_inputs_and_cannot_change_them(edgek):
    await edgek("create", "namespace", "shop")
    editor = ("--kubeconfig", await create(edgek, "ed", "--role=edit", "-n", "shop"))
    assert "sent 5 B of 5 B of inputs" in await edgek(*editor, "apply", "-f", edgek.file)
    assert script_of(edgek, "shop") == "first"
    again = await edgek(*editor, "apply", "-f", edgek.file)
    assert "sent 0 B of 5 B" in again
    assert "job.batch/fit unchanged" in again
    (edgek.source / "fit.py").write_text("second")
    refusal = await edgek(*editor, "apply", "-f", edgek.file, code=1)
    assert "job.yaml:14:" in refusal
    assert "job/fit exists with other inputs" in refusal
    assert edgek.receiver.uploads == 2


async def test_previews_and_invalid_manifests_upload_nothing(edgek):
    file = ("-f", edgek.file)
    assert "digest: sha256:" in await edgek("diff", *file, code=1)
    await edgek("apply", *file, "--dry-run")
    await edgek("create", *file, "--dry-run")
    await edgek("validate", *file)
    assert "path: ../src" in await edgek("render", *file)
    assert "path: ../src" in await edgek("create", *file, "--dry-run", "-o", "yaml")
    edgek.file.write_text(JOB.replace("Never", "Sometimes"))
    assert "job.yaml:12:" in await edgek("apply", *file, code=1)
    assert edgek.receiver.uploads == 0


@pytest.mark.parametrize("verb", ["apply", "create"])
async def test_nothing_is_applied_if_the_inputs_are_refused(edgek, verb):
    edgek.receiver.refuses_after = 0
    assert "send inputs: " in await edgek(verb, "-f", edgek.file, code=1)
    (edgek.source / "out").symlink_to("../deploy")
    assert "src/out is a link" in await edgek(verb, "-f", edgek.file, code=1)
    assert names(edgek) == names(edgek, "Job") == []


@pytest.mark.parametrize("verb", ["apply", "create"])
async def test_inputs_go_to_a_namespace_that_the_same_file_makes(edgek, verb):
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "new"}}
    edgek.file.write_text(f"{yaml.dump(namespace)}---{JOB}")
    assert "namespace/new created" in await edgek(verb, "-f", edgek.file, "-n", "new")
    assert script_of(edgek, "new") == "first"


async def test_an_application_declares_inputs_arguments_and_a_retry(edgek):
    file = edgek.file.with_name("app.py")
    file.write_text(APPLICATION)
    await edgek("apply", "-f", file)
    assert script_of(edgek) == "first"
    spec = edgek.world.store.get(ObjectKey("Job", "default", "fit"))["spec"]
    assert (list(spec["each"]), spec["retry"]["indexes"]) == (["a", "b"], "1")


async def test_an_overlay_finds_the_inputs_beside_the_file_that_names_them(edgek):
    (edgek.home / "kustomization.yaml").write_text("resources: [deploy/job.yaml]")
    await edgek("apply", "-f", edgek.home / "kustomization.yaml")
    assert script_of(edgek) == "first"


async def test_a_refusal_by_the_host_that_keeps_the_inputs_is_shown(edgek, monkeypatch):
    def refusing(*_):
        raise Conflict("the keeper says no", hint="ask later")

    monkeypatch.setattr(server, "is_elsewhere", lambda *_: True)
    monkeypatch.setattr(server.forward, "_connected", refusing)
    refusal = await edgek("apply", "-f", edgek.file, code=1)
    assert "the keeper says no" in refusal
    assert "ask later" in refusal


async def upload_through(edgek, halfway):
    """Upload through a relay that awaits `halfway` once, and cuts it if that is true."""
    data = random.Random(1).randbytes(SIZE)
    (edgek.source / "data").write_bytes(data)
    left = SIZE // 2

    async def copy(source, sink, scope):
        nonlocal left
        with suppress(trio.BrokenResourceError):
            async for part in source:
                if (left := left - len(part)) < 0:
                    left = math.inf
                    if await halfway():
                        break
                await sink.send_all(part)
        scope.cancel()

    async def relay(near):
        far = await trio.open_unix_socket(edgek.world.config.socket)
        async with near, far, trio.open_nursery() as nursery:
            nursery.start_soon(copy, near, far, nursery.cancel_scope)
            nursery.start_soon(copy, far, near, nursery.cancel_scope)

    with tempfile.TemporaryDirectory(prefix="edgek-r-") as place:
        listener = trio.socket.socket(trio.socket.AF_UNIX)
        await listener.bind(f"{place}/socket")
        listener.listen()
        await edgek.world.nursery.start(
            trio.serve_listeners, relay, [trio.SocketListener(listener)]
        )
        arguments = Client(f"{place}/socket"), "default", edgek.source, Terminal()
        done = await trio.to_thread.run_sync(upload.upload, *arguments)
    assert (edgek.receiver.files("default", done.digest) / "data").read_bytes() == data
    return done


async def test_an_upload_resumes_after_a_cut_and_then_sends_only_changes(edgek, capsys):
    async def cut():
        return True

    assert SIZE < (await upload_through(edgek, cut)).sent_bytes < SIZE * 1.4
    assert "will resume" in capsys.readouterr().err
    (edgek.source / "fit.py").write_text("second")
    assert 0 < (await upload_through(edgek, cut)).sent_bytes < 1000


async def test_an_upload_resumes_after_its_connection_falls_silent(edgek, monkeypatch, capsys):
    monkeypatch.setattr(route, "SILENCE_S", 1)
    monkeypatch.setattr(server, "HEARTBEAT_S", 0.05)

    async def silence():
        while edgek.receiver.uploads < 2:  # noqa: ASYNC110
            await trio.sleep(0.05)
        return True

    await upload_through(edgek, silence)
    assert "the agent does not answer" in capsys.readouterr().err


async def test_an_upload_waits_for_its_turn_for_longer_than_a_silence(edgek, monkeypatch, capsys):
    monkeypatch.setattr(route, "SILENCE_S", 1)
    monkeypatch.setattr(server, "HEARTBEAT_S", 0.001)  # It also comes between the frames of a run.

    async def other_upload(task_status):
        async with edgek.receiver.turn:
            task_status.started()
            await trio.sleep(1.5)

    async def go_on():
        return False

    await edgek.world.nursery.start(other_upload)
    await upload_through(edgek, go_on)
    assert edgek.receiver.uploads == 1
    assert "interrupted" not in capsys.readouterr().err


async def test_an_upload_gives_up_without_progress_and_the_next_one_resumes(edgek, monkeypatch):
    monkeypatch.setattr(upload, "PATIENCE_S", 0)

    async def cut():
        return True

    async def go_on():
        return False

    with pytest.raises(Failure, match="repeat the command"):
        await upload_through(edgek, cut)
    assert (await upload_through(edgek, go_on)).sent_bytes < SIZE * 0.8


async def test_a_file_that_changes_after_it_was_read_is_refused(edgek):
    async def write():
        (edgek.source / "fit.py").write_text("other")

    with pytest.raises(Failure, match=r"src/fit\.py changed during the upload"):
        await upload_through(edgek, write)


async def test_a_refusal_in_the_middle_ends_the_upload(edgek):
    edgek.receiver.refuses_after = 1 << 20

    async def too_far():
        pytest.fail("the sender went on")

    with pytest.raises(Failure, match=r"send inputs: .* broke off"):
        await upload_through(edgek, too_far)
