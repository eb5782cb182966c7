"""Five hosts, of which three are switched off at times."""

from unittest.mock import Mock

import pytest

from edgek.api.apps import Deployment
from edgek.api.cluster import Member
from edgek.api.codec import unstructure
from edgek.api.core import Node
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.stored.failovers import SWITCHED_OFF
from edgek.api.stored.home import HOME, HOME_PINNED
from edgek.cli.output import status_page
from edgek.client import settling
from edgek.cluster.store.api import Apply
from edgek.controllers.partition import home
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.settled import PATIENCE_S, SETTLED, UNSETTLED
from edgek.projects.start_report import Stage
from edgek.projects.updates.attempts import group_waits
from edgek.status.behaviours import registry as behaviours
from edgek.status.behaviours.job import JOB
from edgek.status.behaviours.node import node_state
from edgek.status.reports.starts import start_of
from tests.simulation.cluster import manifests
from tests.simulation.cluster.lab import (
    BENCHES,
    assert_settled,
    runs_in,
    status_of,
    summary,
    switch_off,
    switch_on,
    world,  # noqa: F401
)
from tests.simulation.cluster.operators import AT_MOST_ONCE
from tests.simulation.cluster.part_time import label
from tests.simulation.cluster.stateful_trials import isolate
from tests.simulation.controllers.host import Broken
from tests.support import release
from tests.support.benches.controllerkit import deployment_yaml, service_yaml

# ruff: noqa: F811
CRON = manifests.cron_job("dump", **AT_MOST_ONCE)
needs_release = pytest.mark.skipif(not release.is_available(), reason="it needs git's history")
beside_a_release = pytest.mark.parametrize(
    "world",
    [pytest.param("", id="new"), pytest.param(release.LAST, marks=needs_release)],
    indirect=True,
)


def on_bench(doc):
    doc["spec"]["template"]["spec"]["nodeSelector"] = {"kubernetes.io/hostname": "n3"}
    doc["spec"]["template"]["spec"]["containers"][0]["ports"] = [
        {"name": "http", "containerPort": 80}
    ]
    return doc


def test_a_weekend_is_settled_and_work_spreads_out_afterwards(world):
    n1, _, n3, *_ = world.agents
    world.operators.apply(
        n3,
        CRON,
        manifests.daemon_set("probe"),
        on_bench(manifests.stateful_set("sql", 1, claims=True)),
        manifests.claim("wiki", "wiki"),
        on_bench(manifests.deployment("wiki", "wiki")),
        manifests.replica("wiki", "wiki"),
    )
    for text in (deployment_yaml("web", replicas=5), *map(service_yaml, ("web", "wiki", "sql"))):
        world.people._apply(n1, text)
    world.net.run(20)
    label(n1, BENCHES)
    world.net.run(70)
    replica = world.agents[0].store.list("VolumeReplica").docs[0]
    assert replica["status"]["node"] in ("n1", "n2")

    switch_off(world)
    world.net.run(60)
    world.operators.apply(n1, on_bench(manifests.job("batch")))
    assert runs_in(world, 12) == 12
    assert_settled(world)
    assert not any("majority" in cause.reason for cause in summary(world).causes)
    assert status_of(n1)["partTime"]["pinned"] == ["n1", "n2"]
    assert "no majority" not in "\n".join(status_page.lines(status_of(n1)))

    switch_off(world, ["n1"])
    world.net.run(30)
    assert summary(world).state == UNSETTLED
    switch_on(world, ["n1"])
    world.net.run(60)
    assert runs_in(world, 2) == 2
    assert_settled(world)

    switch_on(world)
    world.net.run(180)
    for machine in world.staying:
        assert sum(box.key.name.startswith("web") for box in machine.containers.values()) == 1
    assert_settled(world)


@beside_a_release
def test_a_run_without_a_majority_is_unsettled_and_its_remedy_helps(world):
    n1 = world.agents[0]
    world.operators.apply(n1, CRON)
    world.net.run(5)
    switch_off(world)
    assert runs_in(world, 3) == 0
    (cause,) = (each for each in summary(world).causes if each.key.kind == CronJob.KIND)
    assert cause.state == UNSETTLED
    assert cause.remedy.startswith("bring nodes n3, n4, n5 back")
    assert cause.remedy.endswith("edgek label node NAME edgek.dev/part-time=true")
    assert "edgek label node n3 edgek.dev/part-time=true" in summary(world).causes[0].remedy

    def is_told(words):
        return any(words in cause.reason for cause in summary(world).causes)

    label(n1, BENCHES, "yes")
    assert world._within(5, lambda: is_told("neither true nor false"))
    label(n1, BENCHES)
    assert runs_in(world, 1) == 0, "the label alone gives no right to decide"
    assert is_told("only after a majority has agreed")
    assert not status_of(n1)["partTime"]["pinned"]
    assert summary(world).state == UNSETTLED
    switch_on(world)
    world.net.run(60)
    switch_off(world)
    world.net.run(60)
    assert runs_in(world, 2) == 2
    assert_settled(world)
    assert status_of(n1)["partTime"]["pinned"] == ["n1", "n2"]


def test_another_decision_is_unsettled_once_it_has_waited_too_long(world):
    n1 = world.agents[0]
    world.operators.apply(n1, manifests.stateful_set("queue", 0))
    world.net.run(5)
    switch_off(world)
    world.net.run(20)
    label(n1, BENCHES)
    world.operators.apply(n1, manifests.stateful_set("queue", 1))
    world.net.run(60)
    assert summary(world).state != UNSETTLED
    world.net.run(PATIENCE_S)
    assert summary(world).causes[0].remedy == "bring nodes n3, n4, n5 back"
    switch_on(world)
    world.net.run(20)
    assert_settled(world)


def test_a_failover_replaces_a_pinned_home_node(world):
    n1, n2, n3, *_ = world.agents
    label(n1, BENCHES)
    world.net.run(5)
    world.operators.apply(n3, CRON)
    assert home.inherited(*n3.snapshot.list(CronJob), n3.snapshot) == {
        HOME: "n1",
        HOME_PINNED: "n1",
    }
    world.net.run(5)
    switch_off(world, ["n1"])
    assert runs_in(world, 2) == 0
    member = n2.snapshot.get(Member, "", "n1")
    n2.commit(
        *edit(member, with_annotations(member, {SWITCHED_OFF: member.spec.node_id})), who="person"
    )
    world.net.run(60)
    switch_off(world)
    world.net.run(60)
    assert runs_in(world, 1) == 1


def label_at_a_cut(world, before_s):
    n1 = world.agents[0]
    world.operators.apply(n1, CRON)
    world.net.run(5)
    label(n1, BENCHES)
    world.net.run(before_s)
    isolate(world, n1)
    world.net.run(130)


@beside_a_release
@pytest.mark.parametrize("before_s", [0.0, 0.1, 3.0])
def test_labels_that_change_around_a_cut_start_no_run_twice(world, before_s):
    label_at_a_cut(world, before_s)
    label(world.agents[1], BENCHES, "false")
    world.net.run(60)
    world.heal_links()
    world.net.run(60)
    assert runs_in(world, 1) == 1
    marks = world.agents[0].snapshot.list(CronJob)[0].metadata.annotations
    assert HOME in marks
    assert HOME_PINNED not in marks


def test_a_pin_that_no_majority_has_acknowledged_would_start_a_run_twice(world, monkeypatch):
    monkeypatch.setattr(home, "_is_pinned", home._has_pin)
    with pytest.raises(Broken, match=r"runs twice|succeeds too often"):
        label_at_a_cut(world, 0.0)


def test_new_volumes_go_to_full_time_hosts(world):
    n1 = world.agents[0]
    label(n1, BENCHES)
    world.net.run(5)
    world.operators.apply(n1, manifests.stateful_set("sql", 4, claims=True))
    assert world._within(90, lambda: len(n1.snapshot.list(PersistentVolume)) == 4)
    assert {volume.node() for volume in n1.snapshot.list(PersistentVolume)} == {"n1", "n2"}


@pytest.mark.parametrize("off", ["n3", "n4"], ids=["source", "target"])
def test_a_replica_waits_for_a_part_time_host_and_catches_up(world, off):
    n1 = world.agents[0]
    label(n1, BENCHES)
    world.operators.apply(
        n1,
        manifests.claim("wiki", "wiki"),
        on_bench(manifests.deployment("wiki", "wiki")),
        manifests.replica("wiki", "wiki", nodeName="n4"),
    )
    world.net.run(90)

    def verdict():
        return behaviours.settled(*n1.snapshot.list(VolumeReplica), n1.snapshot, n1.wall())

    switch_off(world, [off])
    world.net.run(n1.snapshot.list(VolumeReplica)[0].spec.stale_after_s() + 60)
    assert verdict().awaited_hosts == (off,)
    assert_settled(world)
    switch_on(world, [off])
    assert not world._within(120, lambda: verdict().state == UNSETTLED), verdict()
    assert (verdict().state, verdict().awaited_hosts) == (SETTLED, ())


def test_work_that_waits_for_a_part_time_host_is_named_with_it(world, monkeypatch):
    n1 = world.agents[0]
    label(n1, BENCHES)
    wiki = on_bench(manifests.deployment("wiki", "wiki"))
    wiki["metadata"].setdefault("labels", {})[COMPOSE_PROJECT] = "default"
    world.operators.apply(n1, manifests.claim("wiki", "wiki"), wiki)
    world.net.run(20)
    switch_off(world, ["n3"])
    world.net.run(40)
    world.operators.apply(n1, on_bench(manifests.job("batch")))
    world.net.run(10)
    assert_settled(world)

    status = status_of(n1)
    line = "Part-time:   n3 is off; waiting for it: project default, job.batch/batch"
    assert line in "\n".join(status_page.lines(status))
    assert "partTime" not in status_of(n1, Mock(may=lambda *_: False))
    monkeypatch.setattr(settling, "states", lambda *_: [status])
    (note,) = settling.wait_settled(Mock(), Mock(), 5, {("Job", "default", "batch")})
    assert note.endswith("waits for a part-time host that is off: n3")
    column = JOB.live_columns(n1.snapshot, lambda *_: True)[1]
    assert column.cell(*n1.store.list("Job").docs, n1.wall()) == "Waiting:n3"
    node = unstructure(n1.snapshot.get(Node, "", "n3"))
    assert node_state(node | {"status": {}}) == "Off"

    def start():
        return start_of(*n1.snapshot.list(Deployment), n1.snapshot, n1.wall())

    assert start()[:2] == (Stage.FAILED, "it is waiting for the part-time host n3")
    assert start().remedy.startswith("switch on n3")
    switch_on(world, ["n3"])
    assert world._within(90, lambda: start().stage == Stage.HEALTHY), start()
    assert status_of(n1)["partTime"] == {"off": [], "waiting": [], "pinned": ["n1", "n2"]}


def test_a_project_without_a_majority_is_told_to_switch_hosts_on(world):
    n1 = world.agents[0]
    label(n1, BENCHES)
    key = ObjectKey(ProjectHistory.KIND, "default", "history")
    n1.commit(Apply(key, {"metadata": {}, "spec": {}}), who="person")
    world.net.run(5)
    switch_off(world)
    world.net.run(40)
    (wait,) = group_waits.majority_waits("default", n1.snapshot)
    assert wait.remedy == "switch on enough of n3, n4, n5 for a majority of all hosts"
    wait = group_waits.unreachable("n3", "default", n1.snapshot)
    assert wait.remedy == "switch on the part-time host n3"
    switch_on(world, ["n4"])
    assert world._within(60, lambda: not list(group_waits.majority_waits("default", n1.snapshot)))
