"""Podman's listing joined with what is remembered; the breaker."""

from __future__ import annotations

from attrs import evolve

from edgek.api.machinery import times
from edgek.api.pod import (
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStatus,
    PodStatus,
)
from edgek.host.runtime.breaker import RETRY_S_MAX, RETRY_S_MIN, Breaker
from edgek.host.runtime.interface import Listed
from edgek.host.runtime.model import ContainerKind, ObservedPod, Phase, Sandbox
from edgek.host.runtime.podman import payload as words
from edgek.pods.adopt import COUNT_MAX, address, adopt, by_uid, names, remembered
from edgek.pods.plan import finished
from tests.support.pods.podman_rig import IMAGE, make_pod

WALL, MONO = 1_790_000_000.0, 5000.0


def infra(phase: Phase = Phase.RUNNING) -> Listed:
    labels = {words.UID: "u", words.POD: "web", words.NAMESPACE: "default"}
    return Listed(id="infra", sandbox="pod", labels=labels, infra=True, phase=phase, pid=7)


def main(phase: Phase = Phase.RUNNING, **more) -> Listed:
    labels = {words.UID: "u", words.CONTAINER: "main", words.ATTEMPT: "3", words.CRASHES: "2",
              words.KIND: "app", words.SIGNAL: "3", words.IMAGE: "web:1",
              words.ADDRESS: "10.42.0.2"}  # fmt: skip
    given = {"id": "c3", "sandbox": "pod", "labels": labels, "infra": False, "phase": phase,
             "pid": 8, "started_at": WALL - 100}  # fmt: skip
    return Listed(**{**given, **more})


def test_everything_is_in_the_labels():
    seen = adopt(ObservedPod(), [infra(), main()], wall=WALL, mono=MONO)
    assert seen.sandbox == Sandbox(id="pod", infra_id="infra", phase=Phase.RUNNING, pid=7)
    (c,) = seen.containers
    assert (c.name, c.kind, c.attempt, c.crashes, c.stop_signal) == (
        "main",
        ContainerKind.APP,
        3,
        2,
        3,
    )
    assert (c.phase, c.pid, c.image, c.since) == (Phase.RUNNING, 8, "web:1", MONO - 100)


def test_an_end_in_the_past_is_moved_onto_the_monotonic_clock():
    ended = main(Phase.EXITED, finished_at=WALL - 40, exit_code=1)
    (c,) = adopt(ObservedPod(), [infra(), ended], wall=WALL, mono=MONO).containers
    assert (c.since, c.ran_s, c.exit_code, c.reason) == (MONO - 40, 60.0, 1, "Error")


def test_a_clock_that_was_set_back_makes_no_future():
    ended = main(Phase.EXITED, finished_at=WALL + 3600, started_at=WALL + 3500)
    (c,) = adopt(ObservedPod(), [infra(), ended], wall=WALL, mono=MONO).containers
    assert c.since == MONO


def test_an_exit_that_was_seen_outranks_an_older_listing():
    seen = adopt(ObservedPod(), [infra(), main()], wall=WALL, mono=MONO)
    ended = evolve(seen.containers[0], phase=Phase.EXITED, pid=0, exit_code=5, since=MONO + 1)
    dead = evolve(seen.sandbox, phase=Phase.EXITED)
    before = ObservedPod(sandbox=dead, containers=(ended,))
    after = adopt(before, [infra(), main()], wall=WALL, mono=MONO + 2)
    assert after.containers == (ended,)
    assert after.sandbox is not None
    assert after.sandbox.phase is Phase.EXITED


def test_what_podman_lost_stays_remembered():
    seen = adopt(ObservedPod(), [infra(), main()], wall=WALL, mono=MONO)
    after = adopt(seen, [], wall=WALL + 9, mono=MONO + 9)
    assert after.sandbox is None
    (c,) = after.containers
    assert c.removed
    assert (c.phase, c.exit_code, c.reason) == (Phase.EXITED, 137, "ContainerStatusUnknown")
    assert c.attempt == 3


def test_labels_somebody_wrote_by_hand_are_survived():
    odd = main(labels={words.UID: "u", words.CONTAINER: "main", words.ATTEMPT: "-1",
                       words.CRASHES: "9" * 40, words.SIGNAL: "x"})  # fmt: skip
    (c,) = adopt(ObservedPod(), [odd], wall=WALL, mono=MONO).containers
    assert (c.attempt, c.crashes, c.stop_signal) == (0, COUNT_MAX, 15)
    nameless = main(labels={words.UID: "u"})
    assert adopt(ObservedPod(), [nameless], wall=WALL, mono=MONO).containers == ()


def test_grouping_and_names():
    assert {uid: len(cs) for uid, cs in by_uid([infra(), main()]).items()} == {"u": 2}
    assert names((infra(), main())) == {"name": "web", "namespace": "default"}
    assert address((infra(), main())) == "10.42.0.2"
    assert address((infra(),)) == ""


def test_the_breaker_opens_once_and_waits_longer_each_time():
    breaker = Breaker()
    assert breaker.failed(10.0)
    assert not breaker.failed(10.05)  # a call that had begun before: no news
    assert breaker.open
    assert breaker.retry_at == 10.0 + RETRY_S_MIN
    waits = []
    for _ in range(12):
        breaker.trial_failed(0.0)
        waits.append(breaker.retry_at)
    assert waits[0] == 2 * RETRY_S_MIN
    assert waits == sorted(waits)
    assert waits[-1] == RETRY_S_MAX
    breaker.succeeded()
    assert not breaker.open
    assert breaker.failed(50.0)
    assert breaker.retry_at == 50.0 + RETRY_S_MIN


def test_what_the_status_tells_of_is_known_though_podman_has_lost_it():
    pod = make_pod(restartPolicy="Never", initContainers=[{"name": "first", "image": IMAGE}])
    end = ContainerStateTerminated(
        exit_code=0, reason="Completed",
        started_at=times.from_epoch(WALL - 60), finished_at=times.from_epoch(WALL - 10),
    )  # fmt: skip
    running = ContainerStateRunning(started_at=times.from_epoch(WALL - 5))
    status = PodStatus(
        init_container_statuses=(
            ContainerStatus(
                name="first", container_id="podman://a", state=ContainerState(terminated=end)
            ),
        ),
        container_statuses=(
            ContainerStatus(
                name="main",
                container_id="podman://b",
                restart_count=2,
                state=ContainerState(running=running),
            ),
        ),
    )
    pod = evolve(pod, status=status)
    seen = adopt(remembered(pod, (), wall=WALL, mono=MONO), (), wall=WALL, mono=MONO)
    first, last = seen.newest("first"), seen.newest("main")
    assert (first.kind, first.phase, first.exit_code, first.removed) == (
        ContainerKind.INIT, Phase.EXITED, 0, True,
    )  # fmt: skip
    assert (first.ran_s, first.since) == (50.0, MONO - 10)
    assert (last.attempt, last.phase, last.exit_code) == (2, Phase.EXITED, 137)
    assert finished(pod, seen), "a program that may run once has had its turn"
    here = remembered(pod, (main(),), wall=WALL, mono=MONO)
    assert [c.name for c in here.containers] == ["first"], "what is listed speaks for itself"
