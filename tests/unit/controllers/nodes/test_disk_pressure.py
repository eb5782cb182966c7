"""A node short of disk: who goes, who stays, how fast, what is said, and who decides meanwhile."""

import pytest

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.meta import get_condition
from edgek.controllers.nodes import disk_pressure
from edgek.controllers.nodes.disk_pressure import PATIENCE_S, PAUSE_S, Pace
from edgek.controllers.runtime.sharding import unable
from edgek.controllers.workloads.replicaset import FAILURE_BACKOFF_S
from edgek.host.facts.health import DISK, STORE
from edgek.status.behaviours import registry as behaviours
from edgek.status.behaviours.node import node_state
from tests.support.benches.controllerkit import Bench, deployment_yaml
from tests.support.objects.memberkit import member, node

MESSAGE = "3 MiB of 100 MiB are free on the disk of /var/lib/edgek"
BARE = """\
apiVersion: v1
kind: Pod
metadata: {name: alone}
spec: {containers: [{name: c, image: "img:1"}]}
"""


class Cluster(Bench):
    """n1, whose controllers run, and whom one may give neighbours."""

    def __init__(self, *others: str) -> None:
        super().__init__()
        self.commit(member("n1"), *(w for n in others for w in (member(n), node(n))))
        self.run_all()

    def fill(self, part: str = DISK) -> None:
        self.board.report(part, ok=False, reason="DiskIsShort", message=MESSAGE)
        self.settle()

    def empty(self, part: str = DISK) -> None:
        self.board.report(part, ok=True)
        self.settle()

    def on(self, name):
        return [p for p in self.pods() if p.spec.node_name == name and podstate.is_active(p)]

    def evicted(self):
        return [p for p in self.pods() if podstate.is_evicted(p)]


def crowded(*others: str, replicas: int = 3, text: str = "") -> Cluster:
    """All pods are bound to n1 before the neighbours come."""
    bench = Cluster()
    bench.apply(text or deployment_yaml(replicas=replicas))
    bench.run_all()
    bench.commit(*(w for n in others for w in (member(n), node(n))))
    bench.settle()
    return bench


@pytest.mark.parametrize("part", [DISK, STORE])
def test_all_pods_of_a_set_move_one_by_one(part):
    bench = crowded("n2", "n3")
    bench.fill(part)
    bench.advance(PATIENCE_S - 1)
    assert len(bench.on("n1")) == 3, "a disk that was short for a moment moves nobody"
    bench.advance(1)
    assert len(bench.on("n1")) == 2
    bench.run_all()
    bench.advance(PAUSE_S - 0.5)
    assert len(bench.on("n1")) == 2, "the next one only after a pause"
    bench.advance(2 * PAUSE_S)
    bench.run_all()
    assert bench.on("n1") == []
    assert len(bench.on("n2")) + len(bench.on("n3")) == 3
    assert "Evicted" in {reason for reason, _ in bench.events()}


def test_what_is_said_of_an_evicted_pod():
    bench = crowded("n2")
    bench.fill()
    bench.advance(PATIENCE_S)
    (pod,) = bench.evicted()
    assert (pod.status.phase, pod.status.reason) == ("Failed", "Evicted")
    assert MESSAGE in pod.status.message
    assert not podstate.is_ready(pod)
    assert get_condition(pod.status.conditions, "DisruptionTarget").status == "True"


def test_a_replacement_is_made_at_once_but_not_again_and_again():
    bench = crowded("n2", replicas=1)
    bench.fill()
    bench.advance(PATIENCE_S)
    assert len(bench.on("n2")) == 1, "no back-off: it says nothing of the pod"
    (new,) = bench.on("n2")
    status = disk_pressure.evicted(new, "n2 is full as well", bench.now)
    bench.empty()
    bench._status(new, ready=False, phase="Failed", reason=status.reason)
    bench.settle()
    assert bench.on("n1") == []
    bench.advance(2 * FAILURE_BACKOFF_S)
    assert len(bench.on("n1")) == 1, "the second in a row waits"


def test_on_a_lone_node_nobody_goes_and_it_is_said():
    bench = crowded()
    bench.fill()
    bench.advance(10 * PATIENCE_S)
    assert len(bench.on("n1")) == 3
    assert any(r == "EvictionBlocked" and "there is no other node" in m for r, m in bench.events())
    said = list(behaviours.explain(bench.node(), bench.snapshot, bench.now))
    assert any("its pods are not evicted: there is no other node" in line for line in said)
    assert disk_pressure.pressure_messages(bench.snapshot)["n1"].startswith(
        "low on disk space, but its pods are not evicted"
    )


def test_only_those_go_that_another_node_can_take():
    text = deployment_yaml("pinned", replicas=1).replace(
        "    spec:\n", "    spec:\n      nodeSelector: {kubernetes.io/hostname: n1}\n"
    )
    bench = crowded("n2", text=text + "---\n" + deployment_yaml(replicas=1))
    bench.fill()
    bench.advance(10 * PATIENCE_S)
    assert [p.metadata.labels["app"] for p in bench.on("n1")] == ["pinned"]
    assert disk_pressure.pressure_message(bench.node(), bench.snapshot).startswith(
        "low on disk space, but its pods are not evicted: no other node can take them"
    )


def test_a_node_that_is_short_as_well_takes_nobody():
    bench = crowded()
    bench.commit(member("n2"), node("n2", short=True))
    bench.fill()
    bench.advance(10 * PATIENCE_S)
    assert len(bench.on("n1")) == 3


def test_a_pod_without_a_set_stays_with_its_identity():
    bench = Cluster()
    bench.apply(BARE)
    bench.run_all()
    bench.commit(member("n2"), node("n2"))
    bench.fill()
    bench.advance(10 * PATIENCE_S)
    assert [p.metadata.name for p in bench.on("n1")] == ["alone"]
    assert "has none to evict" in disk_pressure.pressure_message(bench.node(), bench.snapshot)


def test_what_tolerates_the_pressure_stays():
    key = "node.kubernetes.io/disk-pressure"
    text = deployment_yaml(replicas=1).replace(
        "    spec:\n", f"    spec:\n      tolerations: [{{key: {key}, operator: Exists}}]\n"
    )
    bench = crowded("n2", text=text)
    bench.fill()
    bench.advance(10 * PATIENCE_S)
    assert len(bench.on("n1")) == 1


def test_room_in_time_moves_nobody_and_nobody_moves_back():
    bench = crowded("n2")
    bench.fill()
    bench.advance(PATIENCE_S / 2)
    bench.empty()
    bench.advance(10 * PATIENCE_S)
    assert len(bench.on("n1")) == 3
    bench.fill()
    bench.advance(PATIENCE_S)
    bench.empty()
    bench.run_all()
    bench.advance(10 * PATIENCE_S)
    assert (len(bench.on("n1")), len(bench.on("n2"))) == (2, 1), "and it stops when there is room"
    bench.scale("web", 4)
    bench.run_all()
    assert len(bench.on("n1")) + len(bench.on("n2")) == 4


def test_who_was_sent_away_has_room_spoken_for_where_the_store_hears_nothing():
    """The owner is elsewhere, and a full store does not hear of the replacements."""
    bench = crowded()
    bench.commit(member("n2"), node("n2", pods="1"))
    bench.settle()
    bench.loops = {n: loop for n, loop in bench.loops.items() if n in ("node", "pressure")}
    bench.fill()
    bench.advance(10 * PATIENCE_S)
    assert len(bench.evicted()) == 1


def test_the_lowest_priority_goes_first_and_then_the_youngest():
    bench = crowded(replicas=1)
    bench.advance(100)
    important = deployment_yaml("important", replicas=1).replace(
        "    spec:\n", "    spec:\n      priorityClassName: system-node-critical\n"
    )
    bench.apply(deployment_yaml("young", replicas=1), important)
    bench.run_all()
    order = [p.metadata.labels["app"] for p in disk_pressure.leaving(bench.node(), bench.snapshot)]
    assert order == ["young", "web", "important"]


def test_a_clock_that_was_set_back_makes_nobody_wait_longer():
    pace = Pace(last=1000.0)
    assert pace.wait_s(since=1000.0, now=0.0) == 0, "else as long again at each look"
    assert pace.wait_s(since=1000.0, now=999.0) == PATIENCE_S
    assert Pace().wait_s(since=0.0, now=PATIENCE_S) == 0
    assert pace.wait_s(since=0.0, now=1001.0) == PAUSE_S - 1


def test_whose_store_takes_nothing_cannot_decide():
    bench = crowded("n2")
    assert unable(bench.snapshot) == frozenset()
    bench.fill(STORE)
    assert unable(bench.snapshot) == {"n1"}
    bench.empty(STORE)
    bench.fill(DISK)
    assert unable(bench.snapshot) == frozenset(), "short, but it still writes"


def test_the_node_is_named_in_the_table():
    bench = crowded("n2")
    assert node_state(bench.doc(Node, "n1", "")) == "Ready"
    bench.fill()
    assert node_state(bench.doc(Node, "n1", "")) == "Ready,DiskPressure"


def test_since_when():
    bench = crowded("n2")
    assert disk_pressure.pressure_since(bench.node()) is None
    bench.fill()
    at = disk_pressure.pressure_since(bench.node())
    assert at == times.to_epoch(times.from_epoch(bench.now))
