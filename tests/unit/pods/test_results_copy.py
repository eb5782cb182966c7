"""The logs and the run's description that go into the claim with a pod's results."""

import json
from types import SimpleNamespace

import pytest

from edgek.api import codec
from edgek.api.pod import Pod
from edgek.config import Config
from edgek.pods import results_copy, run_info
from edgek.pods.logs import reader, rotation


def write_log(path, texts, files_max):
    """Give each text a file of its own, as conmon does when the last one is full."""
    path.parent.mkdir(parents=True)
    for text in texts:
        path.unlink(missing_ok=True)
        path.write_text(f"2027-01-04T09:12:00.000000000+00:00 stdout F {text}\n")
        for old in rotation.keep(path, files_max):
            old.unlink()


@pytest.mark.parametrize(
    ("files_max", "expected"), [(3, b"a\nb\nc\n"), (2, results_copy.LOG_CUT + b"b\nc\n")]
)
async def test_a_log_says_so_if_rotation_has_removed_its_start(tmp_path, files_max, expected):
    sent = []

    async def send(pod, folder, source, logs, on_accepted, texts):
        assert texts == {run_info.NAME: run_info.text_of(pod)}
        sent.extend([text async for text in logs["main"]])

    results = {"volume": "out", "claimName": "results", "folder": "sweep/3"}
    spec = {"containers": [{"name": "main", "image": "fit"}], "results": results}
    pod = codec.structure_as(Pod, {"metadata": {"name": "fit", "uid": "u"}, "spec": spec})
    volumes = SimpleNamespace(get=lambda: SimpleNamespace(results=SimpleNamespace(send=send)))
    config = Config(node_name="bench", state_dir=tmp_path)
    deps = SimpleNamespace(config=config, claims=SimpleNamespace(volumes=volumes))
    write_log(reader.log_path(tmp_path, "u", "main", 0), "abc", files_max)

    await results_copy.copy(pod, deps, "sweep/3", lambda: None)

    assert b"".join(sent) == expected


def test_the_run_names_its_arguments_image_and_inputs_and_no_value_of_a_variable():
    digest, image_id = "sha256:" + "a" * 64, "lab/fit@sha256:" + "b" * 64
    container = {"name": "main", "image": "lab/fit:3", "command": ["fit", "$(TOKEN)"]}
    container |= {"args": ["a b", "$$(é)"], "env": [{"name": "TOKEN", "value": "hidden"}]}
    container["volumeMounts"] = [
        {"name": "in", "mountPath": "/in"},
        {"name": "out", "mountPath": "/out"},
    ]
    volumes = [{"name": "in", "inputs": {"digest": digest}}, {"name": "out", "emptyDir": {}}]
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "fit", "uid": "u", "controller": True}
    metadata = {"name": "fit-7-x", "ownerReferences": [owner]}
    metadata["annotations"] = {"batch.kubernetes.io/job-completion-index": "7"}
    spec = {"nodeName": "bench", "containers": [container], "volumes": volumes}
    status = {"containerStatuses": [{"name": "main", "imageID": image_id}]}
    pod = codec.structure_as(Pod, {"metadata": metadata, "spec": spec, "status": status})

    assert json.loads(run_info.text_of(pod)) == {
        "job": "fit",
        "index": 7,
        "pod": "fit-7-x",
        "host": "bench",
        "containers": [
            {
                "name": "main",
                "command": ["fit", "$(TOKEN)"],
                "args": ["a b", "$(é)"],
                "image": "lab/fit:3",
                "imageID": image_id,
                "inputs": {"/in": digest},
            }
        ],
    }
