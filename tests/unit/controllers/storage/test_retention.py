"""Which entries of the trash may expire."""

import pytest
from attrs import evolve

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Delete
from edgek.controllers.runtime.writes import delete
from edgek.controllers.storage import losses
from edgek.controllers.storage.retention import KEEP_S, is_due, why_kept
from tests.support.benches.replicated_claims import current, running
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
