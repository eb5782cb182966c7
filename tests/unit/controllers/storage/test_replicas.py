"""Where a replica goes, when its copy is freed, and when it may be promoted."""

import pytest
from attrs import evolve
from hypothesis import given, settings
from hypothesis import strategies as st

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.volumereplica import ReplicaCopy
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.replication.copies import Copies
from edgek.cluster.store.api import Delete
from edgek.controllers.claims import replicas
from edgek.controllers.runtime.writes import delete, edit, put_status, with_annotations
from edgek.controllers.storage import promotion, switch
from edgek.controllers.storage.retention import Fate, fate
from edgek.errors import Conflict, Invalid
from edgek.status.behaviours import registry
from edgek.storage.obstacles import why_stopped
from tests.conftest import examples
from tests.support.benches.replicated_claims import (
    LEASE_S,
    copied,
    current,
    promote,
    replica,
    replica_yaml,
    running,
)
from tests.support.benches.switching import WORKLOADS
from tests.support.objects.storagekit import (
    GI,
    claim,
    manifest,
    report,
    state,
    storage,
    submit,
    three_nodes,
    volumes,
    why,
)


def target(bench, name="spare"):
    return replicas.target(replica(bench, name), current(bench), bench.snapshot, bench.now)


@pytest.mark.parametrize(
    ("spec", "path"),
    [
        ({"claimName": ""}, "spec.claimName"),
        ({"nodeName": "No Name"}, "spec.nodeName"),
        ({"interval": "10ms"}, "spec.interval"),
        ({"freezeLimit": "1h"}, "spec.freezeLimit"),
        ({"staleAfter": "5m"}, "spec.staleAfter"),
        ({"autoPromote": {"maxAge": "1m"}}, "spec.autoPromote.maxAge"),
        ({"autoPromote": {}}, "spec.autoPromote.maxAge"),
    ],
)
def test_bad_manifests_are_refused(spec, path):
    with pytest.raises(Invalid, match=path):
        submit(three_nodes(), replica_yaml(**spec))


def test_the_claim_cannot_be_changed():
    with pytest.raises(Invalid, match="cannot be changed"):
        submit(running(), replica_yaml(claimName="other"))


def test_a_chosen_node_is_kept_until_its_copy_is_stale():
    bench = running(staleAfter="10m")
    first, _ = target(bench)
    (other,) = {"n1", "n3"} - {first}
    copied(bench, other)
    assert target(bench) == (other, "")
    bench.away(other, since=bench.now - 599)
    assert target(bench) == ("", f"node {other} is unreachable")
    bench.away(other, since=bench.now - 601)
    assert target(bench) == (first, "")


def test_a_named_node_is_used_unless_it_has_the_volume():
    assert target(running(nodeName="n1")) == ("n1", "")
    assert target(running(nodeName="n2"))[0] in ("n1", "n3")
    bench = running(nodeName="n9")
    assert state(bench, replica(bench)).startswith("Unsettled: there is no node n9")


def test_full_and_cordoned_nodes_are_not_chosen():
    bench = running()
    report(bench, "n3", storage=[storage(free=GI // 2)])
    assert target(bench) == ("n1", "")
    bench.edit(Node, "n1", lambda doc: doc["spec"].update(unschedulable=True), "")
    assert target(bench)[1].endswith("n1 is cordoned; n3 has less than 1 GiB free")
    report(bench, "n2", volumes=[{"name": claim(bench).spec.volume_name, "usedBytes": GI // 4}])
    assert target(bench) == ("n3", "")


def test_two_replicas_of_a_claim_use_different_nodes():
    bench = running()
    bench.apply(replica_yaml("third"))
    copied(bench, "n3"), copied(bench, "n3", name="third")
    assert (target(bench)[0], target(bench, "third")[0]) == ("n3", "n1")


@pytest.mark.parametrize("has_copy", [False, True])
def test_a_first_copy_is_timed_from_the_start_of_the_claims_new_volume(has_copy):
    bench = running()
    bench.advance(90)
    if has_copy:
        copied(bench, age_s=60)
    new = switch.successor(current(bench), "n1", bench.snapshot)
    bench.commit(*switch.switch([new], bench.snapshot, keep=True))
    bench.advance(3)

    verdict = registry.settled(replica(bench), bench.snapshot, bench.now)

    assert verdict.reason.startswith("making the first copy")
    assert verdict.since_s == pytest.approx(3, abs=1)


def test_it_is_unsettled_when_a_pass_fails_or_the_copy_is_too_old():
    bench = running(interval="1m")
    assert state(bench, replica(bench)).startswith("Settling: making the first copy")
    copied(bench, age_s=200)
    assert state(bench, replica(bench)) == "Settled: the copy on node n3 is at most 3m20s old"
    copied(bench, age_s=241)
    assert state(bench, replica(bench)).endswith("old, more than its staleAfter of 4m")
    copied(bench)
    bench.commit(*put_status(replica(bench), evolve(replica(bench).status, problem="overrun")))
    assert (
        state(bench, replica(bench)) == "Unsettled: overrun; the copy on node n3 is at most 10s old"
    )
    bench.away("n2")
    for obj in (replica(bench), claim(bench)):
        assert "on node n3 is at most 10s old" in why(bench, obj)
        assert "edgek volume recover default/data" in why(bench, obj)


@pytest.mark.parametrize("workload", WORKLOADS)
def test_a_promotion_replaces_the_pod_and_keeps_the_old_volume(workload):
    bench = running(workload, nodeName="n3")
    copy, old, (old_pod,) = copied(bench), current(bench), bench.live()
    bench.away("n2")
    assert "may still be running" in promote(bench, copy)
    bench.serve()
    assert [pod.spec.node_name for pod in bench.live()] == ["n3"]
    assert "switched to node n3" in why_stopped(old_pod, bench.snapshot, "n2")
    bench.everybody()
    bench.advance(3600)
    assert {v.node(): v.status.phase for v in volumes(bench)} == {"n2": "Released", "n3": "Bound"}
    assert current(bench).epoch() == old.epoch() + 1
    assert target(bench)[0] in ("n1", "n2")


def test_a_promotion_is_refused_while_the_node_is_reachable():
    bench = running()
    copy = copied(bench)
    with pytest.raises(Conflict) as refusal:
        promote(bench, copy)
    assert "edgek volume move default/data n3" in refusal.value.hint


def test_a_removed_node_needs_no_force():
    bench = running()
    copy = copied(bench)
    bench.commit(Delete(ObjectKey(Member.KIND, "", "n2")))
    assert promote(bench, copy) == ""


@pytest.mark.parametrize(("epoch", "is_risky"), [(1, True), (2, False)])
def test_a_copy_from_before_a_rewind_needs_force(epoch, is_risky):
    bench = running()
    rewound = with_annotations(current(bench), {pv.EPOCH: "2", pv.REWOUND: "2 monday"})
    bench.commit(*edit(current(bench), rewound))
    copy = copied(bench, epoch=epoch)
    bench.commit(Delete(ObjectKey(Member.KIND, "", "n2")))
    assert ("before the project went back to monday" in promote(bench, copy)) == is_risky


@pytest.fixture(scope="module")
def benches():
    policy = {"autoPromote": {"maxAge": "10m"}}
    return {fenced: running(fenced=fenced, **policy) for fenced in (False, True)}


@settings(max_examples=examples(400))
@given(
    fenced=st.booleans(),
    away_s=st.none() | st.sampled_from([0, 11, 12, 30]),
    cut_off=st.booleans(),
    voters=st.booleans(),
    age_s=st.sampled_from([-3600, 0, 599, 601]),
    epoch=st.sampled_from([0, 1, 1, 1, 2]),
)
def test_automatic_promotion_needs_every_condition(
    benches, fenced, away_s, cut_off, voters, age_s, epoch
):
    bench = benches[fenced]
    away = {} if away_s is None else {"n2": Away(bench.now - away_s)}
    bench.cache.present(NodeLiveness(away=away, cut_off=Away(bench.now) if cut_off else None))
    copy = ReplicaCopy(node="n3", time=times.from_epoch(bench.now - age_s), epoch=epoch)
    arguments = replica(bench), copy, bench.snapshot, bench.now, LEASE_S if voters else None
    stopped = fenced and voters and not cut_off and away_s is not None and away_s >= LEASE_S
    due = promotion.automatic_in_s(*arguments) == 0
    assert due == (stopped and 0 <= age_s <= 600 and epoch == 1)
    if away_s is None or epoch > 1:
        with pytest.raises(Conflict):
            promotion.plan(*arguments)
    else:
        assert (promotion.plan(*arguments)[0] == "") == stopped


def test_only_one_replica_of_a_claim_promotes_itself():
    bench = running(fenced=True, autoPromote={"maxAge": "10m"})
    bench.apply(replica_yaml("third", autoPromote={"maxAge": "10m"}))
    copy = copied(bench)
    bench.away("n2", since=bench.now - 60)
    due = [
        promotion.automatic_in_s(replica(bench, name), copy, bench.snapshot, bench.now, LEASE_S)
        for name in ("spare", "third")
    ]
    assert due[0] == 0
    assert "only spare" in due[1]


@settings(deadline=None)
@given(data=st.data(), size=st.integers(2, 7))
def test_a_booted_node_hears_of_every_promotion_that_a_majority_has(data, size):
    """n0 boots, and n1 has promoted. The members that know of it include n1."""

    class Members:
        presence = NodeLiveness(unheard=data.draw(st.booleans()))

        def list(self, _):
            return [Member(metadata=ObjectMeta(name=f"n{i}")) for i in range(size)]

    others = [f"n{i}" for i in range(1, size)]
    majority = st.sets(st.sampled_from(others), min_size=min(size // 2 + 1, size - 1))
    knowing = {"n1"} | data.draw(majority)
    heard = data.draw(st.sets(st.sampled_from(others)))
    copies = Copies(confirmed=frozenset(heard), awaited=frozenset(others) - heard)
    opens = replicas.has_heard_enough({"n1"}, heard, copies, Members())
    assert not opens or heard & knowing
    assert opens or ("n1" not in heard and 2 * (len(heard) + 1) <= size)


@pytest.mark.parametrize("lost", [False, True])
@pytest.mark.parametrize("deleted", ["nothing", "replica", "claim"])
def test_only_a_tombstone_frees_a_copy_and_it_goes_to_the_trash(deleted, lost):
    bench = running()
    copy, uid = copied(bench), claim(bench).metadata.uid
    name = replicas.copy_name(replica(bench), bench.snapshot)
    if deleted == "replica":
        bench.commit(delete(replica(bench)))
    if deleted == "claim":
        bench.commit(Delete(ObjectKey("Deployment", "default", "web")), delete(claim(bench)))
        bench.run_all()
        assert claim(bench) is None
    if lost:
        bench.away("n2")
    expected = Fate.KEEP if deleted == "nothing" else Fate.TRASH
    assert fate(name, uid, copy, bench.snapshot) is expected
    assert fate(name, uid, copy, three_nodes().snapshot) is Fate.KEEP


def test_a_copy_on_a_former_target_stays_until_the_new_one_has_a_newer_copy():
    bench = running()
    copy, uid = copied(bench, age_s=100), claim(bench).metadata.uid
    name = replicas.copy_name(replica(bench), bench.snapshot)
    bench.commit(*put_status(replica(bench), evolve(replica(bench).status, node="n1")))
    assert fate(name, uid, copy, bench.snapshot) is Fate.KEEP
    copied(bench, "n1")
    report(bench, "n1", storage=[storage(problem="it is not mounted")])
    assert fate(name, uid, copy, bench.snapshot) is Fate.KEEP
    report(bench, "n1", storage=[storage()])
    assert fate(name, uid, copy, bench.snapshot) is Fate.TRASH
    for lost in ("n1", "n2"):
        bench.away(lost)
        assert fate(name, uid, copy, bench.snapshot) is Fate.KEEP


def test_after_a_promotion_it_has_no_copy_and_waits_for_an_unfinished_replacement():
    bench = running()
    copied(bench)
    new = switch.successor(current(bench), "n3", bench.snapshot, from_copy="replica-1")
    bench.commit(*switch.switch([new], bench.snapshot, keep=True))
    for name in ("n1", "n2"):
        bench.delete(Member, name, "")
    verdict = registry.settled(replica(bench), bench.snapshot, bench.now)
    assert verdict.reason.endswith("there is no complete copy on another node yet")
    assert "--replace" not in verdict.remedy
    bench.apply(manifest("ConfigMap", "edgek-replace-n2", meta={"namespace": "kube-system"}))
    assert "--replace n2" in registry.settled(replica(bench), bench.snapshot, bench.now).remedy
