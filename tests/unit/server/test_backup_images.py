"""Which images a backup holds, and which of them a restore imports."""

from types import SimpleNamespace

from edgek.api.codec import structure_lenient
from edgek.api.stored import digests
from edgek.api.stored.digests import FIRST
from edgek.cli.host.image import _shown_name
from edgek.cluster.cache.index import Index
from edgek.host.runtime.image_names import BY_DIGEST, meanings
from edgek.host.runtime.model import StoredImage
from edgek.images import adopted
from edgek.images.store import ImageStore
from edgek.storage.backup import images
from edgek.storage.backup.plan import Plan

NAME = "docker.io/library/app:1"


def host(**ids):
    """A lone host, which publishes no Images, with an imported id for each architecture."""

    async def listing():
        return [
            {"name": NAME, "architecture": architecture, "id": f"sha256:{id}", "imported": True}
            for architecture, id in ids.items()
        ]

    async def store():
        return SimpleNamespace(list=listing)

    docs = {"Node": [{"metadata": {"name": "n1"}}], "Image": []}
    return SimpleNamespace(
        config=SimpleNamespace(node_name="n1"), images=store,
        cache=SimpleNamespace(snapshot=Index()),
        store=SimpleNamespace(list=lambda kind: SimpleNamespace(docs=docs[kind])),
    )  # fmt: skip


async def test_each_architecture_is_saved_and_restored():
    found, missing, _ = await images.listing(host(amd64="a", arm64="b"), None)
    assert ([item["id"] for item in found], missing) == (["a", "b"], {})
    saved = [{**item, "path": item["id"]} for item in found]
    plan = Plan(writes=[SimpleNamespace(doc={"image": "app:1"})])
    assert await images.wanted(host(amd64="a"), saved, plan, "shop") == (["b"], [])
    assert await images.wanted(host(amd64="c"), saved, plan, "shop") == (
        ["b"], [f"another image {NAME}"],
    )  # fmt: skip


def adopted_service(name, digest, **marks):
    template = {"spec": {"containers": [{"name": "c", "image": f"{name}:1"}]}}
    marks[FIRST] = f"{name}:1={digest}"
    meta = {"name": name, "namespace": "shop", "annotations": marks}
    return structure_lenient(
        {"kind": "Deployment", "metadata": meta, "spec": {"template": template}}
    )


async def test_an_adopted_image_is_saved_only_while_something_needs_it():
    runs, updated, down, point, gone = (f"sha256:{digit * 64}" for digit in "12345")
    context = host(amd64="a")
    objects = context.cache.snapshot
    objects.put(adopted_service("db", runs))
    objects.put(digests.taken(adopted_service("web", updated), {"web:1": "sha256:9"}, "n1"))
    for kind, digest in (("ProjectHistory", down), ("RestorePoint", point)):
        spec = {"workloads": [{"images": [{"image": "old:1", "digests": [digest]}]}]}
        meta = {"name": "history", "namespace": "shop"}
        objects.put(structure_lenient({"kind": kind, "metadata": meta, "spec": spec}))
    specs = [
        {"name": BY_DIGEST + digest, "id": "a" if digest != gone else "b", "architecture": "amd64"}
        for digest in (runs, updated, down, point, gone)
    ]
    context.store.list("Image").docs.extend({"spec": spec} for spec in specs)
    found, missing, _ = await images.listing(context, None)
    assert [item["name"].removeprefix(BY_DIGEST) for item in found] == [runs, down, point, NAME]
    assert missing == {}
    names = adopted.true_names(objects)
    assert names[BY_DIGEST + updated] == f"docker.io/library/web@{updated}"


async def test_an_adopted_image_is_listed_and_removed_by_its_true_name():
    digest = f"sha256:{'1' * 64}"
    stored, removed = [StoredImage(id="a" * 64, names=(BY_DIGEST + digest,))], []

    async def listing():
        return stored

    async def remove(name):
        removed.append(name)

    objects = Index()
    objects.put(adopted_service("db", digest))
    runtime = SimpleNamespace(images=listing, remove_image=remove)
    imported = SimpleNamespace(
        names=[BY_DIGEST + digest], meanings=meanings, change=lambda remove: listing()
    )
    store = ImageStore(runtime, imported, list, lambda _: None, snapshot=objects)
    (item,) = await store.list_cluster()
    assert _shown_name(item) == f"docker.io/library/db@{digest}"
    await store.remove(_shown_name(item))
    assert removed == [BY_DIGEST + digest]


async def test_the_images_that_come_from_a_registry_are_in_no_backup():
    adopted_digest, pulled = (f"sha256:{digit * 64}" for digit in "12")
    context = host(amd64="a")
    for name, digest in (("app", pulled), ("db", adopted_digest), ("web", pulled)):
        context.cache.snapshot.put(adopted_service(name, digest))
    spec = {"name": BY_DIGEST + adopted_digest, "id": "a", "architecture": "amd64"}
    context.store.list("Image").docs.append({"spec": spec})
    assert await images.unsaved(context, None) == [{"namespace": "shop", "image": "web:1"}]
