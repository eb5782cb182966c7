"""`edgek volume recover` on one node with real directories, whose peer `other` is only a name."""
# ruff: noqa: F811

import json
import os
import shutil
import time
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio
from attrs import evolve

from edgek.api.copies import KnownCopy
from edgek.api.kinds import persistentvolume as pv
from edgek.api.meta import ObjectKey
from edgek.cli.volumes import recover as cli
from edgek.cli.volumes import trash as trash_cli
from edgek.client.failure import Failure
from edgek.cluster.cache import claims
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.store.api import Create, Delete, PutStatus
from edgek.controllers.storage import losses, recovery, stops, switch
from edgek.controllers.storage import volume as volume_controller
from edgek.errors import Conflict, NotFound, PeerUnavailable, Unavailable
from edgek.server.http.messages import Query, Request
from edgek.server.volumes import serve
from edgek.storage.copies import replacement  # noqa: F401  (An import lets virtual time pass.)
from edgek.storage.copies.interface import copy_name
from edgek.storage.operations import catalogue, recover, trash
from edgek.storage.volumes import mover  # noqa: F401
from tests.support.objects.memberkit import member
from tests.support.objects.storagekit import storage
from tests.support.pods.podman_rig import NODE, pod_document
from tests.support.storage.replica_tasks import (  # noqa: F401
    CLAIM,
    KEY,
    context,
    copies,
    copy_of,
    holding,
    in_use,
    runs,
    supersede,
)

pytestmark = pytest.mark.usefixtures("copies")


async def listed(rig, **more):
    await rig.cache.wait_revision(rig.store.revision())
    request = Request("GET", "", Query((("claim", CLAIM.name),)))
    return json.loads((await serve._recover(context(rig, **more), request)).body)


async def go_on(rig, kind, *, force=False):
    (name,) = (i["id"] for i in (await listed(rig))["items"] if i["kind"] == kind)
    return await recover.switch_to_copy(context(rig), CLAIM, name, force=force)


def claim(rig):
    return rig.cache.snapshot.find(CLAIM)


def rows(rig):
    return (
        rig.directory / claims.volume_of(claim(rig), rig.cache.snapshot).key.name / "rows"
    ).read_text()


async def deleted(rig, *, keep_volume=False):
    """Write "old" to a claim, and delete that."""
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}}
    rig.store.commit_now([Create(ObjectKey("Namespace", "", "default"), namespace)])
    path = rig.claim(policy="Retain" if keep_volume else "Delete")
    await rig.use()
    (path / "rows").write_text("old")
    rig.store.commit_now([Delete(CLAIM)])
    if not keep_volume:
        rig.delete_volume()
        await rig.until(lambda: not path.exists())


async def made_again(rig):
    """A new claim of that name gets the volume pvc-new, and a pod writes "new" to it."""
    rig.claim("new")
    document = rig.store.get(CLAIM._replace(name="new"))
    document = {**document, "metadata": {"name": "data", "namespace": "default"}}
    rig.store.commit_now([Create(CLAIM, document)])
    path = rig.bind("pvc-new", "data")
    rig.user()
    await rig.until_phase("web", "Running")
    (path / "rows").write_text("new")


@pytest.mark.parametrize("kind", ["trash", "released"])
async def test_a_claim_that_was_made_again_gets_its_old_data_and_can_go_back(
    node, autojump_clock, kind
):
    async with node() as rig:
        await deleted(rig, keep_volume=kind == "released")
        await made_again(rig)
        items = (await listed(rig))["items"]
        assert [(i["kind"], bool(i["losesSince"])) for i in items] == [
            ("bound", False),
            (kind, True),
        ]
        editor = SimpleNamespace(is_administrator=False)
        assert [i["kind"] for i in (await listed(rig, rights=editor))["items"]] == ["bound"]
        with pytest.raises(NotFound):
            await recover.switch_to_copy(
                context(rig, rights=editor), CLAIM, items[1]["id"], force=True
            )
        assert not (await go_on(rig, "bound"))["changed"]

        done = await go_on(rig, kind)
        assert (rows(rig), done["kept"]) == ("old", [{"volume": "pvc-new", "node": NODE}])
        assert [loss.copy for loss in losses.of(claim(rig))] == ["pvc-new"]
        assert done["majority"]
        assert [(i["name"], len(i["lostWrites"])) for i in (await listed(rig))["items"]] == [
            (done["volume"], 0),
            ("pvc-new", 1),
        ]
        await go_on(rig, "released")
        assert (rows(rig), claims.epoch_of(claim(rig), rig.cache.snapshot)) == ("new", 3)
        assert [loss.copy for loss in losses.of(claim(rig))] == [done["volume"]]


async def test_a_loss_ends_when_the_claim_goes_on_from_the_entry_that_it_names(
    node, autojump_clock
):
    async with node() as rig:
        await deleted(rig)
        await made_again(rig)
        entry = (await listed(rig))["items"][1]["name"]
        loss = losses.Loss("most of its data was removed", 10, 20, NODE, entry)
        rig.store.commit_now(losses.report(claim(rig), loss))
        await go_on(rig, "trash")
        assert [loss.copy for loss in losses.of(claim(rig))] == ["pvc-new"]


@pytest.mark.parametrize("kind", ["trash", "released"])
async def test_a_deleted_claim_is_created_again(node, autojump_clock, kind):
    async with node() as rig:
        await deleted(rig, keep_volume=kind == "released")
        assert not (await listed(rig))["exists"]
        await go_on(rig, kind)
        assert (rig.directory / claim(rig).spec.volume_name / "rows").read_text() == "old"
        assert losses.of(claim(rig)) == []


@pytest.mark.parametrize(("policy", "kind"), [("Delete", "trash"), ("Retain", "orphan")])
async def test_a_deleted_volume_has_its_final_name_before_its_directory_moves(
    node, autojump_clock, policy, kind
):
    async with node() as rig:
        path = rig.claim(policy=policy)
        await rig.use()
        async with rig.pods.storage.volumes.get().bin.locks[str(rig.directory)]:
            rig.store.commit_now([Delete(CLAIM)])
            rig.delete_volume()
            at_once = cli._choose(await listed(rig), kind, "")
            assert path.exists()
        await rig.until(lambda: path.exists() == (policy == "Retain"))
        assert cli._choose(await listed(rig), kind, "")["id"] == at_once["id"]


async def test_an_older_entry_of_the_trash_is_not_taken_for_the_volume_just_deleted(
    node, autojump_clock
):
    async with node() as rig:
        await deleted(rig)
        await made_again(rig)
        await rig.remove("web")
        async with rig.pods.storage.volumes.get().bin.locks[str(rig.directory)]:
            rig.store.commit_now([Delete(CLAIM)])
            rig.delete_volume("pvc-new")
            listing = await listed(rig)
        with pytest.raises(Failure, match="several copies"):
            cli._choose(listing, "trash", "")


async def test_a_volume_that_has_yet_to_follow_its_claim_is_awaited(node, autojump_clock):
    async def follow():
        await trio.sleep(2)
        rig.delete_volume("pvc-new")

    async with node() as rig, trio.open_nursery() as nursery:
        await deleted(rig)
        await made_again(rig)
        await rig.remove("web")
        rig.store.commit_now([Delete(CLAIM)])
        nursery.start_soon(follow)
        assert [item["kind"] for item in (await listed(rig))["items"]] == ["trash", "trash"]


async def test_an_older_copy_of_a_deleted_claim_would_lose_writes(node, autojump_clock):
    async with node() as rig:
        await deleted(rig)
        await made_again(rig)
        await rig.remove("web")
        os.utime(rig.directory / "pvc-new", (0, time.time() + 100))
        rig.store.commit_now([Delete(CLAIM)])
        new, old = (await listed(rig))["items"]
        assert (new["name"], new["losesSince"], old["losesSince"]) == ("pvc-new", None, old["time"])


async def test_a_deleted_namespace_is_named_with_its_remedy(node, autojump_clock):
    async with node() as rig:
        await deleted(rig)
        rig.store.commit_now([Delete(ObjectKey("Namespace", "", "default"))])
        with pytest.raises(NotFound) as refusal:
            await go_on(rig, "trash")
        assert "`edgek create namespace default`" in refusal.value.hint


async def test_a_deleted_claims_volume_is_preferred_to_its_other_entries(
    node, autojump_clock, monkeypatch
):
    async with node() as rig:
        await deleted(rig)
        (entry,) = await rig.pods.storage.volumes.get().trash()
        # A volume has the time of its last write, and a replica that of its last pass.
        replica = evolve(entry, name="replica", kind="replica", time=entry.time + 60)
        snapshot = evolve(entry, name="snapshot", kind="snapshot", time=entry.time - 60)
        entries = [snapshot, replica, entry]
        monkeypatch.setattr(catalogue, "_entries", AsyncMock(return_value=entries))
        listing = await listed(rig)
        first, *others = listing["items"]
        assert (first["name"], first["losesSince"]) == (entry.name, None)
        assert [item["losesSince"] for item in others] == [item["time"] for item in others]
        assert cli._choose(listing, "trash", "") == first

        entries.append(evolve(entry, name="earlier", time=entry.time - 60))
        listing = await listed(rig)
        assert [i["name"] for i in listing["items"] if not i["losesSince"]] == [entry.name]
        with pytest.raises(Failure, match="several copies"):
            cli._choose(listing, "trash", "")


async def test_the_replica_of_a_destroyed_volume_outranks_an_earlier_volume(
    node, autojump_clock, monkeypatch
):
    async with node() as rig:
        await deleted(rig)
        (entry,) = await rig.pods.storage.volumes.get().trash()
        later = {"time": entry.time + 60, "epoch": entry.epoch + 1}
        entries = [entry, evolve(entry, name="replica", kind="replica", **later)]
        monkeypatch.setattr(catalogue, "_entries", AsyncMock(return_value=entries))
        listing = await listed(rig)
        assert [item["name"] for item in listing["items"]] == ["replica", entry.name]
        assert all(item["losesSince"] == item["time"] for item in listing["items"])
        with pytest.raises(Failure, match="several copies"):
            cli._choose(listing, "trash", "")


@pytest.mark.parametrize(
    ("left", "is_complete"),
    [  # Each has its kind, its claim's uid, its epoch and its time. The best one is first.
        ([("volume", "b", 1, 200), ("replica", "b", 1, 300), ("volume", "a", 7, 100)], True),
        ([("volume", "b", 2, 200), ("volume", "b", 1, 400)], False),
        ([("snapshot", "b", 2, 300), ("volume", "b", 1, 400), ("volume", "a", 7, 350)], False),
        ([("replica", "b", 1, 300), ("volume", "a", 7, 100)], False),
    ],
)
async def test_undelete_takes_the_entry_that_recover_lists_first(
    node, autojump_clock, monkeypatch, left, is_complete
):
    def entry(number, kind, uid, epoch, time):
        spec = evolve(real.volume.spec, claim_ref=evolve(real.volume.spec.claim_ref, uid=uid))
        volume = evolve(real.volume, spec=spec)
        fields = {"kind": kind, "epoch": epoch, "time": time, "seconds_left": 10.0 + number}
        return evolve(real, name=f"pvc-{9 - number}", volume=volume, **fields)

    async with node() as rig:
        await deleted(rig)
        (real,) = await rig.pods.storage.volumes.get().trash()
        entries = [entry(number, *each) for number, each in enumerate(left)]
        monkeypatch.setattr(catalogue, "_entries", AsyncMock(return_value=entries))
        monkeypatch.setattr(trash, "_entries", AsyncMock(return_value=entries))
        first, *others = (await listed(rig))["items"]
        taken = trash_cli._best((await trash.listing(context(rig), {}))["items"])
        assert taken["name"] == first["name"] == "pvc-9"
        assert (first["losesSince"] is None) == is_complete
        assert all(item["losesSince"] for item in others)


async def test_a_snapshot_without_digests_ranks_like_any_other(node, autojump_clock, copies):
    async with node() as rig:
        rig.claim()
        await rig.use()
        for name, taken_at, has_digests in (("a", 10, False), ("b", 20, True), ("c", 30, False)):
            key = copy_name(rig.volume().claim_uid(), name)
            copy = evolve(copy_of(rig.volume(), NODE, key, taken_at), has_digests=has_digests)
            copies.here[key] = copy, rig.directory / ".edgek" / "copies" / key
        _, *snapshots = (await listed(rig))["items"]
        assert [item["name"] for item in snapshots] == ["c", "b", "a"]


async def test_undelete_points_to_recover_if_the_claim_was_made_again(node, autojump_clock):
    async with node() as rig:
        await deleted(rig)
        await made_again(rig)
        _, entry = (await listed(rig))["items"]
        with pytest.raises(Conflict) as raised:
            await trash.restore(context(rig), CLAIM, entry["name"], str(rig.directory))
        assert "edgek volume recover default/data" in raised.value.hint


async def test_the_end_of_a_recovery_interrupts_no_progress_record(
    node, autojump_clock, monkeypatch
):
    """A TLS stream cannot be used after a send was cancelled, so the outcome would be lost."""
    begun, sent = [], []

    async def recovering(*_, **__):
        await trio.sleep(0.5)
        return {}

    async def send(data):
        begun.append(data)
        await trio.sleep(1)
        sent.append(data)

    monkeypatch.setattr(recover, "switch_to_copy", recovering)
    async with node() as rig:
        request = Request("POST", "", Query((("claim", "data"), ("from", "empty"))))
        await (await serve._recover(context(rig), request)).produce(send)
    assert begun == sent
    assert b'"done"' in sent[-1]


async def test_a_failed_commit_loses_nothing_and_lets_the_pods_run(
    node, autojump_clock, monkeypatch
):
    async with node() as rig:
        await deleted(rig)
        await made_again(rig)
        commit, using = rig.store.commit, []

        async def failing(writes):
            if any(isinstance(w, Create) and w.key.kind == "PersistentVolume" for w in writes):
                using.append(rig.pods.storage._context.pods.is_using(CLAIM))
                raise Unavailable("the disk is full")
            return await commit(writes)

        monkeypatch.setattr(rig.store, "commit", failing)
        with pytest.raises(Unavailable):
            await go_on(rig, "trash")
        assert (using, rows(rig)) == ([False], "new")
        assert pv.HOLD not in rig.volume("pvc-new").metadata.annotations
        monkeypatch.setattr(rig.store, "commit", commit)
        await go_on(rig, "orphan")
        assert rows(rig) == "old"


async def test_the_hold_of_a_node_that_died_ends_by_itself(node, autojump_clock):
    async with node() as rig:
        rig.claim()
        await rig.use()
        snapshot, reconcile = rig.cache.snapshot, volume_controller.make(NODE).reconcile

        async def settle(now):
            for _ in range(5):
                await rig.cache.wait_revision(rig.store.revision())
                result = reconcile(snapshot, rig.volume().key, now)
                if result.writes:
                    rig.store.commit_now(result.writes)
            return pv.HOLD in rig.volume().metadata.annotations, result.requeue_after_s

        rig.store.commit_now(recovery.hold(claim(rig), snapshot, 1000))
        assert await settle(1050) == (True, 10)
        assert await settle(1060) == (False, None)


@pytest.mark.parametrize("dead", [False, True])
async def test_an_unreachable_host_needs_force(node, autojump_clock, copies, dead):
    """The new volume stays off the disk of its class if that is dead."""
    async with node() as rig:
        await holding(rig, copies)
        disk = {"path": "/dead", "problem": "gone"} if dead else {"path": str(rig.directory)}
        status = {"storage": [storage() | disk]}
        rig.store.commit_now([PutStatus(ObjectKey("Node", "", NODE), status)])
        shutil.rmtree(rig.directory / "pvc-data")  # The volume is on the other node.
        rig.cache.present(NodeLiveness(away={"other": Away(time.time())}))
        listing = await listed(rig, remote=object())
        assert [(i["kind"], i["reachable"]) for i in listing["items"]] == [
            ("replica", True), ("bound", False),
        ]  # fmt: skip
        assert listing["items"][0]["losesSince"] == "2023-11-14T22:13:20Z"
        assert listing["silent"] == [{"node": "other", "message": "it is unreachable"}]
        with pytest.raises(Conflict, match="may still be running"):
            await go_on(rig, "replica")
        done = await go_on(rig, "replica", force=True)
        assert (rows(rig), done["majority"]) == ("42", False)
        assert ("was promoted" in losses.of(claim(rig))[0].cause) != dead
        (loss,) = losses.of(claim(rig))
        assert (loss.since, loss.node, loss.copy) == (1_700_000_000, "other", "pvc-data")


async def test_pods_that_another_host_does_not_stop_prevent_the_switch(
    node, autojump_clock, copies
):
    async with node() as rig:
        await holding(rig, copies)
        volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
        key, pod = ObjectKey("Pod", "default", "far"), pod_document("far", volumes=volumes)
        pod["spec"]["nodeName"] = "other"
        running = {"containerStatuses": [{"name": "c", "state": {"running": {}}}]}
        rig.store.commit_now([Create(key, pod), PutStatus(key, running)])
        with pytest.raises(Conflict, match="have not stopped"):
            await go_on(rig, "replica")
        assert pv.HOLD not in rig.volume().metadata.annotations
        async with trio.open_nursery() as nursery:
            nursery.start_soon(go_on, rig, "replica")
            await rig.until(lambda: pv.HOLD in rig.volume().metadata.annotations)
            rig.store.commit_now([PutStatus(key, {"phase": "Pending"})])
        assert rows(rig) == "42"


async def test_one_of_two_volumes_is_chosen_and_the_other_is_kept(node, autojump_clock):
    async with node() as rig:
        path = rig.claim()
        await rig.use()
        (path / "rows").write_text("here")
        rig.store.commit_now([member("other")])
        rig.bind("pvc-twin", "data", node="other")
        (mine,) = (await listed(rig))["items"]
        done = await recover.switch_to_copy(context(rig), CLAIM, mine["id"], force=False)
        assert (rows(rig), done["kept"]) == ("here", [{"volume": "pvc-twin", "node": "other"}])
        assert [loss.copy for loss in losses.of(claim(rig))] == ["pvc-twin"]


async def test_a_claim_starts_empty_but_not_on_a_dead_disk(node, autojump_clock):
    async with node() as rig:
        path = rig.claim()
        await rig.use()
        shutil.rmtree(path)
        (bound,) = (await listed(rig))["items"]
        assert "is missing" in bound["problem"]
        with pytest.raises(Conflict, match="unusable"):
            await go_on(rig, "bound")
        (rig.directory / ".edgek").rename(rig.directory / "unmounted")
        with pytest.raises(Conflict, match="lacks its marker"):
            await recover.switch_to_copy(context(rig), CLAIM, "empty", force=False)
        (rig.directory / "unmounted").rename(rig.directory / ".edgek")
        done = await recover.switch_to_copy(context(rig), CLAIM, "empty", force=False)
        assert (await rig.use())["source"].endswith(done["volume"])
        assert [loss.copy for loss in losses.of(claim(rig))] == ["pvc-data"]


async def test_pods_run_again_after_a_recovery_on_the_node_that_stopped_them(node, autojump_clock):
    async with node() as rig:
        await in_use(rig, autoPromote={"maxAge": "1h"})
        (rig.directory / "pvc-data").rename(rig.directory / "aside")
        await trio.sleep(15)
        assert stops.of(rig.volume())
        assert not runs(rig)
        new = switch.successor(rig.volume(), NODE, rig.cache.snapshot)
        (rig.directory / "aside").rename(new.spec.host_path.path)
        rig.store.commit_now(switch.switch([new], rig.cache.snapshot, keep=True))
        rig.user("next")
        await trio.sleep(60)
        assert runs(rig)


@pytest.mark.parametrize("source", ["replica", "empty"])
async def test_a_removed_host_may_still_write(node, autojump_clock, copies, source):
    async with node() as rig:
        await holding(rig, copies)
        rig.store.commit_now([Delete(ObjectKey("Member", "", "other"))])
        await rig.cache.wait_revision(rig.store.revision())
        if source == "empty":
            done = await recover.switch_to_copy(context(rig), CLAIM, source, force=False)
        else:
            done = await go_on(rig, source)
        assert "node other was removed, but if that host is still on" in done["risk"]


async def test_a_promotion_without_room_changes_nothing(node, autojump_clock, copies):
    async with node() as rig:
        await holding(rig, copies)
        rig.cache.present(NodeLiveness(away={"other": Away(time.time())}))
        rig.store.commit_now([PutStatus(ObjectKey("Node", "", NODE), {"storage": [storage()]})])
        await rig.cache.wait_revision(rig.store.revision())
        copies.require_room = AsyncMock(side_effect=Unavailable("it needs 1Gi"))
        replica = rig.cache.snapshot.find(KEY)
        with pytest.raises(Unavailable, match="it needs 1Gi"):
            await rig.pods.storage.replicas.built.promote(replica, force=True)
        await rig.cache.wait_revision(rig.store.revision())
        assert claims.volume_of(claim(rig), rig.cache.snapshot).key.name == "pvc-data"
        assert copies.require_room.call_args.args[1].node() == NODE


async def test_a_forwarded_recovery_names_the_host_that_died(node, autojump_clock, monkeypatch):
    async def dying(_context, _request, _node, take, _limit):
        await take(b'{"op":"progress"}')
        raise PeerUnavailable("it ended the connection")

    monkeypatch.setattr(serve.forward, "follow", dying)
    async with node() as rig:
        rig.store.commit_now([member("other")])
        await rig.cache.wait_revision(rig.store.revision())
        request, send = (
            Request("POST", "", Query((("claim", "data"), ("node", "other")))),
            AsyncMock(),
        )
        await (await serve._recover(context(rig, remote=object()), request)).produce(send)
    first, last = (call.args[0] for call in send.call_args_list)
    assert first == b'{"op":"progress"}\n'
    assert b"node other stopped answering" in last


async def test_a_recovery_is_refused_while_the_node_catches_up(node, autojump_clock):
    async with node() as rig:
        await deleted(rig, keep_volume=True)
        await made_again(rig)
        rig.cache.set_behind(Behind.INTERRUPTED)
        with pytest.raises(Conflict, match="is catching up"):
            await go_on(rig, "released")


async def test_a_new_empty_folder_is_no_copy_to_go_on_from(node, autojump_clock, tmp_path):
    folder = tmp_path / "folder"
    folder.mkdir()
    async with node() as rig:
        rig.claim(policy="Retain", hostPath={"path": str(folder)})
        await supersede(rig, {pv.CREATED: "true", pv.ACCOUNTED_UNTIL: "1000"})
        (found,) = await catalogue.local_copies(context(rig), CLAIM)
        assert f"{folder} has no files" in found.copy.problem

        (folder / "rows").write_text("from the old disk")
        (found,) = await catalogue.local_copies(context(rig), CLAIM)
        assert found.copy.is_usable()


async def test_a_folder_that_holds_a_mount_is_refused_before_its_pods_stop(
    node, autojump_clock, tmp_path, monkeypatch
):
    (inner := tmp_path / "folder/library").mkdir(parents=True)
    async with node() as rig:
        rig.claim(policy="Retain", hostPath={"path": str(inner.parent)})
        await rig.use()
        rig.mount(inner)
        copy = KnownCopy(kind="snapshot", name="monday", node=NODE, time=1.0, epoch=1)
        chosen = catalogue.LocalCopy(copy, str(rig.directory))
        monkeypatch.setattr(recover, "copy_named", AsyncMock(return_value=chosen))
        before = rig.volume().metadata.annotations
        with pytest.raises(Conflict, match=f"holds the mount {inner}"):
            await recover.switch_to_copy(context(rig), CLAIM, "monday", force=False)
        assert rig.volume().metadata.annotations == before
