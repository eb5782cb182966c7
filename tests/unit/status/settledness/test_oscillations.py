"""Each kind of oscillation is Unsettled by its third cycle, with evidence, until it is quiet."""

import pytest
from attrs import evolve

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.core import ConfigMap, Node, Secret
from edgek.api.meta import DISMISSED, ObjectKey
from edgek.api.pod import Pod
from edgek.cli.inspect import dismiss
from edgek.cluster.cache.history import OBJECTS_MAX, QUIET_MIN_S, History
from edgek.cluster.store.api import Create, Scale
from edgek.controllers.findings import EXPECTED
from edgek.controllers.settled import PATIENCE_S, SETTLED, SETTLING, UNSETTLED
from edgek.host.facts.health import RUNTIME, PartHealth
from edgek.status.behaviours.pod import EARLY_QUIET_S, RESTART_QUIET_S
from edgek.status.settledness.fields import ONE_USER_CYCLES
from edgek.status.settledness.nodes import JOIN_S
from tests.support.benches.controllerkit import deployment_yaml, service_yaml
from tests.support.benches.historykit import HistoryBench, written_by
from tests.support.objects.memberkit import member
from tests.unit.status.settledness.loops import ALICE, BOB, scale, types


@pytest.fixture
def bench():
    b = HistoryBench()
    b.apply(deployment_yaml(replicas=1), service_yaml())
    b.run_all()
    return b


def flap(bench, cycles, half_s=4):
    for _ in range(cycles):
        for ready in (False, True):
            bench.advance(half_s)
            bench.run_pod(bench.live()[0], ready=ready)
    bench.settle()


def annotate(bench, cls, name, annotations, namespace="default"):
    bench.edit(
        cls,
        name,
        lambda d: d["metadata"].setdefault("annotations", {}).update(annotations),
        namespace,
    )
    bench.settle()


def test_a_container_that_is_being_stopped_does_not_flap(bench):
    for _ in range(5):
        (pod, *_) = bench.live()
        stopping = (evolve(c, ready=False, started=False) for c in pod.status.container_statuses)
        bench._status(pod, ready=False, container_statuses=tuple(stopping))
        bench.advance(4)
        bench.run_pod(pod)
        bench.advance(4)
    assert bench.summary().state == SETTLED


def test_flapping_readiness_is_unsettled_in_its_good_moments_until_it_is_quiet(bench):
    flap(bench, 2)
    assert bench.summary().state == SETTLED
    flap(bench, 1)
    for obj in (bench.live()[0], bench.sets()[0], bench.deployment(), bench.service()):
        assert bench.verdict(obj).state == UNSETTLED
        assert (
            "readiness is flapping: container c became unready 3 times" in bench.verdict(obj).reason
        )
    assert "failureThreshold" in bench.why(bench.deployment())
    assert "quiet for 60s; if you have fixed it, run: edgek dismiss deployment/web" in bench.why(
        bench.deployment()
    )
    flap(bench, 20)
    assert bench.findings()[0][1].count == 23
    bench.advance(QUIET_MIN_S - 5)
    assert bench.summary().state == UNSETTLED
    bench.advance(1)
    assert bench.summary().state == SETTLED


def test_a_slow_oscillation_is_not_over_between_its_cycles(bench):
    flap(bench, 3, half_s=120)
    bench.advance(119)
    assert bench.findings()[0][1].quiet_s == 480


def test_rare_failures_are_no_oscillation(bench):
    flap(bench, 10, half_s=200)
    assert bench.summary().state == SETTLED


def test_a_restarted_agent_finds_a_continuing_oscillation_again(bench):
    flap(bench, 3)
    bench.boot()
    assert not bench.findings()
    flap(bench, 3)
    assert types(bench) == [("Pod", "ReadinessFlapping")]


def test_a_new_template_ends_the_finding(bench):
    flap(bench, 3)
    bench.apply(deployment_yaml(replicas=1, image="img:2"))
    bench.run_all()
    assert bench.summary().state == SETTLED


def test_dismissing_a_workload_forgets_its_pods_until_they_oscillate_again(bench):
    assert dismiss.DISMISSED == DISMISSED
    flap(bench, 3)
    annotate(bench, Deployment, "web", {DISMISSED: "1"})
    assert bench.summary().state == SETTLED
    flap(bench, 3)
    assert bench.summary().state == UNSETTLED


def test_a_crash_loop_is_unsettled_during_its_third_attempt_even_for_a_new_agent(bench):
    pod = bench.live()[0]
    bench.start_again(pod, 1)
    assert bench.verdict(pod).state == SETTLED
    bench.start_again(pod, 1, waiting="CrashLoopBackOff")
    bench.advance(10)
    bench.start_again(pod, 2)
    bench.boot()
    bench.advance(3)
    reason = bench.verdict(bench.deployment()).reason
    assert "container c exited soon after a restart, last exit code 3" in reason
    assert f"edgek logs {pod.metadata.name} -c c --previous" in bench.why(pod)
    bench.advance(EARLY_QUIET_S)
    assert bench.summary().state == SETTLED


def test_a_stop_after_a_reboot_is_no_crash_loop_until_it_recurs(bench):
    pod = bench.live()[0]
    bench.start_again(pod, 2, code=143)
    bench.boot()
    assert bench.verdict(pod).state == SETTLED
    bench.start_again(pod, 3, code=143)
    assert bench.verdict(pod).state == UNSETTLED


def test_a_container_is_said_to_keep_crashing_only_from_its_third_exit(bench):
    pod = bench.live()[0]
    bench.start_again(pod, 1, waiting="CrashLoopBackOff")
    (finding,) = bench.verdict(pod).findings
    assert finding.what.startswith("container c exited soon after a restart")
    bench.start_again(pod, 2, waiting="CrashLoopBackOff")
    (finding,) = bench.verdict(pod).findings
    assert finding.what.startswith("container c keeps crashing")


def test_three_crashes_need_a_long_quiet_time_or_a_dismissal(bench):
    pod = bench.live()[0]
    for restarts in (1, 2, 3):
        bench.advance(13)
        bench.start_again(pod, restarts)
    bench.advance(RESTART_QUIET_S - 10)
    assert types(bench) == [("Pod", "CrashLoop")]
    annotate(bench, Pod, pod.metadata.name, {DISMISSED: "1"})
    assert bench.summary().state == SETTLED


def test_a_run_that_has_no_end_was_cut_short_by_its_host(bench):
    for restarts in (1, 2, 3):
        bench.advance(13)
        bench.start_again(bench.live()[0], restarts, reason="Completed", timed=False)
    bench.settle()
    assert bench.summary().state == SETTLED


@pytest.mark.parametrize(("ran_s", "reason"), [(5, "ContainerStatusUnknown"), (86400, "Error")])
def test_restarts_after_power_cuts_or_long_runs_are_no_crash_loop(bench, ran_s, reason):
    bench.start_again(bench.live()[0], 7, ran_s=ran_s, reason=reason)
    bench.settle()
    assert bench.summary().state == SETTLED


def test_a_fight_names_the_field_and_both_writers(bench):
    scale(bench, [(ALICE, 2), (BOB, 1)] * 2)
    assert bench.summary().state == SETTLED
    scale(bench, [(ALICE, 2)])
    assert types(bench) == [("Deployment", "FieldFight")]
    reason = bench.verdict(bench.deployment()).reason
    assert reason.startswith("spec.replicas is set back and forth (1, 2, 1, 2)")
    assert reason.endswith("by alice with edgek scale and bob with kubectl apply")
    bench.advance(QUIET_MIN_S)
    assert bench.summary().state == SETTLED


@pytest.mark.parametrize(
    "steps",
    [
        [(ALICE, n) for n in (2, 3, 4, 5, 4, 3, 2, 1)],
        [(BOB, 2), *[(ALICE, 0), (ALICE, 2)] * 8],
        [("file/web.yaml", 0), ("file/web.yaml", 1)] * 4,
        [(ALICE, 0), (ALICE, 1), (BOB, 3)] + [(ALICE, 0), (ALICE, 1)] * 3,
    ],
)
def test_one_writer_who_stops_and_starts_is_no_fight(bench, steps):
    scale(bench, steps)
    assert bench.summary().state == SETTLED


def test_two_programs_of_one_user_are_a_fight_only_if_they_go_on(bench):
    cycle = [(ALICE, 0), ("client/alice with edgek apply", 1)]
    scale(bench, cycle * (ONE_USER_CYCLES - 1))
    assert bench.summary().state == SETTLED
    scale(bench, cycle)
    assert types(bench) == [("Deployment", "FieldFight")]


def test_a_fight_with_a_controller_names_it(bench):
    for _ in range(3):
        bench.advance(2)
        with written_by(ALICE):
            bench.scale(bench.sets()[0].metadata.name, 4, ReplicaSet)
        bench.run_all()
    ((key, finding),) = bench.findings()
    assert key == bench.sets()[0].key
    assert finding.writers == ("alice with edgek scale", "the deployment controller")


def test_a_fight_over_a_template_names_the_field_once(bench):
    for file, image in (("new", "img:2"), ("old", "img:1")) * 3:
        bench.advance(5)
        with written_by(f"file/{file}.yaml"):
            bench.apply(deployment_yaml(replicas=1, image=image))
        bench.run_all()
    ((_, finding),) = bench.findings()
    assert finding.what.startswith("spec.template.spec.containers[0].image is set back and forth")
    assert finding.writers == ("the file new.yaml", "the file old.yaml")


@pytest.mark.parametrize(
    ("cls", "values"), [(ConfigMap, ("left", "right")), (Secret, ("aGk=", "aG8="))]
)
def test_any_kind_can_be_fought_over_and_its_values_are_not_shown(bench, cls, values):
    bench.apply(f"{{apiVersion: v1, kind: {cls.KIND}, metadata: {{name: c}}}}")
    for value in values * 3:  # The writer is unknown, as behind an older agent.
        bench.advance(1)
        bench.edit(cls, "c", lambda d, value=value: d.update(data={"k": value}))
    assert f"{cls.KIND} default/c: data.k is set back and forth:" in bench.summary().reason
    assert not any(value in repr(bench.summary()) for value in values)
    annotate(bench, cls, "c", {EXPECTED: "expected"})
    assert bench.summary().state == SETTLED


def test_replacing_a_deployment_is_no_fight_over_its_revision(bench):
    name = bench.deployment().metadata.name
    for _ in range(8):
        bench.advance(5)
        with written_by(ALICE):
            bench.edit(Deployment, name, lambda d: d["metadata"].pop("annotations"))
        bench.run_all()
    assert not bench.findings()


def test_writes_that_arrive_late_keep_their_own_times(bench):
    key = bench.deployment().key
    for replicas in (2, 1) * 4:
        bench.now += 3600
        with written_by(ALICE):
            bench.store.commit_now([Scale(key, replicas)])
    bench.pump()
    bench.run_all()
    assert bench.summary().state == SETTLED


def test_pods_that_are_evicted_again_and_again(bench):
    for _ in range(3):
        assert not bench.findings()
        bench.advance(100)
        bench.run_all()
        bench.fail_pod(next(p for p in bench.live() if p.status.phase == "Running"), "Evicted")
        bench.run_all()
    assert types(bench) == [("Deployment", "PodChurn")]
    assert "the last one on n1: Evicted" in bench.verdict(bench.deployment()).reason


def test_a_client_may_restart_a_pod_a_few_times_but_not_keep_deleting_it(bench):
    for _ in range(6):
        assert not bench.findings()
        bench.advance(20)
        with written_by(BOB):
            bench.delete(Pod, bench.live()[0].metadata.name, grace_s=30)
        bench.run_all()
    assert bench.findings()[0][1].writers == ("bob with kubectl apply",)


def test_losing_every_pod_once_is_one_cycle(bench):
    scale(bench, [(ALICE, 6)])
    for pod in bench.live():
        bench.delete(Pod, pod.metadata.name, grace_s=30)
        bench.run_all()
    assert bench.summary().state == SETTLED


def test_a_change_does_not_restart_the_patience_of_what_never_became_ready(bench):
    def try_image(number):
        bench.apply(deployment_yaml("new", replicas=1, image=f"img:{number}"))
        for _ in range(3):
            bench.settle()
            bench.finish_deletions()
        bench.advance(PATIENCE_S / 2 - 10)
        return bench.verdict(bench.deployment("new"))

    assert [try_image(n).state for n in range(4)] == [SETTLING, SETTLING, UNSETTLED, UNSETTLED]
    assert "were not ready either" in bench.verdict(bench.deployment("new")).reason
    bench.run_all()
    assert bench.summary().state == SETTLED
    assert try_image(9).state == SETTLING


def add_node(bench, name, **meta):
    doc = bench.doc(Node, "n1", "")
    bench.commit(
        Create(ObjectKey("Node", "", name), {**doc, "metadata": {"name": name, **meta}, "spec": {}})
    )


@pytest.mark.parametrize(("away", "blamed"), [(("n2",), "n2"), (("n2", "n3"), "n1")])
def test_a_host_that_comes_and_goes_is_named_by_the_others_and_by_itself(bench, away, blamed):
    add_node(bench, "n2")
    add_node(bench, "n3")
    for _ in range(3):
        assert not bench.findings()
        for names in (away[:1], away, away[:1], ()):
            bench.see_away(*names, cut_off=len(names) > 1)
            bench.advance(10)
    assert [(key.name, f.type) for key, f in bench.findings()] == [(blamed, "NodeFlapping")]
    assert all('gossip_preset = "wan"' in f.remedy for _, f in bench.findings())


@pytest.mark.parametrize(
    ("stalls", "away", "found"), [(True, (), 0), (False, (), 1), (True, ("n2", "n3"), 1)]
)
def test_an_expected_stall_is_no_lost_contact_unless_it_lasts(bench, stalls, away, found):
    for _ in range(3):
        bench.see_away(*away, cut_off=True, stalls=stalls)
        bench.advance(5)
        bench.see_away(stalls=stalls)
    assert len(bench.findings()) == found


@pytest.mark.parametrize(
    ("new", "away"), [(("n2",), ("n2",)), (("n1",), ("n2", "n3")), (("n2", "n3"), ("n2", "n3"))]
)
def test_a_join_is_no_lost_contact_for_either_side(bench, new, away):
    bench.commit(*(member(name) for name in ("n1", "n2", "n3") if name not in new))
    bench.advance(3600)
    bench.commit(*map(member, new))
    for counted in (0, 1):
        bench.see_away(*away, cut_off=len(away) > 1)
        bench.advance(JOIN_S)
        bench.see_away()
        nodes = (bench.snapshot.history.of(ObjectKey("Node", "", n)) for n in ("n1", "n2", "n3"))
        assert sum("away" in memory.series for memory in nodes) == counted


def test_a_node_whose_runtime_comes_and_goes(bench):
    for ok in (False, True) * 3:
        bench.board.report(RUNTIME, ok=ok, reason="" if ok else "PodmanAway")
        bench.advance(5)
    assert "last because of PodmanAway" in bench.verdict(bench.node()).reason


def test_a_refused_file_is_a_condition_of_the_node(bench):
    before = bench.node().status.conditions
    bench.board.report_manifests(PartHealth(False, "ManifestInvalid", "a.yaml:4:1: unknown field"))
    bench.settle()
    assert bench.summary().state == UNSETTLED
    assert bench.summary().reason.endswith("is refused: a.yaml:4:1: unknown field")
    bench.board.report_manifests(PartHealth(False, "ManifestPending", "a.yaml: is being deleted"))
    bench.settle()
    assert bench.summary().state == SETTLING
    bench.board.report_manifests(PartHealth(True))
    bench.settle()
    assert bench.node().status.conditions == before


def test_a_target_port_that_no_pod_declares_gets_a_hint(bench):
    assert "declares" not in bench.why(bench.service())
    bench.apply(service_yaml(ports="[{port: 80}]"))
    bench.settle()
    assert "no selected pod declares port 80 (they declare 8080)" in bench.why(bench.service())
    assert bench.verdict(bench.service()).state == SETTLED


def test_the_history_is_bounded_and_keeps_its_oscillations():
    history, key = History(), ObjectKey("Pod", "default", "flaps")
    for at in (1, 2, 3):
        history.series(key, "ready", "ReadinessFlapping", 600).add(at)
    for number in range(3 * OBJECTS_MAX):
        history.series(key._replace(name=str(number)), "ready", "ReadinessFlapping", 600).add(4)
    assert len(history) == OBJECTS_MAX
    assert [f.count for f in history.findings(key, 5)] == [3]
    assert not list(history.findings(key, -1000))  # The clock was set back.


@pytest.mark.parametrize("away", [("n2",), ("n2", "n3")])
def test_the_nights_of_part_time_hosts_are_nobodys_flapping(bench, away):
    for name in away:
        add_node(bench, name, labels={"edgek.dev/part-time": "true"})
    for _ in range(4):
        for names in (away[:1], away, away[:1], ()):
            bench.see_away(*names, cut_off=len(names) > 1)
            bench.advance(10)
    assert not bench.findings()
