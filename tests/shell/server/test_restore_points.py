"""Who may read, take, restore and delete restore points, and what leaves the cluster with them."""

import json
from types import SimpleNamespace

import pytest
import trio

from edgek.agent.peers import imports
from edgek.api.copies import KnownCopy
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ImageVersion
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.registry import KINDS
from edgek.api.stored import group_record, project_record, saved_config
from edgek.api.stored.group_record import PASSED, PROJECT, Group
from edgek.api.stored.point_requests import requests_of
from edgek.client import settling
from edgek.cluster.security import pending
from edgek.cluster.store.api import Delete, PutStatus, key_in
from edgek.controllers.runtime.writes import delete, edit
from edgek.controllers.storage import losses
from edgek.errors import Conflict, EdgekError
from edgek.projects.updates import history
from edgek.projects.updates.attempts import project_attempts
from edgek.projects.updates.attempts.groups import Attempt
from edgek.projects.updates.points import timeline
from edgek.server.context import caught_up
from edgek.server.http.messages import Query, Request
from edgek.server.native.recovery import projects
from edgek.server.streams import forward
from edgek.storage.backup import admit, histories, plan
from tests.shell.server.documents import CLAIM as FOLDER_CLAIM
from tests.support.server.rolekit import HOST_PATH, NATIVE, SIZE, cluster, doc, path, workload
from tests.support.server.stored_points import (
    HISTORY,
    RESTORE,
    SHOP,
    as_agent,
    commit,
    history_in,
    point,
    project,
    version,
)

LAST_FILES = f"{project_record.NAME_PREFIX}shop.last.run"
UNDONE = ImageVersion(image="app:2")


def saved_copy(it, name, **marks):
    owner = {"apiVersion": "edgek.dev/v1", "kind": "ProjectHistory", "name": "history"}
    meta = {
        "ownerReferences": [{**owner, "uid": history_in(it).metadata.uid, "controller": True}],
        "annotations": {saved_config.WORKLOAD: "Deployment web", **marks},
    }
    return doc("Secret", name, meta=meta, type="Opaque")


async def test_no_client_writes_a_point_a_history_or_their_secrets():
    async with project() as it:
        copy = saved_copy(it, "edgek-saved-a")
        await as_agent(it, copy)
        await it.refuses("", point("new"), "only the agent")
        await it.refuses("", doc("ProjectHistory", "history", "bank"), "only the agent")
        await it.refuses("", saved_copy(it, "other"), "a part of")
        patch = {"metadata": {"labels": {"a": "b"}, "ownerReferences": None}}
        for user in ("", "ed"):
            for target in (point(), HISTORY, copy):
                assert await it.code(user, "PATCH", path(target), patch) == 403
            assert await it.code(user, "DELETE", path(copy)) == 403


@pytest.mark.parametrize("user", ["", "ed"])
async def test_deleting_all_secrets_succeeds_and_spares_those_of_points(user):
    async with project() as it:
        copy = saved_copy(it, "edgek-saved-a", **{saved_config.POINT: "monday"})
        marks = {"annotations": {project_record.MARK: "shop"}}
        files = doc("Secret", LAST_FILES, "kube-system", meta=marks)
        own = doc("Secret", "own")
        await as_agent(it, copy, files, own)
        secrets = path(own, named=False)
        for query in ("", "?limit=500"):  # edgek and kubectl delete each one that is listed.
            listed = (await it.ask(user, "GET", secrets + query)).json()["items"]
            assert [key_in(each).name for each in listed] == ["key", "own"]
        table = await it.ask("", "GET", secrets, accept="text/plain;as=Table")
        assert b"edgek-saved-a" in table.body
        assert await it.code(user, "DELETE", secrets) == 200
        assert await it.code("", "DELETE", path(files, named=False)) == 200
        codes = [await it.code("", "GET", path(each)) for each in (own, copy, files)]
        assert codes == [404, 200, 200]


async def test_a_viewer_reads_and_an_editor_deletes_only_points():
    async with project() as it:
        described = (
            f"{NATIVE}/describe/{d['kind']}/shop/{key_in(d).name}" for d in (point(), HISTORY)
        )
        for target in (path(point()), path(HISTORY), f"{SHOP}/history", *described):
            assert await it.code("vera", "GET", target) == 200
        await it.put(workload("Deployment", "web", "bank"))
        listed = (await it.ask("vera", "GET", f"{NATIVE}/projects")).json()["items"]
        assert [item["name"] for item in listed] == ["shop"]
        assert await it.code("ed", "GET", f"{NATIVE}/projects/bank/history") == 403
        for target in (RESTORE, f"{SHOP}/snapshot"):
            assert await it.code("vera", "POST", target) == 403
        assert await it.code("vera", "DELETE", path(point())) == 403
        assert await it.code("", "DELETE", path(HISTORY)) == 403
        assert await it.code("ed", "DELETE", path(point())) == 200
        await caught_up(it.context())
        assert await it.code("ada", "DELETE", path(HISTORY)) == 403
        assert await it.code("", "DELETE", path(HISTORY)) == 200


async def test_a_restore_is_asked_for_once_and_keeps_its_target():
    async with project() as it:
        await as_agent(it, point("tuesday", 2))
        assert await it.code("ed", "POST", f"{RESTORE}&dryRun=All") == 200
        assert requests_of(history_in(it)) == []
        ids = [(await it.ask("ed", "POST", RESTORE)).json()["request"] for _ in range(2)]
        assert ids == [request.id for request in requests_of(history_in(it))] * 2
        assert await it.code("ed", "POST", f"{SHOP}/restore?point=tuesday") == 409
        assert await it.code("vera", "DELETE", RESTORE) == 403
        assert await it.code("", "DELETE", path(point())) == 403
        assert await it.code("", "DELETE", path(point("tuesday"))) == 200


@pytest.mark.parametrize(
    "reserved",
    [point(workloads=[version(**HOST_PATH)]), workload("Deployment", **HOST_PATH), FOLDER_CLAIM],
    ids=lambda reserved: reserved["kind"],
)
async def test_a_restore_gives_an_editor_nothing_of_the_host(reserved):
    async with project() as it:
        await as_agent(it, reserved)
        answer = await it.ask("ed", "POST", RESTORE)
        assert "only a cluster administrator" in answer.json()["message"]
        assert await it.code("", "POST", RESTORE) == 200


async def test_an_editor_does_not_delete_the_point_of_a_folder():
    async with project() as it:
        await as_agent(it, FOLDER_CLAIM, point(claims=[{"name": "folder"}]))
        assert await it.code("ed", "DELETE", path(point())) == 403


async def test_an_editor_does_not_take_up_an_administrators_template_from_the_history():
    async with cluster() as it:
        await as_agent(it, {**HISTORY, "spec": {"workloads": [version(**HOST_PATH)]}})
        service = workload("Deployment", "web")
        service["metadata"]["labels"] = {COMPOSE_PROJECT: "shop"}
        await it.refuses("ed", service, "the saved template of web")


async def test_before_update_skips_restores_and_one_off_images_and_points_without_data():
    async with project() as it:
        newer = [version("app:2")]
        await it.put(workload("Deployment", "web", container={"image": "app:2"}))
        await as_agent(
            it,
            point("update", 2, reason="BeforeUpdate", nextImages=[{"image": "app:2"}]),
            point("run", 3, reason="BeforeUpdate", nextImages=[{"image": "tool"}], workloads=newer),
            point("restore", 4, reason="BeforeRestore", workloads=newer),
            point("gone", 5, claims=[{"name": "a", "uid": "an earlier claim"}]),
        )
        answer = (await it.ask("", "GET", f"{SHOP}/history")).json()
        assert [item["name"] for item in answer["items"]] == ["monday", "update", "run", "restore"]
        assert answer["beforeUpdate"] == "update"


async def test_rewound_claims_are_one_cause():
    async with project() as it:
        await as_agent(it, doc("PersistentVolumeClaim", "b", spec=SIZE))
        loss = losses.Loss("it was restored", 60, 120, reason=losses.ROLLBACK, point="monday")
        for claim in it.world.cache.snapshot.list(PersistentVolumeClaim):
            await commit(it, *losses.report(claim, loss))
        status = (await it.ask("", "GET", f"{NATIVE}/status")).json()
        applied = {("PersistentVolumeClaim", "shop", "a")}
        assert settling._final_failures(status, applied), "`apply --wait` would wait in vain"
        assert not settling._final_failures(status, {*applied, ("Deployment", "shop", "web")})
        causes = status["causes"]
        (cause,) = (cause for cause in causes if cause["kind"] == "PersistentVolumeClaim")
        assert "`edgek project dismiss shop`" in cause["remedy"]
        assert "`edgek project restore shop monday`" in cause["remedy"]


@pytest.mark.parametrize("is_dry", [False, True])
@pytest.mark.parametrize(("image", "words"), [("app:2", "was undone"), ("app:0", "shop sunday")])
async def test_an_apply_warns_of_an_undone_or_earlier_version(image, words, is_dry):
    async with project() as it:
        await as_agent(it, point("sunday", workloads=[version("app:0")]))
        await commit(it, *edit(history_in(it), history.with_undone(history_in(it), [UNDONE])))
        service = workload("Deployment", "web", container={"image": image})
        service["metadata"]["labels"] = {COMPOSE_PROJECT: "shop"}
        answer = await it.ask("", "POST", f"{NATIVE}/apply", {"items": [service], "dryRun": is_dry})
        assert words in str(answer.headers)


async def with_all_records(it):
    """Give the project an undone image, an open request and saved copies; return its objects."""
    await commit(it, *edit(history_in(it), history.with_undone(history_in(it), [UNDONE])))
    assert await it.code("", "POST", RESTORE) == 200
    await as_agent(
        it,
        saved_copy(it, "edgek-saved-now"),
        saved_copy(it, "edgek-saved-monday", **{saved_config.POINT: "monday"}),
        doc("Secret", f"{project_record.NAME_PREFIX}shop.monday", "kube-system"),
        doc("Secret", LAST_FILES, "kube-system"),
    )
    return [each for kind in KINDS.kinds for each in it.world.store.list(kind.name).docs]


async def restore_backup(it, docs, namespace):
    await caught_up(it.context())
    snapshot = it.world.cache.snapshot
    chosen = histories.select(docs, namespace, snapshot)
    made = plan.make(
        chosen.docs,
        node="a",
        namespace=namespace,
        with_data=(),
        existing=lambda key: None if key in chosen.outdated else it.world.store.get(key),
        directory=lambda name, _: name,
        token="token",
    )
    await admit.check(made, snapshot, it.world.config)
    if made.writes:
        await commit(it, *map(delete, chosen.outdated.values()), *made.writes)
    return {write.key.name for write in made.writes}


async def test_a_backup_brings_back_what_restores_have_taken_back():
    group = Group(policy=PROJECT, purpose=group_record.RESTORE, gaps=("100.0 200.0",))
    async with project() as it:
        attempt = Attempt("shop", group, (), 1, 200.0)
        await commit(it, *project_attempts.enter(history_in(it), attempt, PASSED, 200.0, "a"))
        docs = [each for kind in KINDS.kinds for each in it.world.store.list(kind.name).docs]
    async with cluster() as it:
        await restore_backup(it, docs, "")
        snapshot = it.world.cache.snapshot
        backups = [
            KnownCopy(kind="backup", name="", node="", time=moment, epoch=0)
            for moment in (50, 150, 250)
        ]
        standings = timeline.standings("shop", backups, snapshot, 300)
        assert list(standings) == ["Good", "TakenBack", "Good"]
        following = project_attempts.next_attempt("shop", Group(policy=PROJECT), snapshot, 300)
        assert following.group.gaps == group.gaps


async def test_a_backup_brings_back_the_history_without_points_or_requests():
    async with project() as it:
        docs = await with_all_records(it)
    async with cluster() as it:
        restored = await restore_backup(it, docs, "")
        assert restored == {"web", "a", "history", "edgek-saved-now", LAST_FILES}
        assert history.undone(history_in(it)) == [UNDONE]
        assert requests_of(history_in(it)) == []


async def test_a_running_cluster_gets_the_backups_history_only_with_its_claims():
    async with project() as it:
        docs = await with_all_records(it)
    async with project() as it:
        assert await restore_backup(it, docs, "shop") == {LAST_FILES}
        (claim,) = it.world.store.list("PersistentVolumeClaim").docs
        await as_agent(it, doc("PersistentVolumeClaim", "a", spec=SIZE))  # without its finalizer
        await commit(it, Delete(key_in(claim)))
        assert await restore_backup(it, docs, "shop") == {"a", "history", "edgek-saved-now"}
        assert history.undone(history_in(it)) == [UNDONE]
        assert it.world.store.get(key_in(point())) is None


async def test_an_import_takes_the_history_and_no_point():
    async with project() as it:
        await with_all_records(it)
        docs = imports.user_objects(it.world.store)
    async with cluster() as it:
        config = it.world.config
        imports.save(config.state_dir, docs)
        pending.schedule_import(config.state_dir)
        assert await imports.apply_saved(config.state_dir, it.world.store, config) == (3, 0)
        await caught_up(it.context())
        assert history.undone(history_in(it)) == [UNDONE]
        assert requests_of(history_in(it)) == []


async def test_an_import_is_refused_during_a_restore():
    async with project() as it:
        imports.refuse_during_restore(imports.user_objects(it.world.store))
        assert await it.code("", "POST", RESTORE) == 200
        with pytest.raises(Conflict, match="under way"):
            imports.refuse_during_restore(imports.user_objects(it.world.store))


async def test_nobody_waits_for_a_loss_that_only_a_person_dismisses():
    async with project() as it:
        (claim,) = it.world.cache.snapshot.list(PersistentVolumeClaim)
        await commit(it, *losses.report(claim, losses.Loss("its host died", 60, 120)))
        status = (await it.ask("ed", "GET", f"{NATIVE}/status")).json()
        assert settling._final_failures(status, {("PersistentVolumeClaim", "shop", "a")})


async def test_the_starts_of_another_project_are_hidden():
    async with project() as it:
        assert await it.code("ed", "GET", f"{NATIVE}/projects/bank/starts") == 403


async def test_backups_and_the_files_of_points_need_their_rights():
    async with project() as it:
        await as_agent(it, FOLDER_CLAIM)
        for method, target in (
            ("POST", "restore?point=backup-12345678&dryRun=All"),
            ("GET", "points/backup-12345678"),
            ("GET", "points/backup-12345678/has?claim=a&path=x"),
            ("GET", f"points/monday/has?claim={key_in(FOLDER_CLAIM).name}&path=x"),
            ("GET", f"put?claim={key_in(FOLDER_CLAIM).name}&path=x"),
        ):
            assert await it.code("ed", method, f"{SHOP}/{target}") == 403, target
        for target in ("points/monday/has", "put"):
            assert await it.code("vera", "GET", f"{SHOP}/{target}?claim=a&path=x") == 403
        assert await it.code("", "GET", f"{SHOP}/put?claim=a&path=../x") == 400
        assert await it.code("", "GET", f"{SHOP}/replica") == 404


@pytest.mark.parametrize(
    ("registry", "why"),
    [("has it", ""), ("lacks it", "has no such tag"), ("is silent", "does not answer")],
)
async def test_the_plan_of_a_restore_names_an_image_that_nothing_supplies(registry, why):
    async def digest_of(name, _logins):
        if registry == "lacks it":
            raise EdgekError("docker.io has no such tag")
        if registry == "is silent":
            await trio.sleep_forever()
        return name

    async with project() as it:
        context = it.context(tags=lambda: SimpleNamespace(digest_of=digest_of))
        request = Request("POST", "", Query.parse("point=monday&dryRun=All"))
        reply = await projects.serve(context, SimpleNamespace(rest=("shop", "restore")), request)
        plan = json.loads(reply.body)
        notes = [note for note in plan["notes"] if note.startswith("web cannot start")]
        assert [note.endswith(why) for note in notes] == [True] * bool(why)
        assert [each["image"] for each in plan["missingImages"]] == ["app:1"] * bool(why)


@pytest.mark.parametrize(
    ("holder", "answer", "is_missing"),
    [("n1", {}, True), ("n2", {"has": False}, True), ("n2", {"has": True}, False)],
)
async def test_a_host_is_asked_for_an_image_that_its_node_still_lists(
    monkeypatch, holder, answer, is_missing
):
    async def nothing(*_):
        return None

    async def images():
        return SimpleNamespace(runtime=SimpleNamespace(image=nothing), present=nothing)

    async def digest_of(*_):
        raise EdgekError("docker.io has no such digest")

    async def fetch(_context, call, node, _bytes_max):
        assert (node, call.query.get("has")) == ("n2", "a" * 64)
        return json.dumps(answer).encode()

    monkeypatch.setattr(forward, "fetch", fetch)
    async with project() as it:
        old = version() | {"images": [{"image": "app:1", "ids": ["a" * 64]}]}
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": holder}}
        await as_agent(it, point("tuesday", 2, workloads=[old]), node)
        await commit(it, PutStatus(key_in(node), {"imageStore": {"images": [{"id": "a" * 64}]}}))
        context = it.context(images=images, tags=lambda: SimpleNamespace(digest_of=digest_of))
        request = Request("POST", "", Query.parse("point=tuesday&dryRun=All"))
        reply = await projects.serve(context, SimpleNamespace(rest=("shop", "restore")), request)
        assert bool(json.loads(reply.body)["missingImages"]) == is_missing
