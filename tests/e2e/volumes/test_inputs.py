"""A Job's inputs go from a command to the full-time host, and from there to a bench."""

import io
import json
import os
import stat
from contextlib import closing
from random import Random

import pytest

from edgek.client.http import Client
from edgek.client.routes import inputs as route
from edgek.storage.inputs import sender
from edgek.storage.worker.wire import Failed, Wire
from tests.e2e.conftest import cluster, hosts
from tests.support.polling import until
from tests.support.storage.input_trees import listing_of, opener

NAME = "inputs"
MB = 1 << 20
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def lab():
    with hosts(2, NAME) as (server, bench):
        bench.edgek("label", "node", bench.name, "edgek.dev/part-time=true")
        server.edgek("create", "namespace", "ana")
        until(lambda: "ana" in bench.edgek("get", "namespaces"), "the namespace on the bench")
        yield server, bench


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "data").write_bytes(Random(1).randbytes(20 * MB))
    (tmp_path / "fit.sh").write_text("#!/bin/sh\nwc -c /in/data\n")
    (tmp_path / "fit.sh").chmod(stat.S_IRWXU)
    return tmp_path


def upload(node, namespace, folder):
    """Return the digest, and the bytes that were sent."""
    listing = listing_of(folder)
    target = route.path(namespace, listing.digest, listing.size_bytes, len(listing.entries))
    with closing(Client(os.fspath(node.socket))) as client:
        stream = route.UploadStream(client, target)
        wire = Wire(io.BufferedReader(stream), stream.write)
        sender.send(wire, listing, opener(folder), lambda *_: None)
    return listing.digest, stream.sent_bytes


def start(node, namespace, name, digest):
    container = {
        "name": "fit",
        "image": "localhost/edgek-hello:1",
        "command": ["/in/fit.sh"],
        "securityContext": {"runAsUser": 1234},
        "volumeMounts": [{"name": "in", "mountPath": "/in"}],
    }
    pod = {
        "restartPolicy": "Never",
        "nodeSelector": {"kubernetes.io/hostname": node.name},
        "containers": [container],
        "volumes": [{"name": "in", "inputs": {"digest": digest}}],
    }
    meta = {"name": name, "namespace": namespace}
    spec = {"template": {"spec": pod}}
    node.apply(
        json.dumps({"apiVersion": "batch/v1", "kind": "Job", "metadata": meta, "spec": spec})
    )


def output(node, name):
    node.edgek("wait", "-n", "ana", "--for=condition=Complete", f"job/{name}", "--timeout=90s")
    return node.edgek("logs", "-n", "ana", f"job/{name}")


def waits_with(node, namespace, text):
    until(lambda: text in json.dumps(node.json("get", "pods", "-n", namespace)), text, 90)


def trees(node):
    return {f"sha256:{path.parent.name}" for path in node.state_dir.glob("inputs/*/*/listing")}


def test_inputs_reach_a_bench_and_leave_with_their_namespace(lab, folder):
    server, bench = lab

    first, sent = upload(bench, "ana", folder)
    assert sent > 20 * MB
    assert (trees(server), trees(bench)) == ({first}, set())
    start(bench, "ana", "first", first)
    assert output(bench, "first") == f"{20 * MB} /in/data\n"

    (folder / "fit.sh").write_text("#!/bin/sh\necho mended\n")
    second, sent = upload(server, "ana", folder)
    assert sent < 1000
    start(bench, "ana", "second", second)
    assert output(bench, "second") == "mended\n"
    for node in lab:
        assert [it.stat().st_nlink for it in node.state_dir.glob("inputs/*/*/files/data")] == [2, 2]

    start(bench, "default", "stranger", second)
    waits_with(bench, "default", "no host has the inputs")
    bench.edgek("delete", "job", "stranger")

    quota = {"apiVersion": "v1", "kind": "ResourceQuota"}
    quota["metadata"] = {"name": "disk", "namespace": "ana"}
    server.apply(json.dumps(quota | {"spec": {"hard": {"requests.storage": "21Mi"}}}))
    (folder / "more").write_bytes(Random(2).randbytes(2 * MB))
    with pytest.raises(Failed, match="exceeded quota: disk"):
        upload(server, "ana", folder)

    server.edgek("delete", "namespace", "ana")
    until(lambda: not any((n.state_dir / "inputs").exists() for n in lab), "their removal", 90)


def test_an_upload_outlasts_a_power_cut_and_its_job_waits_for_the_host(lab, folder):
    server, bench = lab
    digest, _ = upload(bench, "default", folder)
    cluster("kill", server.name, name=NAME)
    # Until then, a new Job would have the server as its home node, and would get no pod.
    until(lambda: "dead" in bench.edgek("members"), "the bench misses the server")

    start(bench, "default", "night", digest)
    waits_with(bench, "default", f"they may be on {server.name}")
    cluster("restart", server.name, name=NAME)

    bench.edgek("wait", "--for=condition=Complete", "job/night", "--timeout=110s")
    assert bench.edgek("logs", "job/night") == f"{20 * MB} /in/data\n"
