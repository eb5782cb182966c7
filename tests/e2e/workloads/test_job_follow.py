"""`create job --follow` as a user types it, on a server and a bench that is switched off."""

import json
import re
import subprocess

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.support.objects.jobkit import job_doc
from tests.support.polling import until

NAME = "follow"
IMAGE = "localhost/edgek-hello:1"
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def lab():
    with hosts(2, NAME) as (server, bench):
        server.edgek("label", "node", bench.name, "edgek.dev/part-time=true")
        yield server, bench


def create(name, script, *options):
    return "edgek", "create", "job", name, "--image", IMAGE, *options, "--", "sh", "-c", script


def test_a_log_is_printed_once_across_a_restart_of_the_agent(lab):
    server, _ = lab
    script = "echo one; until [ -e /tmp/go ]; do sleep 0.2; done; echo two"
    argv = [*server.prefix, *create("single", script, "--follow")]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "job.batch/single created\n"
            assert process.stdout.readline() == "one\n"
            cluster("kill", server.name, "--agent", name=NAME)
            go = ("edgek", "exec", "job/single", "--", "touch", "/tmp/go")
            until(lambda: not server.run(*go, check=False).returncode, "the agent's return")
            assert process.stdout.read() == "two\n"
            assert process.wait() == 0
        finally:
            process.kill()


def test_a_failed_job_keeps_its_log(lab):
    server, _ = lab
    crash = job_doc("crash", restart="OnFailure", backoffLimit=1)
    late = job_doc("late", activeDeadlineSeconds=15)
    scripts = "echo no sample; exit 3", "trap exit TERM; echo so far; sleep 600 & wait"
    for doc, script in zip((crash, late), scripts, strict=True):
        container = doc["spec"]["template"]["spec"]["containers"][0]
        container.update(image=IMAGE, command=["sh", "-c", script])
        server.apply(json.dumps(doc))
    assert server.edgek("logs", "-f", "job/late") == "so far\n"
    for name, log in (("crash", "no sample\n"), ("late", "so far\n")):
        done = server.run("edgek", "wait", "--for=condition=complete", f"job/{name}", check=False)
        assert (done.returncode, "has failed" in done.stderr) == (1, True)
        assert server.edgek("logs", f"job/{name}") == log
    step = re.search(r"read why with `edgek (logs .*?)`", server.edgek("why", "job/crash"))
    assert server.edgek(*step[1].split()) == "no sample\n"


def test_a_sweep_says_where_its_results_are_and_so_does_logs_at_night(lab):
    server, bench = lab
    server.edgek("cordon", server.name)
    options = "--completions", "3", "--results", "/out=results", "--follow"
    said = server.run(*create("fit", "echo fitted; sleep 3; date > /out/fit", *options)).stderr
    print(said)
    assert f"running on {bench.name}" in said
    assert "fit: all 3 succeeded." in said
    fetch = re.search(r"edgek (volume cp results:/(\S+)) \.", said)

    cluster("kill", bench.name, name=NAME)
    pod = server.json("get", "pods", "-l", "job-name=fit")["items"][0]["metadata"]["name"]

    def refusal():
        return server.run("edgek", "logs", pod, check=False).stderr

    until(lambda: f"part-time host {bench.name}, which is off" in refusal(), "the night")
    assert f"edgek {fetch[1]}/0 ." in refusal()
    server.edgek(*fetch[1].split(), str(server.projects_dir))
    assert (server.projects_dir / fetch[2] / "0/fit.log").read_text() == "fitted\n"
