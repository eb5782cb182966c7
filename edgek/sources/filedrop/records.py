"""Records of what each file applied, stored as one ConfigMap per file in kube-system.

A record is written in the same transaction as its objects, so the two agree after a crash or a
restore from backup. Deleting a record deletes no object: the file is applied again at the next
start. Earlier releases ignore `origin`, `release`, `folder` and `drift`, and
do not write them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from hashlib import blake2b
from typing import Any

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Document
from edgek.controllers.admission.reserved import RECORDS_NAMESPACE, RECORDS_PREFIX
from edgek.sources.filedrop.core import Applied, Elsewhere, FileOrigin

FORMAT = "1"


def key_of(node: str, file: str) -> ObjectKey:
    digest = blake2b(f"{node}\0{file}".encode(), digest_size=8).hexdigest()
    return ObjectKey("ConfigMap", RECORDS_NAMESPACE, f"{RECORDS_PREFIX}{node[:200]}-{digest}")


def document(node: str, applied: Applied, folder: str = "") -> dict[str, Any]:
    """The ConfigMap of one file. Objects are lines of kind, namespace, name, uid, and "held"."""
    lines = [
        "\t".join((k.kind, k.namespace, k.name, uid, "held" if k in applied.held else ""))
        for k, uid in applied.objects.items()
    ]
    key = key_of(node, applied.file)
    origin = " ".join(map(str, (applied.origin.installation, *applied.origin.births)))
    optional = {
        "release": applied.origin.release,
        "folder": folder,
        "drift": "\n".join(applied.drift),
    }
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": key.name, "namespace": key.namespace},
        "data": {
            "format": FORMAT,
            "node": node,
            "file": applied.file,
            "hash": applied.hash,
            "directory": applied.directory,
            "objects": "\n".join(lines),
            "origin": origin,
            **{name: value for name, value in optional.items() if value},
        },
    }


def parse(doc: Document) -> tuple[str, Applied] | None:
    """The node name and the record, or None if the ConfigMap is not an intact record."""
    data = doc.get("data") or {}
    if not str(doc["metadata"]["name"]).startswith(RECORDS_PREFIX) or data.get("format") != FORMAT:
        return None
    objects: dict[ObjectKey, str] = {}
    held: set[ObjectKey] = set()
    try:
        for line in data["objects"].splitlines():
            kind, namespace, name, uid, mark = line.split("\t")
            key = ObjectKey(kind, namespace, name)
            objects[key] = uid
            if mark:
                held.add(key)
        installation, *births = data.get("origin", "").split(" ")
        origin = FileOrigin(installation, tuple(map(int, births)), release=data.get("release", ""))
        drift = tuple(data.get("drift", "").splitlines())
        return data["node"], Applied(
            data["file"], data["hash"], data["directory"], objects, frozenset(held), origin, drift
        )
    except KeyError, ValueError:
        return None


def of_another(key: ObjectKey, node: str) -> bool:
    """Whether it is the record of another node's file."""
    ours = key_of(node, "").name.rpartition("-")[0]
    named = key.namespace == RECORDS_NAMESPACE and key.name.startswith(RECORDS_PREFIX)
    return named and key.name.rpartition("-")[0] != ours


def split(
    docs: Iterable[Document], node: str, removed: Callable[[str], bool] = lambda _: False
) -> tuple[dict[str, Applied], Elsewhere]:
    """This node's records by file, and the objects that other nodes' files list. The files of
    `removed` nodes are ignored."""
    index: dict[str, Applied] = {}
    elsewhere: dict[ObjectKey, dict[str, str]] = {}
    for doc in docs:
        parsed = parse(doc)
        if parsed is None:
            continue
        whose, applied = parsed
        if whose == node:
            index[applied.file] = applied
        elif not whose or not removed(whose):  # A GitSource's record has no node.
            for key in applied.listed:
                source = f"{applied.file} of node {whose}" if whose else applied.file
                elsewhere.setdefault(key, {})[applied.hash] = source
    return index, elsewhere
