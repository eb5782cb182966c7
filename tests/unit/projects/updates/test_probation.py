"""Probation and rollback, with the real controllers and verdicts."""

import pytest
from attrs import evolve

from edgek.api.codec import unstructure
from edgek.api.decoding.validation import validate
from edgek.api.machinery import times
from edgek.api.pod import (
    ContainerState,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
)
from edgek.api.policies import WorkloadPolicy
from edgek.api.stored.update_record import (
    OFF,
    PASSED,
    PREFIX,
    PROBATION,
    RETRY,
    ROLLED_BACK,
    Update,
    merged,
)
from edgek.cli.objects.versions.rollout_progress import progress
from edgek.client.failure import Failure
from edgek.host.facts.health import DISK, RUNTIME
from edgek.status.explain.loops import of_workload
from tests.support.benches.controllerkit import Bench
from tests.support.benches.rollbackkit import (
    DEADLINE_S,
    PROBATION_S,
    Rollouts,
    rollback_policy,
    version,
    wait_for,
)

RECREATE = {"strategy": {"type": "Recreate"}}
EVERY_KIND = pytest.mark.parametrize(
    ("kind", "spec"),
    [
        ("Deployment", {"replicas": 2}),
        ("Deployment", {**RECREATE, "revisionHistoryLimit": 0}),
        ("StatefulSet", {"replicas": 2, "revisionHistoryLimit": 0}),
        ("DaemonSet", {}),
    ],
)
CLAIM = {"claims": ("data",)}


def rolled_back(kind="Deployment", **spec):
    bench = Rollouts(kind, **spec)
    bench.output = "starting\n\n\x1b[1;31mFATAL:\x1b[0m \x1b[2Jno such column\n"
    bench.crash(bench.start(2))
    bench.run_all()
    return bench


def retry(bench):
    asked = {RETRY: str(bench.update.number)}
    bench.edit(type(bench.web), "web", lambda d: d["metadata"]["annotations"].update(asked))


@EVERY_KIND
def test_a_crash_is_rolled_back_once_and_the_spec_is_kept(kind, spec):
    bench = rolled_back(kind, **spec)
    assert bench.images() == {"img:1"}
    assert bench.web.template().spec.containers[0].image == "img:2"
    (cause,) = bench.summary().causes
    (event,) = (message for reason, message in bench.events() if reason == "RolledBack")
    for text in (cause.reason, event):
        assert "container c exited soon after a restart" in text
    assert cause.reason.endswith("the log ends: starting | FATAL:  [2Jno such column")
    assert "FATAL" not in event
    assert cause.remedy.startswith("apply a corrected template")
    assert f"edgek rollout retry {kind.lower()}/web" in cause.remedy
    assert "runs the last good template" in bench.why(bench.web)
    assert of_workload(bench.web, bench.snapshot, bench.now).reading.endswith("rolled back")

    bench.log.clear()
    bench.apply(version(2, kind, **spec))
    bench.boot()
    bench.advance(3600)
    assert bench.log == []
    before = bench.update
    bench.crash(bench.live()[0])
    assert (bench.update, bench.images()) == (before, {"img:1"})


@EVERY_KIND
def test_after_its_probation_it_is_never_rolled_back(kind, spec):
    bench = Rollouts(kind, **spec)
    bench.start(2)
    bench.run_all()
    bench.advance(PROBATION_S - 2)
    assert "on probation" in bench.verdict(bench.web).reason
    assert bench.verdict(bench.web).state == "Settling"
    assert not progress(unstructure(bench.web))[0]
    bench.advance(3)
    assert bench.verdict(bench.web).state == "Settled"
    assert progress(unstructure(bench.web))[0]
    bench.crash(bench.live()[0])
    bench.advance(3600)
    assert (bench.update.state, bench.images()) == (PASSED, {"img:2"})


@EVERY_KIND
def test_a_retry_is_one_more_attempt(kind, spec):
    bench = rolled_back(kind, **spec)
    with pytest.raises(Failure, match=r"was rolled back: .*no such column"):
        progress(unstructure(bench.web))
    retry(bench)
    assert not progress(unstructure(bench.web))[0]
    assert bench.verdict(bench.web).state == "Settling"
    bench.crash(bench.first_pod(2))
    bench.run_all()
    bench.advance(3600)
    assert (bench.update.state, bench.images()) == (ROLLED_BACK, {"img:1"})
    retry(bench)
    bench.run_all()
    bench.advance(PROBATION_S + 1)
    assert (bench.update.state, bench.images()) == (PASSED, {"img:2"})


@EVERY_KIND
def test_the_good_template_in_the_spec_settles_it_without_a_restart(kind, spec):
    bench = rolled_back(kind, **spec)
    pods = bench.live()
    bench.apply(version(1, kind, **spec))
    bench.settle()
    assert (bench.summary().causes, bench.live()) == ((), pods)


def test_it_goes_back_past_a_template_that_was_still_on_probation():
    bench = Rollouts()
    bench.start(2)
    bench.run_all()
    bench.crash(bench.start(3))
    bench.run_all()
    assert (bench.images(), bench.update.first) == ({"img:1"}, 2)


def test_readiness_that_flaps_is_rolled_back():
    bench = Rollouts()
    pod = bench.start(2)
    for _ in range(3):
        assert bench.update.state == PROBATION
        bench.run_pod(pod)
        bench.advance(PROBATION_S / 2)
        bench.run_pod(pod, ready=False)
        bench.advance(5)
    assert "readiness is flapping" in bench.update.fault


def test_the_deadline_counts_from_the_start_of_the_container():
    bench = Rollouts()
    pod = bench.start(2)
    bench.advance(3600)
    bench.run_pod(pod, ready=False)
    bench.advance(DEADLINE_S - 2)
    assert bench.update.state == PROBATION
    bench.advance(3)
    assert "missed its deadline of 120s: container c runs, but is not ready" in bench.update.fault


def test_a_post_start_hook_that_hangs_misses_the_deadline():
    bench = Rollouts()
    wait_for(bench, bench.start(2), "ContainerCreating")
    bench.advance(3600)
    pod = bench.first_pod(2)
    since = times.epoch_to_wire(bench.now)
    message = f"its postStart hook has been running since {since}"
    wait_for(bench, pod, "ContainerCreating", message, cause="PostStartHook", since=since)
    bench.advance(DEADLINE_S - 2)
    assert bench.update.state == PROBATION
    bench.advance(3)
    assert "missed its deadline of 120s" in bench.update.fault
    assert "its postStart hook has been running" in bench.update.fault


@pytest.mark.parametrize(
    ("reason", "cause", "state"),
    [
        ("CreateContainerConfigError", "MissingObject", ROLLED_BACK),
        ("ContainerCreating", "MissingObject", ROLLED_BACK),
        ("ImagePullBackOff", "UnknownManifest", ROLLED_BACK),
        ("ImagePullBackOff", "Other", PROBATION),
        ("CreateContainerError", "Other", PROBATION),
        ("ContainerCreating", "", PROBATION),
    ],
)
def test_a_pod_that_cannot_start_is_blamed_only_for_its_template(reason, cause, state):
    bench = Rollouts()
    wait_for(bench, bench.start(2), reason, "it cannot start", cause=cause)
    bench.advance(3600)
    assert bench.update.state == state


@pytest.mark.parametrize(
    "trouble",
    [
        lambda b: b.board.report(RUNTIME, ok=False),
        lambda b: b.board.report(DISK, ok=False),
        lambda b: b.see_away(cut_off=True),
    ],
    ids=["not ready", "full disk", "cut off"],
)
def test_the_trouble_of_a_host_is_not_blamed(trouble):
    bench = Rollouts()
    bench.run_pod(bench.start(2), ready=False)
    trouble(bench)
    bench.advance(3600)
    assert bench.update.state == PROBATION


def test_one_exit_is_not_counted_again_while_the_next_container_starts():
    bench = Rollouts()
    pod = bench.start(2)
    bench.run_pod(pod)
    first = ContainerStateTerminated(exit_code=3, reason="Error", container_id="podman://0")
    starting = ContainerStatus(
        name="c", restart_count=1, container_id="podman://1",
        state=ContainerState(waiting=ContainerStateWaiting(reason="ContainerCreating")),
        last_state=ContainerState(terminated=first),
    )  # fmt: skip
    bench._status(pod, ready=False, phase="Running", container_statuses=(starting,))
    bench.settle()
    assert bench.update.state == PROBATION
    second = evolve(starting, container_id="podman://0")
    bench._status(pod, ready=False, phase="Running", container_statuses=(second,))
    bench.settle()
    assert bench.update.state == ROLLED_BACK


@pytest.mark.parametrize(
    ("reason", "state"), [("OOMKilled", ROLLED_BACK), ("ContainerStatusUnknown", PROBATION)]
)
def test_crashes_that_are_an_hour_apart_end_a_long_probation(reason, state):
    bench = Rollouts()
    bench.apply(rollback_policy(probation="24h"))
    pod = bench.start(2)
    bench.run_pod(pod)
    for restarts in (1, 2, 3):
        assert bench.update.state == PROBATION
        bench.advance(3600)
        bench.start_again(pod, restarts, ran_s=3600, reason=reason)
        bench.settle()
    assert bench.update.state == state


def test_large_records_do_not_make_a_workload_invalid():
    web = Rollouts().web
    for key, errors in ((f"{PREFIX}n2", 0), ("note", 1)):
        large = evolve(web.metadata, annotations={key: "x" * 300_000})
        assert len(validate(evolve(web, metadata=large))) == errors


def test_a_reboot_and_one_exit_are_no_crash_loop():
    bench = Rollouts()
    pod = bench.start(2)
    bench.run_pod(pod)
    bench.start_again(pod, 1, reason="ContainerStatusUnknown")
    bench.start_again(pod, 1, waiting="CrashLoopBackOff")
    bench.settle()
    bench.start_again(pod, 2)
    bench.run_all()
    bench.advance(PROBATION_S + 1)
    assert (bench.update.state, bench.images()) == (PASSED, {"img:2"})


def test_in_a_full_cluster_it_passes_later_on_the_pods_that_run():
    bench = Rollouts(replicas=2)
    bench.run_pod(bench.start(2))
    bench.advance(600)
    assert bench.update.state == PROBATION
    bench.advance(PROBATION_S + 1)
    assert bench.update.state == PASSED


def test_a_paused_deployment_is_rolled_back_when_it_is_resumed():
    bench = Rollouts()
    pod = bench.start(2)
    bench.apply(version(2, paused=True))
    bench.crash(pod)
    assert "cannot be rolled back: it is paused" in bench.why(bench.web)
    bench.apply(version(2))
    bench.settle()
    assert bench.update.state == ROLLED_BACK


@pytest.mark.parametrize(
    ("data", "spec", "outcome"),
    [
        ({}, RECREATE, (False, False)),
        ({"data": "Restore"}, {}, (False, False)),
        ({"data": "Restore"}, RECREATE, (True, True)),
        ({"data": "Keep"}, {}, (True, False)),
    ],
)
def test_with_a_claim_the_policy_must_say_what_becomes_of_the_data(data, spec, outcome):
    bench = Rollouts(policy=rollback_policy(**data), **spec)
    bench.apply(version(2, **CLAIM, **spec))
    bench.settle()
    assert (bench.update.good is not None, bench.update.data) == outcome
    assert ("cannot be rolled back: with a claim" in bench.why(bench.web)) is not outcome[0]


def test_a_first_template_has_nothing_to_go_back_to():
    bench = Rollouts()
    bench.delete(type(bench.web), "web")
    bench.run_all()
    bench.crash(bench.start(2))
    bench.advance(3600)
    assert (bench.update.state, bench.images()) == (PROBATION, {"img:2"})
    assert "no earlier template was ready" in bench.why(bench.web)


@EVERY_KIND
def test_a_policy_that_comes_with_the_update_protects_it(kind, spec):
    bench = Rollouts(kind, **spec)
    bench.delete(WorkloadPolicy, "updates")
    bench.settle()
    assert (bench.update.state, bench.update.good) == (OFF, None)
    bench.apply(rollback_policy())
    bench.crash(bench.start(2))
    bench.run_all()
    assert bench.images() == {"img:1"}


def test_deleting_the_policy_does_not_bring_the_failed_template_back():
    bench = rolled_back()
    bench.delete(WorkloadPolicy, "updates")
    bench.run_all()
    assert bench.images() == {"img:1"}
    retry(bench)
    bench.run_all()
    assert bench.images() == {"img:2"}


def test_records_are_written_only_under_a_policy_and_not_copied():
    bench = Bench()
    bench.apply(version(1))
    bench.run_all()
    for obj in (bench.deployment(), *rolled_back().sets()):
        assert not [key for key in obj.metadata.annotations if key.startswith("record.")]


def of_nodes(*updates):
    return merged({f"{PREFIX}{n}": update.text() for n, update in enumerate(updates)})


def test_the_records_of_two_sides_merge_in_either_order():
    one = Rollouts().web.template()
    two = evolve(one, spec=evolve(one.spec, hostname="two"))
    passed = Update(number=2, state=PASSED, since=0, first=2, good=two)
    failed = evolve(passed, state=ROLLED_BACK, good=one, data=True, undone=(2,))
    unaware = Update(number=3, state=PROBATION, since=0, first=2, good=one)
    assert of_nodes(passed, failed) == of_nodes(failed, passed) == passed
    assert of_nodes(passed, unaware, failed) == evolve(unaware, first=3, good=two)
    assert of_nodes(unaware, failed) == evolve(unaware, first=3, undone=(2,))
