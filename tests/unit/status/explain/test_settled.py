"""Settled, Settling, Unsettled and why: every kind, with the evidence in the words."""

import attrs
import pytest

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.core import ConfigMap, Namespace, Node, Service
from edgek.api.meta import Condition
from edgek.api.pod import ContainerState, ContainerStateRunning
from edgek.cluster.store.api import PutStatus
from edgek.controllers.settled import PATIENCE_S, SETTLED, SETTLING, UNSETTLED, named
from edgek.controllers.workloads.replicaset import slot_of
from edgek.host.facts.health import RUNTIME
from edgek.status.behaviours.pod import RESTART_QUIET_S
from edgek.status.behaviours.registry import explain, settled, summary
from edgek.status.explain import remedies
from edgek.status.explain.why import PODS_SHOWN_MAX
from tests.support.benches.controllerkit import Bench, config, deployment_yaml, service_yaml
from tests.support.objects.verdicts import container


@pytest.fixture
def bench():
    b = Bench()
    b.apply(deployment_yaml(replicas=2), service_yaml())
    return b


def state(bench, obj):
    answer = settled(obj, bench.snapshot, bench.now)
    return answer.state, answer.reason


def why(bench, obj):
    return "\n".join(explain(obj, bench.snapshot, bench.now))


def test_everything_settled_is_said_in_one_line(bench):
    bench.run_all()
    answer = summary(bench.snapshot, bench.now)
    assert (answer.state, answer.objects) == (SETTLED, ())
    assert state(bench, bench.deployment()) == (
        SETTLED, "2 pods of the current template available",
    )  # fmt: skip
    assert state(bench, bench.service()) == (SETTLED, "2 of 2 pods ready")
    assert state(bench, bench.pods()[0]) == (SETTLED, "running and ready")


def test_what_was_just_applied_is_settling_before_any_controller_ran(bench):
    assert state(bench, bench.deployment())[0] == SETTLING
    assert state(bench, bench.service()) == (SETTLING, "waiting for an address")
    assert summary(bench.snapshot, bench.now).state == SETTLING


def test_on_the_way_it_says_what_is_waited_for_and_for_how_long(bench):
    bench.settle()
    bench.advance(42)
    pod = bench.pods()[0]
    answer = settled(pod, bench.snapshot, bench.now)
    assert (answer.state, answer.since_s) == (SETTLING, 42)
    assert answer.reason == "waiting for node n1 to start it"
    assert state(bench, bench.sets()[0])[1].startswith("0 of 2 pods available; waiting for node")
    message = "2 of 2 pods updated, 0 available; Pod default/"
    assert state(bench, bench.deployment())[1].startswith(message)
    assert state(bench, bench.deployment())[1].endswith(": waiting for node n1 to start it")
    assert "no endpoint is ready; Pod default/" in state(bench, bench.service())[1]


def test_what_takes_too_long_is_not_on_its_way_any_more(bench):
    bench.settle()
    bench.advance(PATIENCE_S + 10)
    assert state(bench, bench.pods()[0])[0] == UNSETTLED
    assert summary(bench.snapshot, bench.now).state == UNSETTLED


@pytest.mark.parametrize(
    "waiting", ["CrashLoopBackOff", "ImagePullBackOff", "CreateContainerConfigError"]
)
def test_a_container_that_retrying_does_not_heal(bench, waiting):
    bench.run_all()
    pod = container(
        bench, bench.pods()[0], waiting=waiting, message="back-off 40s", restarts=4, code=3
    )
    expected = f"container c is in {waiting}: back-off 40s: 4 restarts, last exit code 3 (Error)"
    assert state(bench, pod) == (UNSETTLED, expected)
    for obj in (bench.sets()[0], bench.deployment()):
        answer = state(bench, obj)
        assert answer[0] == UNSETTLED
        assert waiting in answer[1]
    assert summary(bench.snapshot, bench.now).objects[0][0] == pod.key
    assert "container c restarted 4 times; last exit code 3 (Error), 0s ago" in why(bench, pod)
    assert f"container c is waiting: {waiting}: back-off 40s" in why(bench, pod)
    assert f"waiting for Pod {pod.metadata.name}: container c is in {waiting}" in why(
        bench, bench.deployment()
    )


def test_what_a_container_waits_for_before_it_can_be_made_is_said_in_short(bench):
    bench.settle()
    message = f"start container 7f: creating overlay mount to {'/a' * 500}: no such device"
    pod = container(bench, bench.pods()[0], waiting="ContainerCreating", message=message)
    expected = f"container c is in ContainerCreating: {message[:148]}...{message[-148:]}"
    assert state(bench, pod) == (SETTLING, expected)
    assert expected in why(bench, bench.deployment())
    assert state(bench, bench.deployment())[1].endswith(f"; {pod.key}: {expected}")


def test_the_init_container_that_runs_is_named_not_the_next_one(bench):
    bench.settle()
    pod = container(bench, bench.pods()[0], waiting="PodInitializing", message="")
    (main,) = pod.status.container_statuses
    running = ContainerState(running=ContainerStateRunning())
    inits = (attrs.evolve(main, name="migrate", state=running), attrs.evolve(main, name="next"))
    pod = attrs.evolve(pod, status=attrs.evolve(pod.status, init_container_statuses=inits))
    verdict = settled(pod, bench.snapshot, bench.now)
    assert verdict.reason == "waiting for init container migrate to finish"


def test_up_again_but_not_at_rest(bench):
    bench.run_all()
    pod = container(bench, bench.pods()[0], restarts=3, code=1, ready=True, up_s=5)
    assert state(bench, pod)[0] == UNSETTLED
    assert "restarted 3 times" in state(bench, pod)[1]
    bench.advance(RESTART_QUIET_S)
    assert state(bench, bench.snapshot.find(pod.key)) == (SETTLED, "running and ready")


def test_one_restart_is_healing_not_flapping(bench):
    bench.run_all()
    pod = container(bench, bench.pods()[0], restarts=1, code=137, ready=True, up_s=1)
    assert state(bench, pod)[0] == SETTLED


def test_a_pod_that_its_node_stopped_while_cut_off_does_not_flap(bench):
    bench.run_all()
    pod = container(
        bench, bench.pods()[0], restarts=3, code=137, ready=True, up_s=5, reason="CutOff"
    )
    assert state(bench, pod) == (SETTLED, "running and ready")


def test_unschedulable_says_why_per_node(bench):
    bench.edit(Node, "n1", lambda d: d["spec"].update(unschedulable=True), namespace="")
    bench.settle()
    pod = bench.pods()[0]
    message = "0/1 nodes are available: 1 node(s) were unschedulable."
    assert state(bench, pod) == (UNSETTLED, f"Unschedulable: {message}")
    assert f"cannot be scheduled: {message}" in why(bench, pod)
    assert "node n1 rejects it: node(s) were unschedulable" in why(bench, pod)
    assert "cordoned" in why(bench, bench.node())


@pytest.mark.parametrize("other", ["Spread", "Requests"])
def test_a_cordoned_node_is_the_first_remedy_beside_other_refusals(bench, other):
    bench.settle()
    pod = bench.pods()[0]

    def remedy(obstacles):
        refused = Condition(type="PodScheduled", status="False", facts={"obstacles": obstacles})
        return remedies.unschedulable(pod, refused, bench.snapshot).remedy

    alone = remedy(other)
    both = remedy(f"Cordon {other}")
    assert "uncordon" not in alone
    assert both.endswith(f"run `edgek uncordon NODE`, or {alone}")


def test_surplus_pods_are_not_counted_as_updated(bench):
    bench.run_all()
    deployment = bench.deployment()
    status = attrs.evolve(deployment.status, replicas=5, updated_replicas=5, available_replicas=5)
    reason = state(bench, attrs.evolve(deployment, status=status))[1]
    assert reason == "2 of 2 pods updated, 5 available, 3 surplus pods left"


def test_placement_is_explained(bench):
    bench.settle()
    text = why(bench, bench.pods()[0])
    assert "runs on n1, the only node that can run it" in text
    assert f"holds replica slot {slot_of(bench.pods()[0])}\n" in text
    assert f"managed by ReplicaSet {bench.sets()[0].metadata.name}, which exists" in text


def test_a_crash_says_what_was_said_and_where_to_read_more(bench):
    bench.settle()
    pod = container(
        bench, bench.pods()[0], waiting="CrashLoopBackOff", restarts=2, code=3,
        said="no config\nat all",
    )  # fmt: skip
    assert "last exit code 3 (Error): no config" in state(bench, pod)[1]
    assert "at all" not in state(bench, pod)[1]
    assert f"edgek logs {pod.metadata.name} -c c --previous" in why(bench, pod)
    assert f"edgek events --for pod/{pod.metadata.name}" in why(bench, pod)


def test_a_container_that_never_started_has_no_logs_to_read(bench):
    bench.settle()
    pod = container(
        bench, bench.pods()[0], waiting="CrashLoopBackOff", restarts=1, code=128,
        said="crun: executable file `/x` not found", ran=False,
    )  # fmt: skip
    assert "crun: executable file `/x` not found" in state(bench, pod)[1]
    assert "edgek logs" not in why(bench, pod)


@pytest.mark.parametrize(
    ("probe", "message"),
    [
        (
            "exec: {command: [sleep, '9']}",
            "`sleep 9` exits with code 0 within 1s (checked every 10s)",
        ),
        (
            "httpGet: {port: http, path: /up}",
            "HTTP GET on port http path /up returns a status from 200 to 399",
        ),
        ("tcpSocket: {port: 80}, periodSeconds: 3", "TCP port 80 accepts a connection within 1s"),
    ],
)
def test_what_readiness_waits_for_is_said(probe, message):
    bench = Bench()
    yaml = deployment_yaml(replicas=1).replace('"img:1"', f'"img:1", readinessProbe: {{{probe}}}')
    bench.apply(yaml)
    bench.settle()
    pod = container(bench, bench.pods()[0], up_s=5)
    assert f"container c becomes ready when {message}" in why(bench, pod)


def test_a_local_image_that_is_not_there_is_explained():
    bench = Bench()
    bench.apply(deployment_yaml(replicas=1, image="localhost/mine:1"))
    bench.settle()
    pod = container(bench, bench.pods()[0], waiting="ErrImagePull", message="refused")
    assert "localhost/mine:1 is not in any registry" in why(bench, pod)


def test_a_pod_names_the_policies_that_isolate_it(bench):
    bench.settle()
    bench.apply(
        "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\n"
        "metadata: {name: shut, namespace: default}\nspec: {podSelector: {}}\n"
    )
    assert "isolated for ingress by NetworkPolicy shut" in why(bench, bench.pods()[0])


def test_a_node_that_is_not_ready_says_why_to_the_pod_it_refuses():
    bench = Bench()
    bench.board.report(RUNTIME, ok=False, reason="RuntimeUnavailable", message="nobody listens")
    bench.settle()
    bench.apply(deployment_yaml(replicas=1))
    bench.settle()
    pod = bench.pods()[0]
    assert "node n1 is not ready: RuntimeUnavailable: nobody listens" in why(bench, pod)


def test_a_failed_pod(bench):
    bench.settle()
    bench.fail_pod(bench.pods()[0], reason="OutOfcpu")
    pod = bench.snapshot.find(bench.pods()[0].key)
    assert state(bench, pod) == (UNSETTLED, "failed: OutOfcpu")


def test_a_missed_deadline_names_the_pod_behind_it():
    bench = Bench()
    bench.apply(deployment_yaml(extra="  progressDeadlineSeconds: 30\n"))
    bench.settle()
    pod = bench.pods()[0]
    container(bench, pod, waiting="ErrImagePull", message="no such image")
    bench.advance(40)
    answer = state(bench, bench.deployment())
    assert answer[0] == UNSETTLED
    assert answer[1].startswith("ProgressDeadlineExceeded: ")
    assert "no such image" in answer[1]


def test_overlapping_selectors_are_unsettled_with_the_others_name(bench):
    bench.apply(deployment_yaml().replace("{name: web}", "{name: twin}", 1))
    bench.run_all()
    assert (
        state(bench, bench.deployment())[1]
        == "the selector of Deployment twin matches its pods too"
    )
    assert "Deployment twin" in why(bench, bench.deployment())


def test_a_paused_rollout(bench):
    bench.run_all()
    bench.apply(deployment_yaml(replicas=2, image="img:2"))
    bench.settle()
    bench.edit(Deployment, "web", lambda d: d["spec"].update(paused=True))
    bench.settle()
    assert state(bench, bench.deployment()) == (SETTLING, "paused in the middle of a rollout")
    assert "paused: no rollout until it is resumed" in why(bench, bench.deployment())


def test_in_the_middle_of_a_rollout(bench):
    bench.run_all()
    bench.apply(deployment_yaml(replicas=2, image="img:2"))
    bench.settle()
    message = "1 of 2 pods updated, 2 available, 2 old pods left; Pod default/"
    assert state(bench, bench.deployment())[1].startswith(message)
    text = why(bench, bench.deployment())
    assert "RollingUpdate of 2 pods: at most 3 pods, at least 2 available" in text
    assert "(revision 2): 0 of 1 pod available" in text
    assert "(revision 1): 2 of 2 pods available" in text


# --- Services --------------------------------------------------------------------------------


def test_a_service_whose_pods_lack_the_named_port(bench):
    bench.run_all()
    bench.edit(Service, "web", lambda d: d["spec"]["ports"][0].update(targetPort="nope"))
    bench.settle()
    message = "none of its pods has a port named 'nope'"
    assert state(bench, bench.service()) == (UNSETTLED, message)
    assert message in why(bench, bench.service())


def test_a_service_waits_until_its_slices_say_what_its_pods_are(bench):
    bench.run_all()
    bench.run_pod(bench.pods()[0], ready=False)
    assert state(bench, bench.service())[1] == "its endpoints are being updated"
    bench.settle()
    assert state(bench, bench.service()) == (SETTLED, "1 of 2 pods ready")


def test_a_service_that_selects_nothing_says_so(bench):
    bench.apply(service_yaml("lonely"))
    bench.settle()
    assert state(bench, bench.service("lonely")) == (SETTLED, "its selector matches no pod")
    assert "its selector app=lonely matches no pod" in why(bench, bench.service("lonely"))


def test_a_load_balancer_without_an_address_for_the_world_says_what_is_missing():
    message = "no external address: the cluster has no address pool with a free one"
    for pool, expected in (
        ((), (UNSETTLED, message)),
        (("192.0.2.200-192.0.2.201",), (SETTLED, "2 of 2 pods ready")),
    ):
        bench = Bench(conf=config(lb_pool=pool))
        balancer = service_yaml(extra="  type: LoadBalancer\n")
        bench.apply(deployment_yaml(replicas=2), balancer)
        bench.run_all()
        assert state(bench, bench.service()) == expected


def test_a_service_tells_its_endpoints(bench):
    bench.run_all()
    bench.run_pod(bench.pods()[0], ready=False)
    bench.settle()
    text = why(bench, bench.service())
    assert f"is not ready: Pod {bench.pods()[0].metadata.name} on n1" in text
    assert f"is ready: Pod {bench.pods()[1].metadata.name} on n1" in text
    assert "port 80/TCP forwards to http" in text
    assert f"address {bench.service().spec.cluster_ip}" in text


def test_many_pods_are_counted_not_listed():
    bench = Bench()
    bench.apply(deployment_yaml(replicas=PODS_SHOWN_MAX + 7), service_yaml())
    bench.settle()
    text = why(bench, bench.sets()[0])
    assert text.count("waiting for Pod") == PODS_SHOWN_MAX
    assert "and for 7 more pods" in text
    bench.run_all()
    assert "and 7 more endpoints" in why(bench, bench.service())


# --- deletion, nodes, the rest ---------------------------------------------------------------


def test_a_deployment_counts_from_when_it_began_to_settle_and_not_from_its_creation(bench):
    bench.run_all()
    bench.advance(86_400)
    bench.edit(Deployment, "web", lambda d: d["spec"].update(replicas=3))
    bench.settle()
    bench.advance(7)
    answer = settled(bench.deployment(), bench.snapshot, bench.now)
    assert (answer.state, answer.since_s) == (SETTLING, 7)


def test_a_rollout_counts_from_its_first_pod_however_far_it_is(bench):
    bench.run_all()
    bench.advance(86_400)
    bench.apply(deployment_yaml(replicas=2, image="img:2"))
    bench.settle()
    bench.advance(5)
    bench.run_pod(next(p for p in bench.pods() if p.status.phase == "Pending"))
    bench.advance(6)
    answer = settled(bench.deployment(), bench.snapshot, bench.now)
    assert (answer.state, answer.since_s) == (SETTLING, 11)


def test_a_stuck_deletion_of_a_kind_without_a_verdict_is_a_cause(bench):
    bench.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: old, finalizers: [a.test/b]}}")
    bench.delete(ConfigMap, "old")
    for after_s, expected in ((0, SETTLING), (PATIENCE_S + 1, UNSETTLED)):
        causes = summary(bench.snapshot, bench.now + after_s).causes
        found = [(c.state, c.reason) for c in causes if c.key.kind == "ConfigMap"]
        assert found == [(expected, "being deleted: waiting for finalizer a.test/b")]


def test_a_deletion_names_what_it_waits_for(bench):
    bench.run_all()
    bench.delete(Deployment, "web", add_finalizers=("foregroundDeletion",))
    bench.settle()
    assert state(bench, bench.deployment()) == (
        SETTLING, "being deleted: waiting for finalizer foregroundDeletion",
    )  # fmt: skip
    name = bench.sets()[0].metadata.name
    text = why(bench, bench.deployment())
    assert f"waiting for finalizer foregroundDeletion: dependent ReplicaSet default/{name}" in text
    pod = bench.pods()[0]
    assert state(bench, pod)[1] == "being deleted: waiting for node n1 to stop its containers"
    assert "being deleted; its grace period ends in 30s" in why(bench, pod)
    assert settled(pod, bench.snapshot, bench.now + 5).since_s == 5
    assert settled(pod, bench.snapshot, bench.now + 31 + PATIENCE_S).state == UNSETTLED


def test_what_a_deleted_owner_leaves_is_on_its_way_before_it_is_collected(bench):
    bench.run_all()
    assert summary(bench.snapshot, bench.now).state == SETTLED
    bench.delete(Deployment, "web")
    steps = 0
    while summary(bench.snapshot, bench.now).state != SETTLED and bench.step():
        steps += 1
    assert steps > 2
    assert all(pod.metadata.deletion_timestamp for pod in bench.pods())
    assert summary(bench.snapshot, bench.now).state == SETTLING, "their containers still run"


def test_a_namespace_says_what_is_left_in_it(bench):
    bench.run_all()
    bench.delete(Namespace, "default", namespace="")
    bench.settle()
    namespace = bench.snapshot.get(Namespace, "", "default")
    assert "pods has 2" in state(bench, namespace)[1]
    assert "pods has 2" in why(bench, namespace)
    assert "kubernetes: edgek removes it when the namespace is empty" in why(bench, namespace)


def test_an_owner_that_is_not_known_is_said_to_prove_nothing(bench):
    bench.run_all()
    pod = bench.pods()[0]
    ref = attrs.evolve(pod.metadata.owner_references[0], uid="unknown")
    lost = attrs.evolve(pod, metadata=attrs.evolve(pod.metadata, owner_references=(ref,)))
    assert "has not seen; this object is kept" in why(bench, lost)


def test_a_node(bench):
    bench.settle()
    assert state(bench, bench.node()) == (SETTLED, "all components are ready")
    text = why(bench, bench.node())
    assert "pods: 2 of 1000 in use" in text
    assert "cpu: 0 of 4 cores requested" in text
    assert "memory: 0 B of 8 GiB requested" in text
    bench.board.report(RUNTIME, ok=False, reason="PodmanGone", message="no socket")
    bench.settle()
    assert state(bench, bench.node()) == (UNSETTLED, "PodmanGone: no socket")
    assert "Ready is False: PodmanGone: no socket" in why(bench, bench.node())


def test_kinds_without_a_story_are_settled(bench):
    bench.apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {a: b}")
    found = bench.snapshot.get(ConfigMap, "default", "c")
    assert state(bench, found) == (SETTLED, "")
    assert why(bench, found) == ""


def test_a_clock_that_went_back_gives_no_negative_ages(bench):
    bench.run_all()
    bench.now -= 3600
    for obj in bench.snapshot.all():
        assert settled(obj, bench.snapshot, bench.now).since_s >= 0
        explain(obj, bench.snapshot, bench.now)


def test_names_in_a_reason_are_bounded():
    assert named("pod", ["a"]) == "pod a"
    assert named("pod", ["a", "b"]) == "pods a, b"
    assert named("pod", ["a", "b", "c", "d"]) == "4 pods"


def test_a_set_that_cannot_make_pods(bench):
    bench.settle()
    rs = bench.sets()[0]
    status = bench.doc(ReplicaSet, rs.metadata.name)["status"]
    bad = {"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": "no"}
    bench.commit(PutStatus(rs.key, {**status, "conditions": [bad]}))
    rs = bench.sets()[0]
    assert state(bench, rs) == (UNSETTLED, "FailedCreate: no")
    assert "FailedCreate: no" in why(bench, rs)
