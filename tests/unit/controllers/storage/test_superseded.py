"""A claim's epoch only rises, only a volume's node gives it up, and lost writes are reported."""

import pytest

from edgek.api.copies import EMPTY, KnownCopy
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import EPOCH_PREFIX, LOSS_PREFIX, PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.meta import DISMISSED
from edgek.cluster.cache import claims
from edgek.controllers.claims import known_copies
from edgek.controllers.runtime.writes import create, edit, with_annotations
from edgek.controllers.storage import losses, move, recovery, superseded, switch
from edgek.controllers.storage.losses import Gap
from edgek.status.behaviours import registry
from edgek.storage.obstacles import why_stopped
from tests.support.benches.switching import commit, current, dispose, places, running, switch_to
from tests.support.objects.storagekit import (
    claim,
    claim_yaml,
    report,
    state,
    submit,
    volume,
    volumes,
)


@pytest.fixture
def bench():
    made = running()
    commit(made, edit(current(made), with_annotations(current(made), {pv.CREATED: "true"})))
    return made


def promote(bench, node="n3", *, age_s=42):
    """Return the volume that was replaced."""
    old, gap = current(bench), Gap("its replica was promoted", bench.now - age_s, bench.now)
    new = switch.successor(old, node, bench.snapshot)
    commit(bench, switch.switch([new], bench.snapshot, keep=True, gap=gap))
    return volume(bench, old.key.name)


def force_away(bench, name):
    bench.delete(PersistentVolume, name, "")
    bench.edit(PersistentVolume, name, lambda doc: doc["metadata"].pop("finalizers"), "")
    bench.advance(5)


def dismiss(bench):
    doc = bench.doc(PersistentVolumeClaim, "data")
    doc["metadata"]["annotations"][DISMISSED] = str(bench.now)
    submit(bench, doc, apply=False)


def test_a_claim_whose_newest_volume_is_missing_is_lost_until_a_person_chooses(bench):
    (pod,) = bench.live()
    switch_to(bench, "n3", keep=True)
    force_away(bench, current(bench).key.name)
    (old,) = volumes(bench)
    assert (claim(bench).status.phase, current(bench)) == ("Lost", None)
    assert f"released volume {old.key.name} on node n2" in state(bench, claim(bench))
    assert "edgek volume recover default/data" in state(bench, claim(bench))
    assert "does not exist" in why_stopped(pod, bench.snapshot, "n2")
    commit(bench, switch.reinstate(old, bench.snapshot, Gap("chosen", bench.now - 9, bench.now)))
    assert (current(bench).key, current(bench).epoch(), places(bench)) == (old.key, 3, ["n2"])
    assert "of which no copy is known" in state(bench, claim(bench))


def test_an_undone_move_outranks_a_target_that_confirmed_it_unheard(bench):
    source = current(bench)
    switch_to(bench, "n3", from_copy="move")
    target = current(bench)
    confirmation = move.confirm(target)
    assert f"released volume {source.key.name}" in known_copies.advice(claim(bench), bench.snapshot)
    bench.delete(PersistentVolume, target.key.name, "")
    bench.commit(*superseded.dispose(volume(bench, source.key.name), bench.snapshot, bench.now))
    commit(bench, confirmation)
    assert [(v.key, v.epoch()) for v in volumes(bench)] == [(source.key, 3)]
    assert f"deleted volume {target.key.name}, in the trash of node n3" in state(
        bench, claim(bench)
    )


def test_a_source_that_has_heard_the_confirmation_is_kept_if_the_target_is_deleted(bench):
    switch_to(bench, "n3", from_copy="move")
    bench.delete(PersistentVolume, current(bench).key.name, "")
    commit(bench, move.confirm(current(bench)))
    assert (current(bench).node(), len(volumes(bench))) == ("n3", 2)
    assert not any(pv.DISCARD in each.metadata.annotations for each in volumes(bench))


def test_no_other_node_discards_a_volume(bench):
    new = switch.successor(current(bench), "n3", bench.snapshot)
    bench.commit(*switch.switch([new], bench.snapshot, keep=False))
    bench.advance(60)
    assert [each.node() for each in volumes(bench)] == ["n2", "n3"]


def test_the_epoch_is_recorded_also_for_a_switch_that_an_older_release_made(bench):
    switch_to(bench, "n3")
    bench.commit(*edit(claim(bench), with_annotations(claim(bench), {f"{EPOCH_PREFIX}2": None})))
    assert claim(bench).recorded_epoch() == 0
    bench.advance(5)
    assert claim(bench).recorded_epoch() == 2
    switch_to(bench, "n2")
    assert [n for n in claim(bench).metadata.annotations if EPOCH_PREFIX in n] == [
        f"{EPOCH_PREFIX}3"
    ]


def test_a_promotion_during_an_unconfirmed_move_keeps_both_of_its_ends(bench):
    switch_to(bench, "n3", from_copy="move")
    target = promote(bench, "n1")
    assert sorted(each.node() for each in volumes(bench)) == ["n1", "n2", "n3"]
    assert target.metadata.annotations[pv.FROM_COPY] == "move"
    assert {loss.node for loss in losses.of(claim(bench))} == {"n2", "n3"}


def test_a_loss_is_unsettled_until_it_is_dismissed(bench):
    span = f"from {times.epoch_to_wire(bench.now - 42)} to {times.epoch_to_wire(bench.now)}"
    old = promote(bench)
    told = state(bench, claim(bench))
    assert told.startswith("Unsettled")
    assert f"{span}, which are only in pv/{old.key.name} on node n2" in told
    report(bench, "n2", volumes=[{"name": old.key.name, "problem": "it is missing"}])
    assert "and that is unusable" in state(bench, claim(bench))
    assert "`edgek dismiss pvc/data -n default`" in told
    dismiss(bench)
    assert state(bench, claim(bench)).startswith("Settled")
    assert claim(bench).recorded_epoch() == 2


def test_a_final_copy_loses_nothing(bench):
    promote(bench, age_s=0)
    assert state(bench, claim(bench)).startswith("Settled")


@pytest.mark.parametrize("apply", [True, False])
def test_no_user_changes_the_epoch_or_the_losses(bench, apply):
    promote(bench)
    before = claim(bench)
    forged = {f"{EPOCH_PREFIX}9": before.metadata.uid, f"{LOSS_PREFIX}x": "{}"}
    submit(bench, claim_yaml(meta={"annotations": forged}), apply=apply)
    assert (claim(bench).recorded_epoch(), losses.of(claim(bench))) == (2, losses.of(before))
    assert not forged.keys() & claim(bench).metadata.annotations.keys()


@pytest.mark.parametrize(
    "text", ["", "[]", "{}", '{"cause":1,"since":1e99,"until":"x","node":1,"copy":1}']
)
def test_annotations_from_a_copied_manifest_do_no_harm(bench, text):
    marks = {f"{EPOCH_PREFIX}9": "another uid", f"{LOSS_PREFIX}x": text}
    commit(bench, edit(claim(bench), with_annotations(claim(bench), marks)))
    assert state(bench, claim(bench)).startswith("Settled")


@pytest.mark.parametrize(("later_s", "expected"), [(-10, "Settled"), (300, "Unsettled")])
def test_writes_after_a_dismissed_promotion_are_reported_once(bench, later_s, expected):
    written_at, old = bench.now + later_s, promote(bench)
    dismiss(bench)
    commit(bench, superseded.account(old, written_at, bench.snapshot))
    assert state(bench, claim(bench)).startswith(expected)
    assert not superseded.is_unexamined(volume(bench, old.key.name), bench.snapshot)


@pytest.mark.parametrize(("later_s", "count"), [(-10, 1), (300, 2)])
def test_writes_to_a_volume_that_was_deleted_meanwhile_are_reported(bench, later_s, count):
    written_at, recorded = bench.now + later_s, current(bench)
    promote(bench)
    bench.delete(PersistentVolume, recorded.key.name, "")
    bench.advance(5)
    assert superseded.was_deleted_unexamined(recorded, bench.snapshot)
    for _ in range(2):
        commit(bench, superseded.account_deleted(recorded, written_at, bench.snapshot))
    assert len(losses.of(claim(bench))) == count


@pytest.mark.parametrize("later_s", [-1, 30])
def test_a_dismissed_loss_is_not_reported_again_by_a_node_that_missed_it(bench, later_s):
    recorded = current(bench)  # The node's disk has the volume as it was before the promotion.
    bench.advance(600)
    promoted_at = int(bench.now)
    promote(bench)
    dismiss(bench)
    force_away(bench, recorded.key.name)
    if writes := superseded.account_deleted(recorded, promoted_at + later_s, bench.snapshot):
        commit(bench, writes)
    spans = [(loss.since, loss.until) for loss in losses.of(claim(bench))]
    assert spans == ([(promoted_at, promoted_at + later_s)] if later_s > 0 else [])


def test_a_volume_that_the_switch_did_not_know_reports_all_its_writes(bench):
    rival = switch.successor(current(bench), "n1", bench.snapshot)
    switch_to(bench, "n3")
    switch_to(bench, "n2")
    commit(bench, [create(rival)])
    commit(bench, superseded.account(volume(bench, rival.key.name), bench.now, bench.snapshot))
    assert [loss.copy for loss in losses.of(claim(bench))] == [rival.key.name]


def test_a_volume_that_the_switch_did_not_know_reports_what_it_inherited(bench):
    bench.advance(100)
    parted_at, rival = int(bench.now), switch.successor(current(bench), "n1", bench.snapshot)
    promote(bench)
    promote(bench, "n2")
    dismiss(bench)
    bench.advance(100)
    commit(bench, [create(rival)])
    commit(bench, superseded.account(volume(bench, rival.key.name), parted_at + 50, bench.snapshot))
    (loss,) = losses.of(claim(bench))
    assert (loss.since, loss.until, loss.copy) == (parted_at, parted_at + 50, rival.key.name)


def test_choosing_one_of_two_volumes_keeps_the_other(bench):
    first, rival = (switch.successor(current(bench), n, bench.snapshot) for n in ("n1", "n3"))
    commit(bench, (*switch.switch([first], bench.snapshot, keep=False), create(rival)))
    gap = Gap("chosen", bench.now - 9, bench.now)
    commit(bench, switch.reinstate(volume(bench, rival.key.name), bench.snapshot, gap))
    dispose(bench)
    assert (len(volumes(bench)), places(bench)) == (3, ["n3"])
    assert claims.epoch_of(claim(bench), bench.snapshot) == 3


def test_the_best_copy_is_usable_and_then_of_the_highest_epoch_and_then_the_newest(bench):
    promote(bench)
    bench.away("n3")
    on_disk = [
        KnownCopy(kind="snapshot", name=name, node="n1", time=time, epoch=epoch)
        for name, epoch, time in (("a", 1, 5.0), ("b", 2, 6.0), ("c", 2, 7.0))
    ]
    found = known_copies.of(claim(bench), bench.snapshot, on_disk)
    assert [c.name if c.kind == "snapshot" else c.kind for c in found] == [
        "c", "b", "released", "a", "bound",
    ]  # fmt: skip


def test_a_claim_with_a_loss_and_a_problem_advises_recovery_once(bench):
    promote(bench)
    bench.away("n3")
    told = state(bench, claim(bench))
    assert (told.count("edgek volume recover"), told.count("edgek dismiss")) == (1, 1)


@pytest.mark.parametrize("deleted", [False, True])
def test_a_volume_that_was_written_late_lacks_the_writes_of_every_successor(bench, deleted):
    replaced_at, first = int(bench.now), promote(bench)
    bench.advance(100)
    second = promote(bench, "n1")
    if deleted:
        bench.delete(PersistentVolume, second.key.name, "")
    bench.advance(100)
    copy = KnownCopy(kind="released", name=first.key.name, node="n2", time=bench.now - 9, epoch=1)
    assert recovery.lost_since(claim(bench), copy, bench.snapshot, bench.now) == replaced_at


def test_an_empty_volume_also_lacks_what_the_claim_was_created_with(bench):
    copy = KnownCopy(kind=EMPTY, name="", node="n1", time=None, epoch=0)
    assert recovery.gap(claim(bench), copy, bench.snapshot, bench.now + 60).since == 1


@pytest.mark.parametrize("kind", [EMPTY, "replica"])
def test_a_loss_has_no_beginning_if_a_fast_clock_has_dated_the_claim(bench, kind):
    time, epoch = (None, 0) if kind == EMPTY else (bench.now, 1)
    copy = KnownCopy(kind=kind, name=kind, node="n1", time=time, epoch=epoch)
    corrected = claim(bench).metadata.creation_timestamp.timestamp() - 3000
    assert recovery.gap(claim(bench), copy, bench.snapshot, corrected).since == 1


def test_a_volume_from_the_future_may_have_any_of_the_claims_writes(bench):
    bench.advance(3600)
    first, created = promote(bench), claim(bench).metadata.creation_timestamp.timestamp()
    copy = KnownCopy(kind="released", name=first.key.name, node="n2", time=None, epoch=1)
    assert recovery.lost_since(claim(bench), copy, bench.snapshot, bench.now - 3000) == created


@pytest.mark.parametrize("time", [None, 0.0])
def test_a_trash_entry_of_unknown_age_may_lack_all_writes(bench, time):
    bench.advance(3600)
    promote(bench)
    copy = KnownCopy(kind="trash", name="entry", node="n1", time=time, epoch=0)
    assert recovery.gap(claim(bench), copy, bench.snapshot, bench.now).since == losses.BEGINNING


def test_another_clusters_backup_lacks_all_writes(bench):
    bench.advance(100)
    copy = KnownCopy(kind="backup", name="a/1", node="n1", time=bench.now, epoch=0, foreign=True)
    gap = recovery.gap(claim(bench), copy, bench.snapshot, bench.now)
    assert gap.cause == "it was recovered from the copy backup-1 of another cluster on host n1"
    assert gap.since == 1


def test_after_recoveries_on_both_sides_a_volume_lacks_what_its_own_left_out(bench):
    bench.advance(1000)
    now, old, snapshot = int(bench.now), current(bench), bench.snapshot
    sides = [
        switch.switch(
            [switch.successor(old, node, snapshot)], snapshot, keep=True,
            gap=Gap("it was recovered", now - age_s, now),
        )
        for node, age_s in (("n1", 10), ("n3", 900))
    ]  # fmt: skip
    bench.commit(*sides[0])
    bench.commit(sides[1][0])  # The other side's volume and loss arrive.
    bench.settle()
    loss = losses.Loss("it was recovered", now - 900, now, "n2", old.key.name)
    bench.commit(*losses.report(claim(bench), loss))
    bench.advance(100)
    found = known_copies.of(claim(bench), bench.snapshot)
    assert sorted(c.node for c in found if c.kind == "bound") == ["n1", "n3"]
    (stale,) = (copy for copy in found if copy.node == "n3")
    assert recovery.lost_since(claim(bench), stale, bench.snapshot, bench.now) == now - 900


def lost_since_going_back_to(bench, name):
    (copy,) = (c for c in known_copies.of(claim(bench), bench.snapshot) if c.name == name)
    assert copy.kind == "released"
    return recovery.lost_since(claim(bench), copy, bench.snapshot, bench.now)


def test_a_reinstated_volume_still_lacks_the_writes_whose_loss_was_dismissed(bench):
    bench.advance(100)
    parted_at, first = int(bench.now), promote(bench)
    bench.advance(100)
    gap = Gap("chosen", parted_at, bench.now)
    commit(bench, switch.reinstate(volume(bench, first.key.name), bench.snapshot, gap))
    bench.advance(100)
    promote(bench, "n1")  # Its replica may be from either volume.
    dismiss(bench)
    assert lost_since_going_back_to(bench, first.key.name) <= parted_at


def test_a_volume_that_no_switch_knew_lacks_what_its_own_recovery_left_out(bench):
    bench.advance(1000)
    gap = Gap("it was recovered", bench.now - 900, bench.now)
    rival = switch.successor(current(bench), "n1", bench.snapshot)
    creation, *_ = switch.switch([rival], bench.snapshot, keep=True, gap=gap)
    promote(bench)
    promote(bench, "n2")
    commit(bench, [creation])
    dismiss(bench)
    assert lost_since_going_back_to(bench, rival.key.name) <= gap.since


def test_the_advice_does_not_call_a_released_volume_the_newest_copy(bench):
    old = promote(bench)
    bench.away("n3")
    told = state(bench, claim(bench))
    assert f"released volume {old.key.name}" in told
    assert "a snapshot or the trash may have newer data" in told


def test_a_disk_problem_is_not_as_old_as_its_claim(bench):
    bench.advance(1000)
    report(bench, "n2", volumes=[{"name": current(bench).key.name, "problem": "it is missing"}])
    verdict = registry.settled(claim(bench), bench.snapshot, bench.now)
    assert (verdict.state, verdict.since_s) == ("Unsettled", 0)
    found = {"name": current(bench).key.name, "problem": "it is missing"}
    since = times.epoch_to_wire(int(bench.now) - 60)
    report(bench, "n2", volumes=[{**found, "problemSince": since}])
    assert int(registry.settled(claim(bench), bench.snapshot, bench.now).since_s) == 60


@pytest.mark.parametrize("released", [False, True])
def test_the_older_of_two_volumes_lacks_all_that_was_written_since_it_was_made(bench, released):
    bench.advance(100)
    parted_at, rival = int(bench.now), switch.successor(current(bench), "n1", bench.snapshot)
    promote(bench)
    dismiss(bench)
    older = current(bench)
    bench.advance(100)
    commit(bench, [create(rival)])
    bench.advance(100)
    if released:
        gap = Gap("chosen", bench.now - 9, bench.now)
        commit(bench, switch.reinstate(volume(bench, rival.key.name), bench.snapshot, gap))
    (copy,) = (c for c in known_copies.of(claim(bench), bench.snapshot) if c.name == older.key.name)
    assert copy.kind == ("released" if released else "bound")
    assert recovery.lost_since(claim(bench), copy, bench.snapshot, bench.now) == parted_at
