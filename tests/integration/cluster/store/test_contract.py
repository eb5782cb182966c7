"""One contract, two stores: whatever holds of LMDB holds of the memory store, and back. LMDB is
seen through a journal that is rarely carried, one that is carried at nearly every commit, and
none."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable
from typing import Any

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import (
    Allocate,
    Apply,
    Bind,
    Create,
    Delete,
    Event,
    EventType,
    PutEvent,
    PutStatus,
    Replace,
    Scale,
)
from edgek.cluster.store.core import COMPACT_EVERY
from edgek.cluster.store.disk import journaled, journalfile
from edgek.cluster.store.disk.journal import BLOCK_BYTES
from edgek.cluster.store.disk.lmdb import open_store
from edgek.cluster.store.layout import REVISION_MAX
from edgek.config import Config
from edgek.errors import AlreadyExists, BadRequest, Compacted, Conflict, EdgekError, NotFound
from tests.fakes.store import MemoryStore

NOW = 1_790_000_000.0


class Clock:
    def __init__(self) -> None:
        self.now = NOW

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture(params=["memory", "lmdb", "lmdb carried often", "lmdb without a journal"])
async def store(request, tmp_path, clock, monkeypatch) -> AsyncIterator[Any]:
    config = Config(
        node_name="n1", state_dir=tmp_path, watch_buffer_events_max=8, events_kept_max=3,
        log_revisions_kept=20,
    )  # fmt: skip
    if request.param == "memory":
        yield MemoryStore(config, clock=clock)
        return
    if request.param == "lmdb carried often":
        monkeypatch.setattr(journaled, "CHECKPOINT_BYTES", 2 * BLOCK_BYTES)
    if request.param == "lmdb without a journal":
        monkeypatch.setattr(journalfile, "ROOM_FACTOR", 1 << 40)
    async with open_store(config, cluster_id="c", node_key="k", clock=clock) as opened:
        yield opened


def key(name: str = "web", kind: str = "Deployment", namespace: str = "default") -> ObjectKey:
    return ObjectKey(kind, namespace, name)


def deployment(name: str = "web", **meta: Any) -> dict[str, Any]:
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": "default", **meta},
        "spec": {"replicas": 2, "template": {"spec": {"containers": [{"name": "a"}]}}},
    }


def pod(name: str = "p") -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": "default"}, "spec": {"containers": []}}


def event(name: str, **fields: Any) -> PutEvent:
    return PutEvent(ObjectKey("Event", "default", name), {"reason": "Tried", **fields})


def with_meta(doc: Any, **meta: Any) -> dict[str, Any]:
    return {**doc, "metadata": {**doc["metadata"], **meta}}


async def refused(commit: Awaitable[Any], error: type[EdgekError]) -> EdgekError:
    with pytest.raises(error) as caught:
        await commit
    return caught.value


async def drain(watch: Any, store: Any) -> list[Event]:
    out: list[Event] = []
    with trio.fail_after(5):
        while watch.revision < store.revision():
            out += await watch.batch()
    return out


# --- create, read ---------------------------------------------------------------------------


async def test_a_created_object_has_its_metadata_and_is_read_back(store):
    (written,) = await store.commit([Create(key(), deployment(labels={"a": "b"}))])
    meta = written.doc["metadata"]
    assert meta["generation"] == 1
    assert meta["resourceVersion"] == str(written.revision) == str(store.revision())
    assert meta["creationTimestamp"] == "2026-09-21T14:13:20Z"
    assert meta["labels"] == {"a": "b"}
    assert written.doc["apiVersion"] == "apps/v1"
    assert written.doc["spec"] == deployment()["spec"]
    assert store.get(key()) == written.doc
    assert store.list("Deployment").docs == (written.doc,)
    assert store.get(key("other")) is None


async def test_create_refuses_a_name_that_lives(store):
    await store.commit([Create(key(), deployment())])
    await refused(store.commit([Create(key(), deployment())]), AlreadyExists)


async def test_the_uid_follows_from_names_and_incarnation(store, tmp_path):
    (first,) = await store.commit([Create(key(), deployment())])
    await store.commit([Delete(key())])
    (second,) = await store.commit([Create(key(), deployment())])
    uids = first.doc["metadata"]["uid"], second.doc["metadata"]["uid"]
    assert uids[0] != uids[1]
    assert store.tombstoned(uids[0])
    assert not store.tombstoned(uids[1])
    assert not store.tombstoned("")


@pytest.mark.parametrize(
    "bad",
    [
        Create(ObjectKey("Martian", "default", "x"), {}),
        Create(ObjectKey("ConfigMap", "", "x"), {}),
        Create(ObjectKey("Node", "default", "x"), {}),
        Create(ObjectKey("ConfigMap", "default", "x" * 500), {}),
        Create(ObjectKey("ConfigMap", "default", "a\0b"), {}),
        Create(ObjectKey("ConfigMap", "default", ""), {}),
        Create(ObjectKey("ConfigMap", "default", "x"), {"data": {"k": object()}}),
        Create(ObjectKey("ConfigMap", "default", "x"), {"data": {"k": "\ud800"}}),
        Scale(ObjectKey("ConfigMap", "default", "x"), 1),
        PutStatus(ObjectKey("ConfigMap", "default", "x"), {}),
        Bind(ObjectKey("ConfigMap", "default", "x"), "n"),
        Allocate(ObjectKey("Pod", "default", "p"), {"spec.nodeName": "n"}),
        PutEvent(ObjectKey("ConfigMap", "default", "x"), {}),
    ],
)
async def test_nonsense_is_refused_and_nothing_of_its_commit_is_applied(store, bad):
    await store.commit([Create(ObjectKey("Pod", "default", "p"), pod())])
    before = store.revision()
    fine = Create(key("fine"), deployment())
    error = await refused(store.commit([fine, bad]), BadRequest)
    assert error.index == 1
    assert store.revision() == before
    assert store.get(key("fine")) is None
    assert store.get(ObjectKey("ConfigMap", "default", "x" * 500)) is None
    await store.commit([fine])


async def test_a_failing_write_undoes_its_commit_and_no_other(store):
    await store.commit([Create(key("a"), deployment())])
    before = store.get(key("a"))
    outcomes: list[Any] = []

    async def attempt(writes: list[Any]) -> None:
        try:
            outcomes.append(await store.commit(writes))
        except EdgekError as error:
            outcomes.append(error)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(attempt, [Scale(key("a"), 9), Create(key("a"), deployment())])
        nursery.start_soon(attempt, [Create(key("b"), deployment())])
    errors = [o for o in outcomes if isinstance(o, EdgekError)]
    assert [(type(e), e.index) for e in errors] == [(AlreadyExists, 1)]
    assert store.get(key("a")) == before
    assert store.get(key("b")) is not None


async def test_writes_of_one_commit_see_each_other(store):
    p = key("p", "Pod")
    out = await store.commit(
        [Create(p, pod()), Bind(p, "n1"), Allocate(p, {"status.podIP": "10.0.0.9"}), Delete(p)]
    )
    assert out[3].deleted
    assert out[2].doc["spec"]["nodeName"] == "n1"
    assert store.get(p) is None
    (again,) = await store.commit([Create(p, pod())])
    assert again.doc["metadata"]["uid"] != out[0].doc["metadata"]["uid"]


async def test_an_empty_commit_is_nothing(store):
    assert await store.commit([]) == []


# --- optimistic concurrency, no-ops -----------------------------------------------------------


async def test_expected_and_uid_guard_a_write(store):
    (w,) = await store.commit([Create(key(), deployment())])
    await store.commit([Scale(key(), 3)])
    error = await refused(store.commit([Scale(key(), 4, expected=w.revision)]), Conflict)
    assert error.hint
    await refused(store.commit([Scale(key(), 4, uid="other")]), Conflict)
    await refused(store.commit([Scale(key(), 4, expected=w.revision ^ (1 << 45))]), Conflict)
    await refused(store.commit([Scale(key("gone"), 4, uid="x")]), NotFound)
    uid = w.doc["metadata"]["uid"]
    await store.commit([Scale(key(), 4, uid=uid, expected=store.revision())])


@pytest.mark.parametrize(
    "again",
    [
        lambda doc: Replace(key("p", "Pod"), doc),
        lambda doc: Apply(key("p", "Pod"), pod()),
        lambda doc: PutStatus(key("p", "Pod"), {"phase": "Running"}),
        lambda doc: PutStatus(key("p", "Pod"), {"phase": "Running"}, durable=True),
        lambda doc: Bind(key("p", "Pod"), "n1"),
        lambda doc: Allocate(key("p", "Pod"), {"status.podIP": "10.0.0.9"}),
        lambda doc: Delete(key("p", "Pod"), grace_s=30),
    ],
)
async def test_a_write_that_changes_nothing_keeps_the_revision(store, again):
    p = key("p", "Pod")
    await store.commit(
        [
            Apply(p, pod()),
            Bind(p, "n1"),
            Allocate(p, {"status.podIP": "10.0.0.9"}),
            PutStatus(p, {"phase": "Running"}),
            Delete(p, grace_s=30),
        ]
    )
    before, doc = store.revision(), store.get(p)
    (w,) = await store.commit([again(doc)])
    assert not w.changed
    assert w.doc == doc
    assert w.revision == before == store.revision()


async def test_a_tuple_is_the_same_as_the_list_it_becomes_on_the_wire(store):
    await store.commit([Apply(key("p", "Pod"), pod())])
    doc = {**pod(), "spec": {"containers": ()}}
    (w,) = await store.commit([Apply(key("p", "Pod"), doc)])
    assert not w.changed


# --- Replace ----------------------------------------------------------------------------------


async def test_replace_stamps_only_what_the_writer_changed(store):
    (w,) = await store.commit([Create(key(), deployment(labels={"a": "1", "b": "1"}))])
    base = w.doc
    await store.commit([Scale(key(), 7)])
    mine = with_meta(base, labels={"a": "2"}, annotations={"n": "1"})
    (after,) = await store.commit([Replace(key(), mine, base=base)])
    assert after.doc["spec"]["replicas"] == 7  # echoed 2, did not change it
    assert after.doc["metadata"]["labels"] == {"a": "2"}
    assert after.doc["metadata"]["annotations"] == {"n": "1"}
    assert after.doc["metadata"]["generation"] == 2  # the Scale; labels do not count


async def test_replace_keeps_the_fields_that_its_writer_never_saw(store):
    """A controller reads typed objects: a newer edgek's fields are not in what it had read."""
    read = {"spec": {"a": 1, "gone": 1, "dropped": 1, "inner": {"b": 1}, "list": [{"c": 1}]}}
    now_is = {"a": 2, "dropped": 1, "inner": {"b": 1, "new": 1}, "list": [{"c": 1, "new": 1}]}
    await store.commit([Create(key("p", "Pod"), {"spec": now_is})])
    mine = {"spec": {"a": 1, "gone": 1, "inner": {"b": 5}, "list": [{"c": 1}], "added": 1}}
    (after,) = await store.commit([Replace(key("p", "Pod"), mine, base=read)])
    kept = {"a": 2, "inner": {"b": 5, "new": 1}, "list": [{"c": 1, "new": 1}], "added": 1}
    assert after.doc["spec"] == kept


async def test_replace_without_base_is_whole_except_for_others_registers(store):
    svc = key("s", "Service")
    await store.commit([Create(svc, {"spec": {"ports": [{"port": 80}], "type": "NodePort"}})])
    await store.commit(
        [Allocate(svc, {"spec.clusterIP": "10.43.0.7", "spec.ports.0.nodePort": 30080})]
    )
    seen = store.get(svc)
    assert seen["spec"]["ports"] == [{"port": 80, "nodePort": 30080}]
    new = {**seen, "spec": {**seen["spec"], "clusterIP": "1.2.3.4", "type": "ClusterIP"}}
    (w,) = await store.commit([Replace(svc, {**new, "status": {"conditions": []}})])
    assert w.doc["spec"]["clusterIP"] == "10.43.0.7"
    assert w.doc["spec"]["type"] == "ClusterIP"
    assert "status" not in w.doc
    (w,) = await store.commit([Allocate(svc, {"spec.clusterIP": None})])
    assert "clusterIP" not in w.doc["spec"]


async def test_a_shorter_list_ignores_an_allocation_past_its_end(store):
    svc = key("s", "Service")
    await store.commit([Create(svc, {"spec": {"ports": [{"port": 80}, {"port": 81}]}})])
    await store.commit([Allocate(svc, {"spec.ports.1.nodePort": 30081})])
    (w,) = await store.commit([Replace(svc, {"spec": {"ports": [{"port": 80}]}})])
    assert w.doc["spec"]["ports"] == [{"port": 80}]


async def test_a_created_document_may_state_allocations_and_a_node(store):
    svc, p = key("s", "Service"), key("p", "Pod")
    await store.commit(
        [
            Create(svc, {"spec": {"clusterIP": "None"}}),
            Create(p, {"spec": {"nodeName": "n1"}, "status": {"phase": "Pending"}}),
        ]
    )
    assert store.get(svc)["spec"] == {"clusterIP": "None"}
    assert store.get(p)["spec"] == {"nodeName": "n1"}
    assert store.get(p)["status"] == {"phase": "Pending"}
    await refused(store.commit([Bind(p, "n2")]), Conflict)


async def test_unknown_fields_of_a_newer_edgek_survive(store):
    doc = {**deployment(), "spec": {**deployment()["spec"], "novel": {"x": 1}}, "extra": 5}
    (w,) = await store.commit([Create(key(), doc)])
    (w,) = await store.commit([Replace(key(), with_meta(w.doc, labels={"a": "b"}))])
    assert w.doc["spec"]["novel"] == {"x": 1}
    assert w.doc["extra"] == 5


async def test_owner_references_are_kept_and_do_not_raise_the_generation(store):
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "u"}
    (w,) = await store.commit([Create(key("p", "Pod"), pod())])
    doc = with_meta(w.doc, ownerReferences=[owner])
    (w,) = await store.commit([Replace(key("p", "Pod"), doc)])
    assert w.doc["metadata"]["ownerReferences"] == [owner]
    assert w.doc["metadata"]["generation"] == 1
    (w,) = await store.commit([Apply(key("p", "Pod"), pod())])
    assert w.doc["metadata"]["ownerReferences"] == [owner]


# --- Apply ------------------------------------------------------------------------------------


async def test_apply_creates_updates_and_removes_what_it_had_applied(store):
    (w,) = await store.commit([Apply(key(), deployment(labels={"a": "1", "b": "1"}))])
    assert w.changed
    seen = with_meta(w.doc, labels={**w.doc["metadata"]["labels"], "other": "x"})
    await store.commit([Replace(key(), seen), Scale(key(), 9)])
    manifest = deployment(labels={"a": "2"})
    del manifest["spec"]["replicas"]
    (w,) = await store.commit([Apply(key(), manifest)])
    assert w.doc["metadata"]["labels"] == {"a": "2", "other": "x"}
    assert w.doc["spec"]["replicas"] == 9
    (w,) = await store.commit([Apply(key(), deployment())])
    assert w.doc["metadata"]["labels"] == {"other": "x"}
    assert w.doc["spec"]["replicas"] == 2


async def test_an_apply_does_not_undo_a_restart(store):
    (w,) = await store.commit([Apply(key(), deployment())])
    template = w.doc["spec"]["template"]
    restarted = {"annotations": {"kubectl.kubernetes.io/restartedAt": "now"}}
    spec = {**w.doc["spec"], "template": {**template, "metadata": restarted}}
    await store.commit([Replace(key(), {**w.doc, "spec": spec})])
    (w,) = await store.commit([Apply(key(), deployment())])
    assert not w.changed
    assert w.doc["spec"]["template"]["metadata"] == restarted


async def test_apply_expecting_what_is_gone_is_a_conflict(store):
    (w,) = await store.commit([Apply(key(), deployment())])
    await store.commit([Delete(key())])
    await refused(store.commit([Apply(key(), deployment(), expected=w.revision)]), Conflict)


async def test_apply_ignores_a_status_in_the_manifest(store):
    (w,) = await store.commit(
        [Apply(key("p", "Pod"), {**pod(), "status": {"phase": "Running", "podIP": "1.2.3.4"}})]
    )
    assert "status" not in w.doc


# --- generation -------------------------------------------------------------------------------


async def test_generation_rises_with_spec_scale_and_deletion_only(store):
    await store.commit([Create(key(), deployment(finalizers=["x/y"]))])
    (w,) = await store.commit([PutStatus(key(), {"replicas": 1})])
    assert w.doc["metadata"]["generation"] == 1
    (w,) = await store.commit([Scale(key(), 5)])
    assert w.doc["metadata"]["generation"] == 2
    doc = {**w.doc, "spec": {**w.doc["spec"], "paused": True}}
    (w,) = await store.commit([Replace(key(), doc)])
    assert w.doc["metadata"]["generation"] == 3
    (w,) = await store.commit([Delete(key())])
    assert w.doc["metadata"]["generation"] == 4


# --- deletion ---------------------------------------------------------------------------------


async def test_delete_without_grace_or_finalizers_is_final(store):
    (w,) = await store.commit([Create(key(), deployment())])
    (d,) = await store.commit([Delete(key(), uid=w.doc["metadata"]["uid"])])
    assert d.deleted
    assert d.doc["spec"] == w.doc["spec"]
    assert store.get(key()) is None
    assert store.list("Deployment").docs == ()
    await refused(store.commit([Delete(key())]), NotFound)


async def test_grace_only_shortens_and_the_node_ends_it(store, clock):
    p = key("p", "Pod")
    await store.commit([Create(p, pod())])
    (w,) = await store.commit([Delete(p, grace_s=30)])
    assert not w.deleted
    assert w.doc["metadata"]["deletionTimestamp"] == "2026-09-21T14:13:50Z"
    assert w.doc["metadata"]["deletionGracePeriodSeconds"] == 30
    (w,) = await store.commit([Delete(p, grace_s=60)])
    assert not w.changed
    (w,) = await store.commit([Delete(p, grace_s=5)])
    assert w.doc["metadata"]["deletionTimestamp"] == "2026-09-21T14:13:25Z"
    assert w.doc["metadata"]["deletionGracePeriodSeconds"] == 5
    clock.now += 60
    (w,) = await store.commit([PutStatus(p, {"phase": "Failed"}, durable=True)])
    assert not w.deleted  # elapsed grace alone kills nothing
    (w,) = await store.commit([Delete(p, grace_s=0)])
    assert w.deleted


async def test_the_last_finalizer_completes_a_due_deletion(store, clock):
    (w,) = await store.commit([Create(key(), deployment(finalizers=["x/1"]))])
    (w,) = await store.commit([Delete(key(), add_finalizers=("foregroundDeletion",))])
    assert not w.deleted
    assert w.doc["metadata"]["finalizers"] == ["x/1", "foregroundDeletion"]
    (w,) = await store.commit([Replace(key(), with_meta(w.doc, finalizers=["x/1"]))])
    assert not w.deleted
    (w,) = await store.commit([Replace(key(), with_meta(w.doc, finalizers=[]))])
    assert w.deleted
    assert store.tombstoned(w.doc["metadata"]["uid"])


async def test_a_finalizer_removed_within_the_grace_deletes_nothing_yet(store, clock):
    p = key("p", "Pod")
    await store.commit([Create(p, with_meta(pod(), finalizers=["x/1"]))])
    (w,) = await store.commit([Delete(p, grace_s=30)])
    (w,) = await store.commit([Replace(p, with_meta(w.doc, finalizers=[]))])
    assert not w.deleted
    (w,) = await store.commit([Delete(p)])
    assert w.deleted


# --- volatile: status and events ----------------------------------------------------------------


async def test_status_holds_no_allocation_and_survives_other_writes(store):
    p = key("p", "Pod")
    await store.commit([Create(p, pod()), Allocate(p, {"status.podIP": "10.0.0.9"})])
    await store.commit([PutStatus(p, {"phase": "Running", "podIP": "6.6.6.6"})])
    assert store.get(p)["status"] == {"phase": "Running", "podIP": "10.0.0.9"}
    await store.commit([Bind(p, "n1")])
    assert store.get(p)["status"] == {"phase": "Running", "podIP": "10.0.0.9"}
    assert store.list("Pod").docs == (store.get(p),)


async def test_volatile_writes_cost_no_commit_until_carried(store):
    await store.commit([Create(key(), deployment())])
    before = store.statistics().commits_today
    await store.commit([PutStatus(key(), {"replicas": 1}), event("e")])
    assert store.statistics().commits_today == before
    assert store.get(key())["status"] == {"replicas": 1}
    assert store.statistics().objects == 2


async def test_events_are_counted_and_the_ring_forgets_the_oldest(store):
    await store.commit([event("a", firstTimestamp="1", lastTimestamp="1", count=1)])
    (w,) = await store.commit([event("a", firstTimestamp="2", lastTimestamp="2", count=1)])
    assert (w.doc["count"], w.doc["firstTimestamp"], w.doc["lastTimestamp"]) == (2, "1", "2")
    await store.commit([event("b"), event("c"), event("a")])  # "b" is now the oldest
    with store.watch(["Event"]) as watch:
        await store.commit([event("d")])
        seen = await drain(watch, store)
    assert [(e.type, e.key.name) for e in seen] == [
        (EventType.ADDED, "d"),
        (EventType.DELETED, "b"),
    ]
    names = [d["metadata"]["name"] for d in store.list("Event").docs]
    assert names == ["a", "c", "d"]
    await store.commit([Delete(ObjectKey("Event", "default", "c"))])
    assert store.get(ObjectKey("Event", "default", "c")) is None


# --- list -------------------------------------------------------------------------------------


async def test_list_is_sorted_by_namespace_and_name_and_pages(store):
    where = [("b", "x"), ("a", "z"), ("a-b", "y"), ("a", "a")]
    for namespace, name in where:
        await store.commit([Create(key(name, "Pod", namespace), pod())])
    await store.commit([PutStatus(key("y", "Pod", "a-b"), {"phase": "Running"})])

    def names(docs: Any) -> list[tuple[str, str]]:
        return [(d["metadata"]["namespace"], d["metadata"]["name"]) for d in docs]

    assert names(store.list("Pod").docs) == sorted(where)
    assert names(store.list("Pod", "a").docs) == [("a", "a"), ("a", "z")]
    first = store.list("Pod", limit=3)
    assert (first.next, first.remaining) == (key("y", "Pod", "a-b"), 1)
    rest = store.list("Pod", limit=3, after=first.next)
    assert names(rest.docs) == [("b", "x")]
    assert (rest.next, rest.remaining) == (None, 0)
    assert store.list("ReplicaSet").docs == ()


async def test_a_list_that_was_empty_shows_what_is_written_later(store):
    for write in (Create(key(), deployment()), event("e"), Create(key(), deployment())):
        places = (write.key.kind, ""), (write.key.kind, write.key.namespace)
        assert [store.list(*place).docs for place in places] == [(), ()]
        (written,) = await store.commit([write])
        assert store.list(write.key.kind, after=write.key).docs == ()
        assert [store.list(*place).docs for place in places] == [(written.doc,)] * 2
        assert store.list(write.key.kind, "other").revision == written.revision
        await store.commit([Delete(write.key)])
        assert store.list(write.key.kind, "other").revision == store.revision()


async def test_list_merges_what_is_only_in_memory(store):
    for name in ("m", "a", "z"):
        await store.commit([event(name)])
    await store.commit([Create(key(), deployment())])  # carries them
    await store.commit([event("b"), Delete(ObjectKey("Event", "default", "z"))])
    page = store.list("Event", limit=1)  # "m" was the oldest of a ring of three
    assert [d["metadata"]["name"] for d in page.docs] == ["a"]
    page = store.list("Event", limit=1, after=page.next)
    assert [d["metadata"]["name"] for d in page.docs] == ["b"]
    assert page.next is None


# --- watch ------------------------------------------------------------------------------------


async def test_a_watch_sees_every_change_in_order_with_what_was_before(store):
    with store.watch(["Deployment"]) as watch:
        await store.commit([Create(key(), deployment()), Create(key("p", "Pod"), pod())])
        await store.commit([Scale(key(), 5)])
        await store.commit([PutStatus(key(), {"replicas": 5})])
        await store.commit([Delete(key())])
        seen = await drain(watch, store)
    assert [e.type.name for e in seen] == ["ADDED", "MODIFIED", "MODIFIED", "DELETED"]
    assert [e.prev for e in seen] == [None, *(e.doc for e in seen[:2]), seen[2].doc]
    assert [str(e.revision) for e in seen] == [e.doc["metadata"]["resourceVersion"] for e in seen]
    assert seen[1].doc["spec"]["replicas"] == 5


async def test_a_watch_iterates_one_by_one_and_reports_its_revision(store):
    with store.watch() as watch:
        await store.commit([Create(key(str(i)), deployment()) for i in range(3)])
        first = await watch.__anext__()
        assert watch.revision == first.revision
        rest = await watch.batch()
        assert len(rest) == 2
        assert watch.revision == store.revision()


@pytest.mark.parametrize("carry", [True, False])
async def test_a_watch_from_the_past_sees_what_it_missed(store, carry):
    (start,) = await store.commit([Create(key(), deployment())])
    await store.commit([Scale(key(), 3)])
    await store.commit([PutStatus(key(), {"replicas": 1}), event("e")])
    await store.commit([PutStatus(key(), {"replicas": 2}), event("e"), event("f")])
    if carry:
        await store.commit([Create(key("p", "Pod"), pod())])
    with store.watch(since=start.revision) as watch:
        await store.commit([Scale(key(), 4)])
        seen = await drain(watch, store)
    by_key: dict[str, list[Event]] = {}
    for e in seen:
        by_key.setdefault(e.key.name, []).append(e)
    assert [e.revision for e in seen] == sorted(e.revision for e in seen)
    assert by_key["web"][0].doc["spec"]["replicas"] == 3
    assert by_key["web"][0].prev == start.doc
    assert by_key["web"][-1].doc == store.get(key())
    assert {e.type for e in by_key["web"]} == {EventType.MODIFIED}
    assert [(e.type.name, e.doc["count"]) for e in by_key["e"]] == [("ADDED", 2)]
    assert [e.type.name for e in by_key["f"]] == ["ADDED"]
    assert ("p" in by_key) == carry


async def test_a_watch_from_between_sees_a_volatile_object_as_modified_or_gone(store):
    await store.commit([event("a"), event("b")])
    since = store.revision()
    await store.commit([event("a")])
    await store.commit([Delete(ObjectKey("Event", "default", "b"))])
    await store.commit([event("c"), Delete(ObjectKey("Event", "default", "c"))])
    await store.commit([Create(key(), deployment())])
    with store.watch(["Event"], since=since) as watch:
        seen = await drain(watch, store)
    assert [(e.type.name, e.key.name) for e in seen] == [("MODIFIED", "a"), ("DELETED", "b")]


async def test_a_watch_of_an_unknown_revision_is_compacted(store):
    await store.commit([Create(key(), deployment())])
    now = store.revision()
    for since in (now + 1, now ^ (1 << 50), 0, REVISION_MAX):
        with pytest.raises(Compacted):
            store.watch(since=since)


async def test_a_watcher_that_falls_behind_must_list_again(store):
    with store.watch() as slow, store.watch(["Pod"]) as other:
        for i in range(9):
            await store.commit([Create(key(str(i)), deployment())])
        await store.commit([Create(key("p", "Pod"), pod())])
        await refused(slow.batch(), Compacted)
        await refused(slow.__anext__(), Compacted)
        assert [e.key.name for e in await other.batch()] == ["p"]


async def test_one_large_commit_reaches_a_watcher_that_keeps_up(store):
    with store.watch() as watch:
        await store.commit([Create(key(f"{i:02}"), deployment()) for i in range(50)])
        assert len(await watch.batch()) == 50


async def test_compaction_keeps_the_configured_window(store):
    (first,) = await store.commit([Create(key(), deployment())])
    for i in range(2 * COMPACT_EVERY):
        await store.commit([Scale(key(), i)])
    with pytest.raises(Compacted):
        store.watch(since=first.revision)
    with store.watch(since=store.revision() - 15) as watch:
        last = [e.doc["spec"]["replicas"] for e in await drain(watch, store)]
        assert last == list(range(2 * COMPACT_EVERY - 15, 2 * COMPACT_EVERY))


async def test_a_closed_watch_costs_nothing(store):
    with store.watch():
        assert store.statistics().watchers == 1
    assert store.statistics().watchers == 0


async def test_a_cancelled_commit_leaves_a_store_that_works(store):
    with trio.CancelScope() as scope:
        scope.cancel()
        await store.commit([Create(key(), deployment())])
    await store.commit([Create(key("after"), deployment())])
    assert store.get(key("after")) is not None


async def test_a_clock_set_back_is_reported_and_takes_nothing_back(store, clock):
    await store.commit([Create(key(), deployment())])
    first = store.get(key())
    assert store.statistics().clock_behind_s == 0
    clock.now -= 3600
    await store.commit([Scale(key(), 7)])
    assert store.statistics().clock_behind_s == 3600
    assert store.get(key())["spec"]["replicas"] == 7
    assert int(store.get(key())["metadata"]["resourceVersion"]) > int(
        first["metadata"]["resourceVersion"]
    )
    clock.now += 3600
    assert store.statistics().clock_behind_s == 0
