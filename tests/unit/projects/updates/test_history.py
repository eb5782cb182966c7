"""What a Compose project's data remembers of its versions, with the real controllers."""

import json
from base64 import b64decode

import pytest

from edgek.api.codec import unstructure
from edgek.api.core import Secret
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.meta import ObjectKey
from edgek.api.stored import digests
from edgek.api.stored.project_record import ADOPTION
from edgek.api.stored.restarts import CONFIG_HASH
from edgek.api.stored.update_record import ROLLED_BACK, merged, update_of
from edgek.cluster.store.api import Apply, Create
from edgek.controllers.runtime.writes import edit
from edgek.projects.updates import history
from edgek.projects.updates.leaders import group_pods
from edgek.projects.updates.records import saved_config, versions
from edgek.projects.updates.triggers import on_apply
from tests.support.benches.controllerkit import NODE
from tests.support.benches.groupkit import database, group_policy
from tests.support.objects.storagekit import manifest
from tests.support.paths import FIXTURES
from tests.unit.projects.updates.versions import (
    CONFIG,
    LABELS,
    MOVED,
    NEW,
    OLD,
    VersionedProject,
    as_writes,
    service,
)


def undone(**how):
    site = VersionedProject(**how)
    site.up(service("web", 2, "b"))
    site.fail()
    return site


def test_the_apply_that_begins_the_history_updates_an_edited_tag_and_can_undo_it():
    site = VersionedProject()
    site.up(service("web", 2, "b"))
    assert (site.state().phase, site.running(), site.value()) == ("Probation", NEW, "b")
    assert history.is_edited_file(site.deployment("web"), site.snapshot)
    site.fail()
    assert (site.running(), site.value()) == (OLD, "a")


def test_a_source_begins_no_history_for_a_project_that_runs():
    site = VersionedProject()
    assert on_apply.writes(as_writes(service("web")), site.snapshot, CONFIG, by_hand=False) == []


def test_the_history_restarts_nothing_and_then_writes_nothing():
    site = VersionedProject()
    site.up(service("web"))
    assert (site.started, site.summary().causes) == ([], ())
    site.log.clear()
    site.boot()
    site.advance(3600)
    assert site.log == []


def test_an_edit_that_changes_no_image_is_no_update():
    site = VersionedProject()
    site.up(service("web", 1, "b"))
    assert (site.started, site.value(), site.state()) == (["web:1"], "b", None)
    assert site.verdict(site.deployment("web")).state == "Settled"


@pytest.mark.parametrize("ruled", [False, True])
def test_an_undone_tag_stays_undone_until_a_retry(ruled):
    site = undone(ruled=ruled)
    site.up(service("db", 1, "c"))
    site.work(200)
    assert (site.running(), site.value(), site.value("db")) == (OLD, "a", "c")
    site.down()
    site.up(service("db", 1, "c"), service("web", 2, "b"))
    assert (site.running(), site.value()) == (OLD, "a")
    site.up(service("web", 2, "d"))
    assert (site.started, site.value()) == (["web:1"], "d")
    assert "names web:2, which was undone, so web:1 runs" in site.warnings
    site.restart()
    site.work(200)
    site.down()
    site.up(service("db", 1, "c"), service("web", 2, "d"))
    assert set(site.started) == OLD
    assert digests.names_in(site.deployment("web").template()) == {"web:2"}
    (cause,) = site.summary().causes
    assert "its file names web:2, which was undone" in cause.reason
    site.retry()
    assert (site.state().phase, site.running()) == ("Probation", NEW)
    site.fail()
    assert site.running() == OLD
    site.retry()
    assert site.running() == NEW


def test_an_edit_beside_an_undone_tag_ends_the_wait_once_it_runs():
    site = undone()
    site.apply(service("web", 2, "d"))
    site.settle()
    assert not site.verdict(site.deployment("web")).is_rolled_back
    site.work()
    verdict = site.verdict(site.deployment("web"))
    assert verdict.is_rolled_back
    assert "so it runs web:1 with the file's other settings" in verdict.reason


@pytest.mark.parametrize("is_down", [False, True])
def test_an_apply_says_that_its_settings_stay_undone(is_down):
    site = VersionedProject(ruled=True)
    site.up(service("web", 1, "b"))
    site.fail()
    same = Apply(site.deployment("web").key, unstructure(site.deployment("web")))
    if is_down:
        site.down()
    (warning,) = on_apply.warnings([same], site.snapshot)
    assert "the earlier image and settings keep running" in warning

    same.doc["spec"]["template"]["metadata"]["annotations"][CONFIG_HASH] = "c"
    assert list(on_apply.warnings([same], site.snapshot)) == []


def test_a_third_version_runs_and_leaves_the_second_undone():
    site = undone()
    site.up(service("web", 3))
    site.work(200)
    assert (site.running(), site.summary().causes) == ({"web:3", "db:1"}, ())
    site.up(service("web", 2))
    assert site.started == []


@pytest.mark.parametrize("value", ["a", "c"])
def test_the_old_tag_settles_it_without_a_restart(value):
    site = undone()
    site.up(service("web", 2, value))
    site.up(service("web", 1, value))
    assert (site.started, site.warnings, site.summary().causes) == ([], "", ())


def test_an_undone_digest_stays_undone_until_a_retry():
    site = VersionedProject()
    site.up(service("web"))
    first = site.digest()
    old = site.deployment("web")
    site.commit(*edit(old, digests.taken(old, {"web:1": MOVED}, NODE)))
    site.work()
    site.fail()
    for value in "abb":
        site.down()
        site.up(service("db"), service("web", 1, value))
        assert (site.digest(), site.value()) == (first, value)
    site.retry()
    assert (site.state().phase, site.digest()) == ("Probation", MOVED)


def test_a_tag_that_is_edited_while_the_project_is_down_is_an_update():
    site = VersionedProject()
    site.up(service("web"))
    site.down()
    site.up(service("db"), service("web", 2, "b", needs="db=healthy"))
    assert (site.state().phase, site.started) == ("Probation", ["db:1", "web:2"])
    site.fail()
    assert (site.running(), site.value()) == (OLD, "a")


@pytest.mark.parametrize("ruled", [False, True])
@pytest.mark.parametrize("number", [1, 2])
def test_a_stopped_project_starts_only_the_version_in_its_file(number, ruled):
    site = VersionedProject(service("db"), service("web", needs="db=healthy"), ruled=ruled)
    site.up(service("db"))
    for name in ("web", "db"):
        site.scale(name, 0)
    site.work()
    texts = (service("db"), service("web", number, needs="db=healthy"))
    site.up(*(text.replace("\nspec:\n", "\nspec:\n  replicas: 1\n") for text in texts))
    assert site.started == ["db:1", f"web:{number}"]


def test_a_probation_outlasts_down_and_up():
    site = VersionedProject()
    site.up(service("web", 2, "b"))
    point = update_of(site.deployment("web")).group.snapshot
    for _ in range(2):
        site.down()
        site.advance(3600)
        site.up(service("db"), service("web", 2, "b"))
        assert (site.state().phase, set(site.started)) == ("Probation", NEW)
    assert update_of(site.deployment("web")).group.snapshot == point
    site.fail()
    assert (site.running(), site.value()) == (OLD, "a")


def test_edits_pass_an_update_that_waits_but_not_the_one_that_came_with_it():
    place = {"volume": {"hostPath": {"path": "/srv/state"}}}
    site = VersionedProject(service("db"), service("web", **place), ruled=True)
    site.up(service("web", 2, "b", **place))
    assert (site.state().phase, site.started, site.value()) == ("Waiting", [], "a")
    site.up(service("db", 1, "c"))
    assert (site.started, site.value("db")) == (["db:1"], "c")
    site.up(service("web", 2, "d", **place))
    assert (site.state().phase, site.started, site.value()) == ("Waiting", ["web:1"], "d")
    site.apply(group_policy(unprotected=["/srv/state"]))
    site.work()
    assert site.running() == NEW


def test_values_are_saved_although_the_service_is_deleted_at_once():
    site = VersionedProject()
    site.up(service("web"))
    site.apply(service("web", 1, "b"))
    site.settle()
    site.down()
    site.up(service("db"), service("web", 2, "c"))
    site.fail()
    assert site.value() == "b"


def test_a_secret_that_is_edited_by_hand_reaches_the_next_pod():
    site = VersionedProject()
    site.up(service("web"))
    site.apply(manifest("Secret", "web", meta={"labels": LABELS}, stringData={"a": "mine"}))
    assert site.value() == "mine"


def test_a_point_has_the_values_that_run_although_their_secret_was_deleted():
    site = VersionedProject()
    site.up(service("web"))
    site.delete(Secret, "web")
    site.work(200)
    site.commit(*versions.capture("default", "monday", site.snapshot).writes)
    (saved,) = saved_config.of_point(site.deployment("web").key, "monday", site.snapshot).values()
    assert b64decode(saved.data["a"]) == b"a"


def test_a_project_whose_data_is_deleted_starts_afresh():
    volume = {"persistentVolumeClaim": {"claimName": "tables"}}
    site = VersionedProject(database()[0], service("db", volume=volume), service("web"))
    site.up(service("web"))
    site.down()
    site.delete(PersistentVolumeClaim, "tables")
    site.work()
    assert not site.snapshot.owned(Secret, history.of("default", site.snapshot).metadata.uid)
    site.up(database()[0], service("db", 2, volume=volume), service("web", 2))
    assert (sorted(site.started), site.state()) == (["db:2", "web:2"], None)


def test_the_first_format_of_a_history_keeps_its_image_undone():
    site = VersionedProject(service("db"))
    doc = json.loads((FIXTURES / "history/v1.json").read_text())
    site.commit(Create(ObjectKey(doc["kind"], "default", doc["metadata"]["name"]), doc))
    site.up(service("web", 2, "c"))
    assert site.started == ["web:1"]


@pytest.mark.parametrize(("number", "is_held"), [(1, False), (2, True)])
def test_a_late_pod_of_a_former_image_is_held_even_after_an_edit(number, is_held):
    site = VersionedProject()
    late = unstructure(site.pod_of("web"))
    site.up(service("web", number))
    site.advance(120)
    site.up(service("web", number, "b"))
    assert update_of(site.deployment("web")).group is None
    owners = late["metadata"]["ownerReferences"]
    late["metadata"] = {"name": "late", "namespace": "default", "ownerReferences": owners}
    key = ObjectKey("Pod", "default", "late")
    site.commit(Create(key, late))
    hold = group_pods.why_held(site.snapshot.find(key), site.deployment("web"), site.snapshot)
    assert bool(hold.why) == is_held


@pytest.mark.parametrize("is_adopted", [False, True])
def test_only_the_images_that_docker_ran_start_on_a_filled_claim_without_a_point(is_adopted):
    site = VersionedProject()
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}}
    site.apply(json.dumps({**claim, "spec": spec}))
    metadata = {"name": "default", "annotations": {ADOPTION: "1"} if is_adopted else {}}
    namespace = Apply(ObjectKey("Namespace", "", "default"), {"metadata": metadata})
    applied = [namespace, *as_writes(service("web"))]
    site.commit(*on_apply.writes(applied, site.snapshot, CONFIG, by_hand=True))
    assert bool(history.started(history.of("default", site.snapshot))) == is_adopted


def without_empty_additions(text):
    """Return a record as 2026.12.6 wrote it, which left out its later fields if they were empty."""
    doc = json.loads(text)
    for part, name in ((doc, "stand_ins"), (doc.get("group", {}), "withdrawn")):
        if name in part:
            assert not part.pop(name)
    return json.dumps(doc, separators=(",", ":"))


def test_a_record_in_the_text_of_a_release_is_written_again_only_when_it_changes():
    site = VersionedProject()
    site.up(service("web", 2, "b"))

    def records():
        return history.of("default", site.snapshot).spec.workloads[-1].records

    def as_released(doc):
        entry = doc["spec"]["workloads"][-1]
        entry["records"] = {k: without_empty_additions(v) for k, v in entry["records"].items()}

    todays = records()
    site.edit(ProjectHistory, "history", as_released)
    released = records()
    assert [released[key] != text for key, text in todays.items()] == [True, True]
    site.log.clear()
    site.boot()
    site.work()
    assert (site.log, records()) == ([], released)
    site.fail()
    assert merged(records()).state == ROLLED_BACK
