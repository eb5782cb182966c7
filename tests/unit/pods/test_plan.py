"""What is planned for a pod, seen from each place it can be in."""

from __future__ import annotations

import attrs
import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.codec import structure
from edgek.api.container import EphemeralContainer
from edgek.api.pod import Pod, PodStatus
from edgek.host.runtime.model import (
    AllocateAddress,
    CheckImage,
    ContainerKind,
    CreateContainer,
    CreateSandbox,
    Finish,
    Hook,
    KillSandbox,
    ObservedContainer,
    ObservedPod,
    Phase,
    PlanInputs,
    PodPlan,
    Prepare,
    ProbeFacts,
    RemoveContainer,
    RemoveSandbox,
    Sandbox,
    Signal,
    StartContainer,
    StartSandbox,
    Stopping,
    WaitingReason,
)
from edgek.pods import plan as planning
from edgek.pods.plan import (
    BACKOFF_RESET_S,
    DRAIN_FAR_S,
    DRAIN_MAX_S,
    DRAIN_S,
    LINGER_FAR_S,
    LINGER_S,
    RestartBackoff,
    plan,
    restart_delay_s,
)
from tests.support.pods.podman_rig import IMAGE, make_pod, pod_document
from tests.unit.pods.planning import HERE, READY, RUNNING, container, deleted, seen

# --- starting ------------------------------------------------------------------------------


def test_a_new_pod_starts_with_all_that_needs_nothing_else():
    made = plan(make_pod(), ObservedPod(), PlanInputs(now=0.0))
    assert made.actions == (AllocateAddress(), CreateSandbox(), CheckImage(IMAGE, "IfNotPresent"))
    assert made.waiting["main"].reason == "ContainerCreating"


def test_infra_starts_without_an_address_and_is_attached_when_there_is_one():
    facts = PlanInputs(now=0.0, busy=frozenset({"address"}), images=HERE)
    created = Sandbox(id="pod", infra_id="infra")
    assert plan(make_pod(), seen(sandbox=created), facts).actions == (StartSandbox(),)
    started = evolve(created, phase=Phase.RUNNING, pid=1)
    assert plan(make_pod(), seen(sandbox=started), facts).actions == ()
    known = evolve(facts, address="10.42.0.2", busy=frozenset({"prepare"}))
    assert plan(make_pod(), seen(sandbox=started), known).actions == (StartSandbox(),)


def test_a_fenced_container_is_created_but_waits_for_its_lease():
    waits = evolve(READY, unleased="granted by 1 of 3 voters")
    assert plan(make_pod(), seen(), waits).actions == (
        CreateContainer("main", ContainerKind.APP, 0, 0, IMAGE),
    )  # fmt: skip
    made = plan(make_pod(), seen(container(Phase.CREATED)), waits)
    assert made.actions == ()
    assert made.waiting["main"] == WaitingReason("WaitingForLease", "granted by 1 of 3 voters")
    held = plan(make_pod(), seen(container(Phase.CREATED)), READY)
    assert held.actions == (StartContainer("main", "c0"),)


def test_an_init_container_waits_for_the_lease_as_well():
    pod = make_pod(initContainers=[{"name": "first", "image": IMAGE}])
    made = seen(container(Phase.CREATED, name="first", kind=ContainerKind.INIT))
    assert plan(pod, made, evolve(READY, unleased="no")).actions == ()


def test_a_running_container_that_has_no_lease_is_the_fencers_to_end():
    assert plan(make_pod(), seen(container()), evolve(READY, unleased="no")).actions == ()


def test_what_was_fenced_is_made_again_after_its_back_off_and_waits():
    ended = container(Phase.EXITED, exit_code=137, ran_s=5.0)
    made = plan(make_pod(), seen(ended), evolve(READY, unleased="no"))
    assert made.actions == (CreateContainer("main", ContainerKind.APP, 1, 1, IMAGE),)


def test_with_an_address_the_volumes_can_be_made():
    made = plan(make_pod(), ObservedPod(), PlanInputs(now=0.0, address="10.42.0.2"))
    assert made.actions == (Prepare(), CreateSandbox(), CheckImage(IMAGE, "IfNotPresent"))


def test_infra_starts_while_containers_are_created():
    created = Sandbox(id="pod", infra_id="infra")
    assert plan(make_pod(), seen(sandbox=created), READY).actions == (
        StartSandbox(),
        CreateContainer("main", ContainerKind.APP, 0, 0, IMAGE),
    )


@pytest.mark.parametrize(
    "sandbox",
    [
        Sandbox(id="pod", infra_id="infra"),
        Sandbox(id="pod", infra_id="infra", phase=Phase.RUNNING, pid=1),  # not attached yet
    ],
)
def test_a_container_starts_only_in_a_pod_with_a_network(sandbox):
    made = plan(make_pod(), seen(container(Phase.CREATED), sandbox=sandbox), READY)
    assert made.actions == (StartSandbox(),)
    made = plan(make_pod(), seen(container(Phase.CREATED)), READY)
    assert made.actions == (StartContainer("main", "c0"),)


def test_without_pod_network_nothing_waits_for_one():
    facts = evolve(READY, network=False, address="")
    bare = evolve(RUNNING, attached=False)
    made = plan(make_pod(), seen(container(Phase.CREATED), sandbox=bare), facts)
    assert made.actions == (StartContainer("main", "c0"),)
    # an address from a life with a network attaches nothing now
    before = evolve(facts, address="10.42.0.2")
    assert plan(make_pod(), seen(container(), sandbox=bare), before) == PodPlan()


def test_what_is_busy_is_not_planned_again():
    facts = PlanInputs(now=0.0, address="a", busy=frozenset({"sandbox", "prepare"}))
    assert plan(make_pod(), ObservedPod(), facts).actions == (CheckImage(IMAGE, "IfNotPresent"),)


def test_trouble_holds_its_own_action_back_until_its_time():
    blocked = {"sandbox": WaitingReason("ContainerCreating", "no room", retry_at=107.0)}
    facts = evolve(READY, blocked=blocked)
    made = plan(make_pod(), ObservedPod(), facts)
    assert CreateSandbox() not in made.actions
    assert made.wake_at == 107.0
    assert made.waiting["main"].message == "no room"
    assert CreateSandbox() in plan(make_pod(), ObservedPod(), evolve(facts, now=107.0)).actions


def test_trouble_without_a_time_waits_for_the_world():
    blocked = {"container main": WaitingReason("CreateContainerConfigError", "no such key")}
    made = plan(make_pod(), seen(), evolve(READY, blocked=blocked))
    assert made == PodPlan(waiting={"main": blocked["container main"]})


# --- running -------------------------------------------------------------------------------


def test_a_running_pod_is_left_alone():
    assert plan(make_pod(), seen(container()), READY) == PodPlan()


def test_a_running_pod_survives_missing_images_and_volumes():
    """Adopted by a new agent: nothing was looked up yet, and nothing is needed."""
    facts = PlanInputs(now=0.0, address="10.42.0.2")
    assert plan(make_pod(), seen(container()), facts).actions == (Prepare(),)


def test_a_failed_probe_stops_the_container_then_kills_it():
    facts = evolve(READY, probes={"main": ProbeFacts(failed="Liveness probe failed", grace_s=5)})
    made = plan(make_pod(), seen(container()), facts)
    assert made.actions == (Signal("main", "c0", "Liveness probe failed"),)
    # it was told, and its probes are gone: the pod's own grace holds
    pod = make_pod(terminationGracePeriodSeconds=20)
    told = evolve(READY, stopping={"c0": Stopping(100.0, "Liveness probe failed")})
    assert plan(pod, seen(container()), told) == PodPlan(wake_at=120.0)
    late = plan(pod, seen(container()), evolve(told, now=120.0))
    assert late.actions == (Signal("main", "c0", "Liveness probe failed", kill=True),)
    killed = evolve(told, now=500.0, stopping={"c0": Stopping(100.0, "x", killed=True)})
    assert plan(pod, seen(container()), killed) == PodPlan()


def test_old_attempts_are_forgotten_while_nothing_is_urgent():
    attempts = [container(Phase.EXITED, id=f"c{n}", attempt=n) for n in range(3)]
    made = plan(make_pod(), seen(*attempts, container(id="c3", attempt=3)), READY)
    assert made.actions == (RemoveContainer("main", "c0"), RemoveContainer("main", "c1"))


# --- restarting ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("crashes", "delay"),
    [(0, 0), (1, 0), (2, 10), (3, 20), (4, 40), (6, 160), (7, 300), (8, 300), (10**6, 300)],
)
def test_the_back_off_doubles_and_is_capped(crashes, delay):
    assert restart_delay_s(crashes, RestartBackoff()) == delay


def test_the_first_restart_is_at_once_and_the_next_waits():
    first = container(Phase.EXITED, exit_code=1, ran_s=3.0)
    assert plan(make_pod(), seen(first), READY).actions == (
        CreateContainer("main", ContainerKind.APP, 1, 1, IMAGE),
    )
    second = container(Phase.EXITED, exit_code=1, ran_s=3.0, attempt=1, crashes=1)
    made = plan(make_pod(), seen(second), READY)
    assert made.actions == ()
    assert made.wake_at == 110.0
    assert made.waiting["main"].reason == "CrashLoopBackOff"
    assert plan(make_pod(), seen(second), evolve(READY, now=110.0)).actions == (
        CreateContainer("main", ContainerKind.APP, 2, 2, IMAGE),
    )


def test_a_long_run_forgets_the_crashes_before():
    ended = container(Phase.EXITED, exit_code=1, ran_s=BACKOFF_RESET_S, attempt=9, crashes=8)
    assert plan(make_pod(), seen(ended), READY).actions == (
        CreateContainer("main", ContainerKind.APP, 10, 1, IMAGE),
    )


@pytest.mark.parametrize(
    ("policy", "exit_code", "restarts"),
    [
        ("Always", 0, True), ("Always", 1, True), ("OnFailure", 0, False), ("OnFailure", 1, True),
        ("Never", 0, False), ("Never", 1, False),
    ],
)  # fmt: skip
def test_restart_policies(policy, exit_code, restarts):
    pod = make_pod(restartPolicy=policy)
    made = plan(pod, seen(container(Phase.EXITED, exit_code=exit_code)), READY)
    assert any(isinstance(a, CreateContainer) for a in made.actions) is restarts
    assert (KillSandbox() in made.actions) is not restarts


@pytest.mark.parametrize("policy", ["Always", "Never"])
def test_a_container_whose_image_was_changed_is_ended_and_made_anew(policy):
    """Not one whose image nobody remembers, nor one that works before the others."""
    pod = make_pod(restartPolicy=policy)
    made = plan(pod, seen(container(image="old:1")), READY)
    assert made.actions == (Signal("main", "c0", "its image was changed"),)
    for same in (IMAGE, ""):
        assert plan(pod, seen(container(image=same)), READY).actions == ()
    ended = container(Phase.EXITED, image="old:1", exit_code=137, attempt=4, crashes=4)
    assert plan(pod, seen(ended), READY).actions == (
        CreateContainer("main", ContainerKind.APP, 5, 0, IMAGE),
    )
    setup = make_pod(initContainers=[SETUP])
    working = container(name="setup", kind=ContainerKind.INIT, image="old:1")
    assert plan(setup, seen(working), READY).actions == ()


def test_a_finished_pod_is_never_started_again():
    pod = evolve(make_pod(), status=PodStatus(phase="Succeeded"))
    assert plan(pod, ObservedPod(), READY) == PodPlan()
    gone = Sandbox(id="pod", phase=Phase.EXITED)
    assert plan(pod, seen(container(Phase.EXITED), sandbox=gone), READY) == PodPlan()


# --- init containers -----------------------------------------------------------------------


def with_init(**spec) -> Pod:
    inits = [{"name": n, "image": IMAGE} for n in ("one", "two")]
    return make_pod(initContainers=inits, **spec)


def init(name: str, phase: Phase, **more) -> ObservedContainer:
    return container(phase, id=name, name=name, kind=ContainerKind.INIT, **more)


def test_init_containers_go_one_by_one():
    made = plan(with_init(), seen(), READY)
    assert made.actions == (CreateContainer("one", ContainerKind.INIT, 0, 0, IMAGE),)
    assert {n: t.reason for n, t in made.waiting.items()} == {
        "one": "ContainerCreating", "two": "PodInitializing", "main": "PodInitializing",
    }  # fmt: skip
    assert plan(with_init(), seen(init("one", Phase.RUNNING)), READY).actions == ()
    made = plan(with_init(), seen(init("one", Phase.EXITED)), READY)
    assert made.actions == (CreateContainer("two", ContainerKind.INIT, 0, 0, IMAGE),)
    made = plan(with_init(), seen(init("one", Phase.EXITED), init("two", Phase.EXITED)), READY)
    assert made.actions == (CreateContainer("main", ContainerKind.APP, 0, 0, IMAGE),)


def test_a_failed_init_container_is_tried_again_or_fails_the_pod():
    failed = init("one", Phase.EXITED, exit_code=1)
    made = plan(with_init(), seen(failed), READY)
    assert made.actions == (CreateContainer("one", ContainerKind.INIT, 1, 1, IMAGE),)
    never = plan(with_init(restartPolicy="Never"), seen(failed), READY)
    assert never.actions == (KillSandbox(),)


def test_an_init_container_that_its_node_stopped_has_not_done_its_part():
    stopped = init("one", Phase.EXITED, reason="CutOff")
    made = plan(with_init(), seen(stopped), READY)
    assert [a.name for a in made.actions if isinstance(a, CreateContainer)] == ["one"]
    never = plan(with_init(restartPolicy="Never"), seen(stopped), READY)
    assert [a.name for a in never.actions if isinstance(a, CreateContainer)] == ["two"]


def test_running_apps_prove_that_init_is_done():
    """Podman may have lost an init container's record; the app must not be disturbed."""
    assert plan(with_init(), seen(container()), READY).actions == ()


# --- the sandbox is lost -------------------------------------------------------------------


def test_a_lost_sandbox_is_cleared_away_and_made_anew():
    gone = evolve(RUNNING, phase=Phase.EXITED, pid=0, attached=False)
    made = plan(make_pod(), seen(container(), sandbox=gone), READY)
    assert [type(a) for a in made.actions] == [Signal]
    assert made.actions[0].kill
    ended = container(Phase.EXITED, exit_code=137)
    made = plan(make_pod(), seen(ended, sandbox=gone), READY)
    assert made.actions == (RemoveSandbox(),)
    made = plan(make_pod(), seen(evolve(ended, removed=True), sandbox=None), READY)
    assert made.actions == (CreateSandbox(),)
    fresh = evolve(RUNNING, id="new")
    made = plan(make_pod(), seen(evolve(ended, removed=True), sandbox=fresh), READY)
    assert made.actions == (CreateContainer("main", ContainerKind.APP, 1, 1, IMAGE),)


def test_init_containers_run_again_in_a_new_sandbox():
    before = (init("one", Phase.EXITED, removed=True), container(Phase.EXITED, removed=True))
    fresh = evolve(RUNNING, id="new")
    made = plan(with_init(), seen(*before, sandbox=fresh), READY)
    # one succeeded in the old sandbox; Kubernetes runs it again in the new one
    assert [a for a in made.actions if isinstance(a, CreateContainer)] == [
        CreateContainer("one", ContainerKind.INIT, 1, 1, IMAGE)
    ]


# --- ending --------------------------------------------------------------------------------


def test_deletion_signals_waits_and_clears_away():
    pod = deleted(make_pod(), 30)
    facts = evolve(READY, deleting_since=100.0)
    assert plan(pod, seen(container()), facts).actions == (Signal("main", "c0", "Killing"),)
    told = evolve(facts, stopping={"c0": Stopping(100.0, "Killing")})
    assert plan(pod, seen(container()), told) == PodPlan(wake_at=130.0)
    late = plan(pod, seen(container()), evolve(told, now=130.0))
    assert late.actions == (Signal("main", "c0", "Killing", kill=True),)
    assert plan(pod, seen(container(Phase.EXITED)), facts).actions == (RemoveSandbox(),)
    assert plan(pod, ObservedPod(), facts).actions == (Finish(),)


def test_a_served_pod_answers_on_until_the_dataplane_has_gone_round_it():
    pod = deleted(make_pod(), 30)
    facts = evolve(READY, deleting_since=100.0, serving=True)
    assert plan(pod, seen(container()), facts) == PodPlan(wake_at=100.0 + DRAIN_S)
    later = evolve(facts, now=100.0 + DRAIN_S)
    assert plan(pod, seen(container()), later).actions == (Signal("main", "c0", "Killing"),)
    # never longer than half of the grace, and never for a forced deletion
    assert plan(deleted(make_pod(), 1), seen(container()), facts).wake_at == 100.5
    # the dataplane says that it goes round the pod: what was accepted just before is answered
    out = evolve(facts, now=100.2, out_since=100.1)
    assert plan(pod, seen(container()), out) == PodPlan(wake_at=100.1 + LINGER_S)
    assert plan(pod, seen(container()), evolve(out, now=100.1 + LINGER_S)).actions == (
        Signal("main", "c0", "Killing"),
    )
    assert plan(pod, seen(container()), evolve(out, out_since=100.9)).wake_at == 100.9 + LINGER_S
    gone = evolve(facts, gone=True)
    assert plan(pod, seen(container()), gone).actions == (
        Signal("main", "c0", "Killing", kill=True),
    )


def test_a_pod_serves_on_while_its_endpoints_do_not_show_its_deletion():
    pod = deleted(make_pod(), 60)
    facts = evolve(READY, deleting_since=100.0, serving=True, shared=True)
    listed = evolve(facts, now=103.0, listed_at=103.0)
    assert plan(pod, seen(container()), listed) == PodPlan(wake_at=103.0 + DRAIN_FAR_S)
    stuck = evolve(facts, now=100 + DRAIN_MAX_S, listed_at=100 + DRAIN_MAX_S)
    assert plan(pod, seen(container()), stuck).actions == (Signal("main", "c0", "Killing"),)


def test_other_hosts_are_given_longer_to_go_round_a_pod():
    pod = deleted(make_pod(), 30)
    facts = evolve(READY, deleting_since=100.0, serving=True, shared=True)
    assert plan(pod, seen(container()), facts) == PodPlan(wake_at=100.0 + DRAIN_FAR_S)
    out = evolve(facts, now=100.2, out_since=100.1)
    assert plan(pod, seen(container()), out) == PodPlan(wake_at=100.1 + LINGER_FAR_S)
    assert (
        plan(pod, seen(container()), evolve(out, out_since=102.9)).wake_at == 102.9 + LINGER_FAR_S
    )
    # still part of the grace, and nothing to wait for where no Service sends
    assert plan(deleted(make_pod(), 4), seen(container()), facts).wake_at == 102.0
    assert plan(pod, seen(container()), evolve(facts, serving=False)).actions == (
        Signal("main", "c0", "Killing"),
    )


def test_a_shortened_grace_counts_from_the_first_request():
    told = evolve(
        READY, now=105.0, deleting_since=100.0, stopping={"c0": Stopping(100.0, "Killing")}
    )
    made = plan(deleted(make_pod(), 3), seen(container()), told)
    assert made.actions == (Signal("main", "c0", "Killing", kill=True),)


def test_what_is_under_way_is_waited_for_before_clearing_away():
    pod = deleted(make_pod())
    busy = evolve(READY, deleting_since=100.0, busy=frozenset({"container main"}))
    assert plan(pod, seen(container(Phase.CREATED)), busy) == PodPlan()


def test_a_tombstone_needs_no_spec():
    """After a restart the pod is known by its containers' labels only."""
    stub = Pod(metadata=make_pod().metadata)
    facts = evolve(READY, gone=True, address="", prepared=False)
    assert plan(stub, seen(container()), facts).actions == (
        Signal("main", "c0", "Killing", kill=True),
    )
    assert plan(stub, seen(container(Phase.EXITED)), facts).actions == (RemoveSandbox(),)


# --- laws ----------------------------------------------------------------------------------

containers = st.builds(
    container,
    phase=st.sampled_from(Phase),
    attempt=st.integers(0, 3),
    crashes=st.integers(0, 9),
    exit_code=st.sampled_from([0, 1, 137]),
    since=st.floats(0, 200),
    ran_s=st.floats(0, 1000),
)
sandboxes = st.none() | st.builds(
    Sandbox, id=st.just("pod"), phase=st.sampled_from(Phase), attached=st.booleans()
)
facts_any = st.builds(
    PlanInputs,
    now=st.floats(0, 200),
    address=st.sampled_from(["", "10.42.0.2"]),
    prepared=st.booleans(),
    images=st.sampled_from([{}, HERE]),
    busy=st.sets(st.sampled_from(["sandbox", "container main", "prepare", "address"])).map(
        frozenset
    ),
    gone=st.booleans(),
    serving=st.booleans(),
    deleting_since=st.none() | st.floats(0, 200),
    stopping=st.sampled_from([{}, {"c0": Stopping(50.0, "x")}]),
)
alive = st.sampled_from([make_pod(restartPolicy=p) for p in ("Always", "OnFailure", "Never")])
pods = alive | alive.map(deleted)


@given(pods, containers, sandboxes, facts_any)
def test_laws(pod, c, sandbox, facts):
    world = seen(c, sandbox=sandbox)
    made = plan(pod, world, facts)
    assert made == plan(pod, world, facts)
    assert all(a.target not in facts.busy for a in made.actions)
    assert len({a.target for a in made.actions if a.target}) == len(
        [a for a in made.actions if a.target]
    )
    assert made.wake_at is None or made.wake_at > facts.now or made.actions
    ends = facts.gone or pod.metadata.deletion_timestamp is not None
    if ends:
        starts = (CreateSandbox, StartSandbox, CreateContainer, StartContainer, AllocateAddress)
        assert not any(isinstance(a, starts) for a in made.actions)
    elif c.phase is Phase.RUNNING and sandbox is not None and sandbox.phase is Phase.RUNNING:
        # a healthy container that should run is never touched
        touched = (Signal, RemoveSandbox, CreateContainer, KillSandbox)
        if not facts.stopping:
            assert not any(isinstance(a, touched) for a in made.actions)
    if Finish() in made.actions or RemoveSandbox() in made.actions:
        assert c.phase is not Phase.RUNNING
    assert planning.grace_s(pod) >= 0


# --- held: this node is cut off, and a policy says stop -----------------------------------------


def test_a_held_pod_is_stopped_within_its_grace_and_stays():
    held = evolve(READY, held="cut off")
    made = plan(make_pod(), seen(container()), held)
    assert made.actions == (Signal("main", "c0", "CutOff"),)
    assert made.waiting["main"] == WaitingReason("CutOff", "cut off")
    stopping = evolve(held, stopping={"c0": Stopping(since=90.0, reason="CutOff")}, now=121.0)
    assert plan(make_pod(), seen(container()), stopping).actions == (
        Signal("main", "c0", "CutOff", kill=True),
    )
    ended = container(Phase.EXITED, exit_code=143)
    assert plan(make_pod(), seen(ended), held).actions == (), "nothing is started, nothing removed"
    assert plan(make_pod(), ObservedPod(), held).actions == ()


def test_a_pod_goes_on_when_it_is_held_no_more_and_looks_again_when_it_will_be():
    ended = container(Phase.EXITED, exit_code=143)
    assert plan(make_pod(), seen(ended), READY).actions[0].target == "container main"
    soon = evolve(READY, hold_at=130.0)
    assert plan(make_pod(), seen(container()), soon) == PodPlan(
        actions=(), wake_at=130.0, waiting={}
    )


@pytest.mark.parametrize(("policy", "exit_code"), [("Always", 137), ("OnFailure", 0)])
def test_being_held_is_no_crash_and_no_success(policy, exit_code):
    ended = container(Phase.EXITED, attempt=5, exit_code=exit_code, reason="CutOff")
    made = plan(make_pod(restartPolicy=policy), seen(ended), READY)
    assert made.actions == (CreateContainer("main", ContainerKind.APP, 6, 0, IMAGE),)


def test_a_held_pod_that_is_deleted_ends():
    held = evolve(READY, held="cut off", deleting_since=100.0)
    assert plan(deleted(make_pod()), seen(sandbox=None), held).actions == (Finish(),)


def evicted(phase: Phase = Phase.RUNNING) -> tuple[Pod, ObservedPod]:
    pod = make_pod(terminationGracePeriodSeconds=5)
    status = PodStatus(phase="Failed", reason="Evicted", message="the node was short of disk")
    return evolve(pod, status=status), seen(container(phase))


def test_an_evicted_pod_is_stopped_within_its_grace_and_removed():
    pod, running = evicted()
    assert plan(pod, running, READY).actions == (Signal("main", "c0", "Killing"),)
    told = evolve(READY, stopping={"c0": Stopping(100.0, "Killing", killed=False)})
    assert plan(pod, running, told).actions == ()
    assert plan(pod, running, told).wake_at == 105.0
    late = evolve(told, now=105.0)
    assert plan(pod, running, late).actions == (Signal("main", "c0", "Killing", kill=True),)
    pod, ended = evicted(Phase.EXITED)
    assert plan(pod, ended, READY).actions == (RemoveSandbox(),), "the node needs the room"
    busy = evolve(READY, busy=frozenset({"sandbox"}))
    assert plan(pod, ended, busy).actions == ()
    assert plan(pod, seen(sandbox=None), READY).actions == (), "the deletion is its set's"


# --- sidecars --------------------------------------------------------------------------------

PROXY = {"name": "proxy", "image": IMAGE, "restartPolicy": "Always"}
SETUP = {"name": "setup", "image": IMAGE}
LATE = {"name": "late", "image": IMAGE, "restartPolicy": "Always"}


def sidecar(name: str = "proxy", phase: Phase = Phase.RUNNING, **more) -> ObservedContainer:
    return container(phase, id=name, name=name, kind=ContainerKind.SIDECAR, **more)


def created(made: PodPlan) -> list[tuple[str, ContainerKind]]:
    return [(a.name, a.kind) for a in made.actions if isinstance(a, CreateContainer)]


def test_a_sidecar_lets_the_next_begin_once_it_has_started():
    pod = make_pod(initContainers=[PROXY, SETUP, LATE])
    assert created(plan(pod, seen(), READY)) == [("proxy", ContainerKind.SIDECAR)]
    early = evolve(READY, probes={"proxy": ProbeFacts(started=False)})
    assert created(plan(pod, seen(sidecar()), early)) == []
    assert created(plan(pod, seen(sidecar(post_start=Hook.DUE)), READY)) == []
    assert created(plan(pod, seen(sidecar()), READY)) == [("setup", ContainerKind.INIT)]
    done = container(Phase.EXITED, id="setup", name="setup", kind=ContainerKind.INIT)
    assert created(plan(pod, seen(sidecar(), done), READY)) == [("late", ContainerKind.SIDECAR)]
    every = seen(sidecar(), done, sidecar("late"))
    assert created(plan(pod, every, READY)) == [("main", ContainerKind.APP)]


@pytest.mark.parametrize("policy", ["Always", "OnFailure", "Never"])
def test_a_sidecar_is_restarted_whatever_the_policy_and_holds_up_nobody_then(policy):
    pod = make_pod(initContainers=[PROXY, SETUP], restartPolicy=policy)
    ended = sidecar(phase=Phase.EXITED)
    working = container(id="setup", name="setup", kind=ContainerKind.INIT)
    assert created(plan(pod, seen(ended, working), READY)) == [("proxy", ContainerKind.SIDECAR)]
    assert created(plan(pod, seen(ended, container()), READY)) == [("proxy", ContainerKind.SIDECAR)]


def signals(made: PodPlan) -> list[str]:
    return [a.name for a in made.actions if isinstance(a, Signal)]


def test_sidecars_end_after_the_others_the_last_one_first():
    pod = deleted(make_pod(initContainers=[PROXY, LATE]))
    facts = evolve(READY, deleting_since=100.0)
    every = (sidecar(), sidecar("late"), container())
    assert signals(plan(pod, seen(*every), facts)) == ["main"]
    assert signals(plan(pod, seen(*every[:2]), facts)) == ["late"]
    assert signals(plan(pod, seen(every[0]), facts)) == ["proxy"]


def test_a_sidecar_whose_turn_never_comes_is_told_at_the_end_of_the_grace():
    pod = deleted(make_pod(initContainers=[PROXY]))
    told = {"c0": Stopping(100.0, "Killing")}
    both = seen(sidecar(), container())
    facts = evolve(READY, deleting_since=100.0, stopping=told)
    assert plan(pod, both, evolve(facts, now=129.0)).wake_at == 130.0
    made = plan(pod, both, evolve(facts, now=130.0))
    assert made.actions == (
        Signal("proxy", "proxy", "Killing"), Signal("main", "c0", "Killing", kill=True),
    )  # fmt: skip


def test_a_sidecar_keeps_no_pod_from_completing():
    pod = make_pod(initContainers=[PROXY], restartPolicy="Never")
    done = container(Phase.EXITED)
    assert signals(plan(pod, seen(sidecar(), done), READY)) == ["proxy"]
    over = seen(sidecar(phase=Phase.EXITED, exit_code=143), done)
    assert plan(pod, over, READY).actions == (KillSandbox(),)


# --- what may not begin yet ------------------------------------------------------------------


def test_nothing_starts_that_others_may_run_by_now():
    facts = evolve(READY, unheard="heard of nobody")
    made = plan(make_pod(), seen(container(Phase.CREATED)), facts)
    assert made.actions == ()
    assert made.waiting["main"] == WaitingReason("CutOff", "heard of nobody")
    assert plan(make_pod(), seen(container()), facts).actions == (), "what runs may run on"


def test_what_was_made_before_a_boot_starts_when_its_volumes_are_there_again():
    here = seen(container(Phase.CREATED, started_at=5.0))
    assert plan(make_pod(), here, evolve(READY, prepared=False)).actions == (Prepare(),)


def test_one_may_look_in_while_an_init_container_hangs():
    looker = {"name": "look", "image": IMAGE}
    pod = make_pod(initContainers=[{"name": "first", "image": IMAGE}])
    typed = structure({**pod_document("x"), "spec": {"containers": [looker]}}).spec.containers[0]
    known = {f.name: getattr(typed, f.name) for f in attrs.fields(type(typed))}
    pod = evolve(pod, spec=evolve(pod.spec, ephemeral_containers=(EphemeralContainer(**known),)))
    hangs = seen(container(name="first", kind=ContainerKind.INIT))
    assert (
        CreateContainer("look", ContainerKind.EPHEMERAL, 0, 0, IMAGE)
        in plan(pod, hangs, READY).actions
    )
