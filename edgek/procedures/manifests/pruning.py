"""Labels the objects of a source, and deletes those that it no longer makes.

Here an application is any source: a Python file, a kustomization, a folder or a file.
The first two are labelled at every apply, and the others only with --prune.

Each installation of an application has its own label, `app.edgek.dev/SOURCE-INSTANCE`. SOURCE is a
hash of `Loaded.application`. INSTANCE is taken from the objects that exist already, so a run whose
objects all have other names starts another installation. The label's value is a hash of the
object's key, so that a copy of the labels, such as a Service's Endpoints have, means nothing.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cache
from hashlib import sha256
from typing import Any, NamedTuple
from urllib.parse import urlencode

from edgek.api.document import Doc
from edgek.api.relations.pruning import CLAIM, PruningView, why_kept
from edgek.client import kinds
from edgek.client.console import Console
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.procedures.manifests.loaded import Loaded

PREFIX = "app.edgek.dev/"
Key = tuple[str, str, str]  # kind, namespace and name


class Leftover(NamedTuple):
    """An object that an earlier run made. `kept` says why it must not be deleted."""

    doc: Doc
    labels: frozenset[str]  # those of this command's applications
    kept: str = ""

    @property
    def key(self) -> Key:
        return key_of(self.doc)

    @property
    def shared(self) -> bool:
        return bool(_owners(self.doc) - self.labels)

    def __str__(self) -> str:
        return f"{kinds.find(self.key[0]).resource}/{self.key[2]}"


def key_of(doc: Doc) -> Key:
    return doc["kind"], doc["metadata"].get("namespace") or "", doc["metadata"]["name"]


def _hash(value: Any) -> str:
    return sha256(json.dumps(value).encode()).hexdigest()[:12]


def _owners(doc: Doc | None) -> set[str]:
    if doc is None:
        return set()
    labels, own = doc["metadata"].get("labels") or {}, _hash(key_of(doc))
    return {name for name, value in labels.items() if name.startswith(PREFIX) and value == own}


def labelled(loaded: Sequence[Loaded], previews: Sequence[Doc]) -> tuple[list[Doc], set[str]]:
    """The documents with their labels, and the label of each application. `previews` is the
    agent's answer to a dry run."""
    docs, labels = [it.doc for it in loaded], set()
    keys = [(p["kind"], p["namespace"], p["name"]) for p in previews]
    owners = [_owners(p["before"]) for p in previews]
    for application in {it.application for it in loaded} - {""}:
        own = [n for n, it in enumerate(loaded) if it.application == application]
        source = f"{PREFIX}{_hash(application)}-"
        telling = [n for n in own if keys[n][1]] or own  # Installations share what is cluster-wide.
        counts = Counter(label for n in telling for label in sorted(owners[n]))
        earlier = (label for label, _ in counts.most_common() if label.startswith(source))
        label = next(earlier, source + _hash(sorted(keys[n] for n in own)))
        labels.add(label)
        # Another label on most of the objects is this application's own, from before it was moved.
        former = {other for other, count in counts.items() if 2 * count > len(telling)}
        for n in own:
            added = dict.fromkeys(sorted(owners[n] - former | {label}), _hash(keys[n]))
            meta = docs[n]["metadata"]
            meta = {**meta, "labels": {**(meta.get("labels") or {}), **added}}
            docs[n] = {**docs[n], "metadata": meta}
    return docs, labels


def leftovers(
    client: Client, console: Console, labels: set[str], previews: Sequence[Doc]
) -> list[Leftover]:
    """The objects that have one of the labels, and that this command does not apply."""
    applied = {(p["kind"], p["namespace"], p["name"]) for p in previews}
    namespaces = sorted({namespace for _, namespace, _ in applied} - {""})
    found: dict[Key, Doc] = {}
    hidden = set()
    for kind in kinds.served():
        for label in sorted(labels) if kind.name != "Event" else ():
            docs = listed(client, kind, namespaces, label)
            if docs is None:
                hidden.add(kind.plural)
            found |= {key_of(doc): doc for doc in docs or () if label in _owners(doc)}
    if hidden:
        names = ", ".join(sorted(hidden))
        console.note(f"Warning: not pruned, because you may not list them: {names}")
    return [
        Leftover(doc, frozenset(labels & _owners(doc)))
        for key, doc in sorted(found.items())
        if key not in applied and not doc["metadata"].get("deletionTimestamp")
    ]


def listed(
    client: Client, kind: kinds.Kind, namespaces: Sequence[str], label: str = ""
) -> list[Doc] | None:
    """List in all namespaces, or else in `namespaces`. None if both are forbidden."""
    query = f"?{urlencode({'labelSelector': label})}" if label else ""
    for places in ([""], namespaces) if kind.namespaced and namespaces else ([""],):
        with tolerating("Forbidden"):
            items = [doc for ns in places for doc in client.get(kind.path(ns) + query)["items"]]
            return [{"apiVersion": kind.api_version, "kind": kind.name, **doc} for doc in items]
    return None


def judged(client: Client, found: Sequence[Leftover], previews: Sequence[Doc]) -> list[Leftover]:
    """The leftovers, each with the reason why it stays once the previews are applied."""

    @cache
    def docs(name: str, namespace: str) -> list[Doc]:
        stored = listed(client, kinds.find(name), [namespace] if namespace else []) or ()
        after = {key_of(doc): doc for doc in (*stored, *(p["after"] for p in previews))}
        return [doc for key, doc in after.items() if key[0] == name and namespace in ("", key[1])]

    unheard = any(it.key[0] == CLAIM for it in found) and not _all_nodes_ready(client)
    cluster = PruningView(docs, unheard=unheard)
    going = [
        it.doc["metadata"]["uid"] for it in found if not (it.shared or why_kept(it.doc, cluster))
    ]
    cluster = PruningView(docs, unheard=unheard, going=going)
    return [it._replace(kept=k.why) if (k := why_kept(it.doc, cluster)) else it for it in found]


def _all_nodes_ready(client: Client) -> bool:
    def is_ready(node: Doc) -> bool:
        conditions = (node.get("status") or {}).get("conditions") or ()
        return any((c["type"], c["status"]) == ("Ready", "True") for c in conditions)

    nodes = listed(client, kinds.find("Node"), ())
    return nodes is not None and all(map(is_ready, nodes))


def prune(client: Client, found: Sequence[Leftover], *, dry_run: bool) -> Iterator[str]:
    """Delete the leftovers, and yield a line for each. Raises Failure."""
    for it in found:
        kind, (_, namespace, name) = kinds.find(it.key[0]), it.key
        path, meta = kind.path(namespace, name), it.doc["metadata"]
        if it.shared:
            body: Doc = {"metadata": {"labels": dict.fromkeys(it.labels)}}
            method, outcome = "PATCH", "kept: another application makes it too"
        elif it.kept:
            where = f" -n {namespace}" if namespace else ""
            yield f"{it} kept: {it.kept} (to delete it: edgek delete {kind.singular}/{name}{where})"
            continue
        else:
            # The deletion of a claim fails if the claim has been bound since it was listed.
            same = ("uid", "resourceVersion") if kind.name == CLAIM else ("uid",)
            body = {"propagationPolicy": "Background", "preconditions": {k: meta[k] for k in same}}
            method, outcome = "DELETE", "pruned"
        if not dry_run:
            outcome = _send(client, method, path, body, it) or outcome
        yield f"{it} {outcome}"


def _send(client: Client, method: str, path: str, body: Doc, it: Leftover) -> str:
    media = "application/merge-patch+json" if method == "PATCH" else "application/json"
    try:
        client.request(method, path, json.dumps(body).encode(), kind=media).body()
    except Failure as failure:
        if failure.reason == "Conflict":
            return "kept: it has just changed"
        if failure.reason != "NotFound":
            hint = "the objects were applied; repeat the command to prune the rest"
            raise Failure(f"prune {it}: {failure.message}", hint) from failure
    return ""
