"""Decides which objects of a backup a restore creates, and how they change. It is pure.

Nodes, Members and Events describe the old hosts, and controllers make their pods and endpoints
again. The records of manifest files are left out too, so that no object is pruned because its file
is missing. Everything else is created with a new uid, and references to the old uids follow.

Services keep their addresses and ports if those are available, and workloads their rollout history.
Finished Jobs and pods do not run again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

from attrs import define, evolve, field

from edgek.api.codec import structure_lenient
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.kinds.pod import RESTORED_WITHOUT
from edgek.api.kinds.storageclass import DEFAULT, PROVISIONER
from edgek.api.kinds.volumereplica import RESTORED, VolumeReplica
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.api.remedies.advice import command
from edgek.api.stored import project_record
from edgek.api.stored.home import HOME, HOME_KEYS
from edgek.cluster.store.api import Create, Document, Replace, key_in
from edgek.controllers.admission.reserved import is_ensured, is_record
from edgek.controllers.claims import problems
from edgek.controllers.claims.folder_claims import is_made_for_folder
from edgek.controllers.claims.planner import NAME_CHARS_MAX
from edgek.controllers.storage import losses
from edgek.errors import BadRequest, NotFound
from edgek.projects.updates.records.saved_files import LAST_RUN
from edgek.storage.backup import folders
from edgek.storage.offsite import layout

VOLUME = "PersistentVolume"
CLAIM = "PersistentVolumeClaim"
_OF_HOSTS = ("Node", "Member", "Event")
_MADE_AGAIN = ("Pod", "EndpointSlice", "Endpoints")  # if they have a controller
_SUSPENDED = ("BackupSchedule", "GitSource")  # They would save or change what is not checked yet.
_RESUME = "-p", '{"spec": {"suspend": false}}'
_KEEP_STATUS = ("Namespace", "Service")  # A Service's status has its external address.
_DROPPED_MARKS = (
    *HOME_KEYS,
    pv.HOLD,
    pv.MOVE,
    pv.MOVE_CANCELLED,
    pv.MOVE_FAILED,
    pv.INTO_PARTS,
    pv.PLACING,
    pv.REWINDING,
    pv.REWOUND,
    RESTORED_WITHOUT,
    pv.RESTORED_AT,
    pv.FOUND_AT,
    pv.GRANT_AT,
    pv.PLACED,
    pv.SKIPPED,
    layout.FORMER_CLAIM,
)
# They are about the old cluster's volumes.
_DROPPED_PREFIXES = (pvc.EPOCH_PREFIX, pvc.LOSS_PREFIX, pvc.FAILED_OVER_FROM)
_KEPT_META = ("name", "namespace", "generateName", "labels", "finalizers", "ownerReferences")
# The cluster-wide objects that a namespace's objects may need, by the field that names them.
NAMED_BY = {
    "StorageClass": "storageClassName",
    "PriorityClass": "priorityClassName",
    "RuntimeClass": "runtimeClassName",
    "IngressClass": "ingressClassName",
    "GatewayClass": "gatewayClassName",
}


@define
class Plan:
    """What a restore will write, and what it tells the user."""

    writes: list[Create] = field(factory=list)  # An object follows those that it refers to.
    edits: list[Replace] = field(factory=list)  # of the built-in namespaces
    kept: list[ObjectKey] = field(factory=list)  # They exist already.
    filled: dict[str, Document] = field(factory=dict)  # the new volume for each one with data
    targets: list[folders.Target] = field(factory=list)  # of those that were folders
    warnings: list[str] = field(factory=list)
    notes: list[str] = field(factory=list)

    def documents(self) -> list[Document]:
        """Return the objects as they will be stored, which is what admission must judge by."""
        return [edit.doc for edit in self.edits] + [write.doc for write in self.writes]


def make(
    docs: Collection[Document],
    *,
    node: str,
    namespace: str,
    with_data: Collection[str],
    existing: Callable[[ObjectKey], Document | None],
    directory: Callable[[str, str], str],
    token: str,
    default_class: str = DEFAULT,
    moves: Mapping[str, str] = {},
    now: float = 0,
) -> Plan:
    """Plan the restore of a backup's objects on `node`: one namespace, or with "" all of them.

    `with_data` names the volumes whose files the backup has. `directory` gives this node's
    directory for a storage class and the folder that the files belong in, or "". `token` is random,
    so that a new volume never has the name of a directory that exists. `moves` has new prefixes of
    folders by their old ones. Raises BadRequest or NotFound."""
    chosen = {key_in(doc): doc for doc in docs if _is_restored(doc)}
    if namespace:
        chosen = _of_namespace(chosen, namespace)
    plan = Plan(edits=[] if namespace else list(_built_in_namespaces(chosen, existing)))
    keys = {doc["metadata"]["uid"]: key for key, doc in chosen.items()}
    saved = {doc["metadata"]["uid"] for doc in docs if key_in(doc).namespace} | keys.keys()
    created: dict[ObjectKey, Document] = {}
    for key in _owners_first(chosen, keys):
        doc = chosen[key]
        uids = [owner["uid"] for owner in doc["metadata"].get("ownerReferences", ())]
        owners = [keys.get(uid) for uid in uids]
        # As for the garbage collector, an owner that is merely absent keeps its dependents.
        is_free = not uids or not saved.issuperset(uids)
        if key.kind == VOLUME and not _is_wanted_volume(doc, keys, created):
            continue
        renamed = key.kind == VOLUME and key.name in with_data
        if existing(key) is not None and not renamed:
            if namespace and not is_ensured(key):
                plan.kept.append(key)
        elif is_free or any(o in created or (o and key.kind == CLAIM) for o in owners):
            created[key] = _portable(doc, node)
    volumes = [key for key in created if key.kind == VOLUME]
    paths = {key: folders.path_of(created[key]) for key in volumes if key.name in with_data}
    homes = {key: path for key, path in paths.items() if path}
    folders.check_moves(moves, homes.values())
    for key, path in homes.items():
        marks = created[key]["metadata"]["annotations"]
        target = folders.target(docs, marks[pv.NODE], path, moves)
        plan.targets.append(target)
        _restore_to_folder(
            plan, created, key, node, str(target.path), default_class, not existing(key)
        )
        created[key] = _annotated(created[key], {pv.GRANT_AT: str(target.top)})
    for key in volumes:
        path = "" if key in homes else folders.path_of(created[key])
        if path:
            had = folders.target(docs, created[key]["metadata"]["annotations"][pv.NODE], path, {})
            created[key] = _annotated(created[key], {pv.GRANT_AT: str(had.top)})
        _place_volume(plan, created, key, node, key.name in with_data, directory, token)
    _mark_restored(plan, created, chosen, with_data, now)
    _note_waiting(plan, created, docs, node, existing)
    for doc in created.values():
        is_new = bool(namespace) or doc in plan.filled.values()
        plan.writes.append(_creation(doc, keys, now, is_new=is_new))
    return plan


def _mark_restored(
    plan: Plan,
    created: dict[ObjectKey, Document],
    chosen: Mapping[ObjectKey, Document],
    with_data: Collection[str],
    now: float,
) -> None:
    """Record on replicas and claims where they come from, and suspend schedules and sources."""
    for key, doc in created.items():
        if key.kind == VolumeReplica.KIND:
            doc["metadata"]["annotations"][RESTORED] = _epoch_of(doc, created)
        elif key.kind == CLAIM:
            plan.warnings += _losses(chosen[key])
            if chosen[key]["spec"].get("volumeName") in with_data:
                former = f"{chosen[key]['metadata']['uid']} {int(now)}"
                doc["metadata"]["annotations"][layout.FORMER_CLAIM] = former
        elif key.kind in _SUSPENDED:
            created[key] = {**doc, "spec": {**doc["spec"], "suspend": True}}
            plan.notes.append(
                f"{key} is suspended; to resume it: {command('patch', key, *_RESUME)}"
            )


def _creation(doc: Document, keys: Mapping[str, ObjectKey], now: float, *, is_new: bool) -> Create:
    referents = {text: keys[text] for text in strings(doc) if text in keys}
    # An older Service or Ingress wins a conflict, which one of a running cluster must not lose.
    # A filled volume's age tells since when it has writes that older copies lack.
    born = "" if is_new else doc["metadata"].get("creationTimestamp", "")
    if doc["kind"] == VOLUME and not is_new:
        doc = _annotated(doc, {pv.RESTORED_AT: str(int(now))})
    return Create(key_in(doc), doc, referents=referents, born=born)


def leave_out(plan: Plan, refused: Collection[ObjectKey]) -> None:
    """Take refused objects out of the plan, with what only they own and with their volumes. Claims
    outlive their owners. The files of a volume are still unpacked, and so become an orphan."""
    gone = set(refused)
    writes = []
    for write in plan.writes:
        meta = write.doc["metadata"]
        referents = write.referents or {}
        owners = meta.get("ownerReferences") or ()
        left = [owner for owner in owners if referents.get(owner["uid"]) not in gone]
        orphaned = owners and not left and write.key.kind != CLAIM
        if orphaned or (write.key.kind == VOLUME and gone.intersection(referents.values())):
            gone.add(write.key)
        if write.key not in gone:
            doc = {**write.doc, "metadata": {**meta, "ownerReferences": left}}
            writes.append(write if len(left) == len(owners) else evolve(write, doc=doc))
    plan.writes = writes
    for name, volume in plan.filled.items():
        key = key_in(volume)
        if key in gone:
            plan.warnings.append(
                f"the files of volume {name} are kept as the orphan {key.name}; "
                "see `edgek volume trash`"
            )


def strings(value: Any, under: str = "", name: str = "") -> Iterator[str]:
    """Yield every string in a document, or only those of the fields called `under`."""
    if isinstance(value, str) and under in ("", name):
        yield value
    elif isinstance(value, Mapping):
        for field_name, child in value.items():
            yield from strings(child, under, field_name)
    elif isinstance(value, list | tuple):
        for child in value:
            yield from strings(child, under, name)


def _is_restored(doc: Document) -> bool:
    """Return whether a restore brings this object back. Raises BadRequest for an unknown kind."""
    key = key_in(doc)
    meta = doc["metadata"]
    if KINDS.get(key.kind) is None:
        hint = "install the version of edgek that made the backup, or a newer one"
        raise BadRequest(f"restore {key}: this edgek does not know that kind", hint=hint)
    if key.kind in _OF_HOSTS or is_record(key):
        return False
    if meta.get("deletionTimestamp") and key.kind != VOLUME:  # A bound volume outlasts a deletion.
        return False
    if key.kind == "Pod" and (doc.get("status") or {}).get("phase") in ("Succeeded", "Failed"):
        return False
    controlled = any(owner.get("controller") for owner in meta.get("ownerReferences", ()))
    return not (controlled and key.kind in _MADE_AGAIN)


def _of_namespace(docs: dict[ObjectKey, Document], name: str) -> dict[ObjectKey, Document]:
    """Return a namespace's objects, the cluster-wide ones that they need, and the record of its
    project's files. Raises NotFound."""
    inside = {key: doc for key, doc in docs.items() if key.namespace == name}
    own = ObjectKey("Namespace", "", name)
    if own not in docs and not inside:
        hint = "`edgek backup verify` lists those of a file; a repository may have an older --point"
        raise NotFound(f"restore namespace {name}: the backup does not have it", hint=hint)
    record = project_record.key_of(name)
    needed = {own, record, record._replace(name=f"{record.name}.{LAST_RUN}")}
    for key, doc in inside.items():
        needed |= {ObjectKey(k, "", n) for k, f in NAMED_BY.items() for n in strings(doc, f)}
        if key.kind == CLAIM:
            volume = ObjectKey(VOLUME, "", doc["spec"].get("volumeName", ""))
            ref = docs[volume]["spec"].get("claimRef") if volume in docs else None
            if not ref or ref.get("namespace") == name:  # A pending claim can name any volume.
                needed.add(volume)
    return {key: doc for key, doc in docs.items() if key in needed} | inside


def _built_in_namespaces(
    docs: dict[ObjectKey, Document], existing: Callable[[ObjectKey], Document | None]
) -> Iterator[Replace]:
    """Yield the edits that give the built-in namespaces their saved labels and annotations.

    They exist already, but without labels such as that of Pod Security."""
    for key in filter(is_ensured, docs):
        have = existing(key)
        if have is not None:
            meta = have["metadata"]
            saved = docs[key]["metadata"]
            marks = {n: saved.get(n, {}) | meta.get(n, {}) for n in ("labels", "annotations")}
            for name in (project_record.RESTORING, project_record.LEFT_OUT):
                if name not in meta.get("annotations", {}):
                    # A restored site's backups may begin before its restore has ended.
                    marks["annotations"].pop(name, None)
            yield Replace(key, {**have, "metadata": {**meta, **marks}}, base=have)


def _owners_first(docs: dict[ObjectKey, Document], keys: dict[str, ObjectKey]) -> list[ObjectKey]:
    """Return the keys in the order in which to create the objects.

    Namespaces come first, and an object comes after those whose uids it has. The contents of a
    namespace that was being deleted are left out."""
    ordered: dict[ObjectKey, None] = {}
    seen: set[ObjectKey] = set()

    def visit(key: ObjectKey) -> None:
        """Add the objects that this one refers to, and then the object itself, to the order."""
        home = ObjectKey("Namespace", "", key.namespace)
        if key not in seen and (not key.namespace or home in docs or is_ensured(home)):
            seen.add(key)
            for text in strings(docs[key]):
                if text in keys:
                    visit(keys[text])
            ordered[key] = None

    for key in sorted(docs, key=lambda key: key.kind != "Namespace"):
        visit(key)
    return list(ordered)


def _is_wanted_volume(
    doc: Document, keys: dict[str, ObjectKey], created: Mapping[ObjectKey, Document]
) -> bool:
    """Return whether the PersistentVolume is restored.

    A volume comes with the claim that uses it, or without one if it is to be retained. That of
    a project's folder is made for its claim, and so never comes alone."""
    uid = (doc["spec"].get("claimRef") or {}).get("uid")
    claim = keys.get(uid or "")
    if claim and claim in created:
        return bool(created[claim]["spec"].get("volumeName") == doc["metadata"]["name"])
    volume = structure_lenient(doc)
    if isinstance(volume, pv.PersistentVolume) and is_made_for_folder(volume):
        return False
    retained = doc["spec"].get("persistentVolumeReclaimPolicy") != "Delete"
    static = pv.EPOCH not in doc["metadata"].get("annotations", {})
    return uid not in keys and (retained or static) and not doc["metadata"].get("deletionTimestamp")


def _portable(doc: Document, node: str) -> Document:
    """Return the object without what ties it to the old cluster, such as its uid and home node."""
    kind = doc["kind"]
    old = doc["metadata"]
    meta = {name: old[name] for name in (*_KEPT_META, "creationTimestamp") if old.get(name)}
    marks = {k: v for k, v in old.get("annotations", {}).items() if k not in _DROPPED_MARKS}
    marks = {k: v for k, v in marks.items() if not k.startswith(_DROPPED_PREFIXES)}
    if KINDS.by_name[kind].home:
        marks[HOME] = node
    made = {k: v for k, v in doc.items() if k != "status" or kind in _KEEP_STATUS}
    made["metadata"] = {**meta, "annotations": marks}
    if kind == "Pod":
        made["spec"] = {
            k: v for k, v in doc["spec"].items() if k not in ("nodeName", "ephemeralContainers")
        }
        made["status"] = {"phase": "Pending"}
    return made


def _restore_to_folder(
    plan: Plan,
    created: dict[ObjectKey, Document],
    key: ObjectKey,
    node: str,
    path: str,
    default_class: str,
    is_free: bool,
) -> None:
    """Turn a volume into a provisioned one whose files go to `path`. A hand-made one also comes
    back itself if its name `is_free`, so that its manifest still applies."""
    doc = created[key]
    marks = doc["metadata"]["annotations"]
    spec = doc["spec"]
    ref = doc["spec"]["claimRef"]
    claim = ObjectKey(CLAIM, ref["namespace"], ref["name"])
    is_made = claim in created and pvc.FOLDER in created[claim]["metadata"]["annotations"]
    if is_made:
        created[claim] = _annotated(created[claim], {pvc.FOLDER: path, pvc.FOLDER_NODE: node})
    if not (pv.PROVISIONED_BY in marks and pv.EPOCH in marks):
        if is_free and not is_made:
            created[key._replace(namespace="static")] = folders.static_at(doc, node, path)
        spec = {k: v for k, v in spec.items() if k not in ("local", "nodeAffinity")}
        spec |= {"storageClassName": default_class, "persistentVolumeReclaimPolicy": "Retain"}
        own = {k: v for k, v in marks.items() if k.startswith((HOME, pv.NODE, pv.ONLY))}
        doc = {**doc, "metadata": {**doc["metadata"], "labels": {}, "annotations": own}}
    more = {pv.PROVISIONED_BY: PROVISIONER, pv.EPOCH: marks.get(pv.EPOCH, "1")}
    created[key] = _annotated({**doc, "spec": spec}, {**more, pv.INTO_FOLDER: path})
    data = Path(path, marks.get(pv.ONLY, ""))
    plan.notes.append(f"the data of claim {claim.namespace}/{claim.name} goes to {data}")


def _note_waiting(
    plan: Plan,
    created: dict[ObjectKey, Document],
    docs: Collection[Document],
    node: str,
    existing: Callable[[ObjectKey], Document | None],
) -> None:
    """Mark the workloads whose data the backup lacks, and add notes on those that cannot run."""
    lacking = folders.lacking(docs)
    refs = (doc["spec"].get("claimRef") or {} for doc in plan.filled.values())
    here = {(ref.get("namespace"), ref.get("name")) for ref in refs}
    for key, doc in created.items():
        if lines := lacking.get(key):
            created[key] = _annotated(doc, {RESTORED_WITHOUT: "\n".join(dict.fromkeys(lines))})
            plan.notes.append(
                f"the pods of {key} wait while there are no files in {', '.join(sorted({*lines}))}"
                f"; to start them without: {command('annotate', key, f'{RESTORED_WITHOUT}-')}"
            )
        other, pin = folders.pinned(key, doc, node)
        has_data = any((key.namespace, name) in here for name in strings(doc, "claimName"))
        if other and (has_data or existing(ObjectKey("Node", "", other)) is None):
            until = f"but its data is now on node {node}" if has_data else "which has yet to join"
            plan.warnings.append(
                f"{key} is pinned to node {other}, {until}, so its pods wait; to run them here, "
                f"apply its Compose project on this host, or run: {pin}"
            )


def _place_volume(
    plan: Plan,
    created: dict[ObjectKey, Document],
    key: ObjectKey,
    node: str,
    has_data: bool,
    directory: Callable[[str, str], str],
    token: str,
) -> None:
    """Bind a volume to this node if it has data here, or never had any. Any other stays on its
    node, and is marked so that it is never replaced by an empty directory. Its pods wait until the
    old host joins under its old name with its disk, or until the claim is recovered."""
    doc = created[key]
    marks = doc["metadata"]["annotations"]
    ref = doc["spec"].get("claimRef") or {}
    claim_key = ObjectKey(CLAIM, ref.get("namespace", ""), ref.get("name", ""))
    provisioned = pv.PROVISIONED_BY in marks and pv.EPOCH in marks
    was_on = marks.get(pv.NODE)
    if not (provisioned and was_on and (has_data or pv.CREATED not in marks)):
        if ref.get("uid") and not provisioned:
            created[key] = _annotated(doc, {pv.CREATED: "true"})
        if ref.get("uid") and was_on:
            created[key] = _annotated(created[key], {pv.RESTORED_WITHOUT_DATA: "true"})
        if ref.get("uid") and was_on and claim_key in created:  # No pod waits for a deleted claim.
            volume = structure_lenient(doc)
            assert isinstance(volume, pv.PersistentVolume)
            plan.warnings.append(
                f"the backup has no data for claim {claim_key.namespace}/{claim_key.name}; its "
                f"pods wait for {key.name} on node {was_on}{problems.own_copy(volume, node)}"
            )
        return
    name = f"pvc-{token}-{len(plan.filled)}-{node}"[:NAME_CHARS_MAX].rstrip("-.")
    name = name if has_data else key.name
    of_class = doc["spec"].get("storageClassName") or ""
    doc = _annotated(doc, {pv.NODE: node, pv.EPOCH: str(int(marks[pv.EPOCH]) + 1)})
    for mark in (pv.RESTORED_WITHOUT_DATA, pv.FROM_COPY):
        doc["metadata"]["annotations"].pop(mark, None)
    doc["metadata"]["name"] = name
    home = directory(of_class, marks.get(pv.INTO_FOLDER, ""))
    doc["spec"] = {**doc["spec"], "hostPath": {"path": f"{home}/{name}", "type": ""}}
    created[key] = doc
    if has_data:
        doc["metadata"]["annotations"][pv.CREATED] = "true"
        if pv.INTO_FOLDER in marks:
            doc["metadata"]["annotations"][pv.FROM_COPY] = pv.IN_DIRECTORY
        plan.filled[key.name] = doc
    claim = created.get(claim_key)
    if claim is not None and claim["spec"].get("volumeName") == key.name:
        claim = _annotated(claim, {pvc.SELECTED_NODE: node})
        created[claim_key] = {**claim, "spec": {**claim["spec"], "volumeName": name}}


def _epoch_of(replica: Document, created: Mapping[ObjectKey, Document]) -> str:
    """Return the epoch of the replica's volume, which is 1 for one that is yet to be made."""
    claim = created.get(ObjectKey(CLAIM, key_in(replica).namespace, replica["spec"]["claimName"]))
    name = claim["spec"].get("volumeName") if claim else None
    volumes = (d["metadata"] for d in created.values() if key_in(d) == (VOLUME, "", name))
    return str(next((meta["annotations"].get(pv.EPOCH, 1) for meta in volumes), 1))


def _losses(doc: Document) -> list[str]:
    """Return a warning for each loss of writes on the claim that nobody has accepted."""
    if not any(name.startswith(pvc.LOSS_PREFIX) for name in doc["metadata"].get("annotations", ())):
        return []
    claim = structure_lenient(doc)
    assert isinstance(claim, pvc.PersistentVolumeClaim)
    return [
        f"claim {claim.key.namespace}/{claim.key.name} lacks any writes "
        f"{losses.span(loss)}: {loss.cause}"
        for loss in losses.pending(claim)
    ]


def _annotated(doc: Document, marks: Mapping[str, str]) -> dict[str, Any]:
    """Return a copy of the document with these annotations added."""
    meta = doc["metadata"]
    return {**doc, "metadata": {**meta, "annotations": {**meta["annotations"], **marks}}}
