"""Jobs and CronJobs with real containers."""

import json

import pytest

from tests.support.objects.jobkit import cron_doc, job_doc
from tests.support.polling import until_equal

IMAGE = "localhost/edgek-hello:1"
pytestmark = pytest.mark.timeout(300)


@pytest.fixture(autouse=True)
def tidy(node):
    yield
    node.edgek("delete", "cronjobs,jobs", "--all")
    until_equal(lambda: node.json("get", "pods", "-l", "job-name")["items"], [])


def job(name, script, **spec):
    doc = job_doc(name, **spec)
    doc["spec"]["template"]["spec"]["containers"][0].update(
        image=IMAGE, command=["sh", "-c", script]
    )
    return doc


def test_an_indexed_job_completes_and_a_second_apply_changes_nothing(node):
    script = "echo $JOB_COMPLETION_INDEX $(cat /etc/hostname)"
    manifest = json.dumps(
        job("parts", script, completions=3, parallelism=2, completionMode="Indexed")
    )
    node.apply(manifest)
    node.edgek("wait", "--for=condition=complete", "job/parts", "--timeout=60s")
    lines = node.edgek("logs", "job/parts").splitlines()
    assert [line.partition("] ")[2] for line in lines] == [f"{n} parts-{n}" for n in range(3)]
    assert "unchanged" in node.apply(manifest)
    node.edgek("wait", "--settled", "job/parts", "--timeout=10s")


def test_an_exit_code_and_a_crash_loop_fail_their_jobs(node):
    rule = {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}}
    node.apply(json.dumps(job("fatal", "exit 42", podFailurePolicy={"rules": [rule]})))
    node.apply(json.dumps(job("loop", "exit 1", restart="OnFailure", backoffLimit=1)))
    node.edgek("wait", "--for=condition=failed", "job/fatal", "job/loop", "--timeout=60s")
    assert "exited with code 42" in node.edgek("why", "job/fatal", check=False)


def test_a_deleted_pod_is_counted_once_it_has_stopped(node):
    script = "trap 'exit 7' TERM; sleep 600 & wait"
    rule = {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [7]}}
    node.apply(json.dumps(job("long", script, podFailurePolicy={"rules": [rule]})))
    node.edgek("wait", "--settled", "job/long", "--timeout=60s")
    node.edgek("delete", "pods", "-l", "job-name=long", "--timeout=60s")
    node.edgek("wait", "--for=condition=failed", "job/long", "--timeout=30s")


def test_a_cron_job_is_run_by_hand_and_its_job_expires(node):
    cron = cron_doc("@yearly", timeZone="Europe/Berlin")
    cron["spec"]["jobTemplate"]["spec"] = job("x", "true", ttlSecondsAfterFinished=0)["spec"]
    node.apply(json.dumps(cron))
    node.edgek("create", "job", "now", "--from=cronjob/tick")
    node.edgek("wait", "--for=delete", "job/now", "--timeout=60s")
    assert "lastSuccessfulTime" in node.json("get", "cronjob", "tick")["status"]
