"""Manifests of Jobs and CronJobs, and what a node reports about their pods, for `Bench`."""

import json

from attrs import evolve

from edgek.api import results
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.machinery import times
from edgek.api.meta import Condition, set_condition
from edgek.api.pod import ContainerState, ContainerStateTerminated, ContainerStatus
from edgek.controllers.runtime.writes import put_status
from tests.support.benches.controllerkit import START, Bench


def job_spec(restart="Never", **spec):
    pod = {"restartPolicy": restart, "containers": [{"name": "c", "image": "img:1"}]}
    return {"template": {"spec": pod}, **spec}


def job_doc(name="work", **spec):
    meta = {"name": name, "namespace": "default"}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": meta, "spec": job_spec(**spec)}


def cron_doc(schedule="0 * * * *", name="tick", job=None, **spec):
    spec = {"schedule": schedule, "jobTemplate": {"spec": job_spec(**job or {})}, **spec}
    meta = {"name": name, "namespace": "default"}
    return {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": meta, "spec": spec}


def start(bench, doc):
    bench.apply(json.dumps(doc))
    bench.run_all()


def job_of(bench, name="work"):
    return bench.snapshot.get(Job, "default", name)


def active(bench):
    return [pod for pod in bench.pods() if podstate.is_active(pod)]


def end(bench, pod, code=0, *, reason=None, settle=True, **status):
    """The pod's container exits."""
    at = times.from_epoch(bench.now)
    ended = ContainerStateTerminated(exit_code=code, reason=reason, finished_at=at)
    container = ContainerStatus(name="c", state=ContainerState(terminated=ended))
    status.setdefault("phase", "Failed" if code else "Succeeded")
    bench._status(pod, ready=False, container_statuses=(container,), **status)
    if settle:
        bench.run_all()


def conditions(job):
    return {c.type: c.reason for c in job.status.conditions if c.status == "True"}


HOUR, YEAR = 3600, 365 * 86400


def runs(bench):
    """The schedule times of all Jobs that were ever created, in hours after the start."""
    made = (line for line in bench.log if line.startswith("cronjob: create"))
    return [(int(line.rpartition("-")[2]) * 60 - START) / HOUR for line in made]


def cron(bench):
    return bench.snapshot.get(CronJob, "default", "tick")


COMPLETE = dict.fromkeys(("SuccessCriteriaMet", "Complete"), "CompletionsReached")


def failed(reason):
    return dict.fromkeys(("FailureTarget", "Failed"), reason)


def running(**spec):
    bench = Bench()
    start(bench, job_doc(**spec))
    return bench


RESULTS = {
    "volumes": [{"name": "out", "emptyDir": {}}],
    "results": {"volume": "out", "claimName": "results"},
}


def results_doc(pod=None, **spec):
    doc = job_doc(**spec)
    doc["spec"]["template"]["spec"] |= RESULTS | (pod or {})
    return doc


def report_copy(bench, pod, status, reason, message=None):
    """The pod's container has exited, and its node reports on the copy."""
    phase = "Running" if status == "False" else reason
    end(bench, pod, settle=False, phase="Running")
    pod = bench.snapshot.find(pod.key)
    copied = Condition(type=results.COPIED, status=status, reason=reason, message=message)
    told = set_condition(pod.status.conditions, copied, times.from_epoch(bench.now))
    bench.commit(*put_status(pod, evolve(pod.status, conditions=told, phase=phase)))
    bench.settle()
