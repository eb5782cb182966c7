"""Decides which objects the removal of a file must not delete, because data would go with them.

These are a bound claim, its Namespace, its volume and that volume's class, and the Secrets and
replicas of a Compose project beside it. They stay in the file's record, so the file finds them
again when it returns. An object also stays while another node may have given it such data unseen.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from edgek.api.codec import structure_lenient
from edgek.api.home import HOME
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.statefulset import DELETE, StatefulSet
from edgek.api.kinds.storageclass import StorageClass
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.cache.node_liveness import NodeLiveness
from edgek.store.api import Document, Replace, Store, Write

_OF_PROJECT = {"Secret": "the password for", "VolumeReplica": "a copy of"}
KINDS = (
    PersistentVolumeClaim.KIND, PersistentVolume.KIND, StorageClass.KIND, StatefulSet.KIND,
    "Namespace", *_OF_PROJECT,
)  # fmt: skip


def awaited(key: ObjectKey, store: Store, presence: NodeLiveness) -> str:
    """Complete the sentence "It is kept until ...", or return "" if the object may be deleted."""
    doc = store.get(key) if key.kind in KINDS else None
    if doc is None or doc["metadata"].get("deletionTimestamp"):
        return ""
    if key.kind in _OF_PROJECT:
        of_project = COMPOSE_PROJECT in (doc["metadata"].get("labels") or ())
        claims = store.list(PersistentVolumeClaim.KIND, key.namespace).docs if of_project else ()
        command = f"edgek delete {key.kind.lower()} {key.name} -n {key.namespace}"
        why = f"you run `{command}`, because it may hold {_OF_PROJECT[key.kind]} a claim's data"
        return why if any(_of_claim(claim, presence) for claim in claims) else ""
    if key.kind == PersistentVolumeClaim.KIND:
        return _of_claim(doc, presence)
    if key.kind == PersistentVolume.KIND:
        return _of_volume(doc, store, presence)
    if key.kind == StatefulSet.KIND:  # `disown` cannot protect a claim that has not arrived.
        policy = doc["spec"].get("persistentVolumeClaimRetentionPolicy") or {}
        owns = doc["spec"].get("volumeClaimTemplates") and policy.get("whenDeleted") == DELETE
        return _of_unseen_claims(store, presence) if owns else ""
    if key.kind == StorageClass.KIND:
        volumes = store.list(PersistentVolume.KIND).docs
        of_class = (v for v in volumes if v["spec"].get("storageClassName") == key.name)
        return next(filter(None, (_of_volume(v, store, presence) for v in of_class)), "")
    claims = store.list(PersistentVolumeClaim.KIND, key.name).docs
    found = (_of_claim(claim, presence) for claim in claims if not _is_ephemeral(claim))
    in_use = (store.list(kind).docs for kind in (PersistentVolume.KIND, StatefulSet.KIND))
    return next(filter(None, found), "") or (
        _of_unseen_claims(store, presence) if any(in_use) else ""
    )


def disown(owners: Sequence[Document], store: Store) -> Iterator[Write]:
    """Yield writes that keep deleted owners, such as a StatefulSet, from taking claims along."""
    uids = {owner["metadata"]["uid"] for owner in owners if owner["kind"] != "Pod"}
    for claim in store.list(PersistentVolumeClaim.KIND).docs if uids else ():
        refs = claim["metadata"].get("ownerReferences") or ()
        others = [ref for ref in refs if ref["uid"] not in uids]
        if len(others) < len(refs):
            doc = {**claim, "metadata": {**claim["metadata"], "ownerReferences": others}}
            yield Replace(
                structure_lenient(claim).key, doc, uid=claim["metadata"]["uid"], base=claim
            )


def _of_claim(claim: Document, presence: NodeLiveness) -> str:
    meta = claim["metadata"]
    if meta.get("deletionTimestamp"):
        return ""
    if claim["spec"].get("volumeName"):
        command = f"edgek delete pvc {meta['name']} -n {meta['namespace']}"
        return f"you run `{command}`, because removing a manifest never deletes data"
    home = (meta.get("annotations") or {}).get(HOME)
    if home in _behind(presence) or presence.unheard:
        return f"node {home}, which may have bound claim {meta['name']}, is reachable"
    return ""


def _of_volume(doc: Document, store: Store, presence: NodeLiveness) -> str:
    volume = structure_lenient(doc)
    assert isinstance(volume, PersistentVolume)
    key = volume.claim_key()
    claim = store.get(key) if key is not None else None
    if claim is not None and claim["metadata"]["uid"] == volume.claim_uid():
        return _of_claim(claim, presence) or f"{key} is gone"
    if volume.is_provisioned():
        command = f"edgek delete pv {volume.metadata.name}"
        return f"you run `{command}`, because removing a manifest never deletes data"
    home = volume.metadata.annotations.get(HOME)
    if home in _behind(presence) or presence.unheard:
        return f"node {home}, which may have bound volume {volume.metadata.name}, is reachable"
    return ""


def _of_unseen_claims(store: Store, presence: NodeLiveness) -> str:
    metas = (member["metadata"] for member in store.list("Member").docs)
    members = {meta["name"] for meta in metas if not meta.get("deletionTimestamp")}
    if node := min(_behind(presence) & members, default=""):
        return f"node {node}, which may have created claims for it, is reachable or removed"
    return "the other members are reachable" if presence.unheard else ""


def _behind(presence: NodeLiveness) -> set[str]:
    """Return the nodes whose writes may be missing here, as those of one that has just returned."""
    return {*presence.away, *presence.back}


def _is_ephemeral(claim: Document) -> bool:
    refs = claim["metadata"].get("ownerReferences") or ()
    return any(ref["kind"] == "Pod" and ref.get("controller") for ref in refs)
