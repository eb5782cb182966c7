"""Only an administrator decides how an administrator's folder or workload is protected."""

import pytest

from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.cluster.store.api import Apply
from edgek.server.context import caught_up
from tests.support.server.rolekit import (
    HOST_PATH,
    SIZE,
    binding,
    cluster,
    doc,
    path,
    rule,
    workload,
)

MARKS = {"annotations": {FOLDER: "/srv/shop/data", FOLDER_NODE: "pi"}}
CLAIM = doc("PersistentVolumeClaim", "folder-data", meta=MARKS, spec=SIZE)
MOUNT = {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "folder-data"}}]}
NO_POD = {"matchLabels": {"app": "none"}}
FEW_POINTS = {"rollback": {"probation": "1m", "data": "Restore", "keepSnapshots": 1}}
SETTINGS = {
    "waiver": {"unprotected": ["folder-data"]},
    "waiver of a path above": {"unprotected": ["/srv"]},
    "left out": {"restorePoints": {"leaveOut": ["folder-data/db"]}},
    "data is kept": {"rollback": {"probation": "1s", "data": "Keep"}},
    "apart": {"together": False},
    "no restart": {"restartOnChange": False},
    "partition": {"onPartition": "run"},
    "lost": {"lostAfter": "720h"},
}


def policy(settings, selector=None, namespace="shop", kind=None):
    targets = {"selector": selector or {}} | ({"kind": kind} if kind else {})
    return doc("WorkloadPolicy", "mine", namespace, spec={"targets": targets, **settings})


def service(name, **pod_spec):
    made = workload("Deployment", name, **pod_spec)
    made["metadata"]["labels"] = {COMPOSE_PROJECT: "shop"}
    return made


@pytest.mark.parametrize("is_up", [True, False])
@pytest.mark.parametrize("setting", SETTINGS)
async def test_an_editor_writes_no_policy_beside_a_folder(setting, is_up):
    async with cluster() as it:
        await it.put(CLAIM, *[service("app", **MOUNT)] * is_up, binding("ed", "edit", "bank"))
        await it.refuses("ed", policy(SETTINGS[setting]), "/srv/shop/data")
        assert (await it.create("ed", policy(SETTINGS[setting], namespace="bank"))).status == 201
        assert (await it.create("", policy(SETTINGS[setting]))).status == 201


async def test_a_policy_that_selects_nothing_cannot_shorten_a_projects_history():
    history = doc("ProjectHistory", "history", spec={})
    async with cluster() as it:
        await it.put(service("app", hostNetwork=True))
        await it.world.store.commit(
            [Apply(ObjectKey("ProjectHistory", "shop", "history"), history)]
        )
        await caught_up(it.context())
        await it.refuses("ed", policy(FEW_POINTS, NO_POD), "hostNetwork")
        assert (await it.create("ed", policy(SETTINGS["lost"], NO_POD))).status == 201


async def test_an_editor_deletes_nothing_that_protects_a_folder():
    replica = doc("VolumeReplica", "cache", spec={"claimName": "cache"})
    namespace = doc("Namespace", "shop")
    remover = doc("ClusterRole", "remover", rules=[rule("delete", "namespaces")])
    async with cluster() as it:
        await it.put(CLAIM, policy(FEW_POINTS), replica, remover, binding("ed", "remover", ""))
        for kept in (policy(FEW_POINTS), replica, namespace):
            answer = await it.ask("ed", "DELETE", path(kept))
            assert (answer.status, "/srv/shop/data" in answer.json()["message"]) == (403, True)
        assert await it.code("ed", "DELETE", path(replica, named=False)) == 403
        assert await it.code("ed", "PATCH", path(replica), {"spec": {"interval": "720h"}}) == 403
        assert await it.code("ed", "DELETE", path(doc("Namespace", "bank"))) == 200


async def test_an_editor_begins_no_update_that_could_rewind_a_folder():
    settings = doc("ConfigMap", "settings")
    cache = service("cache", container={"envFrom": [{"configMapRef": {"name": "settings"}}]})
    chosen = policy({"together": True}, {"matchLabels": {"app": "chosen"}})
    async with cluster() as it:
        await it.put(CLAIM, service("app", **MOUNT), cache, settings, chosen)
        edited = service("cache", container={"image": "crashing:1"})
        assert await it.code("ed", "PUT", path(cache), edited) == 403
        assert await it.code("ed", "PATCH", path(settings), {"data": {"a": "b"}}) == 403
        await it.refuses("ed", service("another"), "/srv/shop/data")
        await it.refuses("ed", workload("Deployment", "chosen"), "/srv/shop/data")
        assert (await it.create("ed", workload("Deployment", "own"))).status == 201


@pytest.mark.parametrize("kind", ["Deployment", "CronJob"])
async def test_an_editor_silences_no_warning_about_a_host_path(kind):
    async with cluster() as it:
        await it.put(workload(kind, "app", **HOST_PATH))
        await it.refuses("ed", policy({"unprotected": ["/"]}), "hostPath")
        for_others = policy({"unprotected": ["/"]}, kind="StatefulSet")
        assert (await it.create("ed", for_others)).status == 201
