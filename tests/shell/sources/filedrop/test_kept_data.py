"""What stays when a manifest is removed: data, marked objects and configuration in use."""

import pytest
import yaml

from edgek.api.meta import ObjectKey
from edgek.cluster.cache.node_liveness import Away, Back, NodeLiveness
from edgek.cluster.store.api import Allocate, Create, Delete, Replace
from edgek.sources.filedrop import task
from tests.shell.sources.filedrop.watched_folder import directory, manifest, quick, world  # noqa: F401
from tests.support.objects import storagekit
from tests.support.objects.prunekit import MARKED, SHOP, gateway, pod, secret, text

SPACE, DISK = ObjectKey("Namespace", "", "db"), ObjectKey("PersistentVolume", "", "disk")
CLASS = ObjectKey("StorageClass", "", "ssd")
DATA, UNUSED = (ObjectKey("PersistentVolumeClaim", "db", name) for name in ("data", "unused"))
APP = "---\n".join([
    storagekit.manifest("Namespace", "db"),
    storagekit.class_yaml(),
    storagekit.volume_yaml(storageClassName="ssd"),
    *(storagekit.claim_yaml(key.name, {"namespace": "db"}) for key in (DATA, UNUSED)),
    manifest("x", namespace="db"),
])  # fmt: skip


def lives(place, key):
    doc = place.store.get(key)
    return doc is not None and "deletionTimestamp" not in doc["metadata"]


async def drop_and_bind(place):
    place.write("a.yaml", APP)
    await place.state_is("a.yaml", "Applied")
    ref = {"namespace": "db", "name": "data", "uid": place.store.get(DATA)["metadata"]["uid"]}
    await place.store.commit(
        [Allocate(DATA, {"spec.volumeName": "disk"}), Allocate(DISK, {"spec.claimRef": ref})]
    )


async def test_a_bound_claim_stays_and_is_found_again(world):  # noqa: F811
    async with world.agent():
        await drop_and_bind(world)
        before = world.store.get(DATA)
        (world.directory / "a.yaml").unlink()
        await world.until(lambda: world.value("x", "db") is None)
    async with world.agent():
        message = (await world.state_is("a.yaml", "Removed")).message
        await world.rest()
        assert "edgek delete pvc data -n db" in message
        assert [lives(world, k) for k in (SPACE, CLASS, DISK, DATA, UNUSED)] == [True] * 4 + [False]
        await finish(world, UNUSED)
        world.write("a.yaml", APP)
        assert (await world.state_is("a.yaml", "Applied")).message == ""
        assert world.store.get(DATA) == before


async def test_the_rest_goes_when_a_person_deletes_the_claim(world):  # noqa: F811
    async with world.agent():
        await drop_and_bind(world)
        world.write("a.yaml", manifest("y"))
        await world.until(lambda: world.value("x", "db") is None)
        await world.rest()
        assert "no longer listed, but Namespace db" in world.state("a.yaml").message
        await world.store.commit([Delete(DATA)])
        await finish(world, DATA)
        await finish(world, UNUSED)
        await world.until(lambda: not any(lives(world, key) for key in (SPACE, CLASS, DISK)))


async def test_the_secrets_of_a_compose_project_stay_as_long_as_its_data(world):  # noqa: F811
    ours, other = (ObjectKey("Secret", "db", name) for name in ("db-env", "other"))
    meta = {"namespace": "db", "labels": {"edgek.dev/compose-project": "db"}}
    async with world.agent():
        await drop_and_bind(world)
        world.write("b.yaml", "---\n".join([
            storagekit.manifest("Secret", ours.name, meta=meta),
            storagekit.manifest("Secret", other.name, meta={"namespace": "db"}),
        ]))  # fmt: skip
        await world.state_is("b.yaml", "Applied")
        (world.directory / "b.yaml").unlink()
        await world.until(lambda: not lives(world, other))
        assert "delete secret db-env -n db" in (await world.state_is("b.yaml", "Removed")).message
        await world.store.commit([Delete(DATA)])
        await finish(world, DATA)
        await world.until(lambda: not lives(world, ours))


async def test_an_owner_does_not_take_its_claim_along(world):  # noqa: F811
    async with world.agent():
        world.write("a.yaml", manifest("x"))
        await world.value_is("x", "1")
        owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "x", "uid": world.uid("x")}
        meta = {"namespace": "default", "ownerReferences": [owner]}
        key = DATA._replace(namespace="default")
        await world.store.commit([Create(key, yaml.safe_load(storagekit.claim_yaml(meta=meta)))])
        (world.directory / "a.yaml").unlink()
        await world.value_is("x", None)
        assert not world.store.get(key)["metadata"].get("ownerReferences")


def stateful(when_deleted):
    spec = yaml.safe_load(storagekit.workload_yaml(claims=()))["spec"] | {
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": storagekit.claim_spec()}],
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": when_deleted},
    }
    return storagekit.manifest("StatefulSet", "web", "apps/v1", {"namespace": "db"}, spec=spec)


async def remove_during_a_partition(place, text):
    place.write(
        "a.yaml", "---\n".join([storagekit.manifest("Namespace", "db"), text, manifest("x")])
    )
    await place.state_is("a.yaml", "Applied")
    far = {"apiVersion": "edgek.dev/v1", "kind": "Member", "metadata": {"name": "far"}}
    await place.store.commit([Create(ObjectKey("Member", "", "far"), far)])
    place.cache.present(NodeLiveness(away={"far": Away(0)}))
    (place.directory / "a.yaml").unlink()
    await place.value_is("x", None)


async def test_a_claim_that_is_created_across_a_partition_stays(world, monkeypatch):  # noqa: F811
    monkeypatch.setattr(task, "BACK_S", 0.05)
    web = ObjectKey("StatefulSet", "db", "web")
    async with world.agent():
        await remove_during_a_partition(world, stateful("Delete"))
        assert "node far, which may have" in (await world.state_is("a.yaml", "Removed")).message
        # The node is back before its writes are.
        world.cache.present(NodeLiveness(back={"far": Back(0, 0)}))
        world.write("b.yaml", manifest("y"))
        await world.value_is("y", "1")
        await world.rest()
        uid = world.store.get(web)["metadata"]["uid"]
        owner = {"apiVersion": "apps/v1", "kind": web.kind, "name": web.name, "uid": uid}
        meta = {"namespace": "db", "ownerReferences": [owner]}
        late = yaml.safe_load(storagekit.claim_yaml(meta=meta, volumeName="disk"))
        await world.store.commit([Create(DATA, late)])
        await world.rest()
        world.cache.present(NodeLiveness())
        await world.until(lambda: not lives(world, web))
        assert not world.store.get(DATA)["metadata"].get("ownerReferences")
        assert lives(world, SPACE)


@pytest.mark.parametrize("uses_volumes", [True, False])
async def test_a_namespace_waits_for_unseen_claims(world, uses_volumes):  # noqa: F811
    async with world.agent():
        if uses_volumes:
            await world.store.commit([Create(DISK, yaml.safe_load(storagekit.volume_yaml()))])
        await remove_during_a_partition(world, manifest("z", namespace="db"))
        await world.rest()
        assert lives(world, SPACE) == uses_volumes


async def test_a_namespace_stays_until_what_was_made_there_by_hand_is_gone(world):  # noqa: F811
    shop, mine = ObjectKey("Namespace", "", "shop"), ObjectKey("Secret", "shop", "mine")
    async with world.agent():
        world.write("a.yaml", text(SHOP) + manifest("x", namespace="shop"))
        await world.state_is("a.yaml", "Applied")
        await world.store.commit([Create(mine, secret("mine", "shop"))])
        (world.directory / "a.yaml").unlink()
        await world.until(lambda: world.value("x", "shop") is None)
    async with world.agent():
        await world.rest()
        assert world.state("a.yaml").message == "removed, but Namespace shop kept until it is empty"
        assert lives(world, shop)
        await world.store.commit([Delete(mine)])
        await world.until(lambda: not lives(world, shop) and not world.drop.status())


async def test_a_namespace_stays_for_objects_that_arrive_as_it_leaves(world):  # noqa: F811
    async with world.agent():
        world.write("a.yaml", text(SHOP))
        await world.state_is("a.yaml", "Applied")
        world.write("a.yaml", manifest("x", namespace="shop"))
        await world.until(lambda: world.value("x", "shop"))
        await world.store.commit([Delete(ObjectKey("ConfigMap", "shop", "x"))])
        await world.rest()
        assert lives(world, ObjectKey("Namespace", "", "shop"))


async def test_a_file_that_lists_the_default_namespace_leaves_no_trace(world):  # noqa: F811
    async with world.agent():
        await world.store.commit([Create(ObjectKey("Secret", "default", "s"), secret("s"))])
        world.write("a.yaml", storagekit.manifest("Namespace", "default"))
        await world.state_is("a.yaml", "Applied")
        (world.directory / "a.yaml").unlink()
        await world.until(lambda: not world.drop.status())


async def test_marked_and_used_objects_stay_until_their_reasons_end(world):  # noqa: F811
    user, flux = ObjectKey("Pod", "default", "user"), ObjectKey("Secret", "default", "flux")
    async with world.agent():
        world.write("a.yaml", text(*MARKED) + manifest("used", "x"))
        await world.state_is("a.yaml", "Applied")
        await world.store.commit([Create(user, pod("user", "used"))])
        (world.directory / "a.yaml").unlink()
        await world.value_is("x", None)
        await world.rest()
    revision = world.store.revision()
    async with world.agent():
        await world.rest()
        assert world.store.revision() == revision
        message = world.state("a.yaml").message
        assert "ConfigMap default/used kept until Pod user no longer uses it" in message
        assert message.count("until you delete it or remove its mark") == len(MARKED)
        await world.store.commit([Delete(user)])
        await world.value_is("used", None)
        await world.store.commit([Replace(flux, secret("flux"))])
        await world.until(lambda: not lives(world, flux))
        assert len(world.store.list("Secret").docs) == len(MARKED) - 1


async def test_a_certificate_stays_for_a_gateway_that_arrives_as_it_leaves(world):  # noqa: F811
    certificate = ObjectKey("Secret", "default", "tls")
    async with world.agent():
        world.write("a.yaml", text(SHOP, secret("tls")))
        await world.state_is("a.yaml", "Applied")
    world.write("a.yaml", text(SHOP, gateway("tls", "shop")))
    async with world.agent():
        await world.rest()
        assert lives(world, certificate)
        assert "until Gateway shop/door no longer uses it" in world.state("a.yaml").message
        await world.store.commit([Delete(ObjectKey("Gateway", "shop", "door"))])
        await world.until(lambda: not lives(world, certificate))


async def finish(place, key):
    """Remove the finalizer, as the claim controller does."""
    doc = place.store.get(key)
    await place.store.commit(
        [Replace(key, {**doc, "metadata": {**doc["metadata"], "finalizers": []}})]
    )
