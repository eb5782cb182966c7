"""Whom a container waits for when it resumes or stops, also on other nodes."""

from __future__ import annotations

import pytest

from edgek.api.kinds.pod import HEALTHY
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import DEPENDS_ON
from edgek.cluster.cache.node_liveness import Away, Back, NodeLiveness
from edgek.cluster.store.api import Bind, Create, Delete, PutStatus
from edgek.pods.options import gate, stop_order
from edgek.pods.termination import GRACE_S_DEFAULT, STOP_MARGIN_S
from tests.support.benches.controllerkit import Bench
from tests.support.pods.podman_rig import pod_document

RUNNING = {"running": {"startedAt": "2026-01-01T00:00:00Z"}}
TURN_S = GRACE_S_DEFAULT + STOP_MARGIN_S


def add(bench, name, needs="", state=RUNNING, conditions=(), goal="healthy", ready=False):
    """Add a pod on a node of the same name."""
    key = ObjectKey("Pod", "default", name)
    doc = pod_document(name, container={"name": name})
    if needs:
        doc["metadata"]["annotations"] = {DEPENDS_ON: f"{name}:{needs}={goal}"}
    containers = [{"name": name, "state": state, "ready": ready}]
    status = {"phase": "Running", "containerStatuses": containers, "conditions": list(conditions)}
    bench.commit(Create(key, doc), Bind(key, name))
    bench.commit(PutStatus(key, status))
    return bench.snapshot.find(key)


def lose(bench, node):
    bench.cache.present(NodeLiveness(away={node: Away(bench.now)}))


@pytest.mark.parametrize(
    ("state", "conditions", "waits"),
    [
        (RUNNING, [], True),
        ({"waiting": {"reason": "ContainerCreating"}}, [], True),
        (RUNNING, [{"type": HEALTHY, "status": "False"}], False),
        ({"waiting": {"reason": "CrashLoopBackOff"}}, [], False),
        ({"terminated": {"exitCode": 1}}, [], False),
    ],
)
def test_a_resuming_container_waits_only_for_what_is_on_its_way(state, conditions, waits):
    bench = Bench()
    add(bench, "db", state=state, conditions=conditions)
    app = add(bench, "app", needs="db")
    assert bool(gate.still_starting(app, {"app"}, bench.snapshot)) is waits
    lose(bench, "db")
    assert not gate.still_starting(app, {"app"}, bench.snapshot)


@pytest.mark.parametrize(("goal", "waits"), [("healthy", True), ("started", False)])
def test_the_last_status_from_an_absent_host_is_no_proof_of_health(goal, waits):
    bench = Bench()
    add(bench, "db", ready=True)
    app = add(bench, "app", needs="db", goal=goal)
    assert not gate.unmet(app, bench.snapshot)
    lose(bench, "db")
    assert bool(gate.unmet(app, bench.snapshot)) is waits
    bench.cache.present(NodeLiveness(back={"db": Back(bench.now, 60)}))
    assert bool(gate.unmet(app, bench.snapshot)) is waits
    bench.cache.present(NodeLiveness())
    assert not gate.unmet(app, bench.snapshot)


def test_a_stop_waits_for_deleted_dependents_on_nodes_in_reach():
    bench = Bench()
    db = add(bench, "db")
    for dependent in (add(bench, "app", needs="db"), add(bench, "web", needs="app")):
        bench.commit(Delete(dependent.key, grace_s=GRACE_S_DEFAULT))
    assert stop_order.longest_waits_s(db, bench.snapshot, lambda _: False) == {"db": 2 * TURN_S}
    lose(bench, "app")
    assert not stop_order.longest_waits_s(db, bench.snapshot, lambda _: False)


def test_a_cycle_delays_no_stop():
    bench = Bench()
    hen = add(bench, "hen", needs="egg")
    add(bench, "egg", needs="hen")
    assert not stop_order.longest_waits_s(hen, bench.snapshot, lambda _: True)
