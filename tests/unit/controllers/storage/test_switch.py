"""Switching a claim to a volume of the next epoch, and holding its pods meanwhile."""

import pytest

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.controllers.runtime.writes import create, edit, with_annotations
from edgek.controllers.storage import switch
from edgek.errors import Conflict
from edgek.storage.obstacles import find, why_stopped
from tests.support.benches.switching import (
    WORKLOADS,
    commit,
    current,
    dispose,
    places,
    running,
    switch_to,
)
from tests.support.objects.storagekit import (
    claim,
    claim_yaml,
    pod,
    refusal,
    state,
    three_nodes,
    volumes,
    workload_yaml,
)

every_workload = pytest.mark.parametrize("workload", WORKLOADS)


@every_workload
@pytest.mark.parametrize("node", ["n2", "n3"])
def test_a_switch_replaces_the_pod_beside_the_new_volume(workload, node):
    bench = running(workload)
    (before,) = bench.live()
    switch_to(bench, node)
    (volume,), (after,) = volumes(bench), bench.live()
    assert (volume.epoch(), volume.node(), after.spec.node_name) == (2, node, node)
    assert after.metadata.uid != before.metadata.uid
    assert state(bench, claim(bench)).startswith("Settled")


@every_workload
def test_pods_that_the_switch_did_not_know_are_stopped_and_replaced(workload):
    bench = running(workload)
    (before,) = bench.live()
    bench.commit(create(switch.successor(current(bench), "n3", bench.snapshot)))
    assert "switched to node n3" in why_stopped(before, bench.snapshot, "n2")
    bench.advance(5)
    assert places(bench) == ["n3"]
    assert current(bench).node() == "n3"


@every_workload
@pytest.mark.parametrize("end", ["n2", "n3"])
def test_no_pod_is_lost_to_a_hold(workload, end):
    bench = running(workload)
    commit(bench, switch.hold(current(bench), "a test", bench.snapshot))
    bench.finish_deletions()
    for held in bench.live():
        if not held.spec.node_name:
            assert "is on hold: a test" in refusal(held)
            continue
        assert "is on hold: a test" in why_stopped(held, bench.snapshot, "n2")
        if held.spec.restart_policy == "Never":
            bench.fail_pod(held)
    if end == "n2":
        commit(bench, switch.release(current(bench), bench.snapshot))
    else:
        switch_to(bench, end)
    assert places(bench) == [end]
    assert find(bench.live()[0], (), bench.snapshot, end).message == ""


def test_a_pod_that_has_finished_is_not_run_again():
    bench = running("pod that never restarts")
    bench.fail_pod(pod(bench))
    switch_to(bench, "n3")
    assert pod(bench).status.phase == "Failed"


def test_a_kept_volume_stays_until_it_is_deleted():
    bench = running()
    old = current(bench).metadata.name
    switch_to(bench, "n3", keep=True)
    kept = bench.snapshot.get(PersistentVolume, "", old)
    assert kept.status.phase == "Released"
    assert "kept until you delete it" in state(bench, kept)
    bench.delete(PersistentVolume, old, "")
    bench.settle()
    assert [v.node() for v in volumes(bench)] == places(bench) == ["n3"]


def test_the_old_volume_goes_only_when_the_new_node_has_the_data():
    bench = running()
    switch_to(bench, "n3", from_copy="move")
    assert len(volumes(bench)) == 2
    assert "being put in place" in find(bench.live()[0], (), bench.snapshot, "n3").message
    commit(bench, edit(current(bench), with_annotations(current(bench), {pv.FROM_COPY: None})))
    assert [v.node() for v in volumes(bench)] == ["n3"]


@pytest.mark.parametrize(("from_copy", "node"), [("move", "n2"), ("", "n3")])
def test_only_deleting_an_unconfirmed_volume_goes_back(from_copy, node):
    bench = running()
    switch_to(bench, "n3", from_copy=from_copy, keep=not from_copy)
    bench.delete(PersistentVolume, current(bench).metadata.name, "")
    dispose(bench)
    bench.finish_deletions()
    assert [current(bench).node()] == places(bench) == [node]
    assert pv.DISCARD not in current(bench).metadata.annotations


def test_two_volumes_of_one_epoch_wait_for_a_person_and_nothing_is_discarded():
    bench = running()
    first, rival = (switch.successor(current(bench), n, bench.snapshot) for n in ("n1", "n3"))
    commit(bench, (*switch.switch([first], bench.snapshot, keep=False), create(rival)))
    assert "both sides of a partition" in state(bench, claim(bench))
    assert len(volumes(bench)) == 3
    with pytest.raises(Conflict):
        switch.switch([rival], bench.snapshot, keep=False)
    bench.delete(PersistentVolume, first.metadata.name, "")
    dispose(bench)
    assert [v.node() for v in volumes(bench)] == places(bench) == ["n3"]


def test_a_pod_that_its_template_ties_to_the_old_node_waits():
    bench = three_nodes()
    bench.apply(claim_yaml(), workload_yaml(nodeName="n2"))
    bench.run_all()
    switch_to(bench, "n3")
    (waiting,) = bench.live()
    assert "node affinity" in refusal(waiting)
