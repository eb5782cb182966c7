"""No notification holds what a container or a probe printed, while `edgek status` shows it."""

import json

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.kinds.pod import HEALTHY, PROBE_REJECTED, PROBES_PASSING
from edgek.api.machinery import times
from edgek.api.podspec.options import COMPOSE_PROJECT, COMPOSE_SERVICE
from edgek.cluster.store.api import PutStatus
from edgek.status.behaviours.registry import summary
from edgek.status.notifications import record
from edgek.status.notifications.decision import Decider, Moment
from edgek.status.notifications.messages import render, text_of
from edgek.status.words.outgoing import for_sending
from edgek.status.words.translate import message_of
from tests.support.benches.controllerkit import deployment_yaml, service_yaml
from tests.support.benches.rollbackkit import DEADLINE_S, Rollouts, wait_for
from tests.support.objects import storagekit as kit
from tests.support.objects.compose import Result
from tests.support.objects.ingresses import ingress_yaml
from tests.support.services.webhook import notifier

PRINTED = "password=hunter2"
FILE = """
name: default
services:
  c: {image: "app:1", restart: always, healthcheck: {test: [CMD, check]}}
"""
SPEC = structure_lenient(notifier()).spec


def sent(cluster):
    """Return the webhook's document, which has the text of every other receiver too."""
    snapshot, now = cluster.snapshot, cluster.now
    causes = [it for it in summary(snapshot, now).causes if it.state != "Settling"]
    assert PRINTED in str([(it.reason, message_of(it, snapshot, now)) for it in causes])
    decider = Decider("n1", "uid", 0.0)
    outgoing = [for_sending(it, snapshot, now) for it in causes]
    decider.see(SPEC, record.NotifierRecord(), outgoing, Moment(0, 0), True)
    body = render(SPEC, decider.begin()).body.decode()
    assert PRINTED not in body + record.encode(decider.record)
    document = json.loads(body)
    assert {it["id"] for it in document["reasons"]} == {
        it.id for it in causes if it.state == "Unsettled"
    }
    return document


def ended(at, **more):
    state = {"exitCode": 3, "startedAt": at, "finishedAt": at, "message": PRINTED, **more}
    return {"terminated": state}


def crashing(at):
    waiting = {"waiting": {"reason": "CrashLoopBackOff"}}
    return {"restartCount": 3, "state": waiting, "lastState": ended(at)}, []


def in_failed_hook(at):
    waiting = {"reason": "RunContainerError", "message": f"its postStart hook failed: {PRINTED}"}
    return {"state": {"waiting": waiting}}, []


def failing_probes(at):
    failing = {"status": "False", "message": PRINTED, "lastTransitionTime": at}
    conditions = [{"type": PROBES_PASSING, "reason": PROBE_REJECTED, **failing}]
    return {"state": {"running": {"startedAt": at}}}, [*conditions, {"type": HEALTHY, **failing}]


@pytest.mark.parametrize("is_compose", [True, False])
@pytest.mark.parametrize(
    ("fault", "words"),
    [(crashing, "code 3"), (in_failed_hook, "RunContainerError"), (failing_probes, "fails")],
)
def test_a_failing_container_is_reported_without_its_output(is_compose, fault, words):
    cluster = kit.three_nodes()
    if is_compose:
        cluster.apply(*map(json.dumps, Result(FILE, node="n2").docs.values()))
    else:
        route = ingress_yaml("web", "web.test/ Prefix web:80")
        cluster.apply(deployment_yaml(replicas=1), service_yaml(), route)
    cluster.serve()
    (pod,) = cluster.live()
    container, conditions = fault(times.epoch_to_wire(cluster.now))
    statuses = [{"name": pod.spec.containers[0].name, **container}]
    status = {"phase": "Running", "conditions": conditions, "containerStatuses": statuses}
    cluster.commit(PutStatus(pod.key, status))
    cluster.settle()
    document = sent(cluster)
    assert words in document["reasons"][0]["reason"]
    assert "\n  Next: " in document["text"]


def test_a_failed_pod_is_reported_without_its_termination_message():
    cluster = kit.three_nodes()
    cluster.apply(kit.manifest("Pod", "once", spec=kit.pod_spec(restartPolicy="Never")))
    cluster.serve()
    (pod,) = cluster.live()
    statuses = [{"name": "c", "state": ended(times.epoch_to_wire(cluster.now))}]
    cluster.commit(PutStatus(pod.key, {"phase": "Failed", "containerStatuses": statuses}))
    cluster.settle()
    assert "exit code 3" in sent(cluster)["text"]


def test_a_rollback_is_reported_without_the_end_of_the_log():
    bench = Rollouts()
    bench.output = f"cannot connect with {PRINTED}"
    bench.crash(bench.start(2))
    bench.run_all()
    assert sent(bench)["reasons"][0]["reason"] == "its update was rolled back"


@pytest.mark.parametrize("is_stuck", [True, False])
def test_the_rollback_of_a_service_is_reported_from_its_names_and_numbers(is_stuck):
    bench = Rollouts()
    marks = {COMPOSE_PROJECT: "default", COMPOSE_SERVICE: "c"}
    bench.output = PRINTED
    pod = bench.start(2)
    if is_stuck:
        wait_for(bench, pod, "CreateContainerConfigError", PRINTED)
        bench.advance(DEADLINE_S + 1)
    else:
        bench.crash(pod)
    bench.run_all()
    bench.edit(type(bench.web), "web", lambda doc: doc["metadata"].update(labels=marks))
    bench.settle()
    text = sent(bench)["text"]
    assert ("failed at service c" if is_stuck else "twice with code 3") in text


def test_the_end_of_a_problem_does_not_repeat_what_an_earlier_release_stored():
    told = record.NotifiedCause(key=("Pod", "default", "web"), reason=PRINTED, happened=PRINTED)
    doc = json.loads(record.encode(record.NotifierRecord(causes={"a": told}).written_by("n2")))
    del doc["unquoted"]
    stored, decider = record.decode(json.dumps(doc)), Decider("n1", "uid", 0.0)
    for at in (1000, 2000):
        decider.see(SPEC, stored, [], Moment(at, at), True)
    message = decider.begin()
    assert text_of(message).startswith("Resolved:\n- Pod default/web: ")
    assert PRINTED not in render(SPEC, message).body.decode()
