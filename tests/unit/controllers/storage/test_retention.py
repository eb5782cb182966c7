"""Which copies go to the trash, and which of its entries may expire."""

import pytest
from attrs import evolve

from edgek.api.kinds.persistentvolume import FROM_COPY
from edgek.api.machinery import times
from edgek.api.meta import DISMISSED, ObjectKey
from edgek.cluster.store.api import Delete
from edgek.controllers.claims import replicas
from edgek.controllers.runtime.writes import delete, edit, put_status, with_annotations
from edgek.controllers.storage import losses
from edgek.controllers.storage.retention import KEEP_S, Fate, fate, is_due, until, why_kept
from tests.support.benches.replicated_claims import copied, current, replica, running
from tests.support.objects.storagekit import claim, report, three_nodes


@pytest.mark.parametrize(
    ("age_s", "short", "due"),
    [(3599, True, False), (3600, True, True), (KEEP_S - 1, False, False), (KEEP_S, False, True)],
)
def test_an_entry_stays_a_day_or_on_a_short_disk_an_hour(age_s, short, due):
    assert is_due(KEEP_S - age_s, short=short) == due


def test_an_entry_stays_while_its_claim_may_need_it():
    bench = running()
    volume = current(bench)
    assert "no intact volume" in why_kept(volume, bench.snapshot), "its node has not looked yet"
    report(bench, "n2", volumes=[{"name": volume.key.name, "problem": "it is missing"}])
    assert "no intact volume" in why_kept(volume, bench.snapshot)
    report(bench, "n2", volumes=[{"name": volume.key.name}])
    assert why_kept(volume, bench.snapshot) == ""
    bench.commit(*losses.report(claim(bench), losses.Loss("a cause", 1, 2)))
    assert "not dismissed" in why_kept(volume, bench.snapshot)
    bench.away("n2")
    assert "no intact volume" in why_kept(volume, bench.snapshot)
    assert "not deleted" in why_kept(volume, three_nodes().snapshot)
    assert "unknown" in why_kept(None, bench.snapshot)


def test_of_a_deleted_claim_only_the_replica_of_a_lost_retained_volume_stays():
    bench = running()
    volume = current(bench)
    retained = evolve(volume, spec=evolve(volume.spec, persistent_volume_reclaim_policy="Retain"))
    bench.commit(Delete(ObjectKey("Deployment", "default", "web")), delete(claim(bench)))
    bench.run_all()
    assert why_kept(volume, bench.snapshot, replica=True) == ""
    assert why_kept(retained, bench.snapshot) == ""
    assert "retained" in why_kept(retained, bench.snapshot, replica=True)


def test_a_dismissal_frees_only_the_files_that_were_replaced_before_it():
    bench = running()
    uid, now = claim(bench).metadata.uid, int(bench.now)
    assert "edgek dismiss" in until(uid, now, bench.snapshot)
    dismissed = with_annotations(claim(bench), {DISMISSED: times.epoch_to_wire(now)})
    bench.commit(*edit(claim(bench), dismissed))
    assert until(uid, now, bench.snapshot) == ""
    assert "edgek dismiss" in until(uid, now + 1, bench.snapshot)
    assert until("of another claim", now, bench.snapshot) == "until you purge it"


def test_a_volume_that_is_still_to_be_filled_from_a_copy_is_not_intact():
    bench = running()
    volume = current(bench)
    report(bench, "n2", volumes=[{"name": volume.key.name}])
    assert why_kept(volume, bench.snapshot) == ""
    bench.commit(*edit(volume, with_annotations(volume, {FROM_COPY: "replica-1"})))
    assert "no intact volume" in why_kept(volume, bench.snapshot)


def test_a_copy_that_is_being_promoted_outlives_its_replica():
    bench = running()
    copy, uid = copied(bench), claim(bench).metadata.uid
    name = replicas.copy_name(replica(bench), bench.snapshot)
    bench.commit(delete(replica(bench)))
    assert fate(name, uid, copy, bench.snapshot) is Fate.TRASH
    bench.commit(*edit(current(bench), with_annotations(current(bench), {FROM_COPY: name})))
    assert fate(name, uid, copy, bench.snapshot) is Fate.KEEP


@pytest.mark.parametrize(
    ("target", "age_s", "expected"),
    [("n1", 200, Fate.TRASH), ("n1", 0, Fate.KEEP), ("n3", 200, Fate.KEEP)],
)
def test_a_second_copy_stays_if_it_is_newer_or_on_the_target(target, age_s, expected):
    bench = running()
    own, uid = copied(bench, "n3", age_s=age_s), claim(bench).metadata.uid
    copied(bench, "n1", age_s=100)
    bench.commit(*put_status(replica(bench), evolve(replica(bench).status, node=target)))
    name = replicas.copy_name(replica(bench), bench.snapshot)
    assert fate(name, uid, own, bench.snapshot) is expected
