"""A lab of five hosts, of which three are switched off at night, and a batch of Jobs in it."""

import json
import shutil
import time
from datetime import datetime
from itertools import combinations

import pytest

from edgek.api.quantity import Quantity
from tests.e2e.conftest import cluster, hosts
from tests.e2e.harness.backups import KEYS, s3_server
from tests.e2e.harness.three_hosts import HELLO, everywhere, members, pods, ready
from tests.support import clients
from tests.support.polling import until

NAME = "lab"
pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]


def manifest(version, kind, name, **parts):
    doc = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **parts}
    return f"---\n{json.dumps(doc)}\n"


def job_spec(seconds, millicores):
    container = {
        "name": "work",
        "image": "localhost/edgek-hello:1",
        "command": ["sleep", str(seconds)],
        "resources": {"requests": {"cpu": f"{millicores}m"}},
    }
    return {"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}}


def status_without_problems(node):
    text = node.edgek("status", check=False)
    assert "Settl" in text, text
    assert "Unsettled" not in text, text
    return text


def done(node):
    jobs = node.json("get", "jobs")["items"]
    return {job["metadata"]["name"] for job in jobs if job["status"].get("succeeded")}


@pytest.fixture(scope="module")
def lab():
    with hosts(5, NAME) as nodes:
        for bench in nodes[2:]:
            nodes[0].edgek("label", "node", bench.name, "edgek.dev/part-time=true")
        nodes[0].apply(HELLO.replace("replicas: 2", "replicas: 5"))
        nodes[0].settled()
        yield nodes


def test_sixty_jobs_take_turns_beside_an_update(lab):
    first, last = lab[0], lab[-1]
    cores = Quantity.parse(first.json("get", "node", first.name)["status"]["allocatable"]["cpu"])
    shares = {f"job{n:02}": 900 if n % 10 == 5 else (300, 450)[n % 2] for n in range(60)}
    specs = {name: job_spec(8, int(cores.value * share)) for name, share in shares.items()}
    first.apply("".join(manifest("batch/v1", "Job", n, spec=spec) for n, spec in specs.items()))
    until(lambda: "Queued:30" in last.edgek("get", "jobs"), "the places in the queue")
    print(text := status_without_problems(last))
    assert text.count("in a queue of") == 1

    before = set(pods(first))
    first.edgek("rollout", "restart", "deployment/hello")
    first.edgek("rollout", "status", "deployment/hello")
    assert before.isdisjoint(pods(first))
    assert "Queued:" in first.edgek("get", "jobs"), "the update did not wait for the queue"

    while len(done(first)) < len(shares):
        assert status_without_problems(last).count("in a queue of") <= 1
        time.sleep(3)
    ran = first.json("get", "pods", "-l", "job-name")["items"]
    assert len(ran) == len(shares)
    bound = {
        pod["metadata"]["labels"]["job-name"]: condition["lastTransitionTime"]
        for pod in ran
        for condition in pod["status"]["conditions"]
        if condition["type"] == "PodScheduled"
    }
    for earlier, later in combinations(shares, 2):  # A Job passes only larger ones.
        assert bound[earlier] <= bound[later] or shares[earlier] > shares[later]
    first.edgek("delete", "jobs", "--all")
    first.settled()


@pytest.mark.skipif(not (shutil.which("restic") and clients.RCLONE), reason="needs S3")
def test_a_weekend_with_three_hosts_off(lab, tmp_path):
    servers, benches, first = lab[:2], lab[2:], lab[0]

    def backed_up_at():
        status = first.json("get", "backupschedule", "offsite").get("status", {})
        return datetime.fromisoformat(status.get("lastSuccessTime", "2000-01-01")).timestamp()

    with s3_server(first, tmp_path / "s3") as address:
        often = {"schedule": "* * * * *"}
        cron = {**often, "jobTemplate": {"spec": job_spec(1, 10)}, "successfulJobsHistoryLimit": 20}
        backup = {**often, "repository": address, "secretRef": {"name": "offsite"}}
        secret = manifest("v1", "Secret", "offsite", stringData=KEYS)
        benches[0].edgek("apply", "-n", "kube-system", "-f", "-", input=secret)
        benches[0].apply(manifest("edgek.dev/v1", "BackupSchedule", "offsite", spec=backup))
        benches[0].apply(manifest("batch/v1", "CronJob", "report", spec=cron))
        until(lambda: done(first), "Friday's run", 180)
        first.settled()

        for bench in benches:
            cluster("kill", bench.name, name=NAME)
        everywhere(servers, lambda node: list(members(node).values()).count("dead") == 3)
        first.settled()
        friday, earlier = time.time(), done(first)
        while len(done(first) - earlier) < 2 or backed_up_at() < friday + 30:
            assert time.time() < friday + 300, "the CronJob or the backup does not run"
            for server in servers:
                status_without_problems(server)
            time.sleep(5)
        print(status_without_problems(first))
        assert len(ready(first)) == 5
        assert set(ready(first).values()) == {server.name for server in servers}

        for bench in benches:
            cluster("restart", bench.name, name=NAME)
        everywhere(lab, lambda node: set(members(node).values()) == {"alive"})
        until(lambda: len(set(ready(first).values())) == 5, "the work spreads out", 480)
        for node in lab:
            node.edgek("wait", "--settled", "--timeout=90s")
        ran = first.json("get", "pods", "-l", "job-name")["items"]
        names = [pod["metadata"]["labels"]["job-name"] for pod in ran]
        assert len(names) == len(set(names)), "no run was made twice"
