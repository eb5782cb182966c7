"""A Job on another host reads its inputs, which are read-only and belong to its namespace."""

import json

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.support.objects.jobkit import job_doc
from tests.support.polling import until

NAME = "inputs"
IMAGE = "localhost/edgek-hello:1"
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
READ = "cat /in/data/value /part/value"
WRITE = "for f in /in/new /in/data/value /part/value; do (echo x > $f) 2>/dev/null && exit 1; done"
WAIT = "until [ -e /dev/shm/go ]; do sleep 0.2; done"


def reader(name, namespace, host, digest, script, **security):
    doc = job_doc(name, backoffLimit=0)
    doc["metadata"]["namespace"] = namespace
    pod = doc["spec"]["template"]["spec"]
    mounts = [
        {"name": "in", "mountPath": "/in", "readOnly": False},
        {"name": "in", "mountPath": "/part", "subPath": "data"},
    ]
    pod["containers"][0].update(image=IMAGE, command=["sh", "-c", script], volumeMounts=mounts)
    pod["volumes"] = [{"name": "in", "inputs": {"digest": digest}}]
    pod["securityContext"] = security
    pod["nodeSelector"] = {"kubernetes.io/hostname": host.name}
    return json.dumps(doc)


def test_inputs_are_read_only_and_stay_in_their_namespace():
    with hosts(2, NAME) as (server, bench):
        folder = server.projects_dir / "fit"
        (folder / "data").mkdir(parents=True)
        (folder / "data" / "value").write_text("42\n")

        def upload(namespace):
            options = "-n", namespace, "--image", IMAGE, "--inputs", f"{folder}=/in"
            server.edgek("create", "job", "up", *options, "--requests", "cpu=1m", "--", "true")

        def log_of(name, namespace):
            job = f"job/{name}", "-n", namespace
            server.edgek("wait", "--for=condition=complete", *job, "--timeout=120s")
            return server.edgek("logs", *job)

        upload("default")
        (volume,) = server.json("get", "job", "up")["spec"]["template"]["spec"]["volumes"]
        digest = volume["inputs"]["digest"]
        assert f"inputs {digest}" in server.edgek("describe", "job", "up")
        server.apply(reader("root", "default", bench, digest, f"{WRITE}; {WAIT}; {READ}"))
        ids = {"runAsUser": 1234, "fsGroup": 2000}
        server.apply(reader("user", "default", bench, digest, f"{WRITE}; {READ}", **ids))
        assert log_of("user", "default") == "42\n42\n"

        until(lambda: "Running" in server.edgek("get", "pods", "-l", "job-name=root"), "its start")
        cluster("kill", bench.name, "--agent", name=NAME)
        go = ("edgek", "exec", "job/root", "--", "touch", "/dev/shm/go")
        until(lambda: not server.run(*go, check=False).returncode, "the agent's return")
        assert log_of("root", "default") == "42\n42\n"

        server.edgek("create", "namespace", "other")
        server.apply(reader("guess", "other", bench, digest, READ))
        why = ("edgek", "why", "job/guess", "-n", "other")
        step = "upload the same folder again"
        until(lambda: step in server.run(*why, check=False).stdout, "the verdict", 120)
        print(server.run(*why, check=False).stdout)
        (pod,) = server.json("get", "pods", "-n", "other")["items"]
        assert pod["status"]["phase"] == "Pending"
        upload("other")
        assert log_of("guess", "other") == "42\n42\n"
