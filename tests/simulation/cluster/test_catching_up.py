"""A host that replaces a dead one, or returns, catches up over a slow link.

The history that it replays has a pod that was bound to its name and deleted, and an update that
was led under its name and rolled back. It must act out neither.
"""

import json
import shlex
from collections.abc import Iterator

import pytest

from edgek.api.meta import ObjectKey
from edgek.api.stored.home import HOME
from edgek.api.stored.update_record import group_of, update_of
from edgek.cluster.cache.cache import Cache
from edgek.cluster.replication import backlog
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.replication.session import IN_FLIGHT_BYTES
from edgek.cluster.store.api import Delete, Replace
from edgek.errors import Conflict
from edgek.projects.updates.attempts import groups, leader_choice
from edgek.server.partial_history import check_removal
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.backlogs import (
    BYTES_PER_S,
    create,
    create_pod,
    delete_pod,
    has_pod,
    has_received,
    until,
    whole_logs,
    write_much,
)
from tests.simulation.cluster.world import ClusterWorld
from tests.simulation.seeds import seeds
from tests.simulation.storage.trials import FORCE, _do, _replicated
from tests.simulation.updates import trials
from tests.simulation.updates.group import TAGS, GroupWorld


@pytest.fixture(autouse=True)
def _whole_logs() -> Iterator[None]:
    with whole_logs():
        yield


def replace(world: ClusterWorld, old: Machine, by: Agent) -> Machine:
    world.remove(old, by)
    world.net.run(30.0)
    new = world.replace(old, by)
    new.bytes_per_s = BYTES_PER_S
    world.start(new)
    return new


def replacement(seed: int) -> None:
    """Its agent restarts in the middle, and then has no peer for longer than any timer."""
    world = ClusterWorld(seed, 2)
    old, other = world.staying
    create_pod(other.agent, "deleted", old.name)
    write_much(other.agent, "before", 90)
    delete_pod(other.agent, "deleted")
    new = replace(world, old, other.agent)
    wanted = create_pod(other.agent, "wanted", new.name)
    until(world, lambda: has_pod(new, "deleted"))
    world.stop(other, power=True)
    world.stop(new, power=True)
    world.start(new)
    world.net.run(120.0)
    assert not new.ran, "it acts on history"
    replica = new.agent.store.replica
    assert not replica.position(replica.origin).seq, "it acts on history: it has written"
    world.start(other)
    until(world, lambda: wanted in new.containers)
    assert new.ran == {wanted}, "it acts on history"


def half_returned(seed: int) -> tuple[ClusterWorld, dict[str, str]]:
    """The second host has received the creation of the pod "deleted", but not its deletion."""
    world = ClusterWorld(seed, 2)
    other, away = world.staying
    uids = {name: create_pod(other.agent, name, away.name) for name in ("stays", "replaced")}
    until(world, lambda: len(away.containers) == 2)
    world.stop(away, power=False)
    delete_pod(other.agent, "replaced")
    create_pod(other.agent, "deleted", away.name)
    write_much(other.agent, "before", 90)
    delete_pod(other.agent, "deleted")
    uids["successor"] = create_pod(other.agent, "successor", away.name)
    away.bytes_per_s = BYTES_PER_S
    world.start(away)
    until(world, lambda: has_received(away))
    world.net.run(10.0)
    assert set(away.containers) == {uids["stays"], uids["replaced"]}, "it acts on history"
    return world, uids


def returning(seed: int) -> None:
    """What is written while it catches up is history too by the time that it arrives."""
    world, uids = half_returned(seed)
    other, away = world.staying
    create_pod(other.agent, "brief", away.name)
    write_much(other.agent, "meanwhile", 40)
    delete_pod(other.agent, "brief")
    until(world, lambda: set(away.containers) == {uids["stays"], uids["successor"]})
    world.net.run(60.0)
    assert away.ran == set(uids.values()), "it acts on history"


def left_alone(seed: int) -> None:
    """It loses its peer, and with odd seeds its power. It goes on from where it was before."""
    world, uids = half_returned(seed)
    other, away = world.staying
    world.stop(other, power=True)
    if seed % 2:
        world.stop(away, power=True)
        world.start(away)
    world.net.run(120.0)
    assert away.agent.cache.presence.behind is None
    wanted = create_pod(away.agent, "wanted", away.name)
    until(world, lambda: wanted in away.containers)
    world.remove(other, away.agent)
    world.net.run(60.0)
    assert away.ran == set(away.containers) == {uids["stays"], uids["replaced"], wanted}


def test_half_of_a_backlog_that_is_too_large_to_stage_is_not_acted_on(monkeypatch):
    monkeypatch.setattr(backlog, "STAGED_BYTES_MAX", -1)
    world, uids = half_returned(0)
    other, away = world.staying
    world.stop(other, power=True)
    world.stop(away, power=True)
    world.start(away)
    world.net.run(120.0)
    assert away.agent.cache.presence.behind is Behind.INTERRUPTED
    assert set(away.containers) == {uids["stays"]}
    world.remove(other, away.agent)
    wanted = create_pod(away.agent, "wanted", away.name)
    until(world, lambda: wanted in away.containers)


def test_the_last_removal_waits_until_half_a_backlog_can_start_nothing_on_data(monkeypatch):
    monkeypatch.setattr(backlog, "STAGED_BYTES_MAX", -1)
    world = ClusterWorld(0, 2)
    other, away = world.staying
    world.stop(away, power=False)
    mounts = [{"name": "data", "mountPath": "/data"}]
    pod = {
        "nodeName": away.name,
        "containers": [{"name": "c", "image": "img:1", "volumeMounts": mounts}],
        "volumes": [{"name": "data", "hostPath": {"path": "/srv/data"}}],
    }
    template = {"metadata": {"labels": {"app": "db"}}, "spec": pod}
    spec = {"selector": {"matchLabels": {"app": "db"}}, "template": template}
    create(other.agent, "Deployment", "undone", apiVersion="apps/v1", spec=spec)
    until(world, lambda: other.agent.store.list("Pod").docs)
    write_much(other.agent, "between", 90)
    away.bytes_per_s = BYTES_PER_S
    world.start(away)
    agent = away.agent
    until(world, lambda: agent.store.list("Pod").docs)
    with pytest.raises(Conflict):
        check_removal(other.name, away.name, agent.snapshot)
    world.stop(other, power=True)
    until(world, lambda: agent.cache.presence.behind is Behind.INTERRUPTED)

    with pytest.raises(Conflict) as refusal:
        check_removal(other.name, away.name, agent.snapshot)
    lines = refusal.value.hint.split("`")[1].split(" && ")
    for kind, line in zip(("Deployment", "ReplicaSet", "Pod"), lines, strict=True):
        _, verb, target, *options = shlex.split(line)
        key = ObjectKey(kind, "default", target.removeprefix(f"{kind.lower()}/"))
        if verb == "delete":
            agent.commit(Delete(key), who="person")
        else:
            doc = agent.store.get(key)
            stopped = {**doc, "spec": doc["spec"] | json.loads(options[1])["spec"]}
            agent.commit(Replace(key, stopped), who="person")
    world.net.run(5.0)
    check_removal(other.name, away.name, agent.snapshot)
    world.remove(other, agent)
    wanted = create_pod(agent, "wanted", away.name)
    world.net.run(120.0)
    assert away.ran == {wanted}


def test_a_backlog_larger_than_the_window_arrives_on_one_stream_unacknowledged():
    world = ClusterWorld(0, 2)
    other, away = world.staying
    world.stop(away, power=False)
    write_much(other.agent, "missed", 300)
    away.bytes_per_s = 3 * BYTES_PER_S
    world.start(away)
    until(world, lambda: has_received(away))
    (session,) = away.agent.exchange.sessions.values()
    until(world, lambda: session.staged.size_bytes > 2 * IN_FLIGHT_BYTES)
    origin = other.agent.store.replica.origin
    known = other.agent.exchange.acknowledged([away.agent.node_id])
    assert known[origin] <= away.agent.store.replica.position(origin).seq
    until(world, lambda: not away.agent.cache.presence.behind)
    assert away.agent.store.get(ObjectKey("ConfigMap", "default", "missed-59"))
    assert list(away.agent.exchange.sessions.values()) == [session]


def test_connected_hosts_do_not_pause_for_each_others_writes(monkeypatch):
    world = ClusterWorld(0, 3)
    world.net.run(30.0)
    pauses = []
    monkeypatch.setattr(Cache, "set_behind", lambda cache, behind: pauses.append(behind))
    for agent in world.agents:
        write_much(agent, agent.name, 20)
        create_pod(agent, agent.name, agent.name)
    world.net.run(30.0)
    assert all(agent.machine.containers for agent in world.agents)
    assert not pauses


def finished_update(seed: int) -> None:
    world = GroupWorld(seed, TAGS)
    first = world.agents[0]

    def leader() -> str:
        group = group_of(first.snapshot.find(world.key))
        return group.leader if group else ""

    world.apply(first, "crashes:2")
    until(world, leader)
    old = world.machines[leader()]
    for agent in world.agents:
        write_much(agent, agent.name, 60)
    trials._await_outcome(world, "crashes:2")
    other = next(agent for agent in world.agents if agent.machine is not old)
    ended = update_of(other.snapshot.find(world.key))

    def check(line: str) -> None:
        assert not line.startswith(f"{old.name} groups:"), f"it acts on history: {line}"

    world.on_step = check
    new = replace(world, old, other)
    until(world, lambda: not new.agent.exchange.backlog.behind)
    world.net.run(30.0)
    assert not new.ran & old.ran, "it acts on history"
    assert {update_of(a.snapshot.find(world.key)).number for a in world.agents} == {ended.number}


@pytest.mark.parametrize(
    "trial",
    [replacement, returning, left_alone, pytest.param(finished_update, marks=pytest.mark.long)],
)
def test_a_host_acts_on_the_present(trial):
    for seed in seeds(2):
        trial(seed)


@pytest.mark.parametrize("reboots", [False, True])
@pytest.mark.parametrize("routine", [False, True])
def test_a_survivor_can_promote_if_its_peer_dies_while_sending(routine, reboots):
    world, source, holder, _ = _replicated(0)
    for third in set(world.machines) - {source.name, holder.name}:
        world.remove(world.machines[third], holder.agent)
    world.net.run(30.0)
    world.net.cut([source.place], [holder.place])
    world.net.run(60.0)
    node = source.agent.snapshot.find(ObjectKey("Node", "", source.name))
    write_much(source.agent, "routine", 90, owner=node if routine else None)
    holder.bytes_per_s = BYTES_PER_S
    world.heal_links()
    until(world, lambda: has_received(holder))
    assert holder.agent.cache.presence.behind is Behind.REPLAYING
    world.stop(source, power=True)
    if reboots:
        world.stop(holder, power=True)
        world.start(holder)
    world.net.run(60.0)
    assert holder.agent.cache.presence.behind is None
    assert not holder.containers
    _do(holder, FORCE)
    until(world, lambda: holder.containers)


def test_a_healthy_host_does_the_controllers_work_of_one_that_catches_up():
    world, _ = half_returned(0)
    other, away = world.staying
    before = len(other.containers)
    for number in range(8):
        labels = {"app": f"app-{number}"}
        pod = {"nodeName": other.name, "containers": [{"name": "c", "image": "img:1"}]}
        template = {"metadata": {"labels": labels}, "spec": pod}
        spec = {"selector": {"matchLabels": labels}, "template": template}
        create(other.agent, "Deployment", labels["app"], apiVersion="apps/v1", spec=spec)
    until(world, lambda: len(other.containers) == before + 8)
    assert away.agent.cache.presence.behind is Behind.REPLAYING
    until(world, lambda: away.name in other.agent.ownership.members)


def test_a_slow_link_carries_no_entry_twice():
    world = ClusterWorld(0, 2)
    other, away = world.staying
    world.stop(away, power=False)
    write_much(other.agent, "missed", 40)
    away.bytes_per_s = BYTES_PER_S
    world.start(away)
    world.net.run(100.0)
    (session,) = away.agent.exchange.sessions.values()
    assert session.counters.entries_in == session.counters.entries_new >= 8


def test_a_promotion_stops_the_pod_of_a_host_that_is_still_catching_up():
    world, source, holder, _ = _replicated(0)
    world.stop(source, power=False)
    world.net.run(30.0)
    _do(holder, FORCE)
    write_much(holder.agent, "after", 90)
    source.bytes_per_s = BYTES_PER_S
    assert source.containers
    world.start(source)
    until(world, lambda: not source.containers)
    assert source.agent.cache.presence.behind is Behind.REPLAYING


def test_a_new_host_does_not_lead_the_update_that_the_removed_one_left_open():
    world = GroupWorld(0, TAGS)
    first = world.agents[0]

    def leader(agent: Agent) -> str:
        group = group_of(agent.snapshot.find(world.key))
        return group.leader if group else ""

    world.apply(first, "crashes:2")
    until(world, lambda: all(map(leader, world.agents)))
    old = world.machines[leader(first)]
    others = [agent for agent in world.agents if agent.machine is not old]
    for agent in others:  # They find no step to take before the new host is there.
        agent.loops = [each for each in agent.loops if each.controller.name != "groups"]
    new = replace(world, old, others[0])
    until(world, lambda: not new.agent.cache.presence.behind)
    world.net.run(60.0)
    group = group_of(new.agent.snapshot.find(world.key))
    assert group.is_led
    attempt = groups.recorded(world.key.namespace, group.policy, new.agent.snapshot)
    (chosen,) = {leader_choice.leading_node(attempt, a.snapshot, a.name) for a in world.agents}
    assert chosen != new.name


def test_a_new_host_is_not_the_home_node_of_what_the_removed_one_left():
    world = ClusterWorld(0, 2)
    other, old = world.staying
    pod = {"restartPolicy": "Never", "containers": [{"name": "c", "image": "img:1"}]}
    spec = {"suspend": True, "template": {"spec": pod}}
    create(old.agent, "Job", "left", apiVersion="batch/v1", spec=spec)
    other.agent.loops = [each for each in other.agent.loops if each.controller.name != "job"]

    def home() -> str:
        job = other.agent.snapshot.find(ObjectKey("Job", "default", "left"))
        return job.metadata.annotations[HOME]

    world.net.run(10.0)
    world.remove(old, other.agent)
    world.net.run(30.0)
    assert home() == old.name
    world.start(world.replace(old, other.agent))
    world.net.run(60.0)
    assert home() == other.name


def test_a_new_host_gets_no_pod_that_the_removed_one_left():
    world = ClusterWorld(0, 2)
    other, old = world.staying
    create_pod(other.agent, "left", old.name)
    other.agent.loops = [each for each in other.agent.loops if each.controller.name != "podgc"]
    new = replace(world, old, other.agent)
    wanted = create_pod(other.agent, "wanted", new.name)
    until(world, lambda: wanted in new.containers)
    world.net.run(10.0)
    assert new.ran == {wanted}


@pytest.mark.long
@pytest.mark.parametrize("trial", [replacement, returning, finished_update])
def test_the_trials_notice_a_host_that_does_not_wait(trial, monkeypatch):
    monkeypatch.setattr(Cache, "set_behind", lambda cache, behind: None)
    monkeypatch.setattr(backlog, "STAGED_BYTES_MAX", -1)
    monkeypatch.setattr(leader_choice, "_joined_after", lambda *_: False)  # It would not lead.
    with pytest.raises(AssertionError, match="it acts on history"):
        trial(0)
