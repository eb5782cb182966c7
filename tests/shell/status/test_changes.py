"""The Events of edits, drains, moves and hosts, over a store and its cache."""

import copy
import json

import pytest
import trio
import trio.testing

from edgek.agent import last_run
from edgek.api import event_facts as ef
from edgek.api.kinds.node import DISKS_HAVE_ROOM, PART_TIME
from edgek.api.meta import ObjectKey
from edgek.api.stored.digests import RESTARTED
from edgek.api.workload import DRAINED, MOVED_FROM, REPLACES
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.node_liveness import Away, Back, NodeLiveness
from edgek.cluster.store.api import Bind, Create, Delete, PutStatus, Replace, key_in
from edgek.cluster.store.edits.authors import GIT, WRITER
from edgek.config import Config
from edgek.errors import Unavailable
from edgek.status.changes.moves import REPLACED_WITHIN_S
from edgek.status.changes.task import RETRY_S, ChangeReporter
from tests.fakes.store import MemoryStore

ALICE = "client/alice with kubectl apply"
READY = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
SECRET = "hunter2"
POD_SPEC = {"containers": [{"name": "app", "image": "web:1"}]}


def document(kind, name, metadata=None, **more):
    version = "apps/v1" if kind == "Deployment" else "v1"
    namespace = {} if kind == "Node" else {"namespace": "default"}
    meta = {"name": name, **namespace, **(metadata or {})}
    return {"apiVersion": version, "kind": kind, "metadata": meta, **more}


def node_key(name):
    return ObjectKey("Node", "", name)


class Cellar:
    """The host cellar, in a cluster with attic."""

    def __init__(self):
        self.store, self.cache, self.step_s = MemoryStore(Config(node_name="cellar")), Cache(), 0
        self._seen = {}

    async def start(self, nursery):
        for name in ("attic", "cellar"):
            self.store.commit_now([Create(node_key(name), document("Node", name, spec={}))])
        await nursery.start(self.cache.run, self.store)
        self.reporter = ChangeReporter(self.cache, self.store, "cellar", lambda: 2e9 + self.step_s)
        nursery.start_soon(self.reporter.run)
        await trio.testing.wait_all_tasks_blocked()

    async def write(self, *writes, by="controller/any"):
        token = WRITER.set(by)
        written = self.store.commit_now(writes)
        WRITER.reset(token)
        await trio.testing.wait_all_tasks_blocked()
        return written[0].doc

    async def edit(self, key, change, by=ALICE):
        doc = copy.deepcopy(self.store.get(key))
        change(doc)
        await self.write(Replace(key, doc), by=by)

    async def pod(self, name, host, marks=None, *, owner="ReplicaSet", by="controller/any"):
        ref = {"apiVersion": "apps/v1", "kind": owner, "name": "web", "uid": owner}
        meta = {"ownerReferences": [{**ref, "controller": True}], "annotations": marks or {}}
        doc = document("Pod", name, meta, spec=POD_SPEC)
        return await self.write(Create(key_in(doc), doc), Bind(key_in(doc), host), by=by)

    async def news(self):
        """Return the reason and the facts of each Event since the last call."""
        await trio.testing.wait_all_tasks_blocked()
        docs = self.store.list("Event").docs
        assert SECRET not in json.dumps(list(docs))
        fresh = [d for d in docs if self._seen.get(d["metadata"]["name"]) != d["count"]]
        self._seen = {d["metadata"]["name"]: d["count"] for d in docs}
        return {d["reason"]: d["metadata"].get("annotations", {}) for d in fresh}


@pytest.fixture
async def cellar(nursery, autojump_clock):
    await (host := Cellar()).start(nursery)
    return host


async def deployment(cellar, by=ALICE):
    spec = {"replicas": 1, "template": {"metadata": {}, "spec": POD_SPEC}}
    doc = document("Deployment", "web", spec=spec)
    await cellar.write(Create(key_in(doc), doc), by=by)
    return key_in(doc)


def container(doc):
    return doc["spec"]["template"]["spec"]["containers"][0]


@pytest.mark.parametrize(
    ("writer", "facts"),
    [
        (ALICE, {ef.VIA: ef.API, ef.USER: "alice"}),
        ("file/web.yaml", {ef.VIA: ef.FILE, ef.SOURCE: "web.yaml"}),
        (f"{GIT}GitSource default/site", {ef.VIA: ef.GIT, ef.SOURCE: "GitSource default/site"}),
    ],
)
async def test_a_creation_and_a_deletion_name_their_writer(cellar, writer, facts):
    key = await deployment(cellar, writer)
    assert await cellar.news() == {ef.CHANGED: {ef.ACTION: ef.CREATED, ef.IMAGE: "web:1", **facts}}
    await cellar.write(Delete(key), by=writer)
    assert await cellar.news() == {ef.CHANGED: {ef.ACTION: ef.DELETED, **facts}}


@pytest.mark.parametrize(
    ("change", "facts"),
    [
        (lambda d: container(d).update(image="web:2"), {ef.IMAGE: "web:2"}),
        (lambda d: d["spec"].update(replicas=0), {ef.OLD_REPLICAS: "1", ef.REPLICAS: "0"}),
        (
            lambda d: container(d).update(env=[{"name": "A", "value": SECRET}], args=[SECRET]),
            {ef.FIELDS: "args, env"},
        ),
        (
            lambda d: d["spec"]["template"].update(metadata={"annotations": {RESTARTED: "now"}}),
            {ef.ACTION: ef.RESTARTED},
        ),
    ],
)
async def test_an_edit_says_what_changed(cellar, change, facts):
    key = await deployment(cellar, "controller/any")
    await cellar.edit(key, change)
    by = {ef.VIA: ef.API, ef.USER: "alice"}
    assert await cellar.news() == {ef.CHANGED: {ef.ACTION: ef.UPDATED, **by, **facts}}


async def test_a_secret_s_values_are_not_named(cellar):
    doc = document("Secret", "key", data={"a": "YQ=="})
    await cellar.write(Create(key_in(doc), doc), by=ALICE)
    await cellar.edit(key_in(doc), lambda d: d.update(data={"a": f"{SECRET}="}))
    assert (await cellar.news())[ef.CHANGED][ef.FIELDS] == "data"


async def test_controllers_and_edits_without_effect_leave_nothing(cellar):
    key = await deployment(cellar, "controller/any")
    await cellar.edit(key, lambda d: d["spec"].update(replicas=2), by="controller/any")
    await cellar.edit(key, lambda d: None)
    await cellar.edit(key, lambda d: d["metadata"].update(labels={"a": "b"}))
    await cellar.write(PutStatus(key, {"replicas": 2}), by=ALICE)
    await trio.sleep(86400)
    assert await cellar.news() == {}


async def test_a_drain_is_told_from_its_cordon_to_its_end(cellar):
    moving, evicted = await cellar.pod("a", "attic"), await cellar.pod("b", "attic")
    await cellar.pod("daemon", "attic", owner="DaemonSet")
    await cellar.edit(node_key("attic"), lambda d: d.update(spec={"unschedulable": True}))
    assert list(await cellar.news()) == [ef.CORDONED]
    marks = {MOVED_FROM: moving["metadata"]["uid"], DRAINED: "true"}
    new = await cellar.pod("c", "cellar", marks, by=ALICE)
    assert await cellar.news() == {ef.DRAINING: {ef.VIA: ef.API, ef.USER: "alice"}}
    await cellar.write(PutStatus(key_in(new), READY))
    await cellar.write(Delete(key_in(moving)))
    assert [(r, f[ef.CAUSE]) for r, f in (await cellar.news()).items()] == [(ef.MOVED, ef.DRAIN)]
    cellar.reporter.evicting(evicted["metadata"]["uid"])
    await cellar.write(Delete(key_in(evicted), grace_s=30), by=ALICE)
    assert list(await cellar.news()) == [ef.EVICTED]
    await cellar.write(Delete(key_in(evicted)))
    assert list(await cellar.news()) == [ef.DRAINED]
    await cellar.edit(node_key("attic"), lambda d: d.update(spec={}))
    assert list(await cellar.news()) == [ef.UNCORDONED]


async def test_a_move_from_a_lost_host_is_told_once_when_it_is_ready(cellar):
    lost = await cellar.pod("a", "attic")
    cellar.cache.present(NodeLiveness(away={"attic": Away(1)}))
    new = await cellar.pod("b", "cellar", {REPLACES: lost["metadata"]["uid"]})
    assert list(await cellar.news()) == [ef.HOST_GONE]
    await trio.sleep(3)
    await cellar.write(PutStatus(key_in(new), READY))
    hosts = {ef.FROM_HOST: "attic", ef.TO_HOST: "cellar", ef.OLD_POD: "a"}
    assert await cellar.news() == {ef.MOVED: {**hosts, ef.CAUSE: ef.SILENT, ef.READY_AFTER_S: "3"}}
    await cellar.write(PutStatus(key_in(new), {"phase": "Running"}))
    await cellar.write(PutStatus(key_in(new), READY))
    assert await cellar.news() == {}


@pytest.mark.parametrize(
    ("owner", "old_host", "name", "after_s", "is_move"),
    [
        ("ReplicaSet", "attic", "b", 0, True),
        ("StatefulSet", "attic", "a", 0, True),
        ("StatefulSet", "attic", "b", 0, False),
        ("ReplicaSet", "cellar", "b", 0, False),
        ("ReplicaSet", "attic", "b", REPLACED_WITHIN_S + 1, False),
        ("Job", "attic", "b", 0, False),
    ],
)
async def test_which_pod_replaces_a_deleted_one(cellar, owner, old_host, name, after_s, is_move):
    await cellar.write(Delete(key_in(await cellar.pod("a", old_host, owner=owner))))
    await trio.sleep(after_s)
    await cellar.write(PutStatus(key_in(await cellar.pod(name, "cellar", owner=owner)), READY))
    assert list(await cellar.news()) == ([ef.MOVED] if is_move else [])


@pytest.mark.parametrize("cause", [ef.SILENT, ef.SHUT_DOWN, ef.PART_TIME])
async def test_a_host_goes_and_comes(cellar, cause):
    labels = {PART_TIME: "true"} if cause == ef.PART_TIME else {}
    await cellar.edit(node_key("attic"), lambda d: d["metadata"].update(labels=labels))
    away = {"attic": Away(1, left=cause == ef.SHUT_DOWN)}
    cellar.cache.present(NodeLiveness(away=away))
    assert (await cellar.news())[ef.HOST_GONE][ef.CAUSE] == cause
    cellar.cache.present(NodeLiveness(away={"attic": Away(9)}))  # The clock was set.
    assert await cellar.news() == {}
    cellar.cache.present(NodeLiveness(back={"attic": Back(99, 90)}))
    assert await cellar.news() == {ef.HOST_BACK: {ef.AWAY_S: "90"}}
    cellar.cache.present(NodeLiveness())
    assert await cellar.news() == {}


async def test_a_start_says_how_the_last_run_ended(cellar, tmp_path):
    await cellar.write(PutStatus(node_key("cellar"), {"nodeInfo": {"bootID": "one"}}))
    cellar.reporter.started("one", was_clean=last_run.begin(tmp_path))
    assert await cellar.news() == {ef.AGENT_STARTED: {ef.BOOT_ID: "one", ef.CLEAN: ef.TRUE}}
    cellar.reporter.started("two", was_clean=last_run.begin(tmp_path))
    assert await cellar.news() == {ef.BOOTED: {ef.BOOT_ID: "two", ef.CLEAN: ef.FALSE}}
    last_run.end(tmp_path)
    assert last_run.begin(tmp_path)


@pytest.mark.parametrize(
    ("type_", "status", "reasons"),
    [
        (DISKS_HAVE_ROOM, "False", (ef.DISK_FULL, ef.DISK_HAS_ROOM)),
        ("DiskPressure", "True", (ef.DISK_FULL, ef.DISK_HAS_ROOM)),
        ("MemoryPressure", "True", (ef.MEMORY_SHORT, ef.MEMORY_IS_LEFT)),
    ],
)
async def test_a_host_reports_only_its_own_shortage_and_its_end(cellar, type_, status, reasons):
    async def report(host, *messages):
        conditions = [{"type": type_, "status": status, "message": text} for text in messages]
        await cellar.write(PutStatus(node_key(host), {"conditions": conditions}))
        return list(await cellar.news())

    assert await report("attic", "9 MB left") == []
    assert await report("cellar", "9 MB left") == [reasons[0]]
    assert await report("cellar", "8 MB left") == []
    assert await report("cellar") == [reasons[1]]


async def test_a_jump_of_the_clock_is_told_with_its_step(cellar):
    cellar.step_s = -3600
    cellar.reporter.clock_was_set()
    assert float((await cellar.news())[ef.CLOCK_JUMPED][ef.STEP_S]) == pytest.approx(-3600, abs=60)


async def test_an_event_that_the_store_refuses_is_written_later(cellar, monkeypatch):
    async def refuse(writes):
        raise Unavailable("the disk is full")

    with monkeypatch.context() as patch:
        patch.setattr(cellar.store, "commit", refuse)
        cellar.cache.present(NodeLiveness(away={"attic": Away(1)}))
        assert await cellar.news() == {}
    await trio.sleep(RETRY_S + 1)
    assert list(await cellar.news()) == [ef.HOST_GONE]
