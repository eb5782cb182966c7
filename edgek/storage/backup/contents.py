"""Lists what a backup of the cluster holds."""

from __future__ import annotations

import trio

from edgek import __version__
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.cluster.store.api import Document
from edgek.errors import Unavailable
from edgek.storage.backup import images, volumes
from edgek.storage.backup.context import Context, Members, cluster_of

CATCH_UP_S = 0.5  # for the cache, in which the volumes are looked up next


async def contents(context: Context, members: Members) -> list[Document]:
    """Return a backup's documents: a list of its images and volumes, the CA, and every object."""
    with trio.move_on_after(CATCH_UP_S):
        await context.cache.wait_revision(context.store.revision())
    if context.store.get(ObjectKey("Member", "", context.config.node_name)) is None:
        hint = "try again when `edgek get members` lists this host"
        raise Unavailable("back up: this host has not received the cluster's objects", hint=hint)
    found_images, missing, warnings = await images.listing(context, members)
    # There is no await between these reads, so they show one revision.
    kinds = (kind for kind in KINDS.kinds if not kind.volatile)
    docs = [doc for kind in kinds for doc in context.store.list(kind.name).docs]
    is_saved = images.saved_names(context.cache.snapshot)
    docs = [doc for doc in docs if doc["kind"] != "Image" or is_saved(doc["spec"]["name"])]
    found_volumes, not_saved = volumes.listing(docs, context.cache.snapshot)
    header = {
        "cluster": cluster_of(context).describe()["cluster"],
        "node": context.config.node_name,
        "version": __version__,
        "created": times.epoch_to_wire(context.now()),
    }
    about = {
        "header": header,
        "images": found_images,
        "volumes": found_volumes,
        "missing": list(missing),
        "missingFacts": missing,
        "warnings": warnings,
        "volumeWarnings": list(not_saved.values()),
        "warningsByVolume": not_saved,
    }
    ca = cluster_of(context).authority()
    keys = {"authority": {"certificate": ca.certificate.decode(), "key": ca.key.decode()}}
    return [about, keys, *docs]
