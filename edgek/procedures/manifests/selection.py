"""Selects the objects that a verb acts on: by name, by label, by kind, or from files."""

from __future__ import annotations

from collections.abc import Sequence
from urllib.parse import urlencode

from edgek.client import kinds, targets
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.procedures.manifests.reader import Reader

Chosen = tuple[Target, str]  # an object and its namespace, "" for what has none


def chosen(
    client: Client,
    args: Sequence[str],
    reader: Reader | None,
    namespace: str,
    *,
    selector: str = "",
    everything: bool = False,
    everywhere: bool = False,
    deleting: bool = False,
) -> list[Chosen]:
    """Raises Failure if a kind is given without names, a selector or `everything`."""
    stated = []
    if reader and reader.files:
        stated = described(reader, namespace, client if deleting else None)
    found = [(t, t.namespace) for t in stated]
    for target in targets.parse(args) if args or not (reader and reader.files) else ():
        where = namespace if target.kind.namespaced else ""
        if target.name:
            found.append((target, where))
        elif selector or everything:
            found += _all_of(client, target, "" if everywhere else where, selector)
        else:
            raise Failure(f"specify which {target.kind.plural}", "give a name, -l LABELS or --all")
    return found


def described(reader: Reader, namespace: str, deleter: Client | None = None) -> list[Target]:
    """The objects in files, last first, because later objects may depend on earlier ones. Only
    their kinds and names have to be valid. With `deleter`, a Compose project is what it has in
    the cluster, without its data."""
    from edgek.api.relations.pruning import is_project_data
    from edgek.procedures.manifests import files

    found = []
    for it in files.stated(reader, namespace):
        doc = it.doc if isinstance(it.doc, dict) else {}
        meta = doc["metadata"] if isinstance(doc.get("metadata"), dict) else {}
        kind, name = kinds.named(doc.get("kind")), meta.get("name")
        if kind is None or not isinstance(name, str) or not name:
            files.load(reader, namespace)
            kinds.find(doc["kind"])  # The file is valid, so the agent may be too old for it.
            raise Failure(f"{it.file}:{it.place.spot[0]}: expected an object with kind and name")
        if not (deleter and (it.project or is_project_data(doc))):
            found.append(Target(kind, name, str(meta["namespace"]) if kind.namespaced else ""))
        elif not it.project:  # It was rendered, or is in the base of an overlay.
            reader.console.note(f"{kind.resource}/{name} is kept: it has a Compose project's data")
    if deleter and reader.namespaces:
        from edgek.procedures.manifests import projects

        reader.trust.remember()  # The workloads will no longer tell what the project had.
        return found[::-1] + projects.to_delete(deleter, reader.console, reader.namespaces)
    return found[::-1]


def _all_of(client: Client, target: Target, namespace: str, selector: str) -> list[Chosen]:
    query = f"?{urlencode({'labelSelector': selector})}" if selector else ""
    metas = [doc["metadata"] for doc in client.get(target.kind.path(namespace) + query)["items"]]
    stored = (meta for meta in metas if "uid" in meta)  # Built-in objects cannot be changed.
    return [(Target(target.kind, meta["name"]), meta.get("namespace", "")) for meta in stored]
