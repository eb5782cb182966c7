"""A person undoes a group's passed update with its data."""

import pytest
from attrs import evolve

from edgek.api.apps import ReplicaSet
from edgek.api.codec import unstructure
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.relations.revisions import RESTORE_IMAGES
from edgek.api.stored.update_record import update_of
from edgek.cluster.cache import update_marks
from edgek.controllers.access.authorizer import Rights
from edgek.controllers.access.principal import Principal
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import Forbidden
from tests.support.benches.groupkit import Project, database, group_policy, member
from tests.support.benches.rollbackkit import PROBATION_S
from tests.unit.projects.updates.grouped import OLD, on_probation, take, taken, undo, web


def passed(*more):
    bench = on_probation(*more)
    bench.work(PROBATION_S + 1)
    bench.work(3600)
    assert bench.state().phase == "Passed"
    return bench


@pytest.mark.parametrize("name", ["web", "db", "tools"])
def test_any_member_takes_all_back_once(name):
    bench = Project(*database(), member("tools"), web(1))
    bench.apply(web(2), *database(2))
    bench.work()
    bench.work(PROBATION_S + 1)
    assert undo(bench, name) == ""
    bench.work(3600)
    assert (bench.steps, bench.running()) == (["Stopping", "Reverting"], {*OLD, "tools:1"})
    (cause,) = bench.summary().causes
    assert "a person undid the update" in cause.reason
    with pytest.raises(Forbidden, match="not an update that has passed"):
        undo(bench, name)


def test_only_the_last_digest_is_undone_and_a_newer_one_is_taken():
    bench = Project(*database(), web(1), policy=group_policy(ruled=False))
    for digit in "ab":
        take(bench, "web", digit)
        bench.work(61)
    undo(bench)
    assert (taken(bench, "web"), bench.steps[2:]) == ("a", ["Reverting"])
    take(bench, "web", "c")
    bench.work(61)
    assert (taken(bench, "web"), bench.state().phase) == ("c", "Passed")


def test_nothing_is_undone_without_the_snapshot():
    bench = passed()
    (volume,) = bench.snapshot.list(PersistentVolume)
    gone = update_marks.without(volume, update_of(bench.deployment("web")).group.snapshot)
    bench.commit(*edit(volume, with_annotations(volume, gone)))
    pods = bench.live()
    assert "the claim tables has no snapshot" in undo(bench)
    assert (bench.state().phase, bench.live()) == ("Passed", pods)


def test_nothing_is_undone_without_the_earlier_revision():
    bench = passed()
    (old,) = (rs for rs in bench.sets() if not rs.spec.replicas)
    bench.delete(ReplicaSet, old.key.name)
    assert "web no longer has its revision" in undo(bench)
    assert bench.steps == ["Stopping"]


def test_nothing_is_undone_after_another_member_has_changed():
    bench = Project(*database(), web(1), policy=group_policy(ruled=False))
    take(bench, "web", "a")
    bench.work(61)
    bench.apply(*database(2))
    bench.work()
    assert "db has changed since the update" in undo(bench)
    assert bench.steps == ["Stopping"]


def test_a_stopped_project_is_undone_and_starts_with_the_old_version():
    bench = passed()
    for replicas in (0, 1):
        for name in ("web", "db"):
            bench.scale(name, replicas)
        bench.work()
        assert replicas or undo(bench) == ""
    assert (bench.steps, bench.running()) == (["Stopping", "Reverting"], OLD)


def test_an_update_is_undone_during_its_probation():
    bench = on_probation()
    assert undo(bench) == ""
    assert (bench.steps, bench.running()) == (["Stopping", "Reverting"], OLD)


def test_it_is_refused_for_a_chosen_revision():
    with pytest.raises(Forbidden, match="only undo its last update"):
        undo(passed(), change=lambda new: evolve(new, spec=evolve(new.spec, replicas=2)))


@pytest.mark.parametrize("lacking", ["db", "tables"])
def test_it_needs_the_right_to_every_member_and_claim(lacking):
    class Partial(Rights):
        def allows(self, access):
            return access.name != lacking

    bench = passed()
    with pytest.raises(Forbidden, match=f'"{lacking}"'):
        undo(bench, rights=Partial(Principal("ann"), bench.snapshot))


@pytest.mark.parametrize("has_claim", [True, False])
def test_a_plain_undo_warns_also_if_the_group_has_never_updated(has_claim):
    bench = Project(*database()[: 2 * has_claim], member("web"), policy=group_policy(ruled=False))
    old = bench.deployment("web")
    new = unstructure(with_annotations(old, {RESTORE_IMAGES: ""}))
    said = chain.undo_images(AdmissionRequest(new, unstructure(old), bench.snapshot)).warnings
    assert ("on the new version's data" in "".join(said)) == has_claim
