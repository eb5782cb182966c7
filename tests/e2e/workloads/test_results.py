"""A Job's results come from a part-time host to the server, and are read there at night."""

import json

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.support.objects.jobkit import job_doc
from tests.support.polling import until

NAME = "results"
PART_TIME = "edgek.dev/part-time"
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]


def sweep(name, script, claim="results", **spec):
    doc = job_doc(name, completionMode="Indexed", **spec)
    pod = doc["spec"]["template"]["spec"]
    pod["containers"][0].update(
        image="localhost/edgek-hello:1",
        command=["sh", "-c", script],
        volumeMounts=[{"name": "out", "mountPath": "/out"}],
    )
    pod["volumes"] = [{"name": "out", "emptyDir": {}}]
    pod["results"] = {"volume": "out", "claimName": claim}
    pod["nodeSelector"] = {PART_TIME: "true"}
    return json.dumps(doc)


def claim(**spec):
    spec |= {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    meta = {"name": "late"}
    return json.dumps(
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": meta, "spec": spec}
    )


def files_in(server, name):
    target = server.projects_dir / name
    server.edgek("volume", "cp", f"{name}:/", str(target))
    found = (path for path in target.rglob("*") if path.is_file())
    return {"/".join(path.parts[-3:]): path.read_text() for path in found}


def pods_of(server, job):
    return server.json("get", "pods", "-l", f"job-name={job}")["items"]


def test_results_outlast_a_power_cut_and_are_read_at_night():
    with hosts(2, NAME) as (server, bench):
        server.edgek("label", "node", bench.name, f"{PART_TIME}=true")
        script = "echo fit $JOB_COMPLETION_INDEX; echo $JOB_COMPLETION_INDEX > /out/value"
        server.apply(sweep("fit", script, completions=2, parallelism=2))
        server.apply(sweep("crash", "echo boom; exit 3", completions=1, backoffLimit=0))
        server.apply(claim(storageClassName="missing"))
        server.apply(sweep("slow", script, "late", completions=1, backoffLimit=0))
        server.edgek("wait", "--for=condition=complete", "job/fit", "--timeout=120s")
        server.edgek("wait", "--for=condition=failed", "job/crash", "--timeout=120s")
        until(lambda: "CopyingResults" in server.edgek("get", "pods"), "the copy that waits")
        (waiting,) = pods_of(server, "slow")
        is_recorded = "its results are kept in /"  # That is said once they are synced.
        why = ("why", f"pod/{waiting['metadata']['name']}")
        until(lambda: is_recorded in server.edgek(*why, check=False), "the place of the files", 120)

        cluster("kill", bench.name, name=NAME)
        (crashed,) = pods_of(server, "crash")
        failed = crashed["spec"]["results"]["folder"].partition("/")[0]
        fit = pods_of(server, "fit")[0]["spec"]["results"]["folder"].partition("/")[0]
        files = files_in(server, "results")
        folders = (f"{fit}/0", f"{fit}/1", f"{failed}/failed-{crashed['metadata']['name']}")
        runs = [json.loads(files.pop(f"{folder}/edgek-run.info")) for folder in folders]
        assert [run["job"] for run in runs] == ["fit", "fit", "crash"]
        ran = crashed["status"]["containerStatuses"][0]["imageID"]
        assert {run["containers"][0]["imageID"] for run in runs} == {ran}
        assert files == {
            f"{fit}/0/value": "0\n",
            f"{fit}/0/c.log": "fit 0\n",
            f"{fit}/1/value": "1\n",
            f"{fit}/1/c.log": "fit 1\n",
            f"{failed}/failed-{crashed['metadata']['name']}/c.log": "boom\n",
        }

        server.apply(claim())
        cluster("restart", bench.name, name=NAME)
        server.edgek("wait", "--for=condition=complete", "job/slow", "--timeout=120s")
        assert [pod["metadata"]["uid"] for pod in pods_of(server, "slow")] == [
            waiting["metadata"]["uid"]
        ]
        late = {name.rpartition("/")[2]: text for name, text in files_in(server, "late").items()}
        assert json.loads(late.pop("edgek-run.info"))["containers"][0]["imageID"] == ran
        assert late == {"value": "0\n", "c.log": "fit 0\n"}


TRAINING = """trap 'echo 2 > /out/checkpoint; echo saved; exit 0' TERM
echo 1 > /out/epoch; echo working; while :; do sleep 0.2; done"""


def working(server, job):
    until(lambda: "working" in server.edgek("logs", f"job/{job}", check=False), f"{job}'s log", 90)
    (pod,) = pods_of(server, job)
    return pod


def checkpoint_of(pod):
    job_folder = pod["spec"]["results"]["folder"].partition("/")[0]
    folder = f"{job_folder}/failed-{pod['metadata']['name']}"
    files = {"epoch": "1\n", "checkpoint": "2\n", "c.log": "working\nsaved\n"}
    return {f"{folder}/{name}": text for name, text in files.items()}


def test_a_checkpoint_comes_home_after_a_preemption_a_deletion_a_drain_and_a_power_cut():
    with hosts(2, NAME) as (server, bench):
        server.edgek("label", "node", bench.name, f"{PART_TIME}=true")
        cpus = server.json("get", "node", bench.name)["status"]["allocatable"]["cpu"]
        priority = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "value": 100}
        server.apply(json.dumps(priority | {"metadata": {"name": "urgent"}}))
        server.apply(claim(storageClassName="missing"))  # No copy can begin.
        pods = {}
        for name, more in (("train", {}), ("urgent", {"priorityClassName": "urgent"})):
            doc = json.loads(sweep(name, TRAINING, "late", completions=1, backoffLimit=0))
            spec = doc["spec"]["template"]["spec"]
            spec["containers"][0]["resources"] = {"requests": {"cpu": cpus}}
            spec.update(more)
            server.apply(json.dumps(doc))
            pods[name] = working(server, name)
        server.edgek("delete", "job/train")
        refused = server.run("edgek", "delete", "pvc/late", check=False)
        assert "have not arrived" in refused.stderr
        drain = server.run("edgek", "drain", bench.name, check=False)
        assert (drain.returncode, "made no progress" in drain.stderr) == (1, True), drain.stderr
        for pod in pods.values():
            assert pod["metadata"]["name"] in drain.stderr
        stuck = f"pod/{pods['train']['metadata']['name']}"
        assert f"edgek delete {stuck} --force" in server.edgek("why", stuck, check=False)

        cluster("kill", bench.name, name=NAME)
        server.apply(claim())
        cluster("restart", bench.name, name=NAME)
        until(lambda: not server.json("get", "pods")["items"], "the end of the copies", 120)
        server.edgek("drain", bench.name)
        expected = checkpoint_of(pods["train"]) | checkpoint_of(pods["urgent"])
        assert expected.items() <= files_in(server, "late").items()
