"""The one rule for an object that its source no longer lists: why must it stay?

The manifests folder, GitSources, `apply --prune` and Compose all call `why_kept`. It reads plain
documents and imports only the standard library, so that the CLI starts quickly and needs nothing
new of the agent.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cache
from typing import NamedTuple

from edgek.api.document import Document
from edgek.api.relations import config_references

CLAIM, VOLUME = "PersistentVolumeClaim", "PersistentVolume"
# These repeat constants of modules that need attrs. A test compares them.
HOME, PROJECT = "edgek.dev/home", "edgek.dev/compose-project"
UPDATE = "record.edgek.dev/update-"
PROVISIONED = {"pv.kubernetes.io/provisioned-by", "edgek.dev/epoch"}
# Labels or annotations. Case does not matter, and Argo CD separates its options with commas.
_MARKS = {
    "kustomize.toolkit.fluxcd.io/prune": "disabled",
    "kustomize.toolkit.fluxcd.io/reconcile": "disabled",
    "kustomize.toolkit.fluxcd.io/ssa": "ignore",
    "argocd.argoproj.io/sync-options": "prune=false prune=confirm delete=false delete=confirm",
    "helm.sh/resource-policy": "keep",
}
_NEVER_BY_COMMAND = {
    "Namespace": "everything in it would go with it",
    VOLUME: "it may hold data",
    "StorageClass": "volumes may need it",
    "Node": "it is a host",
}
_OF_PROJECT = {"Secret": "the password for", "VolumeReplica": "a copy of"}


class Kept(NamedTuple):
    why: str = ""  # A command prints it after "kept:".
    until: str = ""  # The agent, which deletes the object later, prints it after "kept until".


class PruningView:
    """What the rule reads. It remembers answers, so make a new one when objects have changed."""

    def __init__(
        self,
        docs: Callable[[str, str], Sequence[Document]],  # by kind and namespace, where "" means all
        *,
        is_empty: Callable[[str], bool] | None = None,  # of a Namespace; a command gives none
        behind: Collection[str] = (),  # the nodes whose writes may be missing here
        unheard: bool = False,  # Those of any node may be missing.
        going: Collection[str] = (),  # the uids of the objects that are deleted in the same step
    ) -> None:
        self.docs, self.is_empty, self.behind, self.unheard = docs, is_empty, behind, unheard
        self.users = cache(lambda namespace: _users(docs, namespace, set(going)))


def why_kept(doc: Document, cluster: PruningView) -> Kept | None:
    """Return why the object must stay, or None if it may be deleted now."""
    kind, meta = doc["kind"], doc["metadata"]
    if meta.get("deletionTimestamp"):
        return None
    if cluster.is_empty is None:
        if why := _by_command(doc, cluster):
            return Kept(why)
    elif until := _by_agent(doc, cluster):
        return Kept(until=until)
    for key, words in _MARKS.items():
        values = ((meta.get(field) or {}).get(key, "") for field in ("labels", "annotations"))
        if any(one.strip().lower() in words.split() for one in ",".join(values).split(",")):
            return Kept(f"{key} marks it to stay", f"you delete it or remove its mark {key}")
    if kind in ("ConfigMap", "Secret") and (
        user := cluster.users(meta["namespace"]).get((kind, meta["name"]))
    ):
        return Kept(f"{user} still uses it", f"{user} no longer uses it")
    if kind == "Namespace" and cluster.is_empty and not cluster.is_empty(meta["name"]):
        return Kept(until="it is empty")
    return None


def is_project_data(doc: Document) -> bool:
    labels = doc["metadata"].get("labels")
    is_data = doc["kind"] in ("Namespace", CLAIM, *_OF_PROJECT)
    return is_data and isinstance(labels, dict) and PROJECT in labels


def _by_command(doc: Document, cluster: PruningView) -> str:
    """A command cannot wait for other nodes or release claims, so it keeps more than the agent."""
    kind, meta = doc["kind"], doc["metadata"]
    if kind in _NEVER_BY_COMMAND:
        return _NEVER_BY_COMMAND[kind]
    if is_project_data(doc):
        return "a Compose project's data is never pruned"
    if kind == CLAIM:
        if doc["spec"].get("volumeName"):
            return "it is bound, and pruning never deletes data"
        return "a node that is not ready may have bound it" if cluster.unheard else ""
    # A pod's own claims are ephemeral.
    claims = cluster.docs(CLAIM, meta.get("namespace", "")) if kind != "Pod" else ()
    owns = any(ref["uid"] == meta["uid"] for claim in claims for ref in _owners(claim))
    return "its claims would go with it" if owns or _deletes_claims(doc) else ""


def _by_agent(doc: Document, cluster: PruningView) -> str:
    """The agent keeps only what data needs, or may need on a node that it has not heard from."""
    kind, meta, docs = doc["kind"], doc["metadata"], cluster.docs
    if kind in (CLAIM, VOLUME):
        return _data(doc, cluster)
    if kind == "StorageClass":
        volumes = (v for v in docs(VOLUME, "") if v["spec"].get("storageClassName") == meta["name"])
        return next(filter(None, (_data(volume, cluster) for volume in volumes)), "")
    if kind == "Namespace":
        for claim in docs(CLAIM, meta["name"]):
            ephemeral = any(
                ref["kind"] == "Pod" and ref.get("controller") for ref in _owners(claim)
            )
            if not ephemeral and (until := _data(claim, cluster)):
                return until
        return _unseen_claims(cluster) if docs(VOLUME, "") or docs("StatefulSet", "") else ""
    if is_project_data(doc) and any(_data(c, cluster) for c in docs(CLAIM, meta["namespace"])):
        command = f"edgek delete {kind.lower()} {meta['name']} -n {meta['namespace']}"
        return f"you run `{command}`, because it may hold {_OF_PROJECT[kind]} a claim's data"
    # The agent releases a deleted owner's claims, but it cannot release one that has not arrived.
    return _unseen_claims(cluster) if _deletes_claims(doc) else ""


def _data(doc: Document, cluster: PruningView) -> str:
    """What the deletion of a claim or a volume waits for."""
    meta, ref = doc["metadata"], doc["spec"].get("claimRef") or {}
    name, notes, is_claim = meta["name"], meta.get("annotations") or {}, doc["kind"] == CLAIM
    if is_claim and meta.get("deletionTimestamp"):
        return ""
    for claim in cluster.docs(CLAIM, ref.get("namespace", "")) if ref else ():
        if claim["metadata"]["uid"] == ref.get("uid"):
            return _data(claim, cluster) or f"{CLAIM} {ref['namespace']}/{ref['name']} is gone"
    if doc["spec"].get("volumeName") if is_claim else notes.keys() >= PROVISIONED:
        what = f"pvc {name} -n {meta['namespace']}" if is_claim else f"pv {name}"
        return f"you run `edgek delete {what}`, because removing a manifest never deletes data"
    if notes.get(HOME) in cluster.behind or cluster.unheard:
        what = "claim" if is_claim else "volume"
        return f"node {notes.get(HOME)}, which may have bound {what} {name}, is reachable"
    return ""


def _unseen_claims(cluster: PruningView) -> str:
    metas = (member["metadata"] for member in cluster.docs("Member", ""))
    members = {meta["name"] for meta in metas if not meta.get("deletionTimestamp")}
    if node := min(members.intersection(cluster.behind), default=""):
        return f"node {node}, which may have created claims for it, is reachable or removed"
    return "the other members are reachable" if cluster.unheard else ""


def _deletes_claims(doc: Document) -> bool:
    spec = doc.get("spec") or {}
    policy = spec.get("persistentVolumeClaimRetentionPolicy") or {}
    return bool(spec.get("volumeClaimTemplates")) and policy.get("whenDeleted") == "Delete"


def _owners(doc: Document) -> Sequence[Document]:
    return doc["metadata"].get("ownerReferences") or ()


def _users(
    docs: Callable[[str, str], Sequence[Document]], namespace: str, going: set[str]
) -> dict[tuple[str, str], str]:
    """Map the kind and name of each ConfigMap and Secret that is in use to its first user."""
    found: dict[tuple[str, str], str] = {}
    for doc in _possible_users(docs, namespace):
        meta = doc["metadata"]
        if meta.get("uid") in going or any(ref["uid"] in going for ref in _owners(doc)):
            going.add(meta.get("uid", ""))
        elif not _has_ended(doc):
            for used, user in _uses(doc, namespace).items():
                if used.namespace == namespace:
                    found.setdefault((used.kind, used.name), user)
    return found


def _possible_users(
    docs: Callable[[str, str], Sequence[Document]], namespace: str
) -> Iterator[Document]:
    for kind in config_references.USERS:
        # A command's user may be allowed to list this namespace alone.
        everywhere = docs(kind, "") if kind in config_references.ACROSS_NAMESPACES else ()
        yield from everywhere or docs(kind, namespace)


def _uses(doc: Document, namespace: str) -> dict[config_references.Named, str]:
    """Map all that an object uses to the name of the user, as seen from `namespace`."""
    meta = doc["metadata"]
    where = "" if meta.get("namespace") in (None, "", namespace) else f"{meta['namespace']}/"
    user = f"{doc['kind']} {where}{meta['name']}"
    found = dict.fromkeys(config_references.of_document(doc), user)
    for record in _updates(meta) if "template" in doc.get("spec", {}) else ():
        for field, which in (("good", "last good"), ("new", "pending")):
            for used in config_references.of_field(record.get(field), namespace):
                found.setdefault(used, f"the {which} template of {user}")
    return found


def _has_ended(doc: Document) -> bool:
    """Whether it is a finished pod or Job, or a ReplicaSet that is only a Deployment's history."""
    if doc["kind"] not in ("Pod", "Job", "ReplicaSet"):
        return False  # A BackupSchedule has the phase of its last run.
    status = doc.get("status") or {}
    true = {c["type"] for c in status.get("conditions") or () if c["status"] == "True"}
    is_history = doc["kind"] == "ReplicaSet" and _owners(doc) and doc["spec"].get("replicas") == 0
    return bool(is_history or {status.get("phase"), *true} & {"Succeeded", "Failed", "Complete"})


def _updates(meta: Document) -> list[Document]:
    """Return the records whose templates may still run. Until the latest update has passed, any
    node's record may be chosen (`updates.merged`)."""
    notes = meta.get("annotations") or {}
    records = [json.loads(text) for key, text in notes.items() if key.startswith(UPDATE)]
    latest = max((one["number"] for one in records), default=0)
    ended = [
        one for one in records if one["number"] == latest and one["state"] in ("Passed", "Off")
    ]
    return ended or records
