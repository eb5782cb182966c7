"""Changes that depend on what an object has now.

Each merge patch names the resourceVersion that it was made for, and is recomputed after a conflict.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from edgek.api.document import Doc
from edgek.cli.output import formats as output
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.manifests.selection import Chosen

ATTEMPTS_MAX = 8  # a pod that starts changes several times a second
PatchOf = Callable[[Doc], Doc]  # An empty patch is not sent.


def update(
    client: Client, it: Chosen, doc: Doc, patch_of: PatchOf, *, dry_run: bool
) -> tuple[Doc, Doc]:
    """The object afterwards, and the patch."""
    target, namespace = it
    path, query = target.kind.path(namespace, target.name), "?dryRun=All" if dry_run else ""
    for attempt in range(ATTEMPTS_MAX):
        if not (patch := patch_of(doc)):
            break
        meta = {**patch.get("metadata", {}), "resourceVersion": doc["metadata"]["resourceVersion"]}
        try:
            return client.patch(path + query, {**patch, "metadata": meta}), patch
        except Failure as failure:
            if failure.reason != "Conflict" or attempt == ATTEMPTS_MAX - 1:
                raise
        doc = client.get(path)
    return doc, {}


def update_all(
    client: Client,
    found: Sequence[tuple[Chosen, Doc]],
    patch_of: PatchOf,
    done: str,
    *,
    dry_run: bool,
    form: str,
) -> None:
    """Update and print the objects. If `patch_of` refuses one, none is changed."""
    printer, written = output.printer(form) if form else None, []
    for _, doc in found:
        patch_of(doc)
    for it, doc in found:
        written.append(update(client, it, doc, patch_of, dry_run=dry_run)[0])
        if printer is None:
            output.write(f"{it[0]} {done}{' (dry run)' if dry_run else ''}\n")
    if printer is not None:
        output.write(printer(written, len(written) == 1))
