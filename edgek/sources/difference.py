"""Says how a stored object differs from what applying its manifest would make of it."""

from __future__ import annotations

from edgek.api.document import Document
from edgek.api.manifest import Manifest
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store import preview
from edgek.cluster.store.api import Store
from edgek.config import Config
from edgek.controllers.admission.batch import Batch
from edgek.controllers.admission.request import field_errors
from edgek.errors import EdgekError
from edgek.status.settledness import fields

FIXED = "differs in a field that cannot be changed"


async def difference(
    manifest: Manifest, old: Document, store: Store, config: Config, cache: Cache
) -> str:
    """Return a phrase such as "differs in spec.replicas", or ""."""
    try:
        batch = Batch(store, config, cache, from_file=True)
        doc = await batch.admit(manifest.doc, old, apply=True, validated=manifest.obj)
    except EdgekError as error:
        is_fixed = any(each.code == "Immutable" for each in field_errors(error))
        return FIXED if is_fixed else "has a change that an apply cannot undo"
    new = preview.applied(old, doc)
    paths = [path for path, _, _ in fields.changed(old, new)]
    if not paths and new["metadata"].get("annotations") != old["metadata"].get("annotations"):
        paths = ["metadata.annotations"]  # `changed` passes over those of edgek.
    return f"differs in {', '.join(paths[:3])}" if paths else ""
