"""A repository that was written for Flux or Argo CD."""

import json

import pytest
import trio

from edgek.api.kinds.gitsource import SYNC
from edgek.api.kinds.persistentvolumeclaim import SELECTED_NODE
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Delete, PutStatus
from tests.support.objects.jobkit import job_doc
from tests.support.services.git_follower import POLL_S, SITE, GitFollower, following, key
from tests.support.services.gitkit import gitsource, maps

FLUX, ARGO = "kustomize.toolkit.fluxcd.io/", "argocd.argoproj.io/"
FORCE, JOB = {f"{FLUX}force": "enabled"}, ObjectKey("Job", "default", "work")


def text(doc, marks):
    return f"---\n{json.dumps(doc | {'metadata': doc['metadata'] | {'annotations': marks}})}\n"


def job(word, marks, **spec):
    doc = job_doc(**spec)
    doc["spec"]["template"]["spec"]["containers"][0]["args"] = [word]
    return text(doc, marks)


def config(value, marks):
    meta = {"name": "a"}
    doc = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": {"value": value}}
    return text(doc, marks)


def claim(class_, marks):
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": class_,
        "resources": {"requests": {"storage": "1Mi"}},
    }
    doc = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": spec}
    return text(doc | {"metadata": {"name": "data"}}, marks)


def uid(it, key=JOB):
    return it.store.get(key)["metadata"]["uid"]


@pytest.mark.parametrize(
    "marks",
    [
        FORCE,
        {f"{ARGO}sync-options": "Force=true, Replace=true"},
        {f"{ARGO}sync-options": "Replace=true"},
        {f"{ARGO}hook": "PreSync"},
    ],
)
async def test_a_changed_job_is_replaced_and_an_unchanged_one_is_not(marks):
    async with following(job("one", marks)) as it:
        first = uid(it)
        await it.push(job("one", marks, backoffLimit=1) + maps("a"))
        assert uid(it) == first
        await it.push(job("two", marks) + maps("a", value="2"))
        assert uid(it) != first
        assert it.store.get(JOB)["spec"]["template"]["spec"]["containers"][0]["args"] == ["two"]
        assert (it.values(), it.verdict().state, it.status().drift) == ({"a": "2"}, "Settled", ())
        assert await it.rests()
        await it.push(maps("a"))
        assert it.store.get(JOB) is None


@pytest.mark.parametrize(
    "commit", [job("two", {}), job("two", FORCE) + maps("a", namespace="none")]
)
async def test_a_job_stays_without_a_mark_and_in_a_refused_commit(commit):
    async with following(job("one", FORCE)) as it:
        first = uid(it)
        await it.push(commit)
        assert (uid(it), it.verdict().state) == (first, "Unsettled")


async def test_a_claim_is_never_replaced_nor_deleted_with_its_job():
    data = ObjectKey("PersistentVolumeClaim", "default", "data")
    marks = FORCE | {f"{FLUX}prune": "disabled"}
    async with following(job("one", marks) + claim("slow", FORCE)) as it:
        first, owner = uid(it, data), {"apiVersion": "batch/v1", "kind": "Job", "name": "work"}
        assert "only a Job is replaced" in it.status().warnings[0]
        await it.edit(data, lambda doc: doc["spec"].update(volumeName="v"))
        await it.edit(data, lambda doc: doc["metadata"]["annotations"].update({SELECTED_NODE: "n"}))
        await it.push(job("one", marks) + claim("fast", FORCE))
        assert (uid(it, data), it.verdict().state) == (first, "Unsettled")
        owners = [owner | {"uid": uid(it)}]
        await it.edit(data, lambda doc: doc["metadata"].update(ownerReferences=owners))
        await it.push(job("two", marks))
        assert (uid(it, data), it.verdict().state) == (first, "Settled")
        assert not it.store.get(data)["metadata"].get("ownerReferences")


@pytest.mark.parametrize(
    "marks",
    [
        {f"{FLUX}reconcile": "disabled"},
        {f"{FLUX}ssa": "Ignore"},
        {f"{ARGO}hook": "Skip"},
        {f"{ARGO}hook": "PostDelete,SyncFail"},
        {"helm.sh/hook": "pre-delete"},
    ],
)
async def test_an_object_that_is_not_for_a_sync_is_neither_written_nor_deleted(marks):
    async with following(config("1", {}), selfHeal=True) as it:
        await it.push(config("2", marks) + job("clean", marks))
        assert (it.values(), it.store.get(JOB), it.status().drift) == ({"a": "1"}, None, ())
        (warning,) = it.status().warnings
        assert warning.startswith("ConfigMap default/a and 1 more: not applied because of the mark")
        assert await it.rests()


async def test_a_mark_that_was_set_by_hand_holds_until_it_is_removed():
    async with following(config("1", {}), selfHeal=True) as it:
        await it.apply(config("by hand", {f"{FLUX}reconcile": "disabled"}))
        await it.push(config("2", {}))
        assert it.values() == {"a": "by hand"}
        assert "reconcile: disabled" in it.status().warnings[0]
        await it.apply(config("by hand", {}))
        assert (it.values(), it.status().warnings) == ({"a": "2"}, ())


async def test_if_not_present_only_creates():
    once = {f"{FLUX}ssa": "IfNotPresent"}
    async with following(config("1", once), selfHeal=True) as it:
        await it.push(config("2", once))
        assert (it.values(), it.status().drift) == ({"a": "1"}, ())
        await it.write(Delete(key("a")))
        assert it.values() == {"a": "2"}


async def test_each_ignored_mark_is_named():
    marks = {f"{ARGO}sync-wave": "1", f"{ARGO}sync-options": "Prune=false,PruneLast=true"}
    async with following(config("1", marks | {f"{FLUX}ssa": "Merge"})) as it:
        assert [line.removeprefix("ConfigMap default/a: ") for line in it.status().warnings] == [
            f"{ARGO}sync-options: prunelast=true has no effect",
            f"{ARGO}sync-wave sets no order, as a commit is applied at once",
            f"{FLUX}ssa has no effect",
        ]


async def finish(it, how="Complete"):
    await it.write(PutStatus(JOB, {"conditions": [{"type": how, "status": "True"}]}))
    return uid(it)


async def test_a_finished_sync_hook_runs_once_for_each_commit_that_changes_something():
    hook, world = job("one", {f"{ARGO}hook": "PostSync"}), GitFollower()
    async with world.agent() as it:
        it.git.push(hook + maps("a", "b"))
        await it.apply(gitsource(selfHeal=True))
        first = await finish(it)
        await it.push(f"# a comment\n{hook}" + maps("a", "b"))
        assert uid(it) == first
        await it.push(hook + maps("a", "b", value="2"))
        assert (second := await finish(it, "Failed")) != first
        await it.push(hook + maps("a", value="2"))
        assert (third := await finish(it)) != second
        await it.write(Delete(key("a")))
        assert (it.values(), uid(it)) == ({"a": "2"}, third)
    await world.write(Delete(key("a")))
    await world.edit(SITE, lambda doc: doc["metadata"]["annotations"].update({SYNC: "now"}))
    async with world.agent() as it:
        await trio.sleep(POLL_S)
        assert (it.values(), uid(it), it.verdict().state) == ({"a": "2"}, third, "Settled")


@pytest.mark.parametrize("marks", [FORCE, {"helm.sh/hook": "pre-install"}])
async def test_another_finished_job_does_not_run_again(marks):
    async with following(job("one", marks)) as it:
        first = await finish(it)
        await it.push(job("one", marks) + maps("a"))
        assert (it.values(), uid(it)) == ({"a": "1"}, first)
        assert marks == FORCE or "only when it changes" in it.status().warnings[0]


@pytest.mark.parametrize("released", [False, True])
async def test_a_job_that_its_ttl_removed_runs_again_only_when_its_file_changes(released):
    seed, world = job("one", {}, ttlSecondsAfterFinished=1), GitFollower()
    async with world.agent() as it:
        it.git.push({"seed.yaml": seed, "other.yaml": maps("a")})
        await it.apply(gitsource(selfHeal=True))
        await it.write(Delete(JOB))
    if released:  # Earlier releases did not note such Jobs.
        (record,) = world.store.list("ConfigMap", "kube-system").docs
        record_key = key(record["metadata"]["name"], "kube-system")
        await world.edit(record_key, lambda doc: doc["data"].pop("expiring"))
    async with world.agent() as it:
        await it.push({"seed.yaml": seed, "other.yaml": maps("a", value="2")})
        await it.edit(SITE, lambda doc: doc["metadata"]["annotations"].update({SYNC: "now"}))
        assert (it.values(), it.store.get(JOB), it.verdict().state) == ({"a": "2"}, None, "Settled")
        assert await it.rests()
        await it.push({"seed.yaml": seed + maps("b")})
        assert it.store.get(JOB)
        await it.push(maps("b"))
        assert it.store.get(JOB) is None


async def test_a_sync_hook_that_its_ttl_removed_runs_for_each_commit_that_changes_something():
    hook = {"hook.yaml": job("one", {f"{ARGO}hook": "PostSync"}, ttlSecondsAfterFinished=1)}
    async with following(hook | {"a.yaml": maps("a")}) as it:
        await it.write(Delete(JOB))
        await it.push(hook | {"a.yaml": "# a comment\n" + maps("a")})
        assert it.store.get(JOB) is None
        await it.push(hook | {"a.yaml": maps("a", value="2")})
        assert it.store.get(JOB)


async def test_a_hook_with_a_generated_name_is_refused():
    hook = job("one", {f"{ARGO}hook": "Sync"}).replace('"name": "work"', '"generateName": "w-"', 1)
    async with following(hook) as it:
        assert "set metadata.name" in it.verdict().reason
