"""The loop of BackupSchedules on one node, with the real store and a repository in memory."""

import json

import pytest
import trio

from edgek.api.kinds.persistentvolumeclaim import INBOX
from edgek.api.manifest import load
from edgek.api.meta import ObjectKey
from edgek.api.saved_path import check_tags
from edgek.api.stored.home import HOME
from edgek.cli.backup.listing import _gaps, _row
from edgek.cluster.store.api import Apply, Replace
from edgek.controllers.settled import SETTLED, Verdict
from edgek.controllers.storage import losses, places
from edgek.errors import Invalid
from edgek.status.behaviours.registry import explain
from edgek.status.explain.volumes import unprotected
from edgek.storage.backup import repository, schedules
from tests.support.storage.offsitekit import ONLY_ONE, backup_schedule, bound, web, writer
from tests.support.storage.schedule_world import DAY, KEY, ScheduleLeader


@pytest.fixture
async def it(monkeypatch):
    monkeypatch.setattr(schedules, "RECHECK_S", 3600)  # Weeks then pass quickly.
    async with ScheduleLeader().agent() as world:
        yield world


async def test_runs_follow_the_schedule_and_leave_only_what_is_kept(it):
    it.repository.images = [{"name": n, "id": "f" * 64, "node": "n"} for n in ("web:1", "web:2")]
    await it.apply(keep={**ONLY_ONE, "daily": 3}, checkParts=2, wait_s=2)
    assert it.verdict().state == "Settling"
    await trio.sleep(15 * DAY)
    calls = it.repository.calls
    assert it.verdict().state == "Settled"
    assert it.complete() == [True] * 3
    assert len(it.repository.saved) == 3 * 3 + 1
    assert [calls.count(each) for each in ("init", "image", "point")] == [1, 1, 16]
    assert [call[-3:] for call in calls if "read-data" in call][:2] == ["1/2", "2/2"]
    about = it.repository.files[it.repository.points()[-1].saved.id][0]
    assert [len(about[group]) for group in ("volumes", "images", "missing")] == [2, 2, 0]
    assert {it.repository.files[job.parent] for job in it.repository.jobs[3:]} == {"consistent"}


@pytest.mark.parametrize("step", ["snapshots", "pvc-b", "point", "check"])
async def test_a_failure_is_told_removes_nothing_and_ends_by_itself(it, step):
    await it.apply(keep=ONLY_ONE)
    before = list(it.repository.saved)
    it.repository.failing[step] = "it is broken"
    await trio.sleep(3 * DAY)
    assert it.verdict().state == "Unsettled"
    assert "it is broken" in it.verdict().reason
    assert set(before) <= set(it.repository.saved)
    assert len(it.complete()) <= 4, "a retry adds no point"
    assert it.repository.calls.count("pvc-a") <= 4, "a retry sends nothing again"
    it.repository.failing.clear()
    await trio.sleep(schedules.RETRY_S_MAX + 60)
    assert (it.verdict().state, it.complete()) == ("Settled", [True])


async def test_a_restarted_agent_continues_the_run_and_then_rests():
    world = ScheduleLeader()
    async with world.agent():
        await world.apply(wait_s=3.5)
    assert world.repository.calls[-2:] == ["pvc-a", "pvc-b"]
    async with world.agent():
        await trio.sleep(20)
    assert (world.repository.calls.count("pvc-a"), world.complete()) == (1, [True])
    before = world.store.revision(), len(world.repository.calls)
    async with world.agent():
        await trio.sleep(3600)
    assert (world.store.revision(), len(world.repository.calls)) == before


async def test_a_repository_that_has_vanished_is_not_created_again(it):
    await it.apply()
    it.repository.exists = False
    await it.apply(run="again")
    assert "holds no restic repository" in it.verdict().reason
    assert it.repository.calls.count("init") == 1


async def test_a_new_cluster_forgets_nothing_of_the_old_one(it):
    await it.apply(keep=ONLY_ONE)
    before = set(it.repository.saved)
    it.repository.cluster, it.repository.volumes = "reinstalled", {}
    await trio.sleep(3 * DAY)
    assert before <= set(it.repository.saved)
    assert it.complete() == [True, True]


async def test_only_selected_claims_are_sent_and_an_absent_one_fails_the_run(it):
    def claim(name, **labels):
        meta = {"name": name, "namespace": "default", "labels": labels}
        spec = {"volumeName": f"pvc-{name}"}
        return {"kind": "PersistentVolumeClaim", "metadata": meta, "spec": spec}

    volume = {"kind": "PersistentVolume", "metadata": {"name": "pvc-a"}}
    it.repository.docs = [claim("a", save="yes"), claim("b"), claim("c", save="yes"), volume]
    await it.apply(selector={"matchLabels": {"save": "yes"}}, namespaces=["default", "shop"])
    assert [call for call in it.repository.calls if call.startswith("pvc-")] == ["pvc-a"]
    problems = it.cache.snapshot.find(KEY).status.problems
    assert "the namespace shop of spec.namespaces does not exist" in problems
    assert "claim default/c: its volume pvc-c is lost" in problems
    assert it.complete() == [False]


async def test_an_empty_path_and_a_selector_without_claims_are_told(it):
    it.repository.empty = {"/mnt/my nas"}
    paths = [{"node": "n", "path": path} for path in ("/mnt/my nas", "/srv")]
    await it.apply(paths=paths, selector={"matchLabels": {"typo": "yes"}})
    assert it.verdict().state == "Unsettled"
    assert "no claim matches spec.selector" in it.verdict().reason
    assert "no claim matches spec.selector" in it.cache.snapshot.find(KEY).status.warnings
    await it.apply(paths=paths)
    assert [each.text for each in it.verdict().warnings] == ["path n:/mnt/my nas has no files"]
    it.repository.empty = set()
    await trio.sleep(DAY)
    assert (it.verdict().state, it.verdict().warnings) == ("Settled", ())


async def test_a_run_names_the_folders_that_it_lacks_and_stays_complete(it):
    pod = writer("/srv/a, b", "/srv/listed/db", *(f"/srv/z{n}" for n in range(10)), nodeName="n")
    await it.store.commit([Apply(ObjectKey("Pod", "default", "app"), pod)])
    await it.apply(paths=[{"node": "n", "path": "/srv/listed"}], keep=ONLY_ONE)
    await trio.sleep(2 * DAY)
    assert (it.complete(), it.verdict().state) == ([True], "Settled"), "retention still works"
    schedule, where = it.cache.snapshot.find(KEY), "on node n of namespace default"
    lacking, listed = f"the folder /srv/a, b {where}", f"the folder /srv/listed/db {where}"
    assert schedule.status.warnings[:2] == (
        f"{lacking} is left out", f"{listed} is saved as a path, which is not crash-consistent",
    )  # fmt: skip
    assert schedule.status.warnings[-1].startswith("2 more have no consistent copy")
    lines = explain(schedule, it.cache.snapshot, it.wall())
    assert sum(line.startswith("the folder") for line in lines) == 12
    point = repository._described("one", None, it.repository.points()[0])
    assert (point["leftOut"][0], point["notCrashConsistent"]) == (lacking, [listed])
    assert _row(point)[-1] == "complete, but 11 places left out"
    assert f"Left out of {point['id']}: {lacking}\n" in _gaps([point])


async def test_a_folder_behind_a_link_is_in_no_backup_until_it_is_listed_itself(it):
    def backed_up():
        snapshot = it.cache.snapshot
        return [place.path for place in places.of(snapshot) if place.is_backed_up(snapshot)]

    key, top = ObjectKey("Pod", "default", "app"), {"node": "n", "path": "/srv"}
    await it.store.commit(
        [Apply(key, writer("/srv/db", "/srv/link/a b", "/srv/new", nodeName="n"))]
    )
    it.repository.checks["/srv"] = check_tags(["/srv/db"], ["/srv/link/a b"])
    await it.apply(paths=[top])
    assert backed_up() == ["/srv/db"]
    lacking = "the folder /srv/link/a b on node n of namespace default"
    assert f"{lacking} is left out" in it.cache.snapshot.find(KEY).status.warnings
    point = it.repository.points()[-1]
    assert repository._described("one", None, point)["leftOut"] == [lacking]
    assert it.repository.files[point.saved.id][0]["paths"][0]["lacks"] == ["/srv/link/a b"]
    verdict = unprotected.settled(it.cache.snapshot.find(key), it.cache.snapshot, Verdict(SETTLED))
    assert f"{lacking} is in no backup, because it is behind a symbolic link" in verdict.reason
    assert '{"node": "n", "path": "/srv/link/a b"}' in verdict.remedy

    it.repository.checks["/srv/link/a b"] = check_tags(["/srv/link/a b"], [])
    await it.apply(paths=[top, {"node": "n", "path": "/srv/link/a b"}])
    assert backed_up() == ["/srv/db", "/srv/link/a b"]


async def test_a_new_repository_does_not_get_the_times_of_the_former_one(it):
    await it.apply()
    it.repository.saved, it.repository.failing["point"] = [], "it is full"
    await it.apply(repository="/mnt/other")
    status = it.cache.snapshot.find(KEY).status
    assert (status.last_success_time, status.last_check_time) == (None, None)


async def test_suspending_ends_the_run_and_a_clock_set_back_delays_none(it):
    await it.apply(wait_s=2.5)
    await it.apply(suspend=True, wait_s=3 * DAY)
    assert it.complete() == []
    await it.apply()
    it.offset -= 400 * DAY
    await trio.sleep(schedules.RECHECK_S + 20)
    assert it.complete() == [True, True]


@pytest.mark.parametrize(
    "spec",
    [
        *({"repository": text} for text in (
            "", "backup", "rclone:x:y", "rest:https://h/", "sftp:-oProxyCommand=x@h:/p",
            "s3:https://key:hunter2@h/b", "sftp://u:hunter2@h//p", "s3:https://h", "/a\nb",
        )),
        {"secretRef": None}, {"schedule": "daily"}, {"timeZone": "Mars"}, {"keep": {"last": 0}},
        {"keep": {"daily": -1}}, {"bandwidth": "10"}, {"freezeLimit": "0s"}, {"checkParts": 0},
        {"paths": [{"path": "/srv"}]}, {"paths": [{"node": "n", "path": "srv"}]},
    ],
)  # fmt: skip
async def test_a_bad_field_is_refused_by_name(it, spec):
    with pytest.raises(Invalid) as refusal:
        await it.apply(**spec)
    (error,) = refusal.value.errors
    assert error.path.startswith(f"spec.{next(iter(spec))}")
    assert "hunter2" not in repr(error)


@pytest.mark.parametrize("is_older", [False, True])
async def test_only_a_new_schedule_saves_folders_unasked(it, is_older):
    it.repository.folders = {"b"}
    if is_older:
        (manifest,) = load(json.dumps(backup_schedule()).encode())
        manifest.doc["metadata"]["annotations"] = {HOME: "n"}
        await it.store.commit([Apply(KEY, manifest.doc)])
    for run in "12":
        await it.apply(run=run)
    assert ("pvc-b" in it.repository.calls) is not is_older
    assert it.cache.snapshot.find(KEY).saves_folders() is not is_older


@pytest.fixture
def project(it):
    it.repository.volumes = {"a": "n", "b": "n", "c": "far"}
    it.repository.docs = [web("web:1"), *bound("a", "b", "c")]
    return it


async def test_a_project_is_sent_together_and_its_drafts_are_the_next_parents(project):
    repository = project.repository
    await project.apply(keep=ONLY_ONE)
    await trio.sleep(3 * DAY)
    assert [list(job.parents) for job in repository.project_jobs[:2]] == [
        ["pvc-a", "pvc-b"],
        ["pvc-c"],
    ]
    parents = [id_ for job in repository.project_jobs[2:] for id_ in job.parents.values()]
    assert {repository.files[id_] for id_ in parents} == {"a pass ahead"}
    assert len(repository.saved) == 1 + 3 + 3, "only the newest drafts stay"
    point, spec = project.project()
    assert (point.is_whole, point.is_one_instant, point.spans_hosts()) == (True, True, True)
    assert [(c.name, c.node) for c in spec.claims] == [("a", "n"), ("b", "n"), ("c", "far")]
    assert spec.taken_at.timestamp() == int(point.parts["a"].time)


@pytest.mark.parametrize("failing", ["b", "c"])
async def test_a_retry_never_mixes_two_instants_and_freezes_nothing_in_vain(project, failing):
    repository = project.repository
    repository.failing[f"pvc-{failing}"] = "it is broken"
    await project.apply()
    point, spec = project.project()
    assert (point.is_whole, len(point.parts), spec.lacks) == (False, 2, (failing,))
    before = list(repository.saved)
    await trio.sleep(3600)
    assert repository.saved == before
    assert [text.split(" on ")[0] for text in project.cache.snapshot.find(KEY).status.problems] == [
        f"claim default/{failing}"
    ]
    repository.failing.clear()
    await trio.sleep(schedules.RETRY_S_MAX)
    point, spec = project.project()
    assert (point.is_whole, point.is_one_instant, spec.lacks) == (True, True, ())
    assert not set(point.parts.values()) & set(before)


@pytest.mark.parametrize("when", ["before the freeze", "before a retry"])
async def test_the_objects_have_the_versions_that_ran_at_the_instant(project, when):
    repository = project.repository
    if when == "before a retry":
        repository.failing["point"] = "it is full"
    await project.apply(wait_s=3.5 if when == "before the freeze" else 20)
    repository.docs[0], updated_at = web("web:2"), project.wall()
    repository.failing.clear()
    await trio.sleep(60)
    assert project.complete() == [True]
    point, spec = project.project()
    assert point.taken_at > updated_at
    assert web("web:2") in repository.files[point.point.id]
    assert [image.image for image in spec.workloads[0].images] == ["web:2"]


async def test_an_unreadable_object_is_saved_and_named(project):
    unreadable = {**web("web:1"), "spec": {"template": 5}}
    unreadable["metadata"] = {"name": "odd", "namespace": "default"}
    project.repository.docs.append(unreadable)
    await project.apply()
    status = project.cache.snapshot.find(KEY).status
    assert unreadable in project.repository.files[status.point]
    assert ["odd cannot be read" in warning for warning in status.warnings] == [True]


async def test_a_run_shows_its_progress(project):
    await project.apply(wait_s=2.5)
    progress = project.cache.snapshot.find(KEY).status.progress
    assert (progress.source, progress.done_bytes, progress.total_bytes) == ("pvc-a", 1, 2)
    await trio.sleep(20)
    assert project.cache.snapshot.find(KEY).status.progress is None


@pytest.mark.parametrize("is_inbox", [False, True])
async def test_an_emptied_claim_keeps_its_preceding_point_until_that_is_dismissed(
    project, is_inbox
):
    key, doc = ObjectKey("PersistentVolumeClaim", "default", "a"), bound("a")[0]
    del doc["metadata"]["uid"]
    doc["metadata"]["annotations"] = {INBOX: "true"} if is_inbox else {}
    await project.store.commit([Apply(key, doc)])
    await project.apply(keep=ONLY_ONE)
    full = project.repository.points()[0]
    project.repository.empty = {"pvc-a"}
    await trio.sleep(2 * DAY)
    project.repository.empty = set()  # The application starts anew.
    await trio.sleep(2 * DAY)
    claim = project.cache.snapshot.find(key)
    assert project.verdict().state == "Settled"
    assert any(loss.reason == losses.EMPTIED for loss in losses.of(claim)) is not is_inbox
    assert [loss.point for loss in losses.of(claim)] == ([] if is_inbox else [full.saved.id])
    assert "1970" not in "".join(map(losses.span, losses.of(claim)))
    assert (full in project.repository.points()) is not is_inbox
    stored = project.store.get(key)
    dismissed = {**stored, "metadata": {**stored["metadata"], "annotations": {}}}
    await project.store.commit([Replace(key, dismissed, base=stored)])
    await trio.sleep(DAY)
    assert project.complete() == [True]
