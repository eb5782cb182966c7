"""`edgek node reboot` on n1 of three simulated hosts, under the checks of `reboots.py`."""

from contextlib import suppress

import pytest
import yaml

from edgek.api.podspec.options import COMPOSE_PROJECT, COMPOSE_SERVICE
from edgek.controllers.nodes import reboot_cordon
from edgek.controllers.workloads import drain_moves
from edgek.procedures.hosts import rolling
from tests.simulation.cluster.days import cordon
from tests.simulation.cluster.part_time import label
from tests.simulation.cluster.pods import Pods
from tests.simulation.cluster.reboots import Killed, RebootWorld
from tests.simulation.cluster.trials import _apply
from tests.simulation.cluster.world import small_limits
from tests.simulation.commands.shell import Keyboard
from tests.simulation.controllers.host import Broken
from tests.simulation.seeds import seeds
from tests.support.benches.controllerkit import deployment_yaml, spread_yaml
from tests.support.objects.storagekit import claim_yaml, on, workload_yaml

ALL = "edgek node reboot --all"
APPS = ("a", "b", "c")


@pytest.fixture
def seed():
    return 0


@pytest.fixture
def world(seed):
    """Each host has the one pod of a Deployment."""
    with small_limits():
        world = RebootWorld(seed)
        agent = world.agents[0]
        for app, host in zip(APPS, world.machines, strict=True):
            for name in world.machines:
                cordon(agent, name, name != host)
            _apply(agent, deployment_yaml(app, replicas=1))
            world.net.run(10.0)
        for name in world.machines:
            cordon(agent, name, False)
        world.calm()
        assert all(machine.containers for machine in world.staying)
        world.steady, world.moving = False, set(APPS)
        yield world


def rest(world):
    world.net.run(60.0)
    world.calm()
    world.steady = False


def add_database(world, host):
    for text in (claim_yaml(), workload_yaml("db", **on(host))):
        doc = yaml.safe_load(text)
        doc["metadata"] |= {"namespace": "default", "labels": {"app": "db"}}
        world.operators.apply(world.agents[0], doc)
    rest(world)


def raising(error, when):
    """Return what interrupts a command once."""
    errors = [error]

    def meanwhile():
        if errors and when():
            raise errors.pop()

    return meanwhile


@pytest.mark.parametrize("seed", seeds(5))
def test_each_host_reboots_once_with_this_one_last(world):
    result = world.run(ALL)
    assert not result.failure
    assert "No service has to pause." in result.output
    rest(world)
    assert (world.ordered, world.cordoned(), world.records()) == (["n2", "n3", "n1"], set(), [])


@pytest.mark.parametrize("error", [Killed, KeyboardInterrupt])
@pytest.mark.parametrize("seed", seeds(10))
def test_a_repetition_after_any_interruption_reboots_no_host_twice(world, error):
    at = world.net.now + world.rng.uniform(0.0, 70.0)
    is_done = False
    with suppress(Killed):
        is_done = not world.run(ALL, meanwhile=raising(error, lambda: world.net.now > at)).failure
    if error is KeyboardInterrupt:
        assert world.cordoned() <= set(world.ordered[-1:])
    world.net.run(world.rng.choice((0.0, 3.0, 60.0)))
    if not is_done:
        assert not world.run(ALL).failure
    rest(world)
    assert (world.ordered, world.cordoned()) == (["n2", "n3", "n1"], set())


@pytest.mark.parametrize("seed", seeds(5))
def test_a_pod_that_a_rollout_has_just_started_on_the_host_is_moved_too(world):
    rolled = []

    def roll_out_once():
        if not rolled and world.logins:  # That is just before the first host's turn.
            rolled.append(True)
            for name in ("n1", "n3"):
                cordon(world.agents[0], name, True)
            _apply(world.agents[0], deployment_yaml("b", replicas=0))
            _apply(world.agents[0], deployment_yaml("a", replicas=1, image="img:2"))
            world.moving.discard("b")
            world.net.run(8.0, lambda: len(world.agents[0].snapshot.on_node("n2")) > 1)
            for name in ("n1", "n3"):
                cordon(world.agents[0], name, False)

    result = world.run("edgek node reboot n2", meanwhile=roll_out_once)
    assert not result.failure
    assert "pod/a-" in result.output


def test_a_compose_service_stays_at_the_address_that_its_clients_use(world):
    doc = yaml.safe_load(deployment_yaml("shop", replicas=1))
    template = doc["spec"]["template"]
    template["metadata"]["labels"] |= {COMPOSE_PROJECT: "shop", COMPOSE_SERVICE: "web"}
    template["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 8080}]
    _apply(world.agents[0], yaml.safe_dump(doc))
    world.net.run(20.0)
    said = world.run(f"{ALL} --dry-run").output
    assert "service web of project shop pauses: its clients use the address of n" in said


def test_a_service_that_has_pods_on_the_other_hosts_needs_no_consent(world):
    _apply(world.agents[0], deployment_yaml("spread", replicas=4) + spread_yaml("spread"))
    rest(world)
    world.moving.add("spread")
    result = world.run(ALL)
    assert "default/spread goes on without its pod there: no other host can" in result.output
    assert (result.failure, world.ordered) == ("", ["n2", "n3", "n1"])


def test_a_pod_that_waits_for_the_end_of_the_cordon_does_not_hold_up_the_reboot(world):
    todo = [workload_yaml("late", claims=(), **on("n2"))]

    def apply_once():
        if todo and world.cordoned():
            _apply(world.agents[0], todo.pop())

    assert not world.run("edgek node reboot n2 --timeout 2m", meanwhile=apply_once).failure
    assert (todo, world.ordered) == ([], ["n2"])


def test_it_ends_well_although_the_command_dies_with_its_host(world):
    with pytest.raises(Killed):
        world.run(ALL, meanwhile=raising(Killed, lambda: "n1" in world.ordered))
    rest(world)
    assert world.cordoned() == set()

    assert world.run(ALL).output.count("has already rebooted") == 3
    assert (len(world.ordered), world.records()) == (3, [])


def test_a_finished_command_is_no_reason_to_skip_a_host(world):
    for login in ("n2", "pi@n2", "alias-of-n2"):
        assert not world.run(f"edgek node reboot {login}").failure
        assert (world.cordoned(), world.records()) == (set(), [])
    assert world.ordered == ["n2"] * 3


def test_a_pause_is_named_beforehand_and_needs_consent(world):
    add_database(world, "n2")
    (db,) = (uid for uid, box in world.machines["n2"].containers.items() if box.mounts)
    pause = "n2 will reboot, after moving 1 pod.\n  deployment default/db pauses: its data is on n2"

    assert pause in world.run(f"{ALL} --dry-run").output
    assert "add --yes" in world.run(ALL).failure
    declined = world.run(ALL, Keyboard(lambda: "n"))
    assert (pause in declined.output, declined.failure) == (True, "nothing was changed")
    assert (world.ordered, world.cordoned(), world.records()) == ([], set(), [])

    assert not world.run("edgek node reboot n2", Keyboard(lambda: "y")).failure
    assert world.machines["n2"].containers[db].ready


def test_a_pause_that_the_plan_did_not_name_stops_a_script(world):
    def close_the_others():
        if world.cordoned() == {"n2"}:
            for name in ("n1", "n3"):
                cordon(world.agents[0], name, True)

    result = world.run("edgek node reboot n2", meanwhile=close_the_others)
    assert "pauses: no other host can take it" in result.output
    assert "stopped before n2" in result.failure
    world.net.run(1.0)
    assert (world.ordered, world.cordoned()) == ([], {"n1", "n3"})


def test_a_replacement_that_is_not_ready_in_time_changes_nothing(world, monkeypatch):
    monkeypatch.setattr(Pods, "_pass_probe", lambda *_: None)
    result = world.run(f"{ALL} --timeout 30s")
    assert "n2 was not rebooted" in result.failure
    rest(world)
    assert (world.ordered, world.cordoned(), world.records()) == ([], set(), [])


def test_a_host_that_refuses_keeps_no_cordon_and_a_repetition_goes_on_there(world):
    world.refusing.add("n3")
    assert "`systemctl reboot` failed on n3" in world.run(ALL).failure
    world.net.run(1.0)
    assert world.cordoned() == set()
    world.refusing.clear()
    assert not world.run(ALL).failure
    assert world.ordered == ["n2", "n3", "n1"]


def test_a_host_that_does_not_come_back_stops_the_others(world):
    world.staying_off.add("n2")
    for _ in range(2):
        assert "n2 has not reported a new boot" in world.run(f"{ALL} --timeout 1m").failure
    assert world.ordered == ["n2"]
    world.start(world.machines["n2"])
    assert not world.run(ALL).failure
    assert world.ordered == ["n2", "n3", "n1"]


def test_a_host_that_has_booted_unnoticed_is_not_rebooted_again(world, monkeypatch):
    """Over a link that stalls it is only suspect, and its sshd answers before its agent."""
    command, machine = "edgek node reboot n2 --yes --timeout 1m", world.machines["n2"]
    world.staying_off.add("n2")
    assert "n2 has not reported a new boot" in world.run(command).failure
    monkeypatch.setattr(rolling, "is_silent", lambda _: False)
    world.start(machine)
    world.net.pause(machine.place, 5.0)
    assert not world.run(command).failure
    assert world.ordered == ["n2"]


@pytest.mark.parametrize("is_part_time", [True, False])
def test_only_a_part_time_host_may_be_off(world, is_part_time):
    label(world.agents[0], ["n3"] if is_part_time else [])
    world.moving.clear()
    world.net.run(5.0)
    world.stop(world.machines["n3"], power=True)
    world.net.run(60.0)
    world.moving = set(APPS)

    result = world.run(ALL)
    if is_part_time:
        assert "n3 is a part-time host that is off" in result.output
        assert not result.failure
    else:
        assert "--allow-unsettled" in result.failure
        assert "n3 does not answer" in world.run(f"{ALL} --allow-unsettled").failure
    assert world.ordered == ["n2", "n1"]


@pytest.mark.parametrize("moment", ["before", "during the moves", "while it is down"])
def test_a_persons_cordon_stays(world, moment):
    moments = {
        "before": lambda: True,
        "during the moves": lambda: "n2" in world.cordoned(),
        "while it is down": lambda: world.machines["n2"].agent is None,
    }
    todo = ["edgek cordon n2"]

    def cordon_once():
        if todo and moments[moment]():
            assert not world.run(todo.pop()).failure

    assert not world.run("edgek node reboot n2", meanwhile=cordon_once).failure
    rest(world)
    assert (todo, world.ordered, world.cordoned(), world.records()) == ([], ["n2"], {"n2"}, [])


def test_a_restart_of_the_agent_lifts_no_cordon(world):
    with pytest.raises(Killed):
        world.run("edgek node reboot n2", meanwhile=raising(Killed, world.cordoned))
    world.upgrade(world.machines["n2"], 2.0)
    rest(world)
    assert world.cordoned() == {"n2"}

    cordon(world.agents[0], "n2", False)  # as kubectl does, which leaves the record
    world.net.run(5.0)
    assert world.records() == []


def test_the_command_lifts_the_cordon_of_a_host_of_the_last_release(world, monkeypatch):
    monkeypatch.setattr(reboot_cordon, "edit", lambda *_, **__: ())
    world.levels["n2"] = 7
    assert not world.run("edgek node reboot n2").failure
    assert (world.cordoned(), world.records()) == (set(), [])
    world.levels["n1"] = 7
    assert "too old" in world.run("edgek node reboot n2").failure


def test_a_wrong_name_changes_nothing(world):
    assert "edgek members lists the hosts" in world.run("edgek node reboot n2 n9").failure
    for words in ("", "--all n2"):
        with pytest.raises(Broken, match="--all"):
            world.run(f"edgek node reboot {words}")
    assert (world.ordered, world.cordoned()) == ([], set())


def test_the_checker_notices_a_reboot_that_moves_nothing(world, monkeypatch):
    monkeypatch.setattr(drain_moves, "decide", lambda *_: drain_moves.Decision("Stays"))
    with pytest.raises(Broken, match="served"):
        world.run(f"{ALL} --yes")
