"""Finds the imported images of all nodes, exports them, and chooses those that a restore needs."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

import trio

from edgek.api.answers.backups import UnsavedImage
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.errors import EdgekError, RuntimeUnavailable
from edgek.host.runtime import image_names
from edgek.images import adopted, architectures
from edgek.storage.backup.context import Context, Members
from edgek.storage.backup.plan import Plan, strings
from edgek.storage.programs import Send

LISTING_S = 15.0


class Listing(NamedTuple):
    images: list[Document]
    missing: dict[str, Document]  # the facts of each problem
    warnings: list[str]


async def listing(context: Context, members: Members) -> Listing:
    """Return each imported image with a node that has it, those that no node in reach has, and
    warnings. An imported name without an Image object is known only to its own node. An adopted
    image that nothing needs is left out."""
    me = context.config.node_name
    held = dict[str, Sequence[Document]]()
    warnings = []

    async def ask(node: str) -> None:
        """Collect the images of one node, or a warning if it does not answer."""
        try:
            with trio.fail_after(LISTING_S):
                held[node] = await (local(context) if node == me else members.images(node))
        except (EdgekError, trio.TooSlowError) as error:
            cause = error.message if isinstance(error, EdgekError) else "it did not answer"
            warnings.append(f"images that only node {node} knows of are left out: {cause}")

    async with trio.open_nursery() as nursery:
        for doc in context.store.list("Node").docs:
            nursery.start_soon(ask, doc["metadata"]["name"])
    copies = [
        {"name": item["name"], "id": item["id"].removeprefix("sha256:"), "node": node}
        | {"architecture": item["architecture"], "imported": item["imported"]}
        for node in sorted(held, key=lambda node: (node != me, node))
        for item in held[node]
    ]
    is_saved = saved_names(context.cache.snapshot)
    chosen = dict[tuple[str, str], Document]()
    missing = dict[str, Document]()
    shared = _image_specs(context)
    for spec in (spec for spec in shared if is_saved(spec["name"])):
        holder = next((copy["node"] for copy in copies if copy["id"] == spec["id"]), "")
        if holder:
            item = {field: spec[field] for field in ("name", "id", "architecture")}
            chosen[_key(spec)] = item | {"node": holder}
        else:
            problem = f"no node within reach has it for {spec['architecture']}"
            missing[f"image {spec['name']}: {problem}"] = {"image": spec["name"]}
    published = set(map(_key, shared))
    for copy in copies:
        if copy.pop("imported") and _key(copy) not in published and is_saved(copy["name"]):
            chosen.setdefault(_key(copy), copy)
    return Listing(list(chosen.values()), missing, sorted(warnings))


async def unsaved(context: Context, members: Members) -> list[UnsavedImage]:
    """Return the images that are not backed up because they come from a registry."""
    found = await listing(context, members)
    imported = {image["name"] for image in found.images}
    imported |= {facts["image"] for facts in found.missing.values()}  # A backup reports these.
    pairs = adopted.left_to_registries(context.cache.snapshot, imported)
    return [{"namespace": namespace, "image": image} for namespace, image in pairs]


def saved_names(snapshot: Snapshot) -> Callable[[str], bool]:
    """Return a function that says whether the imported image of a name is backed up."""
    needed = adopted.needed(snapshot)
    return lambda name: name in needed or not name.startswith(image_names.BY_DIGEST)


async def wanted(
    context: Context, saved: Sequence[Document], plan: Plan, namespace: str
) -> tuple[list[str], list[str]]:
    """Return the paths of the backup's images to import, and the names that already refer to
    another image. A namespace brings only the images that its objects name."""
    if not namespace:
        return [item["path"] for item in saved], []
    references = {text for write in plan.writes for text in strings(write.doc, "image")}
    used = {name for reference in references for name in image_names.meanings(reference)}
    known = [*_image_specs(context), *(item for item in await local(context) if item["imported"])]
    paths = []
    kept = []
    for item in (item for item in saved if item["name"] in used):
        ids = {each["id"].removeprefix("sha256:") for each in known if _key(each) == _key(item)}
        if not ids:
            paths.append(item["path"])
        elif item["id"] not in ids:
            kept.append(f"another image {item['name']}")
    return paths, kept


async def imported(context: Context, saved: Sequence[Document]) -> list[str]:
    """Return the paths of the backup's images that an earlier attempt has imported here."""
    shared = {(*_key(spec), spec["id"]) for spec in _image_specs(context)}
    published = [item for item in saved if (*_key(item), item["id"]) in shared]
    here = (
        {image["id"].removeprefix("sha256:") for image in await local(context)} if published else ()
    )
    return [item["path"] for item in published if item["id"] in here]


def _key(image: Document) -> tuple[str, str]:
    """Return the name and the architecture, which identify an image in the cluster."""
    return image["name"], image.get("architecture", architectures.OWN)


def _image_specs(context: Context) -> list[Document]:
    """Return the specs of the Image objects, by precedence. Importing in this order makes short
    names resolve as before."""
    specs = (doc["spec"] for doc in context.store.list("Image").docs)
    return sorted(specs, key=lambda spec: spec.get("precedence", 0))


async def local(context: Context) -> Sequence[Document]:
    """Return the images that this node has. A witness has none."""
    if context.images is None:
        return ()
    return await (await context.images()).list()


async def export(context: Context, image_id: str, send: Send) -> None:
    """Stream an archive of the image to `send`."""
    if context.images is None:
        raise RuntimeUnavailable("export image: a witness has no images")
    await (await context.images()).runtime.save(image_id, send)
