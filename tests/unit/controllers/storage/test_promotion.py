"""Promotions from a dead disk, after a shutdown, on a minority, and of lost and doubled claims."""

from itertools import combinations

import pytest

from edgek.api.cluster import Member
from edgek.api.kinds import persistentvolume as pv
from edgek.api.machinery import times
from edgek.api.meta import ObjectMeta
from edgek.cluster.cache import claims
from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.cluster.replication.copies import Copies
from edgek.cluster.store.api import Delete
from edgek.controllers.claims import known_copies, replicas
from edgek.controllers.runtime.writes import create, edit, with_annotations, with_finalizer
from edgek.controllers.storage import losses, promotion, recovery, stops, switch
from edgek.controllers.storage.stops import Stop
from edgek.errors import Conflict
from tests.support.benches.replicated_claims import (
    LEASE_S,
    ask_to_stop,
    copied,
    current,
    promote,
    replica,
    running,
)
from tests.support.objects.storagekit import claim, manifest, report, state, storage, volumes

AUTOMATIC = {"autoPromote": {"maxAge": "10m"}}
LOST_AFTER = manifest(
    "WorkloadPolicy", "patient", "edgek.dev/v1",
    spec={"targets": {"selector": {}}, "lostAfter": "20s"},
)  # fmt: skip


def due(bench, copy, lease_s=LEASE_S):
    return promotion.automatic_in_s(replica(bench), copy, bench.snapshot, bench.now, lease_s)


def risk(bench, copy):
    return promotion.plan(replica(bench), copy, bench.snapshot, bench.now, None)[0]


def shut_down(bench, copy):
    final = {replicas.copy_name(replica(bench), bench.snapshot): int(times.to_epoch(copy.time))}
    bench.commit(*stops.tell(current(bench), Stop(final=final)))
    bench.away("n2", since=bench.now - 60)


def test_a_dead_disk_is_promoted_from_once_its_node_has_stopped_the_pods():
    bench = running(**AUTOMATIC)
    copy, old = copied(bench), current(bench)
    report(bench, "n2", storage=[storage()], volumes=[{"name": old.key.name, "problem": "gone"}])
    assert "has not stopped its pods" in risk(bench, copy)
    assert due(bench, copy, None) == "node n2 has not given up the volume"
    bench.commit(*stops.tell(current(bench), Stop(problem="gone")))
    assert "edgek volume recover default/data" in state(bench, replica(bench))
    assert due(bench, copy, None) == 0
    now = bench.now
    assert promote(bench, copy) == ""
    (loss,) = losses.of(claim(bench))
    assert (loss.since, loss.copy) == (times.to_epoch(copy.time), old.key.name)
    assert loss.until == pytest.approx(now, abs=1)
    assert not any(pv.STOPPED in volume.metadata.annotations for volume in volumes(bench))


def test_a_promotion_fails_if_the_stop_ends_before_its_commit():
    bench = running()
    copy = copied(bench)
    bench.commit(*stops.tell(current(bench), Stop(problem="gone")))
    _, writes = promotion.plan(replica(bench), copy, bench.snapshot, bench.now, None)
    bench.commit(*stops.tell(current(bench), None))
    with pytest.raises(Conflict):
        bench.commit(*writes)


def test_pods_on_a_disk_that_may_come_up_are_stopped_only_for_a_promotion():
    def left_s(bench, is_gone=False):
        arguments = claim(bench), current(bench), bench.snapshot
        return stops.give_up_in_s(*arguments, is_gone=is_gone, for_s=5)

    manual, automatic = running(), running(**AUTOMATIC)
    copied(manual), copied(automatic)
    assert (left_s(manual), left_s(manual, is_gone=True)) == (None, 0)
    manual.commit(*ask_to_stop(current(manual)))
    assert (left_s(manual), left_s(automatic)) == (0, 85)
    automatic.apply(LOST_AFTER)
    assert left_s(automatic) == 15


def test_a_final_copy_needs_no_force_and_reports_nothing():
    bench = running()
    copy = copied(bench)
    shut_down(bench, copy)
    assert promote(bench, copy) == ""
    assert (current(bench).node(), losses.of(claim(bench))) == ("n3", [])


@pytest.mark.parametrize("doubt", ["an earlier pass", "the stop ended", "a minority", "copied"])
def test_a_copy_is_not_final_if_its_source_may_have_written_since(doubt):
    bench = running()
    copy = copied(bench)
    shut_down(bench, copy)
    if doubt == "an earlier pass":
        copy = copied(bench, age_s=11)
    elif doubt == "the stop ended":
        bench.commit(*stops.tell(current(bench), None))
    elif doubt == "a minority":
        bench.away("n1", "n2")
    else:
        text = current(bench).metadata.annotations[pv.STOPPED].replace("pvc-", "pvc-earlier-")
        bench.commit(*edit(current(bench), with_annotations(current(bench), {pv.STOPPED: text})))
    assert "may still be running" in promote(bench, copy)
    assert len(losses.of(claim(bench))) == 1


def test_an_announced_shutdown_gets_minutes_and_a_final_copy_does_not_age():
    bench = running(fenced=True, **AUTOMATIC)
    copy = copied(bench, age_s=3600)
    shut_down(bench, copy)
    assert due(bench, copy) == 240
    bench.apply(LOST_AFTER)
    assert due(bench, copy) == 0


def test_a_claim_without_a_volume_is_promoted_from_the_copys_record():
    bench = running()
    copy, old = copied(bench), current(bench)
    bench.commit(*edit(old, with_finalizer(old, pv.PROTECTION, present=False)), Delete(old.key))
    assert claims.volumes_of(claim(bench), bench.snapshot) == ()
    with pytest.raises(Conflict, match="no record"):
        risk(bench, copy)
    found, writes = promotion.plan(replica(bench), copy, bench.snapshot, bench.now, None, old)
    bench.commit(*writes)
    assert (found, current(bench).node(), current(bench).epoch()) == ("", "n3", 2)
    assert [loss.copy for loss in losses.of(claim(bench))] == [""]


def test_a_doubled_claim_is_promoted_with_force_and_keeps_both_volumes():
    bench = running(**AUTOMATIC)
    copy = copied(bench)
    twin = switch.successor(current(bench), "n1", bench.snapshot)
    bench.commit(create(with_annotations(twin, {pv.EPOCH: "1"})))
    assert due(bench, copy) == "its claim has no single volume"
    assert promote(bench, copy).count("may be newer") == 2
    assert sorted(loss.node for loss in losses.of(claim(bench))) == ["n1", "n2"]
    assert (current(bench).node(), len(volumes(bench))) == ("n3", 3)


@pytest.mark.parametrize("size", range(2, 7))
def test_a_promotion_is_called_safe_exactly_if_no_boot_can_miss_it(size):
    """n1 promotes while only the members that acknowledge it are up, and n0 boots later."""
    names = [f"n{i}" for i in range(size)]

    class Members:
        presence = NodeLiveness()

        def list(self, _):
            return [Member(metadata=ObjectMeta(name=name)) for name in names]

        def get(self, cls, _, name):
            return cls(metadata=ObjectMeta(name=name))

    for told in (set(c) for n in range(size - 1) for c in combinations(names[2:], n)):
        rest = set(names[2:]) - told
        promoting, booting = Members(), Members()
        promoting.presence = NodeLiveness(away=dict.fromkeys({"n0", *rest}))
        booting.presence = NodeLiveness(away=dict.fromkeys({"n1", *told}))
        unsafe = promotion.why_unsafe({"n0"}, "n1", Copies(frozenset(told)), promoting)
        boots = replicas.has_heard_enough({"n1"}, rest, Copies(frozenset(rest)), booting)
        assert bool(unsafe) == boots


def test_a_copy_from_the_future_may_lack_any_write():
    bench = running()
    bench.advance(600)
    copy, created = copied(bench, age_s=-3600), claim(bench).metadata.creation_timestamp
    (known,) = (c for c in known_copies.of(claim(bench), bench.snapshot) if c.kind == "replica")
    since = recovery.lost_since(claim(bench), known, bench.snapshot, bench.now)
    bench.away("n2")
    promote(bench, copy)
    (loss,) = losses.of(claim(bench))
    assert since == loss.since == times.to_epoch(created)
