"""Hosts with fake runtimes share one store, and copy images from each other."""

from __future__ import annotations

import base64
import json

import trio

from edgek.api.kinds.image import Image as ImageObject
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.workload import REPLACES
from edgek.cluster.store.api import Create, PutStatus
from edgek.controllers.scheduler.placement import place
from edgek.errors import RuntimeFailed
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.model import Image
from edgek.images.access import FILE, ImageAccess
from edgek.images.architectures import stored_name
from edgek.status.behaviours import registry as behaviours
from tests.shell.images.sharing_hosts import APP, MEMBER, PULLED, rest, world
from tests.support.pods.podman_rig import pod_document

__all__ = ["world"]

WEB = Image("a" * 64, size=5)
LOGIN = Credentials("me", "open sesame", secret="uid-1")


async def test_an_import_succeeds_while_another_hosts_import_arrives(
    world, autojump_clock, monkeypatch
):
    a, _ = await world.add("a", "b")
    commit = world.store.commit

    async def overtaken(changes):
        monkeypatch.setattr(world.store, "commit", commit)
        (mine,) = changes
        theirs = {**mine.doc, "spec": {**mine.doc["spec"], "id": "b" * 64}}
        world.store.commit_now([Create(mine.key, theirs)])
        return await commit(changes)

    monkeypatch.setattr(world.store, "commit", overtaken)
    id = await a.load()
    assert world.store.commit == commit
    assert [image.spec.id for image in world.cache.snapshot.list(ImageObject)] == [id]


async def test_a_new_member_publishes_its_import_once_it_has_the_members(world, autojump_clock):
    world.joined = True
    (a,) = await world.add("a")
    id = await a.load()
    (b,) = await world.add("b")
    assert await a.gets("app:1") == id
    assert not world.cache.snapshot.list(ImageObject)
    assert a.health.image_store is None
    for name in "ab":
        world.create("Member", name, "edgek.dev/v1", spec=MEMBER)
    await rest()
    assert b.runtime.local[APP].id == id


async def test_a_damaged_copy_counts_for_no_other_host(world, autojump_clock):
    a, b = await world.add("a", "b")
    id = await a.load()
    await rest()
    assert a.sharing.holders(id) == ["b"]
    b.images.damaged = {id}
    b.collector.changed(images=True)
    await rest()
    assert a.sharing.holders(id) == []
    assert await b.gets(APP) == id


async def test_a_name_is_replaced_and_removed_everywhere(world, autojump_clock):
    hosts = await world.add("a", "b", "c")
    for mark, importer in (("one", hosts[0]), ("two", hosts[2])):
        id = await importer.load(mark=mark)
        await rest()
        assert [await host.gets("app:1", "Always") for host in hosts] == [id] * 3
    await hosts[1].verbs.remove("app:1")
    await rest()
    assert not world.holders(APP)
    assert not world.cache.snapshot.list(ImageObject)
    assert not [call for host in hosts for call in host.runtime.calls if call.startswith("pull")]


async def test_a_removed_name_is_no_longer_lost_on_any_host(world, autojump_clock):
    a, b = await world.add("a", "b")
    await b.load()
    await rest()
    await b.runtime.remove_image(APP)
    await b.images.lost.change(add=[APP])
    await a.verbs.remove("app:1")
    await rest()
    assert b.images.lost.names == ()


async def test_a_short_name_means_the_image_that_was_imported_last(world, autojump_clock):
    a, b = await world.add("a", "b")
    for mark, name in enumerate(("localhost/app:1", "app:1", "localhost/app:1")):
        id = await a.load(name, mark=str(mark))
        await rest()
        assert await b.gets("app:1") == id


async def test_earlier_imports_that_clash_are_both_kept(world, autojump_clock):
    world.joined = True
    a, b = await world.add("a", "b")
    ids = {await a.load(mark="one"), await b.load(mark="two")}
    for name in "ab":
        world.create("Member", name, "edgek.dev/v1", spec=MEMBER)
    await trio.sleep(200)
    assert {image.spec.id for image in world.cache.snapshot.list(ImageObject)} == ids
    assert await a.gets("app:1") == await b.gets("app:1")
    assert any(line.startswith("ImageNameTaken") for line in a.told + b.told)


async def test_an_image_for_another_architecture_is_neither_scheduled_nor_started(
    world, autojump_clock
):
    a, _ = await world.add("a", "b")
    await a.load(architecture="riscv64")
    world.run("app:1", "a")
    await rest()
    (pod,) = world.cache.snapshot.list(Pod)
    assert "app:1 is only for riscv64" in place(pod, world.cache.snapshot).message
    assert "is for riscv64" in await a.gets("app:1")
    a.runtime.remote[PULLED] = Image("pulled", architecture="riscv64")
    assert "is for riscv64" in await a.gets(PULLED)
    id = await a.load()
    assert place(pod, world.cache.snapshot).node
    assert await a.gets("app:1") == id


async def test_a_pod_waits_until_all_architectures_of_an_import_are_published(
    world, autojump_clock
):
    (a,) = await world.add("a")
    foreign, got = stored_name(APP, "riscv64"), []
    a.runtime.local[foreign] = Image("foreign", architecture="riscv64")
    a.runtime.local[APP] = Image("own")

    async def start_pod():
        got.append(await a.gets("app:1"))

    async with trio.open_nursery() as nursery, a.images.imported.importing:
        await a.images.imported.change(add=[foreign, APP])
        await a.sharing.catalog.publish([foreign])
        nursery.start_soon(start_pod)
        await rest()
        await a.sharing.catalog.publish([APP])
    assert got == ["own"]


async def test_a_peer_is_asked_before_the_registry_unless_the_policy_is_always(
    world, autojump_clock
):
    a, b, c, d = await world.add("a", "b", "c", "d")
    a.runtime.remote[PULLED] = WEB
    b.runtime.remote[PULLED] = c.runtime.remote[PULLED] = newer = Image("b" * 64)
    await a.gets(PULLED)
    await a.collector.refresh()
    await rest()
    assert "pull policy of Never" in await b.gets(PULLED, "Never")
    assert await b.gets(PULLED) == WEB.id
    assert f'Copying: Copying image "{PULLED}" from a' in b.told
    assert await c.gets(PULLED, "Always") == newer.id
    d.runtime.stalls[PULLED] = trio.Event()
    assert await d.gets(PULLED, "Always") == WEB.id


async def test_a_private_image_is_only_for_pods_with_its_credentials(world, autojump_clock):
    a, b = await world.add("a", "b")
    a.runtime.remote[PULLED], a.runtime.locked[PULLED] = WEB, LOGIN
    assert await a.gets(PULLED, known=[LOGIN]) == WEB.id
    await a.collector.refresh()
    await rest()
    del a.runtime.remote[PULLED]
    wrong = Credentials("me", "guess", secret="uid-2")
    for host in (b, a, b):
        for policy in ("IfNotPresent", "Always", "Never"):
            assert await host.gets(PULLED, policy) != WEB.id
            assert await host.gets(PULLED, policy, [wrong]) != WEB.id
        assert await host.gets(WEB.id) != WEB.id
        assert await host.gets(PULLED, known=[LOGIN]) == WEB.id
    recreated = Credentials("me", "open sesame", secret="uid-3")
    assert await ImageAccess(world.path / "a", a.runtime).allows(WEB.id, PULLED, [recreated])
    assert "sesame" not in (world.path / "a" / FILE).read_text()


async def test_a_namespace_lists_the_images_that_its_pods_may_run(world, autojump_clock):
    a, b = await world.add("a", "b")
    auths = {"auths": {"reg.example": {"username": "me", "password": "open sesame"}}}
    data = {".dockerconfigjson": base64.b64encode(json.dumps(auths).encode()).decode()}
    kind = "kubernetes.io/dockerconfigjson"
    puller, _ = (
        world.create("Secret", "login", namespace=name, type=kind, data=data)
        for name in ("shop", "shop-too")
    )
    a.runtime.remote[PULLED], a.runtime.locked[PULLED] = WEB, LOGIN
    await a.gets(PULLED, known=[Credentials("me", "open sesame", secret=puller["metadata"]["uid"])])
    a.runtime.local["reg.example/open:1"] = Image("b" * 64, size=5)
    a.runtime.nameless["c" * 64] = Image("c" * 64, size=5)
    imported = await a.load()
    a.users += [(imported, "shop/web"), (imported, "shop-too/web")]
    await a.collector.refresh()
    await rest()

    async def listed(host, namespace):
        return {item["name"]: item["pods"] for item in await host.verbs.list_for(namespace)}

    for host in (a, b):
        assert (await listed(host, "bank")).keys() == {APP, "reg.example/open:1"}
        assert PULLED in await listed(host, "shop")
        assert PULLED in await listed(host, "shop-too")
    assert (await listed(a, "shop"))[APP] == ["shop/web"]
    world.away(a)
    assert PULLED not in await listed(b, "bank")


async def test_a_crash_during_a_pull_leaves_the_image_private(world, autojump_clock):
    (a,) = await world.add("a")
    async with a.images.access.pulling(PULLED, ""):
        a.runtime.local[PULLED] = WEB
        assert not await ImageAccess(world.path / "a", a.runtime).allows(WEB.id, PULLED, [])


async def test_a_failed_pull_does_not_close_a_later_public_image(world, autojump_clock):
    (a,) = await world.add("a")
    await a.gets(PULLED, known=[LOGIN])
    a.runtime.remote[PULLED] = WEB
    assert await a.gets(PULLED) == WEB.id
    assert await a.gets(PULLED, "Never") == WEB.id


async def test_one_more_host_that_could_run_a_pod_and_has_space_keeps_its_image(
    world, autojump_clock
):
    a, b, c, d = await world.add("a", "b", "c", "d")
    a.runtime.local[PULLED] = WEB
    await a.collector.refresh()
    b.free = c.free = 17
    term = {"matchExpressions": [{"key": "name", "operator": "NotIn", "values": ["d"]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    world.run(PULLED, "a", affinity={"nodeAffinity": required})
    await rest()
    assert world.holders(PULLED) == [a]
    assert b.health.image_store.no_space_for == c.health.image_store.no_space_for == (WEB.id,)
    b.free = c.free = 90
    world.away(d)
    await rest()
    assert a in world.holders(PULLED)
    assert len(world.holders(PULLED)) in (2, 3)  # Both may start before they hear of the other.
    assert d not in world.holders(PULLED)


async def test_the_host_of_a_volume_replica_keeps_the_image_too(world, autojump_clock):
    a, *others = await world.add("a", "b", "c", "d")
    a.runtime.local[PULLED] = WEB
    await a.collector.refresh()
    world.run(PULLED, "a", volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}])
    await rest()
    lacking = next(host for host in others if host not in world.holders(PULLED))
    world.create("VolumeReplica", "r", "edgek.dev/v1", "default", spec={"claimName": "data"})
    key = ObjectKey("VolumeReplica", "default", "r")
    world.store.commit_now([PutStatus(key, {"node": lacking.name})])
    await rest()
    assert lacking in world.holders(PULLED)


async def test_the_target_of_a_move_copies_the_images_of_that_project(world, autojump_clock):
    a, b = await world.add("a", "b")
    a.runtime.local[PULLED] = WEB
    await a.collector.refresh()
    world.run(PULLED, "a", nodeSelector={"name": "a"})
    await rest()
    await b.images.copy_for("other")
    assert world.holders(PULLED) == [a]
    await b.images.copy_for("default")
    assert world.holders(PULLED) == [a, b]


async def test_full_disks_leave_two_copies_of_an_imported_image(world, autojump_clock):
    hosts = await world.add("a", "b", "c", "d")
    await hosts[0].load()
    await rest()
    assert len(world.holders(APP)) == 2
    for host in hosts:
        await host.gets("app:1")
    await rest()
    for host in hosts:
        host.free = 5
        host.collector.changed()
    await trio.sleep(1000)
    holders = world.holders(APP)
    assert len(holders) == 2

    world.away(*holders)
    (image,) = world.cache.snapshot.list(ImageObject)
    assert (
        "only on hosts that are unreachable"
        in behaviours.settled(image, world.cache.snapshot, 0).reason
    )


async def test_the_earlier_import_runs_while_the_newer_is_out_of_reach(world, autojump_clock):
    a, b = await world.add("a", "b")
    earlier = await a.load(mark="one")
    await rest()
    world.away(a)
    await a.load(mark="two")
    await rest()
    assert await b.gets("app:1") == earlier
    assert "using the earlier import" in b.told[-1]


async def test_a_copy_that_finds_no_room_says_where_it_is_needed(world, autojump_clock):
    async def tag(*_):
        raise RuntimeFailed("write /var/tmp/storage1/1: no space left on device")

    a, b = await world.add("a", "b")
    b.runtime.tag = tag
    await a.load()
    await rest()
    assert "(hint: on node b, free space in /var/tmp and " in await b.gets("app:1")


async def test_an_image_that_was_pulled_by_digest_is_copied_and_found_again(world, autojump_clock):
    a, b = await world.add("a", "b")
    reference = f"reg.example/web@sha256:{'c' * 64}"
    a.runtime.local[reference] = WEB
    await a.collector.refresh()
    await rest()
    assert await b.gets(reference) == WEB.id
    assert await b.gets(reference, "Never") == WEB.id


async def test_a_pod_that_replaces_a_lost_one_goes_where_its_image_is(world, autojump_clock):
    hosts = await world.add("a", "b", "c")
    spec = pod_document("web", container={"image": PULLED})["spec"]
    meta = {"annotations": {REPLACES: "uid"}}
    world.create("Pod", "web", namespace="default", spec=spec, metadata=meta)
    for holder in hosts:
        for host in hosts:
            key = ObjectKey("Node", "", host.name)
            images = [{"names": [PULLED], "sizeBytes": 5}] if host is holder else []
            world.store.commit_now(
                [PutStatus(key, {**world.store.get(key)["status"], "images": images})]
            )
        await rest()
        (pod,) = world.cache.snapshot.list(Pod)
        assert place(pod, world.cache.snapshot).node == holder.name
