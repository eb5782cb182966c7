"""NoExecute taints: who leaves at once, who later, who stays."""

import pytest

from edgek.api.core import Node
from edgek.api.machinery import times
from edgek.controllers.nodes.taint_eviction import EVICTIONS_MAX, SEEN_MAX, evict
from edgek.host.facts.health import RUNTIME
from tests.support.benches.controllerkit import Bench, deployment_yaml


def pods_with(toleration="", replicas=2):
    text = deployment_yaml(replicas=replicas)
    if toleration:
        text = text.replace("    spec:\n", f"    spec:\n      tolerations: [{toleration}]\n", 1)
    return text


def taint(bench, *taints):
    bench.edit(Node, "n1", lambda d: d["spec"].update(taints=list(taints)), namespace="")
    bench.settle()


GONE = {"key": "gone", "value": "yes", "effect": "NoExecute"}


def bench_with(toleration="", replicas=2):
    bench = Bench()
    bench.apply(pods_with(toleration, replicas))
    bench.run_all()
    return bench


def staying(bench):
    return [p for p in bench.live() if p.spec.node_name == "n1"]


def names(bench):
    return {pod.key.name for pod in staying(bench)}


def test_what_does_not_tolerate_leaves_at_once_with_its_grace():
    bench = bench_with()
    taint(bench, GONE)
    assert staying(bench) == []
    assert {p.metadata.deletion_grace_period_seconds for p in bench.pods() if p.spec.node_name} == {
        30
    }
    assert "TaintManagerEviction" in {r for r, _ in bench.events()}


def test_what_tolerates_for_ever_stays():
    bench = bench_with("{key: gone, operator: Exists}")
    taint(bench, GONE)
    bench.advance(86_400)
    assert len(staying(bench)) == 2


def test_what_tolerates_for_a_while_leaves_when_it_has_passed():
    bench = bench_with("{key: gone, operator: Exists, effect: NoExecute, tolerationSeconds: 60}")
    taint(bench, GONE)
    for _ in range(2):  # The replacements tolerate the taint too, and get the whole time.
        before = names(bench)
        bench.advance(59)
        assert names(bench) == before
        bench.advance(1)
        assert len(names(bench) - before) == len(names(bench)) == 2


def test_time_counts_from_when_the_taint_was_added_if_that_is_said():
    bench = bench_with("{key: gone, operator: Exists, effect: NoExecute, tolerationSeconds: 60}")
    before = names(bench)
    bench.advance(100)
    taint(bench, {**GONE, "timeAdded": times.epoch_to_wire(bench.now - 50)})
    bench.advance(9)
    assert names(bench) == before
    bench.advance(2)
    assert not names(bench) & before


def test_a_taint_taken_away_in_time_evicts_nobody():
    bench = bench_with("{key: gone, operator: Exists, effect: NoExecute, tolerationSeconds: 60}")
    before = names(bench)
    taint(bench, GONE)
    bench.advance(30)
    taint(bench)
    bench.advance(100)
    taint(bench, GONE)  # back again: its time starts afresh
    bench.advance(59)
    assert names(bench) == before
    bench.advance(2)
    assert not names(bench) & before


@pytest.mark.parametrize("effect", ["NoSchedule", "PreferNoSchedule"])
def test_other_effects_evict_nobody(effect):
    bench = bench_with()
    taint(bench, {**GONE, "effect": effect})
    assert len(staying(bench)) == 2


def test_a_sick_node_keeps_its_pods():
    bench = bench_with()
    bench.board.report(RUNTIME, ok=False, reason="Hangs", message="hangs")
    bench.settle()
    bench.advance(86_400)
    assert len(staying(bench)) == 2


def test_many_leave_in_several_transactions():
    bench = bench_with(replicas=EVICTIONS_MAX + 5)
    bench.edit(Node, "n1", lambda d: d["spec"].update(taints=[GONE]), namespace="")
    bench.step(["eviction"])
    assert len(staying(bench)) == 5
    bench.settle(["eviction"])
    bench.advance(1)
    assert staying(bench) == []


def test_remembered_taints_are_bounded():
    bench = bench_with("{operator: Exists}")
    seen = {("x", str(n), ""): 0.0 for n in range(SEEN_MAX)}
    taint(bench, GONE)
    evict(bench.node(), bench.snapshot, bench.now, seen)
    assert len(seen) == SEEN_MAX
    assert ("x", "0", "") not in seen
